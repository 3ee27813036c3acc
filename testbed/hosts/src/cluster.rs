//! A running cluster of a system file: its faults, its roles, and what its nodes record.
//!
//! It is the same in real and in virtual time.
//!
//! | file | content |
//! |---|---|
//! | `phases.rs` | start, actions and end of a run |
//! | `command.rs` | the commands of a workload |
//! | `start_up.rs` | crashes in the first start |
//! | `supervisor.rs` | hosts that are started again after they have exited |
//! | `exits.rs` | the record of the processes that end by themselves |
//! | `diagnosis.rs` | what a message says about hosts that do not start |
//! | `faults.rs`, `roles.rs`, `records.rs` | faults, roles and logs |
//! | `probe.rs`, `claims.rs`, `events.rs`, `fault_log.rs` | what is observed |
//! | `reach.rs` | the data that the faults of disks have missed |

mod claims;
mod command;
mod diagnosis;
mod events;
mod exits;
mod fault_log;
mod faults;
pub(crate) mod phases;
pub(crate) mod probe;
pub(crate) mod reach;
mod records;
mod roles;
mod start_up;
mod supervisor;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::{NodeEvent, NodeEventKind};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use testbed::cluster::patience::backoff;
use testbed::cluster::{
    Breach, Cluster, Connection, Endpoint, QuietRequest, Reached, ResolvedFault, ResolvedPoint,
    Roles, RunningCommand, Traffic, Unsupported, Writes,
};
use testbed::problem::listed;
use testbed::run::result::{Failure, Kind, Symptom};
use testbed::spec::scenario::{DiskFault, Fault, Parameters, Target};
use testbed::spec::system::Serves;
use testbed::units::nanoseconds;
use testbed::workload::Client;
use tokio::time::{Instant, sleep};

use self::claims::Answers;
use self::command::Leftovers;
use self::events::EventTail;
use self::exits::ExitLog;
use self::fault_log::FaultLog;
use self::probe::Prober;
use self::reach::Missed;
use self::roles::KnownRoles;
use self::supervisor::Supervised;
use crate::client::{self, Alarm, ProbeClients};
use crate::host::clock::RunClock;
use crate::host::disks::Disks;
use crate::host::launch::Process;
use crate::host::layout::Layout;
use crate::host::process::Signal;
use crate::host::shortage::Resources;
use crate::host::small_disk::Ballast;
use crate::host::{Hardware, Hosts};

/// Poll interval for processes that exit.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a run goes on after a crash that is listed as known.
pub(crate) const AFTER_KNOWN_CRASH: Duration = Duration::from_secs(2);

/// A cluster of real servers, in real or virtual time. The fields are dropped in this order.
pub(crate) struct ServerCluster {
    clock: Arc<dyn RunClock>,
    fault_log: FaultLog,
    alarm: Alarm,
    state: Mutex<State>,
    probe_clients: ProbeClients,
    leftovers: Leftovers,
    resources: Resources,
    hosts: Arc<dyn Hosts>,
    layout: Arc<Layout>,
}

/// What changes during a run.
#[derive(Default)]
struct State {
    observers: Vec<Box<dyn Process>>,
    /// The event files of the nodes and of the observers.
    tails: Vec<EventTail>,
    /// The leader of each shard after the last fault.
    last_leaders: Vec<Option<u64>>,
    /// The nodes without which the run ends.
    lost: BTreeSet<u64>,
    /// Events that were read, but not returned yet.
    events: Vec<NodeEvent>,
    roles: KnownRoles,
    answers: Answers,
    missed: Missed,
    /// Hosts that a fault has killed, stopped, paused, or given a reason to exit.
    faulty: BTreeSet<Endpoint>,
    /// The crashes of hosts that a fault has asked to stop.
    shutdown_crashes: Vec<Failure>,
    /// Why the run cannot pass, if such a crash could have gone unseen.
    unclear_shutdown: Option<Failure>,
    /// Hosts that the end of a fault has started again, with the last time of that.
    restarted: BTreeMap<Endpoint, Instant>,
    supervised: BTreeMap<Endpoint, Supervised>,
    exits: ExitLog,
    has_started: bool,
    has_crashed_in_start_up: bool,
    paused: BTreeSet<Endpoint>,
    suspended: BTreeSet<Endpoint>,
    /// Signals that were sent ahead of their faults, and must not be sent again.
    signalled: BTreeSet<(Endpoint, Signal)>,
    /// The files that keep the disks of nodes full.
    ballast: BTreeMap<Endpoint, Arc<Ballast>>,
}

impl ServerCluster {
    pub(crate) fn new(hosts: Arc<dyn Hosts>, clock: Arc<dyn RunClock>) -> Self {
        let layout = hosts.layout().clone();
        let mut state = State::default();
        if let Some(events) = &layout.system().events {
            for node in layout.nodes() {
                state.tails.push(EventTail::new(layout.dir(node).join(&events.file), node.node()));
            }
        }

        Self {
            clock,
            fault_log: FaultLog::default(),
            alarm: Alarm::default(),
            state: Mutex::new(state),
            probe_clients: ProbeClients::default(),
            leftovers: Leftovers::default(),
            resources: Resources::now(),
            hosts,
            layout,
        }
    }

    pub(crate) fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    fn prober(&self) -> Prober<'_> {
        Prober { layout: &self.layout, hosts: &self.hosts, clients: &self.probe_clients }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The disks of the nodes, in virtual time.
    fn disks(&self) -> Option<&Disks> {
        self.hosts.hardware().map(Hardware::disks)
    }

    /// Whether the disk of a host gives it a reason to exit.
    fn has_disk_errors(&self, host: Endpoint) -> bool {
        self.disks().is_some_and(|disks| disks.excuses_exit(host))
    }

    /// Calls the hosts: in real time on a thread that may block.
    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Hosts) -> T + Send + 'static,
    ) -> T {
        if self.hosts.is_virtual() {
            return call(&*self.hosts);
        }

        let hosts = self.hosts.clone();
        match tokio::task::spawn_blocking(move || call(&*hosts)).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => std::future::pending().await, // The run is over.
        }
    }

    /// Adds an event of the runner.
    fn note_event(&self, kind: NodeEventKind) {
        let (index, time) = (self.stamp(), nanoseconds(self.now()));
        let event = NodeEvent { index, time, node: None, incarnation: 0, sequence: 0, kind };
        self.state().events.push(event);
    }

    /// Notes that a fault begins. From then on, it may be the cause of what the hosts do.
    fn note_fault(&self) {
        self.alarm.http.note_fault();
        if self.state().has_started {
            self.layout.note_fault();
        }
    }

    /// Reads the events that have been written so far.
    fn refreshed_state(&self) -> MutexGuard<'_, State> {
        let mut guard = self.state();
        let state = &mut *guard;

        for tail in &mut state.tails {
            let events = tail.new_events(&*self.clock).inspect_err(|error| self.alarm.raise(error));
            for mut event in events.unwrap_or_default() {
                state.roles.observe(&event.kind);
                event.time = event.time.saturating_sub(self.clock.origin());
                state.events.push(event);
            }
        }
        guard
    }

    /// Waits until a process exits without a fault, or a client or an observer does not work.
    async fn broken(&self) -> Failure {
        let end_of_workload = Instant::now() + self.layout.scenario().workload.duration;
        loop {
            if let Some(failure) = self.check_hosts().await.into_iter().next() {
                return failure;
            }

            self.watch_start_up().await;
            self.check_observers();
            if let Some(what) = self.alarm.reason() {
                return Failure::new(Kind::Broken, what);
            }

            // These looks would be most of the cost of a long wait for an idle system.
            sleep(backoff(POLL_INTERVAL, end_of_workload.elapsed() / 4)).await;
        }
    }

    /// Looks for hosts that have exited without a fault, or have crashed in a shutdown.
    async fn check_hosts(&self) -> Vec<Failure> {
        let mut failures = self.state().shutdown_crashes.clone();

        // A fault may begin or end while the states are read, so both moments count.
        let faulty_before = self.state().faulty.clone();
        for (host, state) in self.call(|hosts| hosts.states()).await {
            self.note_crashes_of_workers(host, &state);
            let Some(why) = &state.ended else { continue };
            if faulty_before.contains(&host) || self.state().faulty.contains(&host) {
                continue;
            }

            if state.lacks_program && !state.restarts && self.layout.has_changed(host) {
                let what = format!("{host} cannot run the program of its new parameters: {why}");
                failures.push(Failure::new(Kind::Broken, what));
            } else if self.will_restart(host, &state) || self.has_disk_errors(host) {
                self.note_exit(host, &state);
            } else {
                let why = why.clone() + &diagnosis::of_exited(&*self.hosts, host);
                failures.push(Failure::stopped(host, why));
            }
        }
        failures
    }

    /// The other crashes that a known one would hide by ending the run, such as those of the nodes
    /// that have restarted with it.
    async fn crashes_beside(&self, first: &Failure) -> Vec<Failure> {
        if !Symptom::Failed(first.clone()).is_known(self.layout.scenario()) {
            return Vec::new();
        }

        sleep(AFTER_KNOWN_CRASH).await;
        let mut others = self.check_hosts().await;
        others.retain(|other| other.name() != first.name());
        others
    }

    /// Raises the alarm if an observer has exited, or an event is invalid.
    fn check_observers(&self) {
        let mut state = self.refreshed_state();
        if let Some(why) = state.observers.iter_mut().find_map(|observer| observer.exit_summary()) {
            self.alarm.raise(format!("an observer stopped by itself: {why}"));
        }
    }

    /// Describes the hosts that run again after a fault, if there are any.
    fn describe_restarted(&self) -> Option<String> {
        let mut restarted = BTreeSet::from_iter(self.state().restarted.keys().copied());
        let states = self.hosts.states();
        restarted.retain(|host| states.get(host).is_some_and(|state| state.ended.is_none()));

        let names = listed(&restarted);
        let diagnosis = diagnosis::of_silent(&*self.hosts, restarted.into_iter(), None);
        (!diagnosis.is_empty()).then(|| format!("after the restart of {names}:{diagnosis}"))
    }

    /// Adds to the failures of a run what only the cluster knows.
    pub(crate) fn explain(&self, failures: &mut Vec<Failure>) {
        if let Some(vacancy) = self.state().roles.vacancy.take() {
            for failure in failures.iter_mut().filter(|failure| failure.kind == Kind::NoTarget) {
                failure.detail = vacancy.to_string();
            }
        }

        // The alarm may be what has ended the run.
        if let Some(broken) = self.alarm.reason().map(|what| Failure::new(Kind::Broken, what))
            && !failures.contains(&broken)
        {
            failures.push(broken);
        }

        for why in self.fault_log.failed() {
            failures.push(Failure::new(Kind::FaultFailed, why));
        }
    }
}

#[async_trait]
impl Cluster for ServerCluster {
    fn now(&self) -> Duration {
        self.clock.now()
    }

    fn is_real_time(&self) -> bool {
        !self.hosts.is_virtual()
    }

    fn stamp(&self) -> u64 {
        self.clock.stamp()
    }

    fn drain(&self) -> Vec<NodeEvent> {
        let mut events = std::mem::take(&mut self.refreshed_state().events);
        events.extend(self.disks().into_iter().flat_map(Disks::drain));
        events
    }

    async fn roles(&self, wanted: &[Target]) -> Roles {
        self.find_roles(wanted).await
    }

    /// The sessions are bound to the nodes in turn, so that a node that is cut off keeps its
    /// clients. If only the leaders serve, the sessions of the final reads are bound to them.
    fn client(&self, session: u64) -> Box<dyn Client> {
        let scenario = self.layout.scenario();
        let shard = session.checked_sub(scenario.workload.clients.into());
        let leader = shard
            .filter(|_| scenario.variant().serves() == Serves::Leader)
            .and_then(|shard| *self.state().last_leaders.get(shard as usize)?)
            .filter(|leader| *leader <= scenario.topology().serving_nodes().into());

        // If the leader is unknown, any node that is left has to find it.
        let lost = self.state().lost.clone();
        let mut in_turn =
            (session..).map(|turn| turn % u64::from(scenario.topology().serving_nodes()) + 1);
        let node =
            leader.or_else(|| in_turn.find(|node| !lost.contains(node))).expect("a node is left");
        client::new(&self.hosts, session, Endpoint::Node(node), &self.alarm)
    }

    fn start_command(&self, session: u64, words: &[String]) -> io::Result<Box<dyn RunningCommand>> {
        command::start(&*self.hosts, &self.leftovers, session, words)
    }

    fn quiet_requests(&self) -> Vec<QuietRequest> {
        command::quiet::requests(&self.layout)
    }

    async fn signal_together(&self, faults: &[ResolvedFault]) {
        self.note_last_exits(Vec::from_iter(faults.iter().filter_map(ResolvedFault::takes_down)))
            .await;

        let mut signals = Vec::new();
        for fault in faults {
            self.note_fault();
            self.state().faulty.extend(fault.takes_down());
            fault.takes_down().into_iter().for_each(|host| self.layout.note_stop(host));
            signals.extend(match *fault {
                ResolvedFault::Kill(host) => Some((host, Signal::SIGKILL)),
                ResolvedFault::Stop(host) => Some((host, Signal::SIGTERM)),
                ResolvedFault::Pause(host) => Some((host, Signal::SIGSTOP)),
                _ => None,
            });
        }

        let sent = self.call(move |hosts| hosts.signal_together(signals)).await;
        self.state().signalled.extend(sent);
    }

    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.note_last_exits(fault.takes_down()).await;
        self.note_fault();
        self.change(fault, true).await
    }

    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.change(fault, false).await
    }

    fn set_parameters(&self, host: Endpoint, changed: &Parameters) -> Result<(), Unsupported> {
        let began = self.now();
        let done = self.layout.set_parameters(host, changed, |file| {
            // Otherwise a power loss could mix old content into the new file.
            if let Some(disks) = self.disks() {
                disks.of(host).release(file);
            }
        });

        let what = format!("change: the parameters of {host}");
        self.fault_log.note(what, began, self.now(), done.as_ref().err());
        Ok(())
    }

    async fn why_not_ready(&self, service: Endpoint) -> Option<String> {
        self.prober().is_service_ready(service).await.err().map(|why| why.to_string())
    }

    async fn check_invariant(
        &self,
        host: Endpoint,
        script: &str,
        timeout: Duration,
    ) -> Result<(), Breach> {
        self.prober().check_invariant(host, script, timeout).await
    }

    async fn break_disk(
        &self,
        host: Endpoint,
        fault: DiskFault,
        rng: StdRng,
    ) -> Result<String, Unsupported> {
        self.note_fault();
        let began = self.now();
        let has_errors = matches!(fault, DiskFault::Full | DiskFault::FailedFsync);
        if has_errors {
            self.state().exits.begin_disk_errors(host, began);
        }

        let mut done = match self.disks() {
            Some(disks) => Ok(disks.break_disk(self, host, fault, rng).await?),
            None if fault == DiskFault::Full || fault.replaces_data() => {
                self.break_real_disk(host, fault).await
            }
            None => return Err(Unsupported),
        };

        self.state().missed.note_fault(&*self.hosts, host, fault);
        if !has_errors && self.has_disk_errors(host) {
            self.state().exits.begin_disk_errors(host, began); // Its data is damaged.
        }

        // Some of the `[files]` may have been in the data directory. A disk is replaced while its
        // machine is off, so no data survives in `/tmp` either.
        if fault.replaces_data() {
            done = self.layout.write_files(host).and(self.hosts.reboot(host)).and(done);
        }

        let what = format!("inject: {}", Fault::Disk { node: host, fault });
        self.fault_log.note(what, began, self.now(), done.as_ref().err());
        match done {
            Ok(what) => Ok(what),
            // The log fails the run. The host must start again, or the system would get the blame.
            Err(_) if fault.replaces_data() => Ok(format!("the data of {host} cannot be replaced")),
            Err(_) => std::future::pending().await, // A fault that never happens fails the run.
        }
    }

    async fn repair_disk(&self, host: Endpoint, fault: DiskFault) {
        // This comes first: a look at the time lets programs run, which could still meet the fault.
        if let Some(disks) = self.disks() {
            disks.repair_disk(self, host, fault).await;
        }

        let began = self.now();
        if !self.has_disk_errors(host) {
            self.state().exits.end_disk_errors(host, began);
        }

        // Replaced data needs no repair.
        if fault == DiskFault::Full {
            self.state().ballast.remove(&host);
        }
        let what = format!("heal: {}", Fault::Disk { node: host, fault });
        self.fault_log.note(what, began, self.now(), None);
    }

    async fn reach(&self, point: ResolvedPoint) -> Result<Reached, Unsupported> {
        let reached = self.hosts.hardware().ok_or(Unsupported)?.reach(point);
        Ok(reached.await.expect("the hosts keep a watch while it is awaited"))
    }

    fn connections(&self, host: Endpoint) -> Vec<Connection> {
        self.hosts.hardware().map(|hardware| hardware.connections(host)).unwrap_or_default()
    }

    fn traffic(&self) -> Traffic {
        self.hosts.hardware().map(Hardware::traffic).unwrap_or_default()
    }

    fn writes(&self, period: Range<Duration>) -> Writes {
        self.hosts.hardware().map(|hardware| hardware.writes(period)).unwrap_or_default()
    }

    async fn exited(&self) -> BTreeMap<Endpoint, String> {
        let states = self.call(|hosts| hosts.states()).await;
        states.into_iter().filter_map(|(host, state)| Some((host, state.ended?))).collect()
    }
}
