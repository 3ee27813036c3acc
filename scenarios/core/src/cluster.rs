//! A running system, as the runner sees it: its clock, its roles, its clients, and the faults that
//! can be injected. The workload and the nemesis use only the traits of this module.

mod fault;
pub mod messages;
pub mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use checker::{EventKind, Level, NodeEvent, Value, Version};
use rand::rngs::StdRng;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

pub use self::fault::{ResolvedFault, Unsupported};
use crate::spec::scenario::{DiskFault, Function, Target};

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

    /// Client of a session. Sessions are numbered from 0 to the scenario's `clients`, inclusive:
    /// the last one is for the final checks.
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

    /// Heals a fault. After starting a service, it waits until that answers.
    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported>;

    /// Breaks a node's disk, waits until that has taken effect, and describes it in a sentence.
    /// `rng` decides all that the fault leaves open.
    async fn break_disk(
        &self,
        node: u64,
        fault: DiskFault,
        rng: StdRng,
    ) -> Result<String, Unsupported>;

    /// Repairs a disk, also after [`break_disk`](Self::break_disk) was cancelled.
    async fn repair_disk(&self, node: u64, fault: DiskFault);

    /// Nodes that stopped by themselves, with the reasons.
    async fn exited(&self) -> BTreeMap<u64, String>;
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

/// Endpoint of a network link, and target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// The node with this id.
    Node(u64),
    /// The service of this name.
    Service(&'static str),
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

/// Invocation of an operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Invocation {
    /// Function of the operation.
    pub function: Function,
    /// The key. A set and a transaction have none.
    pub key: Option<String>,
    /// The argument: a value, `[from, to]`, an element, or the steps of a transaction.
    pub value: Value,
    /// Consistency level of a read.
    pub level: Option<Level>,
    /// Version that a replica must have applied to answer a read.
    pub token: Option<Version>,
}

impl Invocation {
    /// An invocation without a level.
    pub fn new(function: Function, key: Option<&str>, value: impl Into<Value>) -> Self {
        Self {
            function,
            key: key.map(str::to_owned),
            value: value.into(),
            level: None,
            token: None,
        }
    }

    /// Whether the operation counts as a read. A transaction does if it begins with one.
    #[must_use]
    pub fn is_read(&self) -> bool {
        let first = || self.value.as_list()?.first()?.as_list()?.first()?.as_str();
        self.function.is_read() || (self.function == Function::Txn && first() == Some("r"))
    }
}

/// Completion of an operation. `checker/FORMAT.md` describes the optional fields.
#[derive(Clone, Debug, PartialEq)]
pub struct Completion {
    /// Outcome: `ok`, `fail` or `info`.
    pub kind: EventKind,
    /// Result of a read or a transaction.
    pub value: Value,
    /// Version of the entry that wrote the value.
    pub version: Option<Version>,
    /// Shard whose log has that version, if the key has moved since.
    pub version_shard: Option<u32>,
    /// Last version that the answering node had applied.
    pub token: Option<Version>,
    /// Shard that answered.
    pub shard: Option<u32>,
    /// Slot of the key.
    pub slot: Option<u32>,
    /// Node that answered.
    pub node: Option<u64>,
    /// Reason for `fail` or `info`.
    pub error: Option<String>,
    /// Invariant of the client that the operation has broken. It continues a sentence that begins
    /// with the name of the client.
    pub violation: Option<String>,
}

impl Completion {
    /// Returns a completion that has only an outcome.
    #[must_use]
    pub fn of(kind: EventKind) -> Self {
        Self {
            kind,
            value: Value::Null,
            version: None,
            version_shard: None,
            token: None,
            shard: None,
            slot: None,
            node: None,
            error: None,
            violation: None,
        }
    }

    /// The operation took effect, with this result.
    pub fn ok(value: impl Into<Value>) -> Self {
        Self { value: value.into(), ..Self::of(EventKind::Ok) }
    }

    /// The operation did not happen, and never will.
    pub fn fail(why: impl ToString) -> Self {
        Self { error: Some(why.to_string()), ..Self::of(EventKind::Fail) }
    }

    /// The operation may have happened, or may still happen.
    pub fn info(why: impl ToString) -> Self {
        Self { error: Some(why.to_string()), ..Self::of(EventKind::Info) }
    }
}

/// Client of a session.
#[async_trait]
pub trait Client: Send {
    /// Does what must not count as the time of an operation, such as the start of a process. Called
    /// before each operation.
    async fn prepare(&mut self) {}

    /// Performs an operation. Returns at its completion, or soon after the workload's deadline.
    async fn invoke(&mut self, invocation: &Invocation) -> Completion;
}
