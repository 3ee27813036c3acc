//! The coordination agent of a node without the rest of that node, for tests over any service.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv::agent::{AgentEvent, AgentHandle, Disk};
use kv::config::{ClusterConfig, MIGRATION_BYTES_PER_SECOND, NodeConfig, Timing};
use kv::coordination::Coordination;
use kv::environment::{Clock, Environment, Transport};
use kv::events::NoEvents;
use kv::fs::memory::MemoryFileSystem;
use kv::message::PeerMessage;
use kv::stored_records::StoredRecords;
use kv_core::{Fencing, NodeId, ObservedRecord, SessionId, SetResult};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

struct Nothing;

impl Transport for Nothing {
    fn set_addresses(&self, _addresses: &BTreeMap<NodeId, String>) {}
    fn send(&self, _to: NodeId, _message: PeerMessage) {}
}

/// Clock that may run too slow or too fast.
#[derive(Clone, Copy)]
pub struct Drifting {
    started: Instant,
    drift_ppm: i64,
}

impl Drifting {
    fn rate(self) -> f64 {
        1.0 + self.drift_ppm as f64 / 1e6
    }

    /// Time at which this clock shows `shown`.
    pub fn moment(self, shown: Duration) -> Instant {
        self.started + shown.div_f64(self.rate())
    }
}

impl Clock for Drifting {
    fn now(&self) -> Duration {
        self.started.elapsed().mul_f64(self.rate())
    }
}

/// The config of a node in a cluster with majority quorums.
pub fn config(id: u64, shards: u16, replication_factor: usize, timing: Timing) -> NodeConfig {
    let quorum = ClusterConfig::majority(replication_factor);
    let cluster = ClusterConfig::new(shards, replication_factor, quorum, None, Fencing::Epoch);
    NodeConfig {
        id: NodeId(id),
        listen: String::new(),
        advertise: format!("node-{id}:1"),
        failure_domain: None,
        cluster: cluster.expect("a majority is a valid quorum"),
        timing,
        wal: kv::wal::WalConfig::default(),
        log_retain_bytes: kv::config::LOG_RETAIN_BYTES,
        engine: kv::engine::EngineKind::MEMORY,
        store: kv::store::StoreConfig::default(),
        allow_kill: false,
        migration_bytes_per_second: MIGRATION_BYTES_PER_SECOND,
    }
}

/// Agent of a node, and its events.
pub struct Agent {
    /// Id of the node.
    pub id: u64,
    /// The agent.
    pub handle: AgentHandle,
    /// The clock of the node.
    pub clock: Drifting,
    events: UnboundedReceiver<AgentEvent>,
    /// The longest wait for an event.
    timeout: Duration,
}

impl Agent {
    /// Starts an agent whose clock drifts by this many parts per million.
    pub fn start(
        config: &NodeConfig,
        coordination: Arc<dyn Coordination>,
        dir: MemoryFileSystem,
        disk: Disk,
        drift_ppm: i64,
    ) -> Self {
        let NodeId(id) = config.id;
        let clock = Drifting { started: Instant::now(), drift_ppm };
        let environment = Environment {
            file_system: Arc::new(dir),
            coordination,
            transport: Arc::new(Nothing),
            clock: Arc::new(clock),
            events: Arc::new(NoEvents),
            seed: id,
        };

        let stored =
            StoredRecords::open(environment.file_system.clone()).expect("the records are intact");
        let (handle, events) = AgentHandle::start(config, &environment, disk, stored);
        Self { id, handle, clock, events, timeout: config.timing.session_timeout * 20 }
    }

    /// Takes the events that have arrived.
    pub fn heard(&mut self) -> Vec<AgentEvent> {
        std::iter::from_fn(|| self.events.try_recv().ok()).collect()
    }

    /// Waits for the next event that `choose` accepts.
    pub async fn next<T>(&mut self, choose: impl Fn(AgentEvent) -> Option<T>) -> T {
        let choosing = async {
            loop {
                let event = self.events.recv().await.expect("the agent lives");
                if let Some(chosen) = choose(event) {
                    return chosen;
                }
            }
        };
        let chosen = tokio::time::timeout(self.timeout, choosing).await;
        chosen.unwrap_or_else(|_| panic!("node {} hears nothing more", self.id))
    }

    /// Waits for the next change of the session.
    pub async fn session(&mut self) -> Option<SessionId> {
        self.next(|event| match event {
            AgentEvent::Session(session) => Some(session),
            _ => None,
        })
        .await
    }

    /// Waits until the agent reports lost data, and confirms that the log is marked.
    pub async fn data_loss(&mut self) {
        // Several messages are possible before it, but no session.
        let marked = self.next(|event| match event {
            AgentEvent::DataLost(marked) => Some(marked),
            AgentEvent::Session(Some(_)) => panic!("the disk counts as intact"),
            _ => None,
        });
        marked.await.send(()).expect("the agent waits");
    }

    /// Waits for the next record of the shard.
    pub async fn shard(&mut self) -> ObservedRecord {
        self.next(|event| match event {
            AgentEvent::Shard(observed) => Some(observed),
            _ => None,
        })
        .await
    }

    /// Waits for the reply to a request for the lock.
    pub async fn lock(&mut self) -> bool {
        self.next(|event| match event {
            AgentEvent::Lock(granted) => Some(granted),
            _ => None,
        })
        .await
    }

    /// Waits for the result of a conditional set.
    pub async fn set(&mut self) -> SetResult {
        self.next(|event| match event {
            AgentEvent::Set(result) => Some(result),
            _ => None,
        })
        .await
    }
}
