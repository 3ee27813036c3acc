//! Nodes of a cluster in one process, on real sockets.

use std::sync::Arc;
use std::time::Duration;

use kv::config::{ClusterConfig, MIGRATION_BYTES_PER_SECOND, NodeConfig, Timing};
use kv::coordination::embedded::Embedded;
use kv::environment::{Clock, Environment};
use kv::events::NoEvents;
use kv::fs::FileSystem;
use kv::fs::memory::MemoryFileSystem;
use kv::node::Node;
use kv::transport::GrpcTransport;
use kv_core::NodeId;
use kv_server::admission::Admission;
use kv_server::grpc::start_node;

struct TestClock(tokio::time::Instant);

impl Clock for TestClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

pub(crate) fn timing() -> Timing {
    let ms = Duration::from_millis;
    Timing { session_timeout: ms(600), heartbeat_interval: ms(50), ..Timing::default() }
}

pub(crate) async fn start(
    number: u64,
    address: &str,
    cluster: &ClusterConfig,
    service: &Embedded,
) -> Node {
    let disk = Arc::new(MemoryFileSystem::default());
    start_on(disk, number, address, cluster, service).await
}

/// Starts a node on a given disk.
pub(crate) async fn start_on(
    file_system: Arc<dyn FileSystem>,
    number: u64,
    address: &str,
    cluster: &ClusterConfig,
    service: &Embedded,
) -> Node {
    start_with(file_system, config(number, address, cluster, timing()), service).await
}

/// Starts a node with a given config.
pub(crate) async fn start_with(
    file_system: Arc<dyn FileSystem>,
    config: NodeConfig,
    service: &Embedded,
) -> Node {
    let number = config.id.0;
    let transport = GrpcTransport::new(config.id, number);
    let environment = environment(file_system, number, service, transport);
    start_node(config, environment, Admission::default()).await.unwrap()
}

/// Config of a node with in-memory storage.
pub(crate) fn config(
    number: u64,
    address: &str,
    cluster: &ClusterConfig,
    timing: Timing,
) -> NodeConfig {
    NodeConfig {
        id: NodeId(number),
        listen: address.to_owned(),
        advertise: address.to_owned(),
        failure_domain: None,
        cluster: cluster.clone(),
        timing,
        wal: kv::wal::WalConfig::default(),
        log_retain_bytes: kv::config::LOG_RETAIN_BYTES,
        engine: kv::engine::EngineKind::MEMORY,
        store: kv::store::StoreConfig::default(),
        allow_kill: false,
        migration_bytes_per_second: MIGRATION_BYTES_PER_SECOND,
    }
}

/// Environment of a node.
pub(crate) fn environment(
    file_system: Arc<dyn FileSystem>,
    number: u64,
    service: &Embedded,
    transport: Arc<GrpcTransport>,
) -> Environment {
    Environment {
        file_system,
        coordination: Arc::new(service.clone()),
        transport,
        clock: Arc::new(TestClock(tokio::time::Instant::now())),
        events: Arc::new(NoEvents),
        seed: number,
    }
}
