//! Real nodes in one process, on real disks, with small logs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv::agent::AgentState;
use kv::client::{Client, ClientConfig};
use kv::config::{ClusterConfig, MIGRATION_BYTES_PER_SECOND, NodeConfig, Timing};
use kv::coordination::embedded::Embedded;
use kv::engine::EngineKind;
use kv::environment::{Clock, Environment};
use kv::error::NodeError;
use kv::events::Events;
use kv::fs::FileSystem;
use kv::fs::os::OsFileSystem;
use kv::node::Node;
use kv::status::Status;
use kv::transport::GrpcTransport;
use kv::{store, wal};
use kv_core::{Event, Fencing, NodeId, Replica, ShardEvent};
use kv_server::admission::Admission;
use kv_server::grpc::start_node;
use kv_server::repair::Source;

use super::ports::free_addresses;
use super::proxy::Proxy;

pub(crate) struct TestClock(tokio::time::Instant);

impl Clock for TestClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

/// All events of a node.
#[derive(Clone, Default)]
pub(crate) struct Recorded(Arc<Mutex<Vec<Event>>>);

impl Events for Recorded {
    fn record(&self, event: ShardEvent, _replica: &Replica) {
        self.0.lock().unwrap().push(event.event);
    }
}

impl Recorded {
    pub(crate) fn has(&self, what: impl Fn(&Event) -> bool) -> bool {
        self.0.lock().unwrap().iter().any(what)
    }
}

pub(crate) fn timing() -> Timing {
    let ms = Duration::from_millis;
    Timing {
        session_timeout: ms(1000),
        // Shorter than most jobs, so that a snapshot is offered again while it is being loaded.
        heartbeat_interval: ms(10),
        ..Timing::default()
    }
}

/// Three nodes or more, with logs so small that they soon remove the entries that the engine has.
pub(crate) struct Shard {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) service: Embedded,
    pub(crate) addresses: Vec<String>,
    pub(crate) nodes: Vec<Option<Node>>,
    pub(crate) events: Vec<Recorded>,
    /// The links toward the first nodes, if they are behind proxies.
    pub(crate) links: Vec<Proxy>,
    kind: EngineKind,
    starts: u64,
}

impl Shard {
    pub(crate) async fn start(kind: EngineKind) -> Self {
        Self::new(kind).start_all().await
    }

    /// Starts nodes that the others reach only through [`Self::links`].
    pub(crate) async fn start_behind_proxies(kind: EngineKind) -> Self {
        let mut shard = Self::new(kind);
        for address in &shard.addresses {
            shard.links.push(Proxy::start(address.clone()).await);
        }
        shard.start_all().await
    }

    fn new(kind: EngineKind) -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            service: Embedded::in_memory(timing().session_timeout),
            addresses: free_addresses(3),
            nodes: vec![None, None, None],
            events: vec![Recorded::default(); 3],
            kind,
            starts: 0,
            links: Vec::new(),
        }
    }

    async fn start_all(mut self) -> Self {
        for index in 0..3 {
            self.start_node(index).await.unwrap();
        }
        self
    }

    /// Starts another node, which is idle. Returns its index.
    pub(crate) async fn add_node(&mut self) -> usize {
        let index = self.nodes.len();
        self.addresses.extend(free_addresses(1));
        self.nodes.push(None);
        self.events.push(Recorded::default());

        self.start_node(index).await.unwrap();
        self.registered(index).await;
        index
    }

    pub(crate) fn files(&self, index: usize) -> Arc<dyn FileSystem> {
        let path = self.dir.path().join(index.to_string());
        Arc::new(OsFileSystem::open(&path).unwrap())
    }

    pub(crate) async fn start_node(&mut self, index: usize) -> Result<(), NodeError> {
        let id = NodeId(index as u64 + 1);
        self.starts += 1;

        let address = self.addresses[index].clone();
        let config = NodeConfig {
            id,
            listen: address.clone(),
            advertise: self.links.get(index).map_or(address, Proxy::address),
            failure_domain: None,
            cluster: ClusterConfig::new(1, 3, 2, None, Fencing::Epoch).unwrap(),
            timing: timing(),
            wal: wal::WalConfig { segment_bytes: 8 * 1024, ..wal::WalConfig::default() },
            log_retain_bytes: 16 * 1024,
            engine: self.kind,
            store: store::StoreConfig {
                checkpoint_bytes: 16 * 1024,
                ..store::StoreConfig::default()
            },
            allow_kill: false,
            migration_bytes_per_second: MIGRATION_BYTES_PER_SECOND,
        };

        self.events[index] = Recorded::default();
        let environment = Environment {
            file_system: self.files(index),
            coordination: Arc::new(self.service.clone()),
            transport: GrpcTransport::new(id, id.0),
            clock: Arc::new(TestClock(tokio::time::Instant::now())),
            events: Arc::new(self.events[index].clone()),
            seed: self.starts,
        };
        self.nodes[index] = Some(start_node(config, environment, Admission::default()).await?);
        Ok(())
    }

    pub(crate) async fn stop_node(&mut self, index: usize) {
        drop(self.nodes[index].take());
        // A job that outlives its node keeps the directory locked until it ends.
        while self.files(index).lock().is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn client(&self) -> Client {
        let options = ClientConfig { timeout: Duration::from_secs(5), ..ClientConfig::default() };
        Client::new(self.addresses.clone(), options)
    }

    pub(crate) async fn write(&self, client: &mut Client, from: u32, to: u32) {
        for number in from..to {
            let key = Bytes::from(format!("key-{}", number % 50));
            let value = Bytes::from(format!("{number}-{}", "v".repeat(200)));
            client.set(key, value).await.ok().unwrap();
        }
    }

    pub(crate) async fn status(&self, index: usize) -> Option<Status> {
        self.nodes[index].as_ref()?.handle().status_with_digest(None).await
    }

    /// Waits until the first three nodes have the same data, and none is repairing.
    pub(crate) async fn converge(&self) {
        self.converge_among(&[0, 1, 2]).await;
    }

    /// Waits until these nodes have the same data, and none is repairing.
    pub(crate) async fn converge_among(&self, members: &[usize]) {
        let started = std::time::Instant::now();
        loop {
            let mut statuses = Vec::new();
            for &index in members {
                statuses.push(self.status(index).await.unwrap());
            }

            let told = |status: &Status| (status.end, status.committed, status.digest);
            let first = told(&statuses[0]);
            let are_repaired = statuses.iter().all(|status| !status.is_repairing);
            if are_repaired && statuses.iter().all(|status| told(status) == first) {
                return;
            }

            assert!(started.elapsed() < Duration::from_secs(30), "{statuses:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Replaces the disk of a stopped node by an empty one. Returns the directory with the old
    /// content.
    pub(crate) fn replace_disk(&self, index: usize) -> std::path::PathBuf {
        let disk = self.dir.path().join(index.to_string());
        let old = self.dir.path().join(format!("old-{index}"));
        std::fs::rename(disk, &old).unwrap();
        old
    }

    /// Waits until a node is registered.
    pub(crate) async fn registered(&self, index: usize) {
        let mut state = self.nodes[index].as_ref().unwrap().agent_state();
        let is_registered = |state: &AgentState| matches!(state, AgentState::Registered(_));
        state.wait_for(is_registered).await.unwrap();
    }

    /// Indexes of the writer and its two replicas.
    pub(crate) async fn roles(&self) -> [usize; 3] {
        let started = std::time::Instant::now();
        loop {
            for index in 0..3 {
                let status = self.status(index).await;
                if status.is_some_and(|status| status.writer_of.is_some()) {
                    return [index, (index + 1) % 3, (index + 2) % 3];
                }
            }

            assert!(started.elapsed() < Duration::from_secs(30), "no writer");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Index of a replica.
    pub(crate) async fn follower(&self) -> usize {
        for index in 0..3 {
            if self.status(index).await.unwrap().writer_of.is_none() {
                return index;
            }
        }
        panic!("no replica")
    }
}

pub(crate) fn kinds() -> Vec<EngineKind> {
    let here = |kind: &EngineKind| *kind != EngineKind::ROCKSDB || cfg!(feature = "rocksdb");
    EngineKind::BUILT_IN.iter().copied().filter(here).collect()
}

pub(crate) fn source(address: &str) -> Source {
    Source {
        address: address.to_owned(),
        timeout: Duration::from_secs(5),
        access: kv::credentials::Credentials::default(),
    }
}
