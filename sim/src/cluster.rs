//! Cluster of real nodes in the simulator: start, kill, power loss, pause, restart.
//!
//! Each node is a simulated machine with its own disk, clock and network endpoint. It runs
//! `kv::Node`, as the server does. A killed machine keeps its page cache. One that loses power
//! keeps only synced data.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kv::config::{ClusterConfig, LOG_RETAIN_BYTES, MIGRATION_BYTES_PER_SECOND, NodeConfig, Timing};
use kv::coordination::registry;
use kv::engine::EngineKind;
use kv::environment::Environment;
use kv::error::NodeError;
use kv::handle::NodeHandle;
use kv::node::Node;
use kv::status::Status;
use kv::transport::recording::RecordingTransport;
use kv::{store, wal};
use kv_audit::Incarnation;
use kv_core::{NodeId, ShardId, placement};
use madsim::runtime::Handle;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::oneshot;

use crate::checks::{Checks, Observer};
use crate::clock::SimClock;
use crate::coordination::{CoordinationService, SimCoordination};
use crate::disk::{SimDisk, Tails};
use crate::network::{Endpoint, Network};
use crate::recorder::Recorder;
use crate::tail::Tail;

/// Minimum fsync latency of a healthy disk.
pub const SYNC_MIN: Duration = Duration::from_micros(500);
/// Maximum fsync latency of a healthy disk, apart from rare tail latency.
pub const SYNC_MAX: Duration = Duration::from_millis(5);
/// Time of one read from a healthy disk.
const READ_TIME: Duration = Duration::from_micros(100);
/// Disk space, in bytes, that client writes must leave free. The clients of a run write about this
/// much in ten seconds.
pub const RESERVE_BYTES: u64 = 128 * 1024;
/// Time that a graceful shutdown waits for another member to become the writer.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Lower bound, in bytes, of the sizes that `vary_sizes` picks.
const VARIED_BYTES_MIN: u64 = 2048;
/// Tail latency of a healthy disk.
const TAILS: Tails =
    Tails { sync: Tail { one_in: 200, doublings: 10 }, job: Tail { one_in: 1, doublings: 8 } };

/// Config of a simulated cluster.
#[derive(Clone, Debug)]
pub struct SimConfig {
    /// Seed of all random decisions.
    pub seed: u64,
    /// Number of nodes; their ids start at 1.
    pub nodes: u64,
    /// Number of client endpoints; their numbers start at 0.
    pub clients: u64,
    pub cluster: ClusterConfig,
    pub timing: Timing,
    pub storage: Storage,
    /// Whether messages between nodes are held from the start, as in a directed run.
    pub holds_messages: bool,
    /// Whether messages between nodes use the production gRPC transport.
    pub grpc_links: bool,
    /// Whether a node listens on a new port after each restart.
    pub vary_addresses: bool,
    /// Whether healthy links, disks and the coordination service are sometimes very slow.
    pub tail_latency: bool,
}

/// Storage config of the simulated nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Storage {
    pub wal: wal::WalConfig,
    /// Bytes of log to retain for lagging members.
    pub log_retain_bytes: u64,
    /// Storage engine; it must start no threads.
    pub engine: EngineKind,
    pub store: store::StoreConfig,
    /// Time of one read of the engine's file.
    pub read_time: Duration,
    /// Whether each process scales the segment and checkpoint sizes down at random, as if an
    /// operator had changed the config before the restart.
    pub vary_sizes: bool,
}

impl Storage {
    /// The config of one process.
    fn of_process(mut self, seed: u64) -> Self {
        if self.vary_sizes {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut vary = |size: &mut u64| {
                let smaller = *size >> rng.random_range(0..4);
                *size = smaller.max(VARIED_BYTES_MIN).min(*size);
            };
            vary(&mut self.wal.segment_bytes);
            vary(&mut self.store.checkpoint_bytes);
        }
        self
    }
}

impl Default for Storage {
    /// Production defaults, with the in-memory engine.
    fn default() -> Self {
        Self {
            wal: wal::WalConfig {
                preallocate_bytes: 1024, // Simulated runs are short, so a full disk must show soon.
                ..wal::WalConfig::default()
            },
            log_retain_bytes: LOG_RETAIN_BYTES,
            engine: EngineKind::MEMORY,
            store: store::StoreConfig {
                reserve_bytes: RESERVE_BYTES,
                ..store::StoreConfig::default()
            },
            read_time: READ_TIME,
            vary_sizes: false,
        }
    }
}

/// Cluster of real nodes in the simulator.
pub struct Cluster {
    config: SimConfig,
    simulator: Handle,
    checks: Arc<Checks>,
    network: Network,
    coordination: CoordinationService,
    /// The machine of the coordination service.
    server: madsim::task::NodeId,
    server_state: ServiceState,
    nodes: BTreeMap<NodeId, Machine>,
    /// Machines that run a copy of a node.
    clones: BTreeMap<NodeId, Machine>,
    /// The machine of each client.
    clients: BTreeMap<u64, madsim::task::NodeId>,
}

/// State of the coordination service's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServiceState {
    Up,
    Paused,
    Down,
}

/// The machine of a node. Its disk and clock outlive the node's processes.
struct Machine {
    id: madsim::task::NodeId,
    /// Address of the node's process.
    address: SocketAddr,
    disk: SimDisk,
    clock: SimClock,
    state: Arc<Mutex<NodeState>>,
    /// Number of the latest process, from 1.
    incarnation: u64,
    paused: bool,
    /// Whether a process was started, and neither killed nor ended by a power loss.
    is_started: bool,
}

/// State of a node's current incarnation.
#[derive(Default)]
struct NodeState {
    handle: Option<NodeHandle>,
    observer: Option<Arc<Observer>>,
    /// Asks the node to shut down.
    shutdown: Option<oneshot::Sender<()>>,
    /// The error with which the node stopped itself.
    failure: Option<String>,
}

impl Cluster {
    /// Starts the coordination service and all nodes. Must be called inside a simulator's runtime.
    pub fn start(config: SimConfig, recorder: Arc<Recorder>) -> Self {
        let simulator = Handle::current();
        let network = Network::new(mix(config.seed, Purpose::Network, 0));
        let server = machine(&simulator, "coordination", [10, 0, 0, 1]);

        if config.holds_messages {
            network.hold();
        }
        network.set_tail_latency(config.tail_latency);

        let session_timeout = config.timing.session_timeout;
        let checks = Checks::new(recorder);
        let coordination = CoordinationService::new(session_timeout, checks.clone());

        if config.holds_messages {
            coordination.set_cluster_id()
        } else if config.tail_latency {
            coordination.make_busy(mix(config.seed, Purpose::Coordination, 0))
        }
        network.place(Endpoint::Coordination, server);

        let mut cluster = Self {
            simulator,
            checks,
            network,
            coordination,
            server,
            server_state: ServiceState::Up,
            nodes: BTreeMap::new(),
            clones: BTreeMap::new(),
            clients: BTreeMap::new(),
            config,
        };
        cluster.serve_coordination(server);

        for number in 1..=cluster.config.nodes {
            cluster.add_node(NodeId(number));
        }
        for number in 0..cluster.config.clients {
            let octets = [10, 0, 2 + octet(number / 250), octet(number % 250) + 1];
            let id = machine(&cluster.simulator, &format!("client-{number}"), octets);
            cluster.network.place(Endpoint::Client(number), id);
            cluster.clients.insert(number, id);
        }
        cluster
    }

    fn serve_coordination(&self, server: madsim::task::NodeId) {
        let service = self.coordination.clone();
        self.on_machine(server).spawn(async move {
            // Runs until its machine is killed.
            let _ = service.serve(coordination_address()).await;
        });
    }

    /// Kills the process of the coordination service. Its state survives.
    pub fn kill_coordination(&mut self) {
        self.resume_coordination();
        if self.server_state != ServiceState::Down {
            self.server_state = ServiceState::Down;
            self.simulator.kill(self.server);
        }
    }

    /// Restarts the coordination service if it is down.
    pub fn restart_coordination(&mut self) {
        if self.server_state == ServiceState::Down {
            self.server_state = ServiceState::Up;
            self.simulator.restart(self.server);
            self.serve_coordination(self.server);
        }
    }

    /// Pauses the coordination service, unless it is down.
    pub fn pause_coordination(&mut self) {
        if self.server_state == ServiceState::Up {
            self.server_state = ServiceState::Paused;
            self.simulator.pause(self.server);
        }
    }

    /// Resumes the coordination service if it is paused.
    pub fn resume_coordination(&mut self) {
        if self.server_state == ServiceState::Paused {
            self.server_state = ServiceState::Up;
            self.simulator.resume(self.server);
        }
    }

    fn on_machine(&self, id: madsim::task::NodeId) -> madsim::runtime::NodeHandle {
        self.simulator.get_node(id).expect("the machine was created")
    }

    fn add_node(&mut self, node: NodeId) {
        let mut machine = self.new_machine(node.0, &format!("node-{}", node.0), node_octets(node));
        self.network.place(Endpoint::Node(node), machine.id);
        self.launch(node, &mut machine);
        self.nodes.insert(node, machine);
    }

    /// Creates a machine with an empty disk. `number` selects its random numbers.
    fn new_machine(&self, number: u64, name: &str, octets: [u8; 4]) -> Machine {
        let seed = self.config.seed;
        let rng = StdRng::seed_from_u64(mix(seed, Purpose::Disk, number));
        let disk = SimDisk::new(name.replace('-', " "), rng, SYNC_MIN..=SYNC_MAX);
        if !self.config.holds_messages {
            disk.set_read_time(self.config.storage.read_time);
        }
        if self.config.tail_latency && !self.config.holds_messages {
            disk.set_tails(TAILS);
        }

        // Each clock starts at another value, so a node cannot rely on the readings of others.
        let offset = Duration::from_millis(mix(seed, Purpose::Clock, number) % 1_000_000);
        Machine {
            id: machine(&self.simulator, name, octets),
            address: SocketAddr::new(address(octets), 7000),
            disk,
            clock: SimClock::new(offset, 0),
            state: Arc::default(),
            incarnation: 0,
            paused: false,
            is_started: false,
        }
    }

    /// Starts a clone of a node on another machine, with a copy of its disk and the same id. This
    /// models an operator who restores a virtual machine while the original still runs.
    pub fn start_clone(&mut self, node: NodeId) {
        let Some(original) = self.nodes.get_mut(&node) else {
            return;
        };
        original.incarnation += 1; // That of the copy.
        let incarnation = original.incarnation;
        let copy = original.disk.copy();
        self.kill_clone(node);

        let number = incarnation << 32 | node.0;
        let octets = [10, 0, 100 + octet(incarnation), octet(node.0)];
        let name = format!("clone-{}-{incarnation}", node.0);
        let mut clone = self.new_machine(number, &name, octets);
        clone.disk.replace(&copy);
        clone.incarnation = incarnation - 1; // `launch` adds one.
        self.launch(node, &mut clone);
        self.clones.insert(node, clone);
    }

    /// Kills the clone of a node, if there is one.
    pub fn kill_clone(&mut self, node: NodeId) {
        if let Some(clone) = self.clones.remove(&node) {
            self.network.disconnect(&clone.address.to_string());
            self.simulator.kill(clone.id);
        }
    }

    /// Starts a new incarnation of a node on a machine.
    fn launch(&self, node: NodeId, machine: &mut Machine) {
        machine.incarnation += 1;
        machine.paused = false;
        machine.is_started = true;
        let state = Arc::new(Mutex::new(NodeState::default()));
        machine.state = state.clone();

        let address = machine.address.to_string();
        let process_seed =
            mix(self.config.seed, Purpose::Process, node.0 << 32 | machine.incarnation);
        let config = self.node_config(node, &address, process_seed);

        let incarnation = machine.incarnation;
        let observer = self.checks.observer(
            Incarnation { node, incarnation },
            machine.clock.clone(),
            machine.disk.clone(),
        );
        state.lock().observer = Some(observer.clone());

        let transport = if self.config.grpc_links {
            self.network.grpc_transport(node, &address, process_seed)
        } else {
            self.network.transport(node, address)
        };
        let environment = Environment {
            file_system: machine.disk.mount(),
            coordination: SimCoordination::client(coordination_address()),
            transport: RecordingTransport::new(observer.clone(), transport),
            clock: Arc::new(machine.clock.clone()),
            events: observer,
            seed: process_seed,
        };

        let (sender, shutdown) = oneshot::channel();
        state.lock().shutdown = Some(sender);

        let cluster = &self.config.cluster;
        let needed = placement::nodes_needed(cluster.shards, cluster.replication_factor);
        let is_spare = node.0 > needed as u64 && incarnation == 1;
        let service = self.coordination.clone();
        self.on_machine(machine.id).spawn(async move {
            // The first shards get the nodes with the lowest ids, whichever registers first.
            while is_spare && service.peek(&registry::shard_path(ShardId(0))).is_none() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }

            let failure = match Node::start(config, environment).await {
                Ok(node) => {
                    state.lock().handle = Some(node.handle().clone());
                    serve(node, shutdown).await
                }
                Err(failure) => Some(failure),
            };

            let mut state = state.lock();
            state.handle = None;
            state.failure = failure.map(|failure| failure.to_string());
        });
    }

    /// Returns the config of one process of a node.
    fn node_config(&self, node: NodeId, address: &str, process_seed: u64) -> NodeConfig {
        let storage = self.config.storage.of_process(mix(process_seed, Purpose::Sizes, 0));
        NodeConfig {
            id: node,
            listen: address.to_owned(),
            advertise: address.to_owned(),
            failure_domain: None,
            cluster: self.config.cluster.clone(),
            timing: self.config.timing.clone(),
            wal: storage.wal,
            log_retain_bytes: storage.log_retain_bytes,
            engine: storage.engine,
            store: storage.store,
            allow_kill: false,
            migration_bytes_per_second: MIGRATION_BYTES_PER_SECOND,
        }
    }

    /// Ids of all nodes, in ascending order.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The address on which each node currently listens.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.nodes.iter().map(|(node, machine)| (*node, machine.address.to_string())).collect()
    }

    pub fn network(&self) -> &Network {
        &self.network
    }

    pub fn coordination(&self) -> &CoordinationService {
        &self.coordination
    }

    /// The disk of a node; `None` if there is no such node.
    pub fn disk(&self, node: NodeId) -> Option<&SimDisk> {
        self.nodes.get(&node).map(|machine| &machine.disk)
    }

    /// The clock of a node; `None` if there is no such node.
    pub fn clock(&self, node: NodeId) -> Option<&SimClock> {
        self.nodes.get(&node).map(|machine| &machine.clock)
    }

    /// Whether a node's process runs. A paused process counts as running.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.handle(node).is_some()
    }

    /// Whether a node's process runs or is starting: it was not killed and has not stopped by
    /// itself.
    pub fn is_alive(&self, node: NodeId) -> bool {
        let is_started = self.nodes.get(&node).is_some_and(|machine| machine.is_started);
        is_started && self.failure(node).is_none()
    }

    /// Asks a node to shut down gracefully. Returns at once.
    pub fn shut_down(&mut self, node: NodeId) {
        if let Some(machine) = self.nodes.get_mut(&node)
            && let Some(shutdown) = machine.state.lock().shutdown.take()
        {
            machine.is_started = false;
            let _ = shutdown.send(()); // The node may have stopped by itself.
        }
    }

    /// Kills the process. The page cache survives.
    pub fn kill(&mut self, node: NodeId) {
        self.stop(node, SimDisk::kill);
    }

    /// Cuts the machine's power. Writes that were not synced are lost at random, and the last one
    /// may be torn.
    pub fn power_loss(&mut self, node: NodeId) {
        self.stop(node, SimDisk::power_loss);
    }

    /// Cuts the machine's power. All writes that were not synced are lost.
    pub fn strict_power_loss(&mut self, node: NodeId) {
        self.stop(node, SimDisk::strict_power_loss);
    }

    /// Ends a node's process at once. `stop_disk` decides what happens to its unsynced writes.
    fn stop(&mut self, node: NodeId, stop_disk: fn(&SimDisk)) {
        let Some(machine) = self.nodes.get_mut(&node) else {
            return;
        };

        self.network.disconnect(&machine.address.to_string());
        if std::mem::take(&mut machine.paused) {
            self.simulator.resume(machine.id);
        }
        machine.is_started = false;
        self.simulator.kill(machine.id);
        *machine.state.lock() = NodeState::default();
        stop_disk(&machine.disk);
    }

    /// Starts a node again after a kill or a power loss, with the data on its disk.
    pub fn restart(&mut self, node: NodeId) {
        if let Some(mut machine) = self.nodes.remove(&node) {
            if self.config.vary_addresses {
                machine.address.set_port(machine.address.port() + 1);
            }
            self.simulator.restart(machine.id);
            self.launch(node, &mut machine);
            self.nodes.insert(node, machine);
        }
    }

    /// Pauses the node's process. The rest of the simulation continues.
    pub fn pause(&mut self, node: NodeId) {
        if let Some(machine) = self.nodes.get_mut(&node)
            && !machine.paused
        {
            machine.paused = true;
            self.simulator.pause(machine.id);
        }
    }

    /// Resumes the node's process if it is paused.
    pub fn resume(&mut self, node: NodeId) {
        if let Some(machine) = self.nodes.get_mut(&node)
            && machine.paused
        {
            machine.paused = false;
            self.simulator.resume(machine.id);
        }
    }

    /// Status of a node, read without the network; `None` if the node is down or paused.
    pub async fn status(&self, node: NodeId) -> Option<Status> {
        if self.nodes.get(&node)?.paused {
            return None;
        }
        self.handle(node)?.status_with_digest(None).await
    }

    /// The white-box checks of the run.
    pub fn checks(&self) -> &Arc<Checks> {
        &self.checks
    }

    /// The handle and the observer of each running process.
    pub fn processes(&self) -> Vec<(NodeHandle, Arc<Observer>)> {
        let of_machine = |machine: &Machine| {
            let state = machine.state.lock();
            state.handle.clone().zip(state.observer.clone())
        };
        self.nodes.values().filter_map(of_machine).collect()
    }

    /// The error with which a node stopped itself, if any.
    pub fn failure(&self, node: NodeId) -> Option<String> {
        self.nodes.get(&node)?.state.lock().failure.clone()
    }

    /// Runs a client's task at its network endpoint.
    ///
    /// # Panics
    /// If there is no such endpoint.
    pub fn spawn_client<F>(&self, client: u64, work: F) -> madsim::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let id = *self.clients.get(&client).expect("the config sets the number of clients");
        self.on_machine(id).spawn(work)
    }

    /// Handle for calling a node directly, bypassing the network; `None` if its process is down.
    pub fn handle(&self, node: NodeId) -> Option<NodeHandle> {
        self.nodes.get(&node)?.state.lock().handle.clone()
    }
}

impl Drop for Cluster {
    /// Stops every machine and the network. Otherwise, tasks that wait forever in a simulated
    /// machine are never dropped.
    fn drop(&mut self) {
        self.network.end();
        let nodes = self.nodes.values().chain(self.clones.values()).map(|machine| machine.id);
        for id in nodes.chain(self.clients.values().copied()).chain([self.server]) {
            self.simulator.kill(id);
        }
    }
}

/// Waits until a node stops. Returns the reason if it was not asked to.
async fn serve(mut node: Node, shutdown: oneshot::Receiver<()>) -> Option<NodeError> {
    tokio::select! {
        biased;
        failure = node.stopped() => return Some(failure),
        Ok(()) = shutdown => {}
    }
    node.stop(SHUTDOWN_TIMEOUT).await.err()
}

/// What a derived seed is for. Changing a number changes the run of every seed.
#[derive(Clone, Copy)]
enum Purpose {
    Network = 1,
    Disk = 2,
    Clock = 3,
    Process = 4,
    Coordination = 5,
    Sizes = 6,
}

/// Derives a number from the seed, a purpose and an index, so that each component draws its own
/// random numbers.
fn mix(seed: u64, purpose: Purpose, index: u64) -> u64 {
    // SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number generators", OOPSLA
    // 2014).
    let mut mixed = seed
        .wrapping_add((purpose as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15))
        .wrapping_add(index.wrapping_mul(0xD1B5_4A32_D192_ED03));
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// Creates a machine of the simulator with this IP address.
fn machine(simulator: &Handle, name: &str, octets: [u8; 4]) -> madsim::task::NodeId {
    simulator.create_node().name(name).ip(address(octets)).build().id()
}

fn coordination_address() -> SocketAddr {
    SocketAddr::new(address([10, 0, 0, 1]), 2181)
}

fn address(octets: [u8; 4]) -> IpAddr {
    IpAddr::V4(Ipv4Addr::from(octets))
}

fn node_octets(node: NodeId) -> [u8; 4] {
    [10, 0, 1, octet(node.0)]
}

fn octet(number: u64) -> u8 {
    u8::try_from(number).expect("a simulated network has at most 250 machines of a kind")
}
