//! A running system, as the runner sees it: its clock, its roles, its clients, and the faults that
//! can be injected. The workload and the nemesis use only the traits of this module.

pub mod calls;
mod fault;
pub mod messages;
pub mod record;
pub mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEvent;
use rand::rngs::StdRng;
use serde::{Serialize, Serializer};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

pub use self::fault::{ResolvedFault, Unsupported};
use crate::name::Name;
use crate::seed::stream;
use crate::spec::scenario::{DiskFault, Point, Target};
use crate::workload::Client;

/// Maximum time to wait for a process that was asked to stop.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval for the end of such a process.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits for a graceful shutdown to finish, for at most [`STOP_TIMEOUT`]. A paused process does not
/// stop.
pub async fn wait_for_stop<F: Future<Output = bool>>(is_up: impl Fn() -> F) {
    let stopped = async {
        while is_up().await {
            sleep(STOP_POLL_INTERVAL).await;
        }
    };
    let _ = timeout(STOP_TIMEOUT, stopped).await;
}

/// Work of a client.
pub type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A running test cluster, with its clients and its environment.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// Time since the cluster was started.
    fn now(&self) -> Duration;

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
    /// After a [`ResolvedFault::Stop`] it waits until the process has ended, at most
    /// [`STOP_TIMEOUT`].
    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported>;

    /// Heals a fault.
    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported>;

    /// Probes a service once. Returns why it does not answer, or `None` if it does.
    async fn why_not_ready(&self, _service: Endpoint) -> Option<String> {
        None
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

    /// Waits until one of these hosts reaches a point, and returns it. All hosts are then paused
    /// for a millisecond, in which the caller injects its fault.
    async fn reach(
        &self,
        _point: &Point,
        _hosts: BTreeSet<Endpoint>,
    ) -> Result<Endpoint, Unsupported> {
        Err(Unsupported)
    }

    /// Hosts that stopped by themselves, with the reasons.
    async fn exited(&self) -> BTreeMap<Endpoint, String>;
}

/// The roles in a cluster at one moment. Nodes are named by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    /// The shards that exist. A system without shards is shard 0.
    pub shards: BTreeMap<u16, Shard>,
    /// The nodes that have a [`Target::Role`]. A vacant role has no entry.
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

/// Endpoint of a network link, and target of a fault. A *host* is a node or a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// The node with this id.
    Node(u64),
    /// The service of this name.
    Service(Name),
    /// Machines of all clients.
    Clients,
}

impl Endpoint {
    /// Id of the node, if the endpoint is one.
    #[must_use]
    pub fn node(self) -> Option<u64> {
        match self {
            Self::Node(id) => Some(id),
            Self::Service(_) | Self::Clients => None,
        }
    }

    /// The target of all endpoints that run the same programs: `all` for a node.
    #[must_use]
    pub fn with_peers(self) -> Target {
        if self.node().is_some() { Target::All } else { self.into() }
    }

    /// Its own random stream for a purpose. `index` distinguishes several of one endpoint.
    #[must_use]
    pub fn stream(self, seed: u64, purpose: &str, index: u64) -> StdRng {
        match self {
            Self::Node(id) => stream(seed, purpose, index * 1000 + id),
            Self::Service(_) | Self::Clients => stream(seed, &format!("{purpose} {self}"), index),
        }
    }
}

impl From<Endpoint> for Target {
    fn from(endpoint: Endpoint) -> Self {
        match endpoint {
            Endpoint::Node(id) => Self::Node(id as u16),
            Endpoint::Service(name) => Self::Service(name),
            Endpoint::Clients => Self::Clients,
        }
    }
}

/// A node is written as its id, and any other endpoint as its name.
impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.node() {
            Some(id) => serializer.serialize_u64(id),
            None => serializer.collect_str(self),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "n{id}"),
            Self::Service(name) => f.write_str(name),
            Self::Clients => f.write_str("clients"),
        }
    }
}
