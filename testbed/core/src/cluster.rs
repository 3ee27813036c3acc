//! A running system, as the runner sees it: its clock, its roles, its clients, and the faults that
//! can be injected. The workload and the nemesis use only the traits of this module.

pub mod calls;
mod command;
mod fault;
pub mod messages;
pub mod patience;
pub mod record;
pub mod session;
mod traffic;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEvent;
use rand::rngs::StdRng;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

pub use self::calls::Writes;
pub use self::command::{QuietRequest, RunningCommand, TestCase, TestStatus};
pub use self::fault::{Connection, ResolvedFault, Unsupported};
pub use self::traffic::{Traffic, Upstream};
pub use crate::spec::scenario::Endpoint;
use crate::spec::scenario::{DiskFault, Parameters, Pick, Point, Target};
use crate::workload::Client;

/// Default time to wait for a process that was asked to stop, before it is killed.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval for the end of such a process.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits for a graceful shutdown to finish, for at most `limit`. A paused process does not stop.
pub async fn wait_for_stop<F: Future<Output = bool>>(limit: Duration, is_up: impl Fn() -> F) {
    let stopped = async {
        while is_up().await {
            sleep(STOP_POLL_INTERVAL).await;
        }
    };
    let _ = timeout(limit, stopped).await;
}

/// Work of a client.
pub type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A running test cluster, with its clients and its environment.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// Time since the cluster was started.
    fn now(&self) -> Duration;

    /// Whether that time is real.
    fn is_real_time(&self) -> bool {
        false
    }

    /// Returns the next index in the total order of all events of the run.
    fn stamp(&self) -> u64;

    /// Returns the node events since the last call, in order. Times are relative to the start of
    /// the cluster.
    fn drain(&self) -> Vec<NodeEvent>;

    /// The present roles, as far as these targets need them.
    async fn roles(&self, wanted: &[Target]) -> Roles;

    /// Client of a session. Sessions are numbered from 0. Those of the workload come first. The
    /// others are for the final reads: one for each node that should serve.
    fn client(&self, session: u64) -> Box<dyn Client>;

    /// Starts a program with its arguments, in place of the client of a session.
    ///
    /// # Errors
    /// If no process can be started.
    fn start_command(
        &self,
        _session: u64,
        _words: &[String],
    ) -> io::Result<Box<dyn RunningCommand>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The requests of such programs that wait to be granted.
    fn quiet_requests(&self) -> Vec<QuietRequest> {
        Vec::new()
    }

    /// Runs the work of a session on the session's machine.
    async fn spawn(&self, _session: u64, work: Work) -> JoinHandle<()> {
        tokio::spawn(work)
    }

    /// Sends the signals of these kills, stops and pauses at the same moment, without waiting for
    /// their effect. [`inject`](Self::inject) follows for each. A backend in which nothing runs
    /// between two injections need not do anything.
    async fn signal_together(&self, _faults: &[ResolvedFault]) {}

    /// Injects a fault. If one of the same type is active there, its values are replaced.
    ///
    /// After a [`ResolvedFault::Stop`] it waits until the process has ended, or its grace period
    /// is over.
    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported>;

    /// Heals a fault.
    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported>;

    /// Lets a host that is down start with these values in place of the scenario's, from now on.
    ///
    /// # Errors
    /// If the backend cannot upgrade hosts.
    fn set_parameters(&self, _host: Endpoint, _changed: &Parameters) -> Result<(), Unsupported> {
        Err(Unsupported)
    }

    /// Probes a service once. Returns why it does not answer, or `None` if it does.
    async fn why_not_ready(&self, _service: Endpoint) -> Option<String> {
        None
    }

    /// Runs the command of an invariant on a host, once.
    async fn check_invariant(
        &self,
        _host: Endpoint,
        _script: &str,
        _timeout: Duration,
    ) -> Result<(), Breach> {
        Err(Breach::CannotRun("this backend runs no commands".to_owned()))
    }

    /// Breaks a host's disk, waits until that has taken effect, and describes it in a sentence.
    /// `rng` decides all that the fault leaves open.
    async fn break_disk(
        &self,
        host: Endpoint,
        fault: DiskFault,
        rng: StdRng,
    ) -> Result<String, Unsupported>;

    /// Repairs a disk, also after [`break_disk`](Self::break_disk) was cancelled.
    async fn repair_disk(&self, host: Endpoint, fault: DiskFault);

    /// Waits until a host reaches a point. All hosts are then paused for a millisecond, in which
    /// the caller injects its fault.
    async fn reach(&self, _point: ResolvedPoint) -> Result<Reached, Unsupported> {
        Err(Unsupported)
    }

    /// The open TCP connections of a machine with others.
    fn connections(&self, _host: Endpoint) -> Vec<Connection> {
        Vec::new()
    }

    /// How the machines have used each other so far.
    fn traffic(&self) -> Traffic {
        Traffic::default()
    }

    /// How the hosts have changed their files in a period since the workload began. It is empty
    /// if the backend cannot tell.
    fn writes(&self, _period: Range<Duration>) -> Writes {
        Writes::new()
    }

    /// Hosts that stopped by themselves, with the reasons.
    async fn exited(&self) -> BTreeMap<Endpoint, String>;
}

/// Why the command of an invariant has not shown that it holds.
#[derive(Clone, Debug)]
pub enum Breach {
    /// It has failed, or has printed something. The text continues a sentence about it.
    Found(String),
    /// It lacks a program, so it says nothing about the system.
    CannotRun(String),
}

/// A point, with the hosts that its targets stand for.
#[derive(Clone, Debug)]
pub struct ResolvedPoint {
    /// The point.
    pub point: Point,
    /// The hosts whose calls count.
    pub callers: BTreeSet<Endpoint>,
    /// If set, only messages count that go to one of these over TCP.
    pub receivers: Option<BTreeSet<Endpoint>>,
}

/// The call at which a point was reached.
#[derive(Clone, Copy, Debug)]
pub struct Reached {
    /// The host that makes it.
    pub caller: Endpoint,
    /// The connection of its message, if the point has receivers.
    pub connection: Option<Connection>,
}

/// The roles in a cluster at one moment. Nodes are named by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    /// The shards that exist. A system without shards is shard 0.
    pub shards: BTreeMap<u16, Shard>,
    /// The nodes that have a [`Pick::Role`], and the numbers of the members that have a role in
    /// a service. A vacant role has no entry.
    pub named: BTreeMap<Target, BTreeSet<u64>>,
}

/// The nodes of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The leader, if there is exactly one.
    pub leader: Option<u64>,
    /// The members, the leader included.
    pub members: BTreeSet<u64>,
}

impl Shard {
    /// Its leader, or one of its followers. `None` while no member leads, and for any other pick.
    #[must_use]
    pub fn holder(&self, pick: Pick) -> Option<u64> {
        let leader = self.leader?;
        let mut followers = self.members.iter().copied().filter(|member| *member != leader);
        match pick {
            Pick::Leader => Some(leader),
            Pick::Follower(index) => followers.nth(index.into()),
            _ => None,
        }
    }
}
