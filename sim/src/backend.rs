//! Simulator backend: runs real nodes inside madsim, and injects faults into their environment. One
//! seed determines the whole run.
//!
//! This is a thin adapter for [`Cluster`]. Every run has its own runtime, and every client session
//! its own machine.

mod client;
mod directed;
mod direction;
mod disk;
mod ending;
mod every_request;
mod messages;
mod operator;
mod overload;
mod records;
mod recovery;
mod rest;
mod restart;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use checker::{Guarantee, NodeEvent};
use kv::client::ClientConfig;
use kv::config::{ClusterConfig, Timing};
use kv::coordination::registry::{self, shard_lock};
use kv::coordination::tree::Tree;
use kv_core::{NodeId, ShardId};
use kv_testbed::ending::{Placement, Statuses};
use kv_testbed::session::Session;
use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::cluster::messages::{Message, Party};
use testbed::cluster::{
    Cluster as _, Endpoint, ResolvedFault, Roles, Shard, Unsupported, Work, wait_for_stop,
};
use testbed::output::run_dir::replay_command;
use testbed::plan::Plan;
use testbed::run::Run;
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, Kind, RunResult};
use testbed::seed::stream;
use testbed::spec::scenario::{
    Action, Capability, DiskFault, Expectation, LinkConditions, MachineFault, Pick, Scenario,
    Target,
};
use testbed::units::HumanDuration;
use testbed::workload::Client;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::client::StoreClient;
use self::direction::Sessions;
use self::operator::SimOperator;
use crate::checks::Checks;
use crate::cluster::{Cluster, SYNC_MAX, SYNC_MIN, SimConfig, Storage};
use crate::coordination::CoordinationService;
use crate::recorder::{Recorder, kind_of};
use crate::system::action::{DELETED_REGISTRATION, SESSION_LOSS, SLOW_COORDINATION, argument};
use crate::system::directed::{DirectedStep, steps};
use crate::system::{Settings, is_fenced};
use crate::{network, watchdog};

/// Cache of an engine whose reads are to reach the disk.
const SMALL_CACHE_BYTES: u64 = 32 * 1024;

/// Timeout for every shard of a new cluster to have a serving writer.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Poll interval while waiting for the cluster to be ready.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long members retain their logs for a node that is fetching data. With the default, a run
/// would have only one snapshot.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which automatic placement replaces a missing member. The default is longer than a
/// run.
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

    fn capabilities(&self) -> Vec<Capability> {
        vec![
            Capability::Cuts,
            Capability::LinkConditions,
            Capability::Clones,
            Capability::Clocks,
            Capability::DiskModel,
            Capability::FullDisks,
            Capability::DataDirectories,
            Capability::StoreInternals,
            Capability::BuiltInActions,
        ]
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        if scenario.disk_model.is_some() {
            return Some("simulated disks have a model of their own; remove disk_model".to_owned());
        }
        if scenario.crash_state.is_some() {
            return Some("simulated disks draw their own states; remove crash_state".to_owned());
        }

        let engine = Settings::of(scenario).engine;
        engine.needs_real_dir().then(|| {
            format!(
                "the engine {engine} cannot be simulated: it starts threads and writes to a real directory; use memory or redb"
            )
        })
    }

    /// Estimates the bytes of the written values, which stay in memory at every member.
    fn memory(&self, scenario: &Scenario) -> u64 {
        let workload = &scenario.workload;
        let writes = workload.operations() * f64::from(workload.mix.set)
            / f64::from(workload.mix.get + workload.mix.set);
        (writes * workload.value_bytes as f64 * f64::from(scenario.topology().members())) as u64
    }

    fn run(&self, plan: &Plan) -> RunResult {
        let run = |watched: &_| simulate(plan, watched);

        // A stuck thread cannot be stopped, so the process exits.
        watchdog::watch(WATCHDOG_INTERVAL, run, |last| {
            let replay = replay_command(&plan.scenario, plan.seed);
            eprintln!(
                "error: a run is stuck, probably in an infinite loop: {last}; reproduce it with \
                 `{replay}` in a debugger"
            );
            std::process::exit(1);
        })
    }
}

/// Runs a scenario in a runtime of its own. The watchdog follows it through `watched`.
fn simulate(plan: &Plan, watched: &OnceLock<Weak<Recorder>>) -> RunResult {
    let scenario = &plan.scenario;
    let seed = plan.seed;
    let settings = Settings::of(scenario);
    let steps = steps(scenario);

    let mut runtime_config = madsim::Config::default();
    if settings.grpc_links {
        let healthy = network::LinkConditions::default();
        runtime_config.net.send_latency = healthy.latency_min..healthy.latency_max;
    }
    let runtime = madsim::runtime::Runtime::with_seed_and_config(seed, runtime_config);

    let is_directed = !steps.is_empty();
    let config = sim_config(scenario, &settings, &steps, seed);
    let is_fenced = is_fenced(scenario);
    let scenario = scenario.clone();

    runtime.block_on(async move {
        let recorder = Recorder::new();
        watched.get_or_init(|| Arc::downgrade(&recorder));
        let start = Instant::now();

        let cluster = Cluster::start(config.clone(), recorder.clone());
        let addresses: Vec<String> = cluster.addresses().into_values().collect();

        let coordination = cluster.coordination().clone();
        let checks = cluster.checks().clone();
        let cluster = Arc::new(SimCluster {
            config,
            scenario: scenario.clone(),
            start,
            recorder,
            checks: checks.clone(),
            addresses,
            id: OnceLock::new(),
            shared: OnceLock::new(),
            coordination,
            cluster: Mutex::new(cluster),
            sessions: Mutex::default(),
            backups: Mutex::default(),
        });

        let mut result = match cluster.ready(is_directed).await {
            Ok(()) => run(&cluster, &steps, settings.session_timeout).await,
            Err(failure) => RunResult { events: cluster.drain(), ..RunResult::failed(failure) },
        };

        // In a directed run, steps expire sessions early.
        let lease_holds = !is_directed
            && scenario.under("epoch").promises().expected(Guarantee::Linearizable)
                == Expectation::Holds;
        let violated =
            [checks.violation().filter(|_| is_fenced), checks.long_lease().filter(|_| lease_holds)];
        let causes = violated.into_iter().flatten().map(|what| Failure::new(Kind::Invariant, what));
        result.failures.splice(..0, causes); // A cause comes before its consequences.

        let has_passed = is_fenced && !is_directed && result.failures.is_empty();
        if has_passed && scenario.promises().must_recover() && seed % restart::SEEDS_ONE_IN == 1 {
            result.failures.extend(cluster.restart_all().await);
        }

        drop(cluster);
        // The cluster is gone, and its machines are dead. The runtime needs a moment to drop their
        // tasks.
        sleep(Duration::from_millis(1)).await;
        result
    })
}

/// Returns the config of the cluster. A run with `steps` is directed: they deliver its messages.
fn sim_config(
    scenario: &Scenario,
    settings: &Settings,
    steps: &[DirectedStep],
    seed: u64,
) -> SimConfig {
    let is_directed = !steps.is_empty();
    let timing = if is_directed {
        direction::timing(steps, settings.lease_reads)
    } else {
        Timing {
            lease_reads: settings.lease_reads,
            transfer_timeout: TRANSFER_TIMEOUT,
            ..Timing::for_session_timeout(settings.session_timeout)
        }
    };

    SimConfig {
        seed,
        nodes: u64::from(scenario.cluster.nodes),
        clients: u64::from(scenario.workload.clients) + 1, // One for the final checks.
        cluster: ClusterConfig { replace_after: REPLACE_AFTER, ..settings.config.clone() },
        timing,
        storage: storage(scenario, settings, seed),
        holds_messages: is_directed,
        grpc_links: settings.grpc_links,
        vary_addresses: settings.vary_addresses,
        tail_latency: settings.tail_latency,
    }
}

/// Takes a ready cluster through the phases of a run.
async fn run(
    cluster: &Arc<SimCluster>,
    steps: &[DirectedStep],
    session_timeout: Duration,
) -> RunResult {
    cluster.recorder.begin_workload();
    let plan = Plan::new(cluster.scenario.clone(), cluster.config.seed);
    let mut run = Run::begin(plan, cluster.clone());
    let operator =
        Arc::new(SimOperator::begin(cluster.clone(), run.record.clone(), session_timeout).await);

    if steps.is_empty() {
        let ((), failure) =
            futures::join!(run.workload(operator.clone()), cluster.make_every_request());
        run.failures.extend(failure);
    } else {
        let missed = directed::run(&run, cluster, steps).await;
        run.failures.extend(missed);
    }
    run.final_checks(&*operator).await;

    let messages = cluster.recorder.take_messages().into_iter().map(|recorded| Message {
        sent: recorded.sent,
        received: recorded.received,
        from: Party::Node(recorded.from.0),
        to: Party::Node(recorded.to.0),
        epoch: recorded.epoch.0,
        text: recorded.text,
        entries: recorded.entries,
        ..Message::default()
    });

    let origin = Instant::now() - run.record.now();
    let mut result = run.finish(cluster.exited().await, messages.collect());

    result.failures.extend(operator.overload.get().cloned());
    result.failures.extend(cluster.check_overload(&result).await);
    result.failures.extend(cluster.check_waits(&result, origin).await);
    result.failures.extend(disk::refused_delete(&cluster.scenario, &result.history));
    result
}

/// A simulated [`Cluster`], as the test bed sees it.
struct SimCluster {
    config: SimConfig,
    scenario: Arc<Scenario>,
    start: Instant,
    recorder: Arc<Recorder>,
    checks: Arc<Checks>,
    addresses: Vec<String>,
    /// Id of the cluster, once it is ready.
    id: OnceLock<u64>,
    /// The first two clients. With `grpc_links`, all sessions share their connections.
    shared: OnceLock<[kv::client::Client; 2]>,
    coordination: CoordinationService,
    cluster: Mutex<Cluster>,
    sessions: Mutex<Sessions>,
    /// Backups of the coordination service, by the index of their fault.
    backups: Mutex<BTreeMap<usize, Tree>>,
}

/// How a client uses its connections to the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Connections {
    Reused,
    OnePerRequest,
}

#[async_trait]
impl testbed::cluster::Cluster for SimCluster {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn stamp(&self) -> u64 {
        self.recorder.stamp().0
    }

    fn drain(&self) -> Vec<NodeEvent> {
        self.recorder
            .drain()
            .into_iter()
            .map(|recorded| NodeEvent {
                index: recorded.index,
                time: recorded.time,
                node: recorded.node.map(|node| node.0),
                incarnation: recorded.incarnation,
                sequence: recorded.sequence,
                kind: kind_of(recorded.kind),
            })
            .collect()
    }

    async fn roles(&self, wanted: &[Target]) -> Roles {
        let shards = (0..self.scenario.topology().shards_max())
            .filter_map(|number| Some((number, self.shard(number.into())?)));

        // The only named role is the elector: the node that holds the shard's election lock.
        let elector = |target: &Target| {
            let Target::Of(part, Pick::Role(_)) = target else { return None };
            let shard = ShardId(part.shard().into());
            self.recorder.configuration(shard)?;
            let holder = self.coordination.holder_of(&shard_lock(shard))?;
            Some((*target, [holder.0].into()))
        };
        Roles { shards: shards.collect(), named: wanted.iter().filter_map(elector).collect() }
    }

    async fn exited(&self) -> BTreeMap<Endpoint, String> {
        let cluster = self.cluster.lock().await;
        cluster
            .nodes()
            .into_iter()
            .filter_map(|node| Some((Endpoint::Node(node.0), cluster.failure(node)?)))
            .collect()
    }

    fn client(&self, session: u64) -> Box<dyn Client> {
        let base = if self.config.grpc_links {
            let new_client = |session| self.new_client(session, Connections::Reused);
            let shared = self.shared.get_or_init(|| [0, 1].map(new_client));
            &shared[usize::from(session % 2 == 1)]
        } else {
            &self.new_client(session, Connections::OnePerRequest)
        };

        let seed = stream(self.config.seed, "client", session).random();
        let shape = Settings::of(&self.scenario).shape;
        Box::new(StoreClient(Session::new(base, seed, self.scenario.workload.deadline, shape)))
    }

    async fn spawn(&self, session: u64, work: Work) -> JoinHandle<()> {
        self.cluster.lock().await.spawn_client(session, work)
    }

    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        let mut cluster = self.cluster.lock().await;
        match *fault {
            ResolvedFault::Cut { from, to } => {
                for (from, to) in self.links(from, to) {
                    cluster.network().cut(from, to);
                }
            }
            ResolvedFault::Network {
                conditions,
                from: Endpoint::Node(from),
                to: Endpoint::Node(to),
            } => {
                let conditions = Some(simulated_conditions(conditions));
                cluster.network().set_link_conditions(NodeId(from), NodeId(to), conditions);
            }
            ResolvedFault::PowerLoss(Endpoint::Node(node)) => cluster.power_loss(NodeId(node)),
            ResolvedFault::Kill(Endpoint::Node(node)) => cluster.kill(NodeId(node)),
            ResolvedFault::Stop(Endpoint::Node(node)) => {
                cluster.shut_down(NodeId(node));
                drop(cluster); // Each poll below locks it again.
                wait_for_stop(testbed::cluster::STOP_TIMEOUT, || async {
                    self.cluster.lock().await.is_up(NodeId(node))
                })
                .await;
            }
            ResolvedFault::Kill(Endpoint::Service(_)) => cluster.kill_coordination(),
            ResolvedFault::Pause(Endpoint::Node(node)) => cluster.pause(NodeId(node)),
            ResolvedFault::Pause(Endpoint::Service(_)) => cluster.pause_coordination(),
            ResolvedFault::Machine(Endpoint::Node(node), MachineFault::Suspend) => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    clock.stop();
                }
            }
            ResolvedFault::Machine(Endpoint::Node(node), MachineFault::Clone) => {
                cluster.start_clone(NodeId(node));
            }
            ResolvedFault::Action(Action {
                name: SESSION_LOSS,
                target: Some(Endpoint::Node(node)),
                ..
            }) => {
                if let Some(session) = cluster.coordination().session_of(NodeId(node)) {
                    cluster.coordination().ignore_session(session);
                }
            }
            ResolvedFault::Action(Action {
                name: DELETED_REGISTRATION,
                target: Some(Endpoint::Node(node)),
                ..
            }) => {
                // In some runs, the operator deletes all that the session has written.
                let paths =
                    [registry::node_path, registry::lease_path, kv::coordination::lease::path];
                let count =
                    stream(self.config.seed, "registration", node).random_range(1..=paths.len());
                for path in &paths[..count] {
                    cluster.coordination().tamper(&path(NodeId(node)), None);
                }
            }
            ResolvedFault::Machine(
                Endpoint::Node(node),
                MachineFault::Clock { offset, drift_ppm },
            ) => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    // The store reads no wall clock. So that a step forward tests something, it
                    // ends the leases early, which must be safe.
                    if offset.nanos > 0 {
                        clock.jump(offset.length());
                    }
                    clock.set_drift(
                        i32::try_from(drift_ppm).expect("a scenario's drift is bounded"),
                    );
                }
            }
            ResolvedFault::Action(ref action @ Action { name: SLOW_COORDINATION, .. }) => {
                let HumanDuration(delay) = argument(action).expect("it was checked");
                cluster.coordination().set_delay(delay);
            }
            ResolvedFault::Machine(Endpoint::Node(node), MachineFault::SlowDisk(delay)) => {
                if let Some(disk) = cluster.disk(NodeId(node)) {
                    disk.set_sync_latency(SYNC_MIN + delay..=SYNC_MAX + delay);
                }
            }
            ResolvedFault::Kill(Endpoint::Clients)
            | ResolvedFault::Pause(Endpoint::Clients)
            | ResolvedFault::Network { .. }
            | ResolvedFault::Connection(..)
            | ResolvedFault::Stop(_)
            | ResolvedFault::PowerLoss(_)
            | ResolvedFault::Machine(..)
            | ResolvedFault::Action(_) => return Err(Unsupported),
        }
        Ok(())
    }

    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        let mut cluster = self.cluster.lock().await;
        match *fault {
            ResolvedFault::Cut { from, to } => {
                for (from, to) in self.links(from, to) {
                    cluster.network().heal(from, to);
                }
            }
            ResolvedFault::Network {
                from: Endpoint::Node(from), to: Endpoint::Node(to), ..
            } => {
                cluster.network().set_link_conditions(NodeId(from), NodeId(to), None);
            }
            ResolvedFault::Kill(Endpoint::Node(node))
            | ResolvedFault::Stop(Endpoint::Node(node))
            | ResolvedFault::PowerLoss(Endpoint::Node(node)) => {
                if !cluster.is_up(NodeId(node)) {
                    cluster.restart(NodeId(node));
                }
            }
            ResolvedFault::Kill(Endpoint::Service(_)) => cluster.restart_coordination(),
            ResolvedFault::Pause(Endpoint::Node(node)) => cluster.resume(NodeId(node)),
            ResolvedFault::Pause(Endpoint::Service(_)) => cluster.resume_coordination(),
            ResolvedFault::Machine(Endpoint::Node(node), MachineFault::Suspend) => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    clock.start();
                }
            }
            ResolvedFault::Machine(Endpoint::Node(node), MachineFault::Clock { .. }) => {
                if let Some(clock) = cluster.clock(NodeId(node)) {
                    clock.set_drift(0);
                }
            }
            ResolvedFault::Machine(Endpoint::Node(node), MachineFault::Clone) => {
                cluster.kill_clone(NodeId(node));
            }
            ResolvedFault::Action(Action { name: SLOW_COORDINATION, .. }) => {
                cluster.coordination().set_delay(Duration::ZERO)
            }
            // The node has to register again by itself.
            ResolvedFault::Action(Action { name: DELETED_REGISTRATION, .. }) => {}
            ResolvedFault::Machine(Endpoint::Node(node), MachineFault::SlowDisk(_)) => {
                if let Some(disk) = cluster.disk(NodeId(node)) {
                    disk.set_sync_latency(SYNC_MIN..=SYNC_MAX);
                }
            }
            ResolvedFault::Kill(Endpoint::Clients)
            | ResolvedFault::Pause(Endpoint::Clients)
            | ResolvedFault::Network { .. }
            | ResolvedFault::Connection(..)
            | ResolvedFault::Stop(_)
            | ResolvedFault::PowerLoss(_)
            | ResolvedFault::Machine(..)
            | ResolvedFault::Action(_) => return Err(Unsupported),
        }
        Ok(())
    }

    async fn break_disk(
        &self,
        host: Endpoint,
        fault: DiskFault,
        rng: StdRng,
    ) -> Result<String, Unsupported> {
        let node = host.node().ok_or(Unsupported)?;
        Ok(self.break_simulated_disk(NodeId(node), fault, rng).await)
    }

    async fn repair_disk(&self, host: Endpoint, fault: DiskFault) {
        if let Some(node) = host.node()
            && let Some(disk) = self.cluster.lock().await.disk(NodeId(node))
        {
            disk::repair(disk, fault);
        }
    }
}

impl SimCluster {
    /// Waits until every shard has a serving writer. In a directed run, messages are held and no
    /// writer can serve, so it waits only until every node knows its shard.
    async fn ready(&self, is_directed: bool) -> Result<(), Failure> {
        let shards = self.scenario.topology().shards();
        let all_serve = async {
            loop {
                let statuses = self.statuses().await;
                let serves = if is_directed {
                    statuses.values().all(|status| status.shard.is_some())
                } else {
                    Placement::even(shards).is_served(&statuses)
                };
                if serves && (0..shards).all(|shard| self.shard(shard.into()).is_some()) {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };

        if timeout(READY_TIMEOUT, all_serve).await.is_ok() {
            let processes = self.cluster.lock().await.processes();
            if let Some(id) = processes.iter().find_map(|(node, _)| node.cluster_id()) {
                self.id.get_or_init(|| id);
            }
            return Ok(());
        }

        let stopped: Vec<String> = self
            .exited()
            .await
            .into_iter()
            .map(|(node, why)| format!("{node} stopped: {why}"))
            .collect();
        let why = if stopped.is_empty() {
            "a shard has no serving writer".to_owned()
        } else {
            stopped.join("; ")
        };
        Err(Failure::new(Kind::NotReady, why))
    }

    /// A shard, from the newest published record.
    fn shard(&self, shard: u32) -> Option<Shard> {
        let published = self.recorder.configuration(ShardId(shard.into()))?;
        let members = published.voters.iter().map(|voter| voter.0).collect();
        Some(Shard { leader: published.writer.map(|writer| writer.0), members })
    }

    /// The status of each node that replies in time.
    async fn statuses(&self) -> Statuses {
        let cluster = self.cluster.lock().await;
        let mut statuses = BTreeMap::new();
        for node in cluster.nodes() {
            if let Ok(Some(status)) = timeout(STATUS_TIMEOUT, cluster.status(node)).await {
                statuses.insert(node.0, status);
            }
        }
        statuses
    }

    /// Simulated links between two endpoints. In the simulator, each client is an endpoint of its
    /// own.
    fn links(&self, from: Endpoint, to: Endpoint) -> Vec<(network::Endpoint, network::Endpoint)> {
        let endpoints = |endpoint| match endpoint {
            Endpoint::Node(node) => vec![network::Endpoint::Node(NodeId(node))],
            Endpoint::Service(_) => vec![network::Endpoint::Coordination],
            Endpoint::Clients => (0..self.config.clients).map(network::Endpoint::Client).collect(),
        };

        let to = endpoints(to);
        endpoints(from).into_iter().flat_map(|from| to.iter().map(move |to| (from, *to))).collect()
    }

    fn new_client(&self, session: u64, connections: Connections) -> kv::client::Client {
        let config = ClientConfig {
            connect_each_time: connections == Connections::OnePerRequest,
            streams: session % 2 == 1, // Both ways to send a request are used.
            cluster: self.id.get().copied(),
            ..ClientConfig::for_session_timeout(self.config.timing.session_timeout)
        };
        kv::client::Client::new(self.addresses.clone(), config)
    }
}

/// Returns the storage config. If the scenario sets no sizes, half of the seeds use the production
/// defaults. The others use small sizes, so that even short runs trim their logs and lagging
/// members need snapshots. Snapshots and slot copies always span several messages.
fn storage(scenario: &Scenario, settings: &Settings, seed: u64) -> Storage {
    let mut storage =
        Storage { engine: settings.engine, vary_sizes: settings.vary_sizes, ..Storage::default() };
    let mut rng = stream(seed, "storage", 0);

    let has_sizes = settings.segment_bytes.is_some()
        || settings.checkpoint_bytes.is_some()
        || settings.log_retain_bytes.is_some();
    if !has_sizes && scenario.sections.is_empty() && rng.random_bool(0.5) {
        storage.wal.segment_bytes = rng.random_range(1024..8192);
        storage.store.checkpoint_bytes = rng.random_range(2048..16_384);
        storage.store.tombstones_max = rng.random_range(1..16);
        storage.log_retain_bytes = rng.random_range(0..8192);
    }
    if settings.every_request {
        // Its client relies on the shard to remember a delete.
        storage.store.tombstones_max = Storage::default().store.tombstones_max;
    }

    let value_bytes =
        usize::try_from(scenario.workload.value_bytes).expect("a value fits into memory");
    let has_larger_values = overload::largest_value(scenario) > scenario.workload.value_bytes;
    storage.store.part_bytes = match settings.part_bytes {
        Some(bytes) => bytes as usize,
        // In small parts, the largest value would take thousands of round trips.
        None if has_larger_values => storage.store.part_bytes,
        None => rng.random_range(100..2000) + 2 * value_bytes,
    };

    if let Some(time) = settings.read_time {
        storage.read_time = time;
        storage.store.engine.cache_bytes = SMALL_CACHE_BYTES;
    }
    if let Some(bytes) = settings.segment_bytes {
        storage.wal.segment_bytes = bytes;
    }
    if let Some(bytes) = settings.checkpoint_bytes {
        storage.store.checkpoint_bytes = bytes;
    }
    if let Some(bytes) = settings.log_retain_bytes {
        storage.log_retain_bytes = bytes;
    }
    storage
}

/// Converts link conditions to those of the simulated network.
fn simulated_conditions(conditions: LinkConditions) -> network::LinkConditions {
    let healthy = network::LinkConditions::default();
    let queue = conditions.queue.unwrap_or(LinkConditions::QUEUE);
    let capacity = conditions.bandwidth.map(|bandwidth| network::Capacity { bandwidth, queue });

    // A queue keeps the order of its messages, so such a link has no jitter of its own.
    let latency = if capacity.is_some() { healthy.latency_min } else { healthy.latency_max };
    network::LinkConditions {
        capacity,
        latency_max: latency + conditions.delay,
        loss: conditions.loss,
        duplicate: conditions.duplicate,
        reorder: conditions.reorder,
        ..healthy
    }
}
