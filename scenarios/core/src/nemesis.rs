//! The nemesis: injects the faults of the scenario at their times, and heals them.
//!
//! Every fault has its own task. The task waits for the fault's start, resolves its targets,
//! injects it, waits for its end, and heals it. When the workload's duration is over, all faults
//! heal.
//!
//! The run records each fault with its targets. A fault that never fired makes the run vacuous, so
//! each task reports whether its fault fired. Disk faults are separate (`nemesis/disk.rs`): they
//! take effect only when the node uses the disk. The actions that a system defines are left to its
//! backend ([`Actions`]).

mod disk;
mod resolve;
mod targets;

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEventKind;
use checker::limits::LINK_GRACE_NS;
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use self::resolve::resolve;
use self::targets::ResolvedTargets;
use crate::cluster::record::RunRecorder;
use crate::cluster::{Cluster, Endpoint};
use crate::problem::listed;
use crate::spec::scenario::{
    Action, DiskFault, End, Fault, Scenario, ScheduledFault, Start, Target,
};
use crate::units::nanoseconds;

/// Poll interval for events that a fault waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Poll interval for the roles of a system file. An election takes only a few round trips.
const ROLE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Delay of a disk or a link above which it counts as failed. The bound of `availability` includes
/// the cost of shorter ones.
const SLOW: Duration = Duration::from_millis(300);

/// The nemesis of one run.
pub struct Nemesis {
    scenario: Arc<Scenario>,
    cluster: Arc<dyn Cluster>,
    record: Arc<RunRecorder>,
    seed: u64,
    active: Mutex<ActiveFaults>,
    actions: Arc<dyn Actions>,
}

/// Performs the faults that a system defines.
#[async_trait]
pub trait Actions: Send + Sync {
    /// Performs the scenario's fault of that index, from its start to its end. `actions` has one
    /// entry for each node of its target, or a single one.
    async fn perform(
        &self,
        nemesis: &Nemesis,
        index: usize,
        actions: Vec<Action<Endpoint>>,
    ) -> FaultResult;
}

/// Result of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultResult {
    /// The fault fired, or did not have to.
    Fired,
    /// The fault had to fire, but did not.
    Never,
    /// The fault had to fire, but no node had the role of this target.
    Vacant(String),
    /// The fault fired, but this node kept running although it had to stop by itself.
    NodeKeptRunning(u64),
    /// The fault fired, but its action did not work, for this reason.
    Failed(String),
}

/// Active faults. The wanted state of each process and link follows from all faults on it: a link
/// heals, and a node starts again, when the last of them ends. If overlapping faults set different
/// values, such as two clock speeds, the fault that began last counts.
#[derive(Default)]
struct ActiveFaults {
    /// Faults of single endpoints, in the order in which they began, with the index of the
    /// scheduled fault.
    faults: Vec<(usize, Fault<Endpoint>)>,
    /// Services that have been started again, but do not answer yet.
    starting: BTreeSet<Endpoint>,
    /// Processes that a fault has killed, and that have not been started since.
    killed: BTreeSet<Endpoint>,
    /// Nodes with a flipped bit in their data.
    damaged: BTreeSet<u64>,
    /// State of nodes and links that was recorded last.
    recorded: Option<NodeEventKind>,
}

impl ActiveFaults {
    /// Indexes of the scheduled faults that keep a process down.
    fn down(&self, process: Endpoint) -> impl Iterator<Item = usize> {
        let is_down = move |fault: &Fault<Endpoint>| match fault {
            Fault::Kill(target) | Fault::PowerLoss(target) | Fault::Stop(target) => {
                *target == process
            }
            _ => false,
        };
        self.faults.iter().filter_map(move |(index, fault)| is_down(fault).then_some(*index))
    }

    fn is_down(&self, process: Endpoint) -> bool {
        self.down(process).next().is_some()
    }

    fn is_paused(&self, process: Endpoint) -> bool {
        let pause = Fault::Pause(process);
        self.faults.iter().any(|(_, fault)| *fault == pause)
    }

    /// Last active fault of the same type and with the same targets.
    fn last_like(&self, fault: &Fault<Endpoint>) -> Option<Fault<Endpoint>> {
        let is_like = |other: &Fault<Endpoint>| {
            (discriminant(other), other.kind()) == (discriminant(fault), fault.kind())
                && other.targets() == fault.targets()
        };
        let mut others = self.faults.iter().rev();
        let (_, last) = others.find(|(_, other)| is_like(other))?;
        Some(last.clone())
    }

    /// Removes a fault that ends. Returns whether it was active.
    fn remove(&mut self, index: usize, fault: &Fault<Endpoint>) -> bool {
        let is_it = |(of, other): &(usize, Fault<Endpoint>)| *of == index && other == fault;
        let position = self.faults.iter().position(is_it);
        position.map(|it| self.faults.remove(it)).is_some()
    }
}

impl Nemesis {
    /// Creates the nemesis of a run, without active faults.
    #[must_use]
    pub fn new(
        scenario: Arc<Scenario>,
        cluster: Arc<dyn Cluster>,
        record: Arc<RunRecorder>,
        actions: Arc<dyn Actions>,
        seed: u64,
    ) -> Arc<Self> {
        Arc::new(Self { scenario, cluster, record, seed, active: Mutex::default(), actions })
    }

    /// Records the availability timeout, which applies while enough members are healthy, and that
    /// no fault is active yet.
    pub async fn begin(&self) {
        let timeout_ns = nanoseconds(self.scenario.workload.availability_timeout);
        let steady_ns = self.scenario.subject.rules.steady_timeout(&self.scenario).map(nanoseconds);
        self.record.note(None, NodeEventKind::Availability { timeout_ns, steady_ns });
        self.note_links().await;
    }

    /// Runs one fault of the scenario, from its start to its end.
    pub async fn run(self: Arc<Self>, index: usize) -> FaultResult {
        let scheduled = &self.scenario.faults[index];
        let mut is_due = false;
        let waiting = async {
            self.wait_for_start(&scheduled.start).await;
            is_due = true;
            self.targets(index, &scheduled.fault).await
        };
        let Ok(targets) = timeout(self.start_timeout(index), waiting).await else {
            return match scheduled.start_by {
                Some(_) => FaultResult::Fired,
                None if is_due => FaultResult::Vacant(listed(scheduled.fault.targets())),
                None => FaultResult::Never,
            };
        };
        let faults = resolve(&scheduled.fault, &targets);
        if faults.is_empty() && !self.may_miss(scheduled) {
            return FaultResult::Failed("it affects no link; name targets that differ".to_owned());
        }
        self.note("begin", index, &scheduled.fault, &targets);
        let mut result = FaultResult::Fired;
        match scheduled.fault {
            Fault::Action(_) => {
                let actions = faults.into_iter().filter_map(|fault| match fault {
                    Fault::Action(action) => Some(action),
                    _ => None,
                });
                result = self.actions.perform(&self, index, actions.collect()).await;
            }
            Fault::Disk { fault, .. } => {
                let nodes = faults.iter().flat_map(Fault::targets).filter_map(Endpoint::node);
                result = self.break_disks(index, fault, nodes.collect()).await;
            }
            Fault::Restart(_) => {
                self.inject_all(index, &faults).await;
                return result;
            }
            _ => self.hold(index, &faults, scheduled.end).await,
        }
        if !scheduled.fault.is_command() {
            self.note_links().await;
            self.note("end", index, &scheduled.fault, &targets);
        }
        result
    }

    /// Whether a fault may stay without an effect.
    fn may_miss(&self, scheduled: &ScheduledFault) -> bool {
        let rules = self.scenario.subject.rules;
        scheduled.start_by.is_some() || rules.may_miss(&self.scenario, &scheduled.fault)
    }

    /// Injects faults of single endpoints, and records their effect on nodes and links.
    pub async fn inject_all(&self, index: usize, faults: &[Fault<Endpoint>]) {
        for fault in faults {
            self.inject(index, fault.clone()).await;
        }
        self.note_links().await;
    }

    /// Heals faults that were injected under this index.
    pub async fn heal_all(&self, index: usize, faults: &[Fault<Endpoint>]) {
        for fault in faults {
            self.heal(index, fault).await;
        }
    }

    /// Injects faults, and heals them at an end.
    pub async fn hold(&self, index: usize, faults: &[Fault<Endpoint>], end: End) {
        self.inject_all(index, faults).await;
        sleep(self.time_until(end)).await;
        self.heal_all(index, faults).await;
    }

    /// Marks an action as active or finished, without calling the cluster.
    pub async fn set_active(&self, index: usize, action: &Action<Endpoint>, is_active: bool) {
        let (mut active, fault) = (self.active.lock().await, Fault::Action(action.clone()));
        if is_active {
            active.faults.push((index, fault));
        } else {
            active.remove(index, &fault);
        }
        self.note_links_of(&mut active);
    }

    /// The recorder of the run.
    #[must_use]
    pub fn record(&self) -> &Arc<RunRecorder> {
        &self.record
    }

    /// How much longer a fault may wait for its start condition and its targets.
    #[must_use]
    pub fn start_timeout(&self, index: usize) -> Duration {
        let until_start_by = |start_by: Duration| start_by.saturating_sub(self.record.now());
        let timeout = self.scenario.faults[index].start_by.map_or(Duration::MAX, until_start_by);
        timeout.min(self.time_left())
    }

    /// Time until the workload is over.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        let duration = self.scenario.workload.duration;
        duration.saturating_sub(self.record.now())
    }

    async fn wait_for_start(&self, start: &Start) {
        match start {
            Start::At(at) => sleep(at.saturating_sub(self.record.now())).await,
            Start::When(trigger) => {
                let poll_interval =
                    if trigger.rule.role.is_some() { ROLE_POLL_INTERVAL } else { POLL_INTERVAL };
                while !self.record.has_seen(*trigger).await {
                    sleep(poll_interval).await;
                }
            }
            Start::After(count) => {
                while self.record.counts().of(count.what) < count.count {
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Resolves the targets of a fault. Waits while a role is vacant.
    async fn targets(&self, index: usize, fault: &Fault) -> ResolvedTargets {
        let wanted: Vec<Target> = fault.targets().into_iter().flat_map(|group| group.0).collect();
        let has_role = wanted.iter().any(|target| matches!(target, Target::Role(..)));
        let poll_interval = if has_role { ROLE_POLL_INTERVAL } else { POLL_INTERVAL };
        loop {
            let roles = self.cluster.roles(&wanted).await;
            match ResolvedTargets::find(fault, &self.scenario, &roles, self.seed, index) {
                Some(targets) => return targets,
                None => sleep(poll_interval).await,
            }
        }
    }

    /// Time until the end of a fault that begins now.
    #[must_use]
    pub fn time_until(&self, end: End) -> Duration {
        let wanted = match end {
            End::Until(end) => end.saturating_sub(self.record.now()),
            End::For(duration) => duration,
            End::WithTheWorkload => Duration::MAX,
        };
        wanted.min(self.time_left())
    }

    fn note(&self, phase: &str, index: usize, fault: &Fault, targets: &ResolvedTargets) {
        let roles: Map<String, Value> =
            targets.roles().map(|(target, ids)| (target, json!(ids))).collect();
        let fields = [
            ("phase", json!(phase)),
            ("fault", json!(index + 1)),
            ("kind", json!(fault.kind().name())),
            ("what", json!(fault.describe(&self.scenario))),
            ("roles", Value::Object(roles)),
        ];
        self.record.note(None, NodeEventKind::other("fault", fields));
    }

    /// Records the nodes and links that are faulty from now on, if they have changed.
    pub async fn note_links(&self) {
        self.note_links_of(&mut *self.active.lock().await);
    }

    /// Same as [`note_links`](Self::note_links), for a caller that holds the lock.
    ///
    /// Healing is recorded before it begins. While it is in flight, a link may be open or not, and
    /// the checker must not report a node that has already used the open link. A service is the
    /// exception: it counts as healed only when it answers, because the guarantees that depend on
    /// it apply from then on.
    fn note_links_of(&self, active: &mut ActiveFaults) {
        let services = self.scenario.description().services.names();
        let services: Vec<Endpoint> = services.map(Endpoint::Service).collect();
        let mut down = active.starting.clone();
        let mut cut = BTreeSet::new();
        let mut slow_disks = BTreeSet::new();
        let mut slow_links = BTreeSet::new();
        let mut lossy_links = BTreeSet::new();
        let mut low_space = BTreeSet::new();
        for (_, fault) in &active.faults {
            match fault {
                Fault::Kill(node) if !self.is_dead(*node, active) => {
                    slow_disks.extend(node.node());
                }
                Fault::Kill(process)
                | Fault::PowerLoss(process)
                | Fault::Stop(process)
                | Fault::Pause(process) => {
                    down.insert(*process);
                }
                Fault::OneWay { from, to: Some(to) } => {
                    cut.insert((*from, *to));
                }
                Fault::Action(Action { rule, target, .. }) => {
                    let [isolates, disables] = [&rule.isolates, &rule.disables]
                        .map(|name| name.as_ref().map(|it| Endpoint::Service(it.get_ref())));
                    cut.extend(target.zip(isolates));
                    down.extend(disables);
                }
                Fault::SlowDisk { node, delay } if *delay > SLOW => slow_disks.extend(node.node()),
                Fault::Network { conditions, from: Some(from), to: Some(to) }
                    if conditions.delay > SLOW =>
                {
                    slow_links.extend(from.node().zip(to.node()));
                }
                Fault::Network { from: Some(from), to: Some(to), .. } => {
                    lossy_links.extend(from.node().zip(to.node()));
                }
                Fault::Disk { node, fault: DiskFault::LowSpace } => low_space.extend(node.node()),
                _ => {}
            }
        }
        // The copy of a machine may serve instead of the original, but it may also lack its
        // services.
        for (_, fault) in &active.faults {
            if let Fault::Clone(node) = fault
                && down.remove(node)
            {
                cut.extend(services.iter().map(|service| (*node, *service)));
            }
        }
        let without = |services: &[Endpoint]| {
            let is_without = |node: &u64| {
                let node = Endpoint::Node(*node);
                services.iter().any(|&it| {
                    down.contains(&it) || cut.contains(&(node, it)) || cut.contains(&(it, node))
                })
            };
            Some(self.scenario.nodes().filter(is_without).collect())
        };
        let between_nodes = |(from, to): &(Endpoint, Endpoint)| Some((from.node()?, to.node()?));
        let links = NodeEventKind::Links {
            down: down.iter().filter_map(|process| process.node()).collect(),
            cut: cut.iter().filter_map(between_nodes).collect(),
            grace_ns: LINK_GRACE_NS,
            without_coordination: without(&services),
            without_clients: without(&[Endpoint::Clients]),
            slow_disks: slow_disks.into_iter().collect(),
            slow_links: slow_links.into_iter().collect(),
            lossy_links: lossy_links.into_iter().collect(),
            low_space: low_space.into_iter().collect(),
        };
        if active.recorded.as_ref() != Some(&links) {
            self.record.note(None, links.clone());
            active.recorded = Some(links);
        }
    }

    /// Injects a fault of one endpoint, as part of the scenario's fault of that index.
    pub async fn inject(&self, index: usize, fault: Fault<Endpoint>) {
        let mut active = self.active.lock().await;
        match fault {
            Fault::Restart(node) => {
                active.killed.insert(node);
                self.cluster.inject(&Fault::Kill(node)).await;
                if !active.is_down(node) {
                    self.start(node, &mut active).await;
                }
                return;
            }
            Fault::Stop(process) => {
                active.killed.insert(process);
                drop(active); // It may take seconds, and until then the process still works.
                self.cluster.inject(&fault).await;
                active = self.active.lock().await;
                if !active.killed.contains(&process) {
                    return; // The end of another fault has already started it again.
                }
            }
            Fault::Kill(process) | Fault::PowerLoss(process) => {
                active.killed.insert(process);
                self.cluster.inject(&fault).await;
            }
            Fault::Pause(process) if active.is_paused(process) => {}
            // A process that is down can be paused only after its restart.
            Fault::Pause(process) if self.is_dead(process, &active) => {}
            _ => self.cluster.inject(&fault).await,
        }
        active.faults.push((index, fault));
    }

    /// Whether a process is known not to run. A node that nothing but a failed disk keeps down may
    /// still serve requests, unless the system promises to stop then.
    fn is_dead(&self, process: Endpoint, active: &ActiveFaults) -> bool {
        let must_stop = self.scenario.description().disk.stops_on_error;
        active.is_down(process) && (must_stop || active.killed.contains(&process))
    }

    /// Starts a node, and pauses it at once if another fault still requires that.
    async fn start(&self, node: Endpoint, active: &mut ActiveFaults) {
        active.killed.remove(&node);
        self.cluster.heal(&Fault::Kill(node)).await;
        if active.is_paused(node) {
            self.cluster.inject(&Fault::Pause(node)).await;
        }
    }

    async fn heal(&self, index: usize, fault: &Fault<Endpoint>) {
        let mut active = self.active.lock().await;
        if !active.remove(index, fault) {
            return;
        }
        match *fault {
            // Another fault keeps the process down or paused.
            Fault::Kill(process) | Fault::PowerLoss(process) | Fault::Stop(process)
                if active.is_down(process) => {}
            Fault::Pause(process) if self.is_dead(process, &active) => {}
            Fault::Pause(process) if active.is_paused(process) => {}
            Fault::Kill(service @ Endpoint::Service(_)) => {
                active.starting.insert(service);
                drop(active); // Other faults may begin and end meanwhile.
                self.cluster.heal(fault).await;
                self.active.lock().await.starting.remove(&service);
            }
            Fault::Kill(node) | Fault::PowerLoss(node) | Fault::Stop(node) => {
                self.note_links_of(&mut active);
                if let Fault::Stop(_) = fault {
                    self.cluster.inject(&Fault::Kill(node)).await; // It may not have stopped yet.
                }
                self.start(node, &mut active).await;
            }
            Fault::Action(_) if fault.is_instantaneous() => {} // It has ended by itself.
            _ => match active.last_like(fault) {
                Some(mut other) => {
                    if let Fault::Clock { offset, .. } = &mut other {
                        *offset = Duration::ZERO; // The clock jumped when that fault began.
                    }
                    self.cluster.inject(&other).await;
                }
                None => {
                    self.note_links_of(&mut active);
                    self.cluster.heal(fault).await;
                }
            },
        }
    }
}
