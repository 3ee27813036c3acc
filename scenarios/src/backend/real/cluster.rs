//! Test cluster of real processes. Every kind of process is observed in the same way, and
//! controlled through [`ClusterControl`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEvent;

use kv_core::RecordedMessage;
use rand::rngs::StdRng;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::fault_log::FaultLog;
use super::observer::Observer;
use super::reason::Reason;
use super::zookeeper;
use crate::backend::error::BackendError;
use crate::backend::{Client, Endpoint, NodeStatus, Roles, TestCluster, Work};
use crate::scenario::{DiskFault, Fault, Scenario};

/// Time within which ZooKeeper must answer after a restart.
const COORDINATION_UP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Control of a cluster of one kind. Dropping it removes the cluster.
#[async_trait]
pub trait ClusterControl: Send + Sync + 'static {
    /// Cuts a link from one endpoint to the other, for this reason. There may be several.
    async fn cut(&self, from: Endpoint, to: Endpoint, reason: Reason) -> Result<(), BackendError>;
    /// Removes a reason for a cut. The link heals when no reason is left.
    async fn reconnect(
        &self,
        from: Endpoint,
        to: Endpoint,
        reason: Reason,
    ) -> Result<(), BackendError>;
    /// Injects any fault other than cuts and lost sessions.
    async fn inject(&self, fault: &Fault<Endpoint>) -> Result<(), BackendError>;
    /// Heals any fault other than cuts. Does not wait until the coordination service answers.
    async fn heal(&self, fault: &Fault<Endpoint>) -> Result<(), BackendError>;
    /// As [`TestCluster::break_disk`], but returns errors.
    async fn break_disk(&self, node: u64, fault: DiskFault) -> Result<String, BackendError>;
    /// As [`TestCluster::failures`].
    async fn failures(&self) -> BTreeMap<u64, String>;
    /// Log of each process, by the name of the process.
    async fn logs(&self) -> Vec<(String, Vec<u8>)>;
    /// Directory of the cluster's sandbox.
    fn dir(&self) -> &Path;
}

/// Test cluster of real processes, with its observer.
pub struct RealCluster<H> {
    observer: Observer,
    fault_log: Arc<FaultLog>,
    session_timeout: Duration,
    /// The address of ZooKeeper itself, without a proxy.
    coordination: String,
    /// Last field, so that the cluster is removed after all others are dropped.
    control: Arc<H>,
}

impl<H: ClusterControl> RealCluster<H> {
    /// Creates the test cluster from a cluster that has been started.
    #[must_use]
    pub fn new(scenario: &Scenario, observer: Observer, coordination: String, control: H) -> Self {
        Self {
            observer,
            fault_log: Arc::default(),
            session_timeout: scenario.cluster.session_timeout,
            coordination,
            control: Arc::new(control),
        }
    }

    /// Observer of the cluster.
    #[must_use]
    pub fn observer(&self) -> &Observer {
        &self.observer
    }

    /// Directory of the cluster's sandbox.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.control.dir()
    }

    fn note(&self, what: String, began: Duration, error: Option<&BackendError>) {
        let error = error.map(ToString::to_string);
        self.fault_log.note(what, began, self.now(), error);
    }

    /// Cuts a node off from ZooKeeper until its session has expired. Does not wait for that.
    async fn lose_session(&self, node: u64) -> Result<(), BackendError> {
        let registry = self.observer.registry().clone();
        let Some(session) = registry.session_of(node) else {
            return Ok(());
        };
        let both_ways = [
            (Endpoint::Node(node), Endpoint::Coordination),
            (Endpoint::Coordination, Endpoint::Node(node)),
        ];
        let (control, fault_log, clock) =
            (self.control.clone(), self.fault_log.clone(), self.observer.clock().clone());
        let began = clock.now();
        let mut done = Ok(());
        for (from, to) in both_ways {
            done = done.and(control.cut(from, to, Reason::LostSession).await);
        }
        // The session expires after its timeout, or later if ZooKeeper is down or paused.
        let expiry_timeout = 4 * self.session_timeout;
        tokio::spawn(async move {
            let ended = timeout(expiry_timeout, registry.ended(session)).await;
            let late = ended.is_err().then(|| "it did not expire in time".to_owned());
            let mut healed = Ok(());
            for (from, to) in both_ways {
                healed = healed.and(control.reconnect(from, to, Reason::LostSession).await);
            }
            let error = healed.err().map(|error| error.to_string()).or(late);
            let what = format!("the session of n{node} expires");
            fault_log.note(what, began, clock.now(), error);
        });
        done
    }
}

#[async_trait]
impl<H: ClusterControl> TestCluster for RealCluster<H> {
    fn now(&self) -> Duration {
        self.observer.clock().now()
    }

    fn stamp(&self) -> u64 {
        self.observer.clock().stamp()
    }

    fn drain(&self) -> Vec<NodeEvent> {
        self.observer.drain()
    }

    fn shard(&self, shard: u32) -> Option<Roles> {
        self.observer.shard(shard)
    }

    async fn statuses(&self) -> BTreeMap<u64, NodeStatus> {
        self.observer.statuses().await
    }

    fn client(&self, session: u64) -> Box<dyn Client> {
        Box::new(self.observer.client(session))
    }

    fn operator_client(&self) -> Option<kv::client::Client> {
        Some(self.observer.store_client())
    }

    async fn spawn(&self, _session: u64, work: Work<()>) -> JoinHandle<()> {
        tokio::spawn(work)
    }

    async fn inject(&self, fault: &Fault<Endpoint>) {
        let began = self.now();
        let done = match *fault {
            Fault::OneWay { from, to: Some(to) } => {
                self.control.cut(from, to, Reason::Partition).await
            }
            Fault::SessionLoss(Endpoint::Node(node)) => self.lose_session(node).await,
            _ => self.control.inject(fault).await,
        };
        self.note(format!("inject {fault:?}"), began, done.as_ref().err());
    }

    async fn heal(&self, fault: &Fault<Endpoint>) {
        let began = self.now();
        let done = match *fault {
            Fault::OneWay { from, to: Some(to) } => {
                self.control.reconnect(from, to, Reason::Partition).await
            }
            _ => self.control.heal(fault).await,
        };
        self.note(format!("heal {fault:?}"), began, done.as_ref().err());
        if *fault == Fault::Kill(Endpoint::Coordination) {
            let answers = async {
                while !zookeeper::serves(&self.coordination).await {
                    sleep(POLL_INTERVAL).await;
                }
            };
            // If ZooKeeper does not come back, the run fails because too few writes are
            // acknowledged.
            let _ = timeout(COORDINATION_UP_TIMEOUT, answers).await;
        }
    }

    async fn break_disk(&self, node: u64, fault: DiskFault, _rng: StdRng) -> String {
        let began = self.now();
        let done = self.control.break_disk(node, fault).await;
        let what = format!("break the disk of n{node}: {fault:?}");
        self.note(what, began, done.as_ref().err());
        match done {
            Ok(what) => what,
            Err(_) => std::future::pending().await, // A fault that never happens fails the run.
        }
    }

    fn failed_faults(&self) -> Vec<String> {
        self.fault_log.failed()
    }

    async fn failures(&self) -> BTreeMap<u64, String> {
        self.control.failures().await
    }

    fn messages(&self) -> Vec<RecordedMessage> {
        self.observer.messages()
    }

    async fn artifacts(&self) -> BTreeMap<String, Vec<u8>> {
        let statuses = self.observer.last_words().await;
        let logs = self.control.logs().await.into_iter();
        let logs = logs.map(|(name, log)| (format!("logs/{name}.log"), log));
        let others = [
            ("faults.jsonl".to_owned(), self.fault_log.take().into_bytes()),
            ("statuses.txt".to_owned(), statuses.into_bytes()),
        ];
        logs.chain(others).collect()
    }
}
