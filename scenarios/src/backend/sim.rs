//! Simulator backend: real nodes inside madsim, with any fault in their environment, from one seed.
//!
//! This is a thin adapter for `sim::cluster::Cluster`, which does the work. Every run has its own
//! runtime, and every session its own machine.

mod direct_client;
mod direction;
mod disk;
mod messages;
mod records;
mod restart;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use checker::{Guarantee, NodeEvent};
use kv::client::ClientConfig;
use kv::config::{ClusterConfig, Timing};
use kv::coordination::registry::shard_lock;
use kv::coordination::tree::Tree;
use kv::engine::EngineKind;

use kv_core::{Fencing, NodeId, RecordedMessage, ShardId};
use rand::Rng as _;
use rand::rngs::StdRng;
use sim::checks::{self, Checks};
use sim::cluster::{Cluster, SYNC_MAX, SYNC_MIN, SimConfig, Storage};
use sim::coordination::CoordinationService;
use sim::recorder::Recorder;
use sim::{network, watchdog};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use self::direct_client::DirectClient;
use self::direction::Sessions;
use super::client::{StoreClient, status};

use super::{
    Backend, Client, Direction, Endpoint, NodeStatus, RecordsStep, Roles, RunFn, TestCluster, Work,
    wait_for_stop,
};
use crate::result::{Failure, RunResult};
use crate::scenario::{DiskFault, Expected, Fault, FaultKind, LinkConditions, Scenario, Workload};
use crate::seed::stream;

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which members keep their logs for a node that fetches data. With the default, a run
/// would have a single snapshot.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which the automatic placement replaces a missing member. With the default, no run
/// would see that.
const REPLACE_AFTER: Duration = Duration::from_secs(2);

/// Poll interval of the watchdog, in real time.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// Backend that starts simulated clusters.
#[derive(Clone, Copy, Debug)]
pub struct SimBackend;

impl Backend for SimBackend {
    fn name(&self) -> &'static str {
        "sim"
    }

    fn unsupported(&self, _kind: FaultKind) -> Option<String> {
        None
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        let engine = scenario.cluster.engine;
        match engine {
            EngineKind::Memory | EngineKind::Redb => None,
            EngineKind::Sled | EngineKind::Rocksdb => Some(format!(
                "the engine {engine} starts threads, which no seed determines, and writes to a real directory; use memory or redb"
            )),
        }
    }

    fn run(&self, scenario: &Scenario, seed: u64, script: RunFn) -> RunResult {
        let run = |watched: &_| simulate(scenario, seed, script, watched);
        // A thread cannot be stopped, so the program ends.
        watchdog::watch(WATCHDOG_INTERVAL, run, |last| {
            let (name, fencing) = (&scenario.address, scenario.fencing().name());
            eprintln!(
                "error: a run does not end, probably because of an endless loop: {last}; repeat it with \
                 `cargo sim replay {name} --seed {seed} --fencing {fencing}` in a debugger"
            );
            std::process::exit(1);
        })
    }
}

fn simulate(
    scenario: &Scenario,
    seed: u64,
    script: RunFn,
    watched: &OnceLock<Weak<Recorder>>,
) -> RunResult {
    let mut config = madsim::Config::default();
    if scenario.cluster.grpc_links {
        let healthy = network::LinkConditions::default();
        config.net.send_latency = healthy.latency_min..healthy.latency_max;
    }
    let runtime = madsim::runtime::Runtime::with_seed_and_config(seed, config);
    let is_directed = !scenario.steps.is_empty();
    let settings = SimConfig {
        seed,
        nodes: u64::from(scenario.cluster.nodes),
        clients: u64::from(scenario.workload.clients) + 1, // One for the final checks.
        cluster: ClusterConfig { replace_after: REPLACE_AFTER, ..scenario.cluster.config.clone() },
        timing: if is_directed {
            direction::timing(scenario)
        } else {
            Timing {
                session_timeout: scenario.cluster.session_timeout,
                lease_reads: scenario.cluster.lease_reads,
                transfer_timeout: TRANSFER_TIMEOUT,
                ..Timing::default()
            }
        },
        storage: storage(scenario, seed),
        holds_messages: is_directed,
        grpc_links: scenario.cluster.grpc_links,
        vary_addresses: scenario.cluster.vary_addresses,
    };
    let workload = scenario.workload.clone();
    let is_fenced = scenario.fencing() == Fencing::Epoch;
    let expect = scenario.expect.clone();
    runtime.block_on(async move {
        let recorder = Recorder::new();
        watched.get_or_init(|| Arc::downgrade(&recorder));
        let start = Instant::now();
        let cluster = Cluster::start(settings.clone(), recorder.clone());
        let addresses: Vec<String> = cluster.addresses().into_values().collect();
        let shared = [0, 1].map(|session| new_client(&addresses, session, true));
        let (coordination, checks) = (cluster.coordination().clone(), cluster.checks().clone());
        let cluster = Arc::new(SimCluster {
            settings,
            workload,
            start,
            recorder,
            checks: checks.clone(),
            addresses,
            shared,
            coordination,
            cluster: Mutex::new(cluster),
            sessions: Mutex::default(),
            backups: Mutex::default(),
        });
        let mut played = script(cluster.clone()).await;
        // In a directed run, steps end sessions before their time.
        let lease_holds =
            !is_directed && expect.of(Fencing::Epoch, Guarantee::Linearizable) == Expected::Holds;
        let violated =
            [checks.violation().filter(|_| is_fenced), checks.long_lease().filter(|_| lease_holds)];
        let causes = violated.into_iter().flatten().map(|what| Failure::Invariant { what });
        played.failures.splice(..0, causes); // A cause comes before its consequences.
        let is_well = is_fenced && !is_directed && played.failures.is_empty();
        let recovers = expect.of(Fencing::Epoch, Guarantee::Recovery) == Expected::Holds;
        if is_well && recovers && seed % restart::SEEDS_ONE_IN == 1 {
            played.failures.extend(cluster.restart_all().await);
        }
        drop(cluster);
        // The cluster is gone, and its machines are dead. The runtime needs a moment to drop their
        // tasks.
        tokio::time::sleep(Duration::from_millis(1)).await;
        played
    })
}

struct SimCluster {
    settings: SimConfig,
    workload: Workload,
    start: Instant,
    recorder: Arc<Recorder>,
    checks: Arc<Checks>,
    addresses: Vec<String>,
    /// The first two clients. With the links of production, all sessions share their connections.
    shared: [kv::client::Client; 2],
    coordination: CoordinationService,
    cluster: Mutex<Cluster>,
    sessions: Mutex<Sessions>,
    /// Backups of the coordination service, by the index of their fault.
    backups: Mutex<BTreeMap<usize, Tree>>,
}

#[async_trait]
impl TestCluster for SimCluster {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn begin_workload(&self) {
        self.recorder.begin_workload();
    }

    fn stamp(&self) -> u64 {
        self.recorder.stamp().0
    }

    fn drain(&self) -> Vec<NodeEvent> {
        let recorded = self.recorder.drain().into_iter();
        recorded
            .map(|recorded| NodeEvent {
                index: recorded.index,
                time: recorded.time,
                node: recorded.node.map(|node| node.0),
                incarnation: recorded.incarnation,
                sequence: recorded.sequence,
                kind: crate::record::kind_of(recorded.kind),
            })
            .collect()
    }

    fn messages(&self) -> Vec<RecordedMessage> {
        self.recorder.take_messages()
    }

    fn shard(&self, shard: u32) -> Option<Roles> {
        let shard = ShardId(shard.into());
        let published = self.recorder.configuration(shard)?;
        let elector = self.coordination.holder_of(&shard_lock(shard));
        Some(Roles {
            writer: published.writer.map(|writer| writer.0),
            members: published.voters.iter().map(|voter| voter.0).collect(),
            elector: elector.map(|node| node.0),
        })
    }

    fn operator_client(&self) -> Option<kv::client::Client> {
        Some(new_client(&self.addresses, 0, false))
    }

    async fn lose_records(&self, fault: usize, step: RecordsStep) -> Result<(), String> {
        self.take_records_step(fault, step).await
    }

    async fn statuses(&self) -> BTreeMap<u64, NodeStatus> {
        let cluster = self.cluster.lock().await;
        let mut statuses = BTreeMap::new();
        for node in cluster.nodes() {
            if let Ok(Some(found)) = timeout(STATUS_TIMEOUT, cluster.status(node)).await {
                statuses.insert(node.0, status(found));
            }
        }
        statuses
    }

    async fn failures(&self) -> BTreeMap<u64, String> {
        let cluster = self.cluster.lock().await;
        cluster
            .nodes()
            .into_iter()
            .filter_map(|node| Some((node.0, cluster.failure(node)?)))
            .collect()
    }

    async fn unfinished(&self) -> Vec<String> {
        if self.settings.cluster.fencing == Fencing::None {
            return Vec::new();
        }
        let processes = self.cluster.lock().await.processes();
        checks::unfinished(&self.checks, &processes, &self.coordination, &self.settings).await
    }

    fn client(&self, session: u64) -> Box<dyn Client> {
        let base = if self.settings.grpc_links {
            &self.shared[usize::from(session % 2 == 1)]
        } else {
            &new_client(&self.addresses, session, false)
        };
        let run = (self.settings.seed, session);
        Box::new(StoreClient::new(base, &self.workload, run))
    }

    async fn spawn(&self, session: u64, work: Work<()>) -> JoinHandle<()> {
        self.cluster.lock().await.spawn_client(session, work)
    }

    async fn inject(&self, fault: &Fault<Endpoint>) {
        let mut cluster = self.cluster.lock().await;
        match *fault {
            Fault::OneWay { from, to: Some(to) } => {
                for (from, to) in self.links(from, to) {
                    cluster.network().cut(from, to);
                }
            }
            Fault::Network {
                conditions,
                from: Some(Endpoint::Node(from)),
                to: Some(Endpoint::Node(to)),
            } => {
                let conditions = Some(simulated(conditions));
                let network = cluster.network();
                network.set_link_weather(NodeId(from), NodeId(to), conditions);
            }
            Fault::PowerLoss(Endpoint::Node(node)) => cluster.power_loss(NodeId(node)),
            Fault::Kill(Endpoint::Node(node)) => cluster.kill(NodeId(node)),
            Fault::Stop(Endpoint::Node(node)) => {
                cluster.shut_down(NodeId(node));
                drop(cluster);
                wait_for_stop(|| async { self.cluster.lock().await.is_up(NodeId(node)) }).await;
            }
            Fault::Kill(Endpoint::Coordination) => cluster.kill_coordination(),
            Fault::Pause(Endpoint::Node(node)) => cluster.pause(NodeId(node)),
            Fault::Pause(Endpoint::Coordination) => cluster.pause_coordination(),
            Fault::Suspend(Endpoint::Node(node)) => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    clock.stop();
                }
            }
            Fault::Clone(Endpoint::Node(node)) => cluster.start_clone(NodeId(node)),
            Fault::SessionLoss(Endpoint::Node(node)) => {
                if let Some(session) = cluster.coordination().session_of(NodeId(node)) {
                    cluster.coordination().ignore_session(session);
                }
            }
            Fault::Clock { node: Endpoint::Node(node), offset, drift_ppm } => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    clock.jump(offset);
                    clock.set_drift(
                        i32::try_from(drift_ppm).expect("a scenario's drift is bounded"),
                    );
                }
            }
            Fault::SlowCoordination(delay) => cluster.coordination().set_delay(delay),
            Fault::SlowDisk { node: Endpoint::Node(node), delay } => {
                if let Some(disk) = cluster.disk(NodeId(node)) {
                    disk.set_sync_latency(SYNC_MIN + delay..=SYNC_MAX + delay);
                }
            }
            _ => unreachable!("no scenario resolves to {fault:?}"),
        }
    }

    async fn heal(&self, fault: &Fault<Endpoint>) {
        let mut cluster = self.cluster.lock().await;
        match *fault {
            Fault::OneWay { from, to: Some(to) } => {
                for (from, to) in self.links(from, to) {
                    cluster.network().heal(from, to);
                }
            }
            Fault::Network {
                from: Some(Endpoint::Node(from)),
                to: Some(Endpoint::Node(to)),
                ..
            } => {
                let network = cluster.network();
                network.set_link_weather(NodeId(from), NodeId(to), None);
            }
            Fault::Kill(Endpoint::Node(node)) if cluster.is_up(NodeId(node)) => {}
            Fault::Kill(Endpoint::Node(node)) => cluster.restart(NodeId(node)),
            Fault::Kill(Endpoint::Coordination) => cluster.restart_coordination(),
            Fault::Pause(Endpoint::Node(node)) => cluster.resume(NodeId(node)),
            Fault::Pause(Endpoint::Coordination) => cluster.resume_coordination(),
            Fault::Suspend(Endpoint::Node(node)) => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    clock.start();
                }
            }
            Fault::Clock { node: Endpoint::Node(node), .. } => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    clock.set_drift(0);
                }
            }
            Fault::Clone(Endpoint::Node(node)) => cluster.kill_clone(NodeId(node)),
            Fault::SlowCoordination(_) => cluster.coordination().set_delay(Duration::ZERO),
            Fault::SlowDisk { node: Endpoint::Node(node), .. } => {
                if let Some(disk) = cluster.disk(NodeId(node)) {
                    disk.set_sync_latency(SYNC_MIN..=SYNC_MAX);
                }
            }
            Fault::Disk { node: Endpoint::Node(node), fault } => {
                if let Some(disk) = cluster.disk(NodeId(node)) {
                    disk::repair(disk, fault);
                }
            }
            _ => unreachable!("no scenario resolves to {fault:?}"),
        }
    }

    async fn break_disk(&self, node: u64, fault: DiskFault, rng: StdRng) -> String {
        self.break_simulated_disk(NodeId(node), fault, rng).await
    }

    async fn direct(&self, direction: &Direction) -> Result<(), String> {
        self.follow(direction).await
    }

    async fn client_at(&self, _session: u64, node: u64) -> Option<Box<dyn Client>> {
        let node = self.cluster.lock().await.handle(NodeId(node));
        let deadline = self.workload.deadline;
        Some(Box::new(DirectClient { node, deadline }))
    }
}

impl SimCluster {
    /// Simulated links between two endpoints. In the simulator, each client is an endpoint of its
    /// own.
    fn links(&self, from: Endpoint, to: Endpoint) -> Vec<(network::Endpoint, network::Endpoint)> {
        let endpoints = |endpoint| match endpoint {
            Endpoint::Node(node) => vec![network::Endpoint::Node(NodeId(node))],
            Endpoint::Coordination => vec![network::Endpoint::Coordination],
            Endpoint::Clients => {
                (0..self.settings.clients).map(network::Endpoint::Client).collect()
            }
        };
        let to = endpoints(to);
        let links =
            endpoints(from).into_iter().flat_map(|from| to.iter().map(move |to| (from, *to)));
        links.collect()
    }
}

fn new_client(addresses: &[String], session: u64, keeps_connections: bool) -> kv::client::Client {
    let config = ClientConfig {
        connect_each_time: !keeps_connections,
        streams: session % 2 == 1, // Both ways to send a request are used.
        ..ClientConfig::default()
    };
    kv::client::Client::new(addresses.to_vec(), config)
}

/// Returns the storage config: the scenario's values. Half of the seeds have the production
/// defaults for all others. The rest have small ones, so that the logs of short runs are trimmed,
/// and members that were away need snapshots. Snapshots and copied slots always need several
/// messages.
fn storage(scenario: &Scenario, seed: u64) -> Storage {
    let mut storage = Storage {
        engine: scenario.cluster.engine,
        vary_sizes: scenario.cluster.vary_sizes,
        ..Storage::default()
    };
    let mut rng = stream(seed, "storage", 0);
    let is_free = scenario.cluster.storage == Default::default() && scenario.steps.is_empty();
    if is_free && rng.random_bool(0.5) {
        storage.wal.segment_bytes = rng.random_range(1024..8192);
        storage.store.checkpoint_bytes = rng.random_range(2048..16_384);
        storage.store.tombstones_max = rng.random_range(1..16);
        storage.log_retain_bytes = rng.random_range(0..8192);
    }
    let value_bytes =
        usize::try_from(scenario.workload.value_bytes).expect("a value fits into memory");
    storage.store.part_bytes = rng.random_range(100..2000) + 2 * value_bytes;
    let said = &scenario.cluster.storage;
    let set = |to: &mut u64, said: Option<u64>| *to = said.unwrap_or(*to);
    set(&mut storage.wal.segment_bytes, said.segment_bytes);
    set(&mut storage.store.checkpoint_bytes, said.checkpoint_bytes);
    set(&mut storage.log_retain_bytes, said.log_retain_bytes);
    storage
}

/// Converts link conditions to those of the simulated network.
fn simulated(conditions: LinkConditions) -> network::LinkConditions {
    let healthy = network::LinkConditions::default();
    network::LinkConditions {
        latency_max: healthy.latency_max + conditions.delay,
        loss: conditions.loss,
        duplicate: conditions.duplicate,
        reorder: conditions.reorder,
        ..healthy
    }
}
