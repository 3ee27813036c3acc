//! Hosts as the machines of one tracer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use testbed::cluster::{
    Connection, Endpoint, Reached, ResolvedFault, ResolvedPoint, Traffic, Unsupported, Writes,
};
use testbed::interrupt;
use testbed::run::Aside;
use testbed::run::result::{Exit, Failure, Kind};
use testbed::seed::{one_of, stream};
use testbed::spec::scenario::{ConnectionFault, MachineFault};
use testbed::units::nanoseconds;
use tokio::sync::oneshot;
use tracer::{Breakpoint, Config, ForwardedPort, Machine, Tracer, UPTIME};
use world::network::journal::Path;
use world::{Clock, Network};

use super::ASIDE;
use super::clock::ClockHistory;
use super::driver::Driver;
use super::job::Job;
use super::shared::{SharedDriver, TracedProcess};
use super::socket::Socket;
use super::view::View;
use crate::error::Error;
use crate::host::clock::RunClock;
use crate::host::data::NodeDirs;
use crate::host::disks::Disks;
use crate::host::launch::{Launch, Process, Purpose};
use crate::host::layout::{Container, Layout};
use crate::host::listener::Listener;
use crate::host::points::Points;
use crate::host::process::Signal;
use crate::host::progress::Progress;
use crate::host::relay::Relay;
use crate::host::{Connecting, Hardware, Hosts, LinkChange, State, Stream, assertions};

/// What a run of nodes with the parameter `budget` may cost. The longest runs of the course take a
/// fraction of it.
const BUDGET: tracer::Budget = tracer::Budget { calls: 500_000, time: Duration::from_secs(30) };

/// The machines of a cluster and of its clients. The fields are dropped in this order.
pub(super) struct Machines {
    hosts: BTreeMap<Endpoint, Mutex<Host>>,
    pub(super) driver: SharedDriver,
    pub(super) disks: Disks,
    pub(super) points: Arc<Points>,
    last_stamp: Mutex<u64>,
    seed: u64,
    view: View,
    layout: Arc<Layout>,
}

/// The state of one machine.
#[derive(Default)]
struct Host {
    /// The index of its machine in the tracer.
    machine: usize,
    /// What its root is made of, if it has an image.
    container: Option<Arc<Container>>,
    /// Empty while it is down.
    servers: Vec<TracedProcess>,
    is_paused: bool,
    is_suspended: bool,
    clock: ClockHistory,
    /// How often each program has started here.
    starts: BTreeMap<String, u64>,
}

/// How far the clock of each node is ahead of the one before. Many programs seed their random
/// numbers with the time. With equal clocks, two members of etcd split every vote for ever.
const CLOCK_SKEW: Duration = Duration::from_millis(1);

/// The number of processors of the machine with this index.
///
/// With two, a runtime spreads its tasks over threads, so more orders of them occur. But those
/// threads keep waking each other, which adds half to the stops of a server in Go. A test that
/// is flaky may need many more.
fn cpus_of(layout: &Layout, seed: u64, host: Endpoint, machine: usize) -> u8 {
    match layout.scope(host).variant.cpus.as_ref().or(layout.system().cpus.as_ref()) {
        Some(cpus) => *cpus.get_ref() as u8,
        None if host == Endpoint::Clients && layout.scenario().command().is_some() => {
            one_of(&[2, 2, 4, 4, 8, 16], &mut stream(seed, "cpus", machine as u64))
        }
        None if stream(seed, "cpus", machine as u64).random_ratio(1, 4) => 2,
        None => 1,
    }
}

/// The directories of a node. Its logs, its assertions and its events are exempt from faults,
/// unless it is hermetic.
fn dirs_of(layout: &Layout, node: Endpoint) -> NodeDirs {
    let root = layout.dir(node);
    let data = layout.data(node);
    if layout.scenario().topology().is_hermetic() {
        return NodeDirs { root, data, exempt: Vec::new() };
    }

    let mut exempt = layout.outputs(node);
    exempt.extend([assertions::SUFFIX, assertions::BY_HAND].map(|name| root.join(name)));
    for server in layout.servers(node) {
        let asserted = Purpose::Server { name: server.name }.assertions_file();
        exempt.extend(asserted.map(|name| root.join(name)));
    }
    NodeDirs { root, data, exempt }
}

/// The published ports, as a host sees them: they belong to the machine of the clients.
fn forwarded_ports(layout: &Layout, host: Endpoint) -> Vec<ForwardedPort> {
    let is_own = host == Endpoint::Clients;
    let ip = if is_own { Ipv4Addr::LOCALHOST } else { layout.ip(Endpoint::Clients) };
    let published = layout.published_ports().into_iter();
    published
        .map(|(port, to)| ForwardedPort {
            is_udp: port.is_udp,
            from: SocketAddrV4::new(ip, port.published),
            to,
        })
        .collect()
}

impl Machines {
    /// Creates machines on which nothing runs yet. Their time begins now. `recording` says what
    /// the tracer records.
    pub(super) fn create(
        layout: &Arc<Layout>,
        view: &View,
        seed: u64,
        recording: Config,
        progress: &Arc<Progress>,
    ) -> Result<Arc<Self>, Failure> {
        let mut config = Config {
            directory: layout.sandbox().dir().to_owned(),
            date: layout.plan().date().since_epoch(),
            is_hermetic: layout.scenario().topology().is_hermetic(),
            budget: layout.scenario().topology().has_budget().then_some(BUDGET),
            is_interrupted: Some(interrupt::is_requested),
            network: view.is_connected.then(|| Network::new(stream(seed, "network", 0).random())),
            ..recording
        };

        let machines = layout.hosts().chain([Endpoint::Clients]);
        let points = Points::new(seed, machines.map(|host| (layout.ip(host), host)).collect());
        let disks =
            Disks::new(layout.scenario(), seed, points.clone(), |host| dirs_of(layout, host));
        let mut hosts = BTreeMap::new();
        for host in layout.hosts().chain([Endpoint::Clients]) {
            let container = layout.container(host);
            let root = container
                .as_ref()
                .map_or_else(|| view.root.clone(), |own| layout.root_of(host, own));
            let mut machine = Machine::new(host.to_string(), layout.ip(host), root);
            if let Some(container) = &container {
                machine.host_name.clone_from(&container.host_name);
            }
            machine.forwarded_ports = forwarded_ports(layout, host);

            machine.cpus = cpus_of(layout, seed, host, config.machines.len());
            machine.known_hosts = view.is_connected.then(|| layout.known_hosts(host));
            machine.disk = (host != Endpoint::Clients).then(|| disks.of(host).clone());
            machine.directories = layout.dirs_seen_by(host);

            let mut peers = layout.hosts().filter(|peer| peer.service() == host.service());
            let earlier_peers = peers.position(|peer| peer == host).unwrap_or(0) as u32;
            machine.clock = Clock::ahead_by(earlier_peers * CLOCK_SKEW);

            let mut state = Host { machine: config.machines.len(), container, ..Host::default() };
            state.clock.push(Duration::ZERO, machine.clock);
            hosts.insert(host, Mutex::new(state));
            config.machines.push(machine);
        }

        let mut tracer = Tracer::start(config).map_err(|error| match error {
            tracer::Error::Root(error) => Error::Isolation(error).into(),
            _ => Failure::new(Kind::NeedsRealTime, format!("the nodes {error}")),
        })?;
        for (from, to) in layout.unlinked_pairs() {
            tracer.network().link(layout.ip(from), layout.ip(to)).is_cut = true;
        }

        Ok(Arc::new(Self {
            hosts,
            driver: SharedDriver::new(Driver::new(tracer, progress.clone())),
            disks,
            points,
            last_stamp: Mutex::default(),
            seed,
            view: view.clone(),
            layout: layout.clone(),
        }))
    }

    fn host(&self, host: Endpoint) -> MutexGuard<'_, Host> {
        self.hosts[&host].lock()
    }

    /// Starts a program on a host. On a suspended host, it begins paused.
    fn launch(&self, at: Endpoint, launch: Launch) -> io::Result<TracedProcess> {
        // An image lacks the program of the client.
        let is_misplaced =
            matches!(launch.purpose, Purpose::ProbeClient) && self.layout.has_image(at);
        let at = if is_misplaced { Endpoint::Clients } else { at };

        let job = Job::new(at, launch)?;
        let mut host = self.host(at);

        // Its seed does not depend on the starts of other programs, which shrinking may remove.
        let mut command = self.view.command(&self.layout, &job);
        let starts = host.starts.entry(command.name.clone()).or_default();
        *starts += 1;
        command.seed =
            stream(self.seed, &format!("program {at} {}", command.name), *starts).random();

        let is_tested = job.is_server() || job.is_command();
        command.hook = is_tested.then(|| self.points.hook(at));

        let file = job.purpose.assertions_file();
        let outputs = assertions::Outputs::prepare(&self.layout, at, file.as_deref());
        for (variable, path) in outputs.variables() {
            command.environment.retain(|(name, _)| name != variable);
            command.environment.push((variable.into(), path.into()));
        }
        command.append_only = outputs.files();

        let mut driver = self.driver.get();
        if let Some(pattern) = driver.until_line.clone().filter(|_| is_tested) {
            // The directory of a node on pipes has its data, and no logs.
            let logs = job.relayed_node().is_none().then(|| self.layout.seen_dir(at));
            command.breakpoint = Some(Breakpoint::new(move |line| pattern.matches(line), logs));
        }

        let id = driver.spawn(host.machine, &command, job)?;
        driver.change().set_paused(id, host.is_suspended);
        Ok(TracedProcess { driver: self.driver.clone(), id })
    }

    /// Gives a host that is down a new root, if an upgrade has changed its container.
    fn follow_image(&self, at: Endpoint) {
        let mut host = self.host(at);
        let Some((old, new)) = host.container.clone().zip(self.layout.container(at)) else {
            return;
        };
        if !Arc::ptr_eq(&old, &new) {
            self.driver.get().change().replace_root(host.machine, self.layout.root_of(at, &new));
            host.container = Some(new);
        }
    }

    /// Lets those programs of a host run that no fault holds. A pause spares probes and roles.
    fn hold_programs(&self, at: Endpoint) {
        let host = self.host(at);
        let mut driver = self.driver.get();
        for program in driver.programs(|job| job.host == at) {
            let is_held = host.is_suspended || (host.is_paused && driver.job(program).is_server());
            driver.change().set_paused(program, is_held);
        }
    }

    /// `change` gets the clock of a host, and the time of the run.
    fn change_clock(&self, at: Endpoint, change: impl FnOnce(&mut Clock, Duration)) {
        let mut host = self.host(at);
        let mut driver = self.driver.get();
        let now = driver.now;

        let clock = &mut driver.change().machine(host.machine).clock;
        change(clock, now);
        host.clock.push(now, *clock);
    }

    fn change_network(&self, change: impl FnOnce(&mut Network)) {
        if self.view.is_connected {
            change(self.driver.get().change().network());
        }
    }

    /// Stops or resumes a whole machine: its programs, its clock and its network.
    fn set_suspended(&self, at: Endpoint, is_suspended: bool) {
        self.host(at).is_suspended = is_suspended;
        self.hold_programs(at);
        self.change_clock(at, |clock, now| clock.set_stopped(now, is_suspended));
        self.change_network(|network| network.set_suspended(self.layout.ip(at), is_suspended));
    }

    fn cut_power(&self, at: Endpoint) {
        // The logs that a server writes itself may lose their end.
        assertions::search_logs(&self.layout, at);
        let machine = self.host(at).machine;

        // The network goes first, so that no peer hears of the end of a connection.
        self.change_network(|network| network.power_off(self.layout.ip(at)));
        self.driver.get().change().power_off(machine);
    }
}

impl Hosts for Machines {
    fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    fn start(&self, host: Endpoint) -> Result<(), Error> {
        self.change_network(|network| network.power_on(self.layout.ip(host)));
        if !self.host(host).servers.is_empty() || self.layout.is_done(host) {
            return Ok(());
        }
        self.follow_image(host);

        // What `setup` has written is durable, like an installation of long ago.
        self.disks.of(host).track();

        let servers =
            Launch::start_servers(&self.layout, host, |launch| self.launch(host, launch))?;
        self.host(host).servers = servers;
        self.host(host).is_paused = false;
        Ok(())
    }

    fn kill(&self, host: Endpoint) -> Result<(), Error> {
        self.host(host).servers.clear(); // Dropping a program kills it.

        // The machine boots again, which empties what it has in memory. The page cache stays.
        let has_image = self.layout.has_image(host);
        if has_image || self.layout.scenario().topology().is_hermetic() {
            self.reboot(host)?;
        }
        if has_image && self.driver.get().origin.is_some() {
            self.disks.of(host).watch_outside();
        }
        Ok(())
    }

    fn reboot(&self, host: Endpoint) -> Result<(), Error> {
        let machine = self.host(host).machine;
        self.driver.get().change().power_off(machine);
        Ok(())
    }

    fn root_of(&self, host: Endpoint) -> Option<PathBuf> {
        let machine = self.host(host).machine;
        self.driver.get().tracer.root_of(machine)
    }

    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), Error> {
        if signal == Signal::SIGTERM {
            let signal = self.layout.container(host).map_or(signal as i32, |own| own.stop_signal);
            for server in &self.host(host).servers {
                self.driver.get().change().terminate(server.id, signal);
            }
        } else {
            self.host(host).is_paused = signal == Signal::SIGSTOP;
            self.hold_programs(host);
        }
        Ok(())
    }

    /// Signals for kills and pauses need not go ahead, since no time passes between their faults.
    /// A stop waits for the end of its host.
    fn signal_together(&self, mut signals: Vec<(Endpoint, Signal)>) -> Vec<(Endpoint, Signal)> {
        signals.retain(|&(host, signal)| {
            signal == Signal::SIGTERM && self.signal(host, signal).is_ok()
        });
        signals
    }

    fn states(&self) -> BTreeMap<Endpoint, State> {
        let mut states = BTreeMap::new();
        for host in self.layout.hosts() {
            let servers = &mut self.host(host).servers;
            if !servers.is_empty() {
                states.insert(host, State::of(&self.layout, host, servers));
            }
        }
        states
    }

    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), Error> {
        // The end of a partition must not join them.
        if !self.layout.are_linked(from, to) {
            return Ok(());
        }

        let mut driver = self.driver.get();
        let link = driver.change().network().link(self.layout.ip(from), self.layout.ip(to));
        change.apply_to(link);
        Ok(())
    }

    fn spawn(&self, host: Endpoint, launch: Launch) -> io::Result<Box<dyn Process>> {
        Ok(Box::new(self.launch(host, launch)?))
    }

    fn connect(&self, from: Endpoint, to: SocketAddrV4) -> Connecting {
        let socket = Socket::connect(self.driver.clone(), self.layout.ip(from), to.into(), None);
        Box::pin(async move { Ok(Box::new(socket.await?) as Box<dyn Stream>) })
    }

    fn connect_client(&self, session: u64, to: SocketAddrV4) -> Connecting {
        let author = self.driver.get().author_of_client(session);
        let from = self.layout.ip(Endpoint::Clients);
        let socket = Socket::connect(self.driver.clone(), from, to.into(), Some(author));
        Box::pin(async move { Ok(Box::new(socket.await?) as Box<dyn Stream>) })
    }

    fn relay_to(self: Arc<Self>, relay: Weak<dyn Relay>, _: Arc<dyn RunClock>) {
        self.driver.get().relay = Some(relay);
    }

    fn unread_input(&self, node: Endpoint) -> u64 {
        let host = self.host(node);
        let driver = self.driver.get();
        host.servers.iter().map(|server| driver.tracer.unread(server.id)).sum()
    }

    fn listeners(&self, host: Endpoint) -> Option<BTreeSet<Listener>> {
        let ip = self.layout.ip(host);
        self.view.is_connected.then(|| Listener::in_network(self.driver.get().tracer.network(), ip))
    }

    fn hardware(&self) -> Option<&dyn Hardware> {
        Some(self)
    }
}

impl Hardware for Machines {
    fn change(&self, fault: &ResolvedFault, is_active: bool) -> Result<(), Unsupported> {
        match *fault {
            ResolvedFault::PowerLoss(node) if is_active => self.cut_power(node),
            ResolvedFault::Machine(node, MachineFault::Suspend) => {
                self.set_suspended(node, is_active);
            }
            ResolvedFault::Machine(node, MachineFault::Clock { offset, drift_ppm })
                if is_active =>
            {
                self.change_clock(node, |clock, now| clock.set_drift(now, drift_ppm));
                if offset.nanos != 0 {
                    let machine = self.host(node).machine;
                    self.driver.get().change().step_wall_clock(machine, offset.nanos);
                }
            }
            ResolvedFault::Machine(node, MachineFault::Clock { .. }) => {
                self.change_clock(node, |clock, now| clock.set_drift(now, 0));
            }
            ResolvedFault::Machine(node, MachineFault::SlowDisk(delay)) => {
                self.disks.set_delay(node, if is_active { delay } else { Duration::ZERO });
            }
            ResolvedFault::Machine(node, MachineFault::SlowThreads(holds)) => {
                self.points.set_holds(node, is_active.then_some(holds));
            }
            ResolvedFault::Connection(Connection { host, peer, local, remote }, fault) => {
                let [from, to] = [host, peer].map(|end| self.layout.ip(end));
                let path = Path { from, to, source: local, destination: remote };
                self.change_network(|network| match fault {
                    ConnectionFault::Reset => network.reset(path),
                    ConnectionFault::Hold if is_active => network.hold(path),
                    ConnectionFault::Hold => network.release(path),
                });
            }
            _ => return Err(Unsupported),
        }
        Ok(())
    }

    fn is_slowed_down(&self, host: Endpoint) -> bool {
        self.points.has_slow_threads(host) || self.disks.is_slow(host, self.now())
    }

    fn denied_calls(&self, host: Endpoint) -> BTreeSet<String> {
        let host = self.host(host);
        let driver = self.driver.get();
        host.servers.iter().flat_map(|server| driver.tracer.denied(server.id)).cloned().collect()
    }

    fn disks(&self) -> &Disks {
        &self.disks
    }

    fn end_start_up(&self, host: Endpoint) {
        self.points.end_start_up(host);
    }

    fn connections(&self, host: Endpoint) -> Vec<Connection> {
        let mut driver = self.driver.get();
        let paths = driver.tracer.network().connections(self.layout.ip(host));
        paths.filter_map(|path| self.points.connection(path)).collect()
    }

    fn traffic(&self) -> Traffic {
        if !self.view.is_connected {
            return Traffic::default();
        }

        let mut driver = self.driver.get();
        let network = driver.tracer.network();
        let named = |(used, count)| Some((self.points.upstream(used)?, count));
        Traffic {
            replies: network.replies().filter_map(named).collect(),
            connections: network.held_connections().map(u64::from).collect(),
        }
    }

    fn writes(&self, period: Range<Duration>) -> Writes {
        self.now(); // The programs catch up with the runner.
        self.points.writes(&period)
    }

    fn take_worker_exits(&self) -> Vec<Exit> {
        std::mem::take(&mut self.driver.get().worker_exits)
    }

    fn aside(&self) -> Aside {
        &ASIDE
    }

    fn reach(&self, point: ResolvedPoint) -> oneshot::Receiver<Reached> {
        let driver = self.driver.clone();
        self.points.reach(point, move || {
            // This plans a step, in which the halted programs continue.
            driver.get().change();
        })
    }
}

impl Machines {
    /// Each host that has used another one, and that host. `None` if the network cannot tell.
    pub(super) fn uses(&self) -> Option<BTreeSet<(Endpoint, Endpoint)>> {
        let local = self.layout.local_uses().filter(|_| self.view.is_connected)?;
        let hosts =
            BTreeMap::from_iter(self.layout.hosts().map(|host| (self.layout.ip(host), host)));
        let named = |(from, to)| Some((*hosts.get(&from)?, *hosts.get(&to)?));

        let mut driver = self.driver.get();
        Some(driver.tracer.network().uses().filter_map(named).chain(local).collect())
    }
}

impl RunClock for Machines {
    fn origin(&self) -> u64 {
        0
    }

    fn now(&self) -> Duration {
        self.driver.get().now
    }

    fn stamp(&self) -> u64 {
        let mut last = self.last_stamp.lock();
        *last = nanoseconds(self.now()).max(*last) + 1;
        *last
    }

    fn moment(&self, node: Option<u64>, reading: u64) -> u64 {
        let host = self.host(node.map_or(Endpoint::Clients, Endpoint::Node));
        let time = host.clock.time_of(Duration::from_nanos(reading.saturating_sub(UPTIME)));

        // Within a step, a clock counts its reads. It must not overtake the runner's next stamp.
        nanoseconds(time.min(self.now()))
    }
}
