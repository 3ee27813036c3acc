//! Backends, and the test clusters that they run: nodes, clients, and the faults that can be
//! injected.
//!
//! The runner, the workload and the nemesis use only the traits of this module. The backends are
//! the simulator (`backend/sim.rs`), real processes (`backend/local.rs`) and containers
//! (`backend/docker.rs`). A [`Backend`] starts a test cluster for one run, and runs a function on
//! it.

pub mod client;
#[cfg(not(madsim))]
pub mod docker;
pub mod error;
#[cfg(not(madsim))]
pub mod local;
#[cfg(not(madsim))]
pub mod real;
#[cfg(madsim)]
pub mod sim;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::{EventKind, Level, NodeEvent, Version};
use kv_core::RecordedMessage;
use rand::rngs::StdRng;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::error::BackendError;
use crate::result::RunResult;
use crate::scenario::Function;
use crate::scenario::{DirectedStep, DiskFault, Fault, FaultKind, Scenario};

/// Maximum time to wait for a process that was asked to stop.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval for the end of such a process.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until a process that was asked to stop has ended, at most [`STOP_TIMEOUT`]. A paused
/// process does not stop.
async fn wait_for_stop<F: Future<Output = bool>>(is_up: impl Fn() -> F) {
    let stopped = async {
        while is_up().await {
            sleep(STOP_POLL_INTERVAL).await;
        }
    };
    let _ = timeout(STOP_TIMEOUT, stopped).await;
}

/// Future that runs in a test cluster.
pub type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Function that performs a run on a test cluster, from the first operation to the last.
pub type RunFn = Box<dyn FnOnce(Arc<dyn TestCluster>) -> Work<RunResult> + Send>;

/// Backend: starts test clusters of one kind.
pub trait Backend: Send + Sync {
    /// Name of the backend.
    fn name(&self) -> &'static str;

    /// Whether the backend runs real processes. Their runs cannot be repeated, and take real time.
    fn is_real(&self) -> bool {
        false
    }
    /// Checks that this machine has everything that a run needs, and that no old cluster is in the
    /// way. Called before a start.
    ///
    /// # Errors
    /// Says in one line what is missing, and what to do.
    fn prepare(&self) -> Result<(), BackendError> {
        Ok(())
    }

    /// Reason why the backend does not support faults of a kind, or `None` if it does. Called
    /// before a start.
    fn unsupported(&self, kind: FaultKind) -> Option<String>;
    /// Reason why the backend does not support this fault, although it supports the kind. Called
    /// before a start.
    fn unsupported_fault(&self, _fault: &Fault) -> Option<String> {
        None
    }
    /// Reason why the backend cannot run the scenario's cluster, or `None` if it can. Called before
    /// a start.
    fn unsupported_cluster(&self, _scenario: &Scenario) -> Option<String> {
        None
    }

    /// Starts the scenario's cluster, passes its addresses to `_tell` as lines, and keeps it
    /// running until Ctrl-C or SIGTERM.
    ///
    /// # Errors
    /// If the cluster does not start, or the backend has no clusters for interactive use.
    fn keep(&self, _scenario: &Scenario, _tell: &dyn Fn(&[String])) -> Result<(), BackendError> {
        Err(BackendError::NothingToKeep { backend: self.name() })
    }

    /// Starts the scenario's cluster, runs the function on it, and removes the cluster.
    ///
    /// Called on a new thread of its own; creates and ends a runtime. With the same scenario, seed
    /// and function, the simulator gives the same result.
    fn run(&self, scenario: &Scenario, seed: u64, script: RunFn) -> RunResult;
}

/// Running test cluster, with its clients and its environment.
#[async_trait]
pub trait TestCluster: Send + Sync {
    /// Time since the test cluster was started.
    fn now(&self) -> Duration;
    /// The workload begins now. Times in the messages of the backend count from here.
    fn begin_workload(&self) {}
    /// Returns the next index in the total order of all events of the run.
    fn stamp(&self) -> u64;
    /// Returns the events of the nodes since the last call, in that order. Times count from the
    /// start of the test cluster.
    fn drain(&self) -> Vec<NodeEvent>;

    /// Current roles in a shard, from the newest published record.
    fn shard(&self, shard: u32) -> Option<Roles>;

    /// Status of each node that is up, by the id of the node.
    async fn statuses(&self) -> BTreeMap<u64, NodeStatus>;
    /// Nodes that stopped by themselves, with the reasons.
    async fn failures(&self) -> BTreeMap<u64, String>;
    /// Describes what a cluster that has been quiet for some seconds should have finished, such as
    /// an election. Only the simulator knows.
    async fn unfinished(&self) -> Vec<String> {
        Vec::new()
    }

    /// Client of a session. Sessions are numbered from 0 to the scenario's `clients`, inclusive:
    /// the last one is for the final checks.
    fn client(&self, session: u64) -> Box<dyn Client>;
    /// Client of an operator, whose calls are not part of the history. It runs on the machine of
    /// the last session.
    fn operator_client(&self) -> Option<kv::client::Client> {
        None
    }
    /// Runs the work of a session on the session's machine.
    async fn spawn(&self, session: u64, work: Work<()>) -> JoinHandle<()>;

    /// Injects a fault of one endpoint or link. If one of the same type is active there, its values
    /// are replaced.
    ///
    /// After a [`Fault::Stop`] it waits until the process has ended, at most [`STOP_TIMEOUT`].
    ///
    /// The nemesis resolves partitions to [`Fault::OneWay`], and restarts to [`Fault::Kill`] and
    /// its end. It breaks disks with [`break_disk`](Self::break_disk).
    async fn inject(&self, fault: &Fault<Endpoint>);
    /// Heals a fault. The end of a [`Fault::Kill`] starts a process that is down for any reason,
    /// and waits until the coordination service answers.
    async fn heal(&self, fault: &Fault<Endpoint>);
    /// Breaks a node's disk, waits until the node has used it, and describes the failure in a
    /// sentence. `rng` decides all that the fault leaves open. [`heal`](Self::heal) repairs the
    /// disk, also after this call was cancelled.
    async fn break_disk(&self, node: u64, fault: DiskFault, rng: StdRng) -> String;
    /// Takes a step of the fault `lost_records`. Returns the reason if that is not possible now.
    async fn lose_records(&self, _fault: usize, _step: RecordsStep) -> Result<(), String> {
        Err("this backend cannot lose the records".to_owned())
    }
    /// Errors of the methods that inject and heal faults, as text.
    fn failed_faults(&self) -> Vec<String> {
        Vec::new()
    }

    /// Controls a directed run. Returns the reason if that is not possible.
    async fn direct(&self, _direction: &Direction) -> Result<(), String> {
        Err("this backend cannot be directed".to_owned())
    }
    /// Client of a session in a directed run, which uses only this node.
    async fn client_at(&self, _session: u64, _node: u64) -> Option<Box<dyn Client>> {
        None
    }
    /// Messages between the nodes, if the backend records them. Times count from the start of the
    /// test cluster.
    fn messages(&self) -> Vec<RecordedMessage> {
        Vec::new()
    }
    /// Other artifacts to keep of a run, by file name in its directory.
    async fn artifacts(&self) -> BTreeMap<String, Vec<u8>> {
        BTreeMap::new()
    }
}

/// Step of the fault `lost_records`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordsStep {
    /// Makes a backup of the coordination service.
    BackUp,
    /// Replaces the data of the service by the backup, or by nothing if there is none. Running
    /// nodes must have seen its present data.
    Lose,
    /// Checks that the nodes have stopped by themselves, if one of them has seen newer records.
    AwaitNotice,
    /// Restores the records from the directories of all nodes, which are down.
    Restore,
}

/// Command for a directed run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Starts directed mode: from now on, nothing happens by itself.
    Begin {
        /// Whether an election waits for a step even if it is next in the queue for the lock.
        retries: bool,
    },
    /// Runs a step, and waits until the cluster is quiet again.
    Step(DirectedStep),
    /// Ends directed mode.
    End,
}

/// Current roles in a shard. Nodes are named by their ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roles {
    /// The writer, if there is one.
    pub writer: Option<u64>,
    /// The members, the writer included.
    pub members: BTreeSet<u64>,
    /// Node that holds the lock of the shard's elections, if there is one.
    pub elector: Option<u64>,
}

/// Status of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// Shard of which the node is a member.
    pub shard: Option<u32>,
    /// Epoch in which the node serves as the writer, if it does.
    pub writer_of: Option<u64>,
    /// Offset of the last committed entry.
    pub committed: u64,
    /// The log as runs of equal epoch: epoch, first and last offset.
    pub runs: Vec<(u64, u64, u64)>,
    /// Digest of all stored data.
    pub digest: Option<u32>,
}

/// Endpoint of a network link, and target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// The node with this id.
    Node(u64),
    /// The coordination service.
    Coordination,
    /// Machines of all clients.
    Clients,
}

impl Endpoint {
    /// Id of the node, if the endpoint is one.
    #[must_use]
    pub fn node(self) -> Option<u64> {
        match self {
            Self::Node(id) => Some(id),
            Self::Coordination | Self::Clients => None,
        }
    }
}

/// Invocation of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invocation {
    /// Function of the operation.
    pub function: Function,
    /// The key.
    pub key: String,
    /// Value to write.
    pub value: Option<i64>,
    /// Consistency level of a read.
    pub level: Option<Level>,
    /// Version that a replica must have applied to answer a read.
    pub token: Option<Version>,
}

/// Completion of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// Outcome: `ok`, `fail` or `info`.
    pub kind: EventKind,
    /// Value that a read returned.
    pub value: Option<i64>,
    /// Version of the entry that wrote the value.
    pub version: Option<Version>,
    /// Shard whose log has that version, if the key has moved since.
    pub version_shard: Option<u32>,
    /// Last version that the answering node had applied.
    pub token: Option<Version>,
    /// Shard that answered.
    pub shard: Option<u32>,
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
            value: None,
            version: None,
            version_shard: None,
            token: None,
            shard: None,
            node: None,
            error: None,
            violation: None,
        }
    }
}

/// Client of a session.
#[async_trait]
pub trait Client: Send {
    /// Performs an operation. Returns at its completion, or at the workload's deadline if that is
    /// earlier.
    async fn perform(&mut self, invocation: &Invocation) -> Completion;
}

/// A version of our store, as a history has it.
pub(crate) fn version(version: kv_core::Version) -> Version {
    Version { epoch: version.epoch.0, offset: version.offset.0 }
}
