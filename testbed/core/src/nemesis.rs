//! The nemesis: injects the faults of the scenario at their times, and heals them.
//!
//! Every fault has its own task. The task waits for the fault's start, resolves its targets,
//! injects it, waits for its end, and heals it. When the workload's duration is over, all faults
//! heal, except those that never end.
//!
//! The run records each fault with its targets. Each task reports whether its fault fired, so that
//! the run can decide whether it has tested enough. The actions that a system defines are left to
//! its backend ([`Actions`]).
//!
//! | file | content |
//! |---|---|
//! | `targets.rs`, `resolve.rs` | from roles to nodes, and then to faults of single endpoints |
//! | `first_roles.rs` | the roles that stay with their nodes |
//! | `active.rs`, `inject.rs` | the active faults; injecting and healing faults that overlap |
//! | `disk.rs` | faults of disks, which take effect only when the node uses its disk |
//! | `loss.rs` | faults that never end |
//! | `failover.rs` | the fault that times a failover |
//! | `clients.rs` | faults of the clients |
//! | `services.rs` | the wait for a service that has been started again |
//! | `upgrade.rs` | restarts with other parameters |
//! | `start_up.rs` | crashes before the workload |
//! | `health.rs` | the faulty nodes and links, for the checker |
//! | `effect.rs` | faults that came late, or that the backend has refused |

mod active;
pub(crate) mod clients;
mod disk;
pub mod effect;
mod failover;
mod first_roles;
mod health;
mod inject;
mod loss;
mod resolve;
mod services;
pub mod start_up;
mod targets;
mod upgrade;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEventKind;
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;
use tokio::time::sleep;

use self::active::ActiveFaults;
use self::clients::ClientFaults;
use self::effect::Findings;
use self::first_roles::FirstRoles;
use self::resolve::{Injection, resolve};
use self::targets::ResolvedTargets;
use self::upgrade::Changes;
use crate::cluster::record::RunRecorder;
use crate::cluster::{Cluster, Connection, Endpoint, Reached, ResolvedFault, ResolvedPoint};
use crate::fault_event::Phase;
use crate::plan::{Omitted, Plan};
use crate::spec::scenario::{
    Action, End, Fault, PartId, Pick, Point, Scenario, ScheduledFault, Start, Target,
};
use crate::units::nanoseconds;
use crate::wording::Wording;

/// Poll interval for events that a fault waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Poll interval for the roles of a system file, and for connections. An election or a request
/// takes only a few round trips.
const ROLE_POLL_INTERVAL: Duration = Duration::from_millis(2);

const NO_CONNECTION: &str = "no connection was found open; to hit a short one, use the target \
                             `connection` with a `point`";

/// The nemesis of one run.
pub struct Nemesis {
    plan: Plan,
    cluster: Arc<dyn Cluster>,
    record: Arc<RunRecorder>,
    active: Mutex<ActiveFaults>,
    actions: Arc<dyn Actions>,
    clients: Arc<ClientFaults>,
    findings: Findings,
    first_roles: FirstRoles,
    changes: parking_lot::Mutex<Changes>,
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
    /// The fault fired.
    Fired,
    /// The fault did not fire, and did not have to.
    Skipped,
    /// The fault had to fire, but did not.
    Never,
    /// The fault was injected, but had no effect, for this reason.
    NoEffect(String),
    /// The fault had to fire, but no node had the role of this target.
    Vacant(String),
    /// The fault fired, but this host kept running although it had to stop by itself.
    NodeKeptRunning(Endpoint),
    /// The fault fired, but a service has not answered again afterwards, as this sentence says.
    NotRecovered(String),
    /// The fault fired, but its action did not work, for this reason.
    Failed(String),
    /// Its action is set up wrongly, for this reason. That says nothing about the system.
    Broken(String),
}

/// The targets of a fault, and the nodes that its point watches.
fn wanted(scheduled: &ScheduledFault) -> Vec<Target> {
    let watched = scheduled.point.iter().flat_map(Point::targets);
    scheduled.fault.targets().into_iter().flat_map(|group| group.0).chain(watched).collect()
}

impl Nemesis {
    /// Creates the nemesis of a run, without active faults.
    #[must_use]
    pub fn new(
        plan: Plan,
        cluster: Arc<dyn Cluster>,
        record: Arc<RunRecorder>,
        actions: Arc<dyn Actions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            plan,
            cluster,
            record,
            active: Mutex::default(),
            actions,
            clients: Arc::default(),
            findings: Findings::default(),
            first_roles: FirstRoles::default(),
            changes: parking_lot::Mutex::default(),
        })
    }

    /// Records the availability timeout, which applies while enough members are healthy, and that
    /// no fault is active yet.
    pub async fn begin(&self) {
        let timeout_ns = nanoseconds(self.plan.scenario.workload.availability_timeout);
        let steady_ns =
            self.plan.scenario.sut.hooks.steady_timeout(&self.plan.scenario).map(nanoseconds);
        self.record.note(None, NodeEventKind::Availability { timeout_ns, steady_ns });
        self.note_links().await;
    }

    /// Runs one fault of the scenario, from its start to its end.
    pub async fn run(self: Arc<Self>, index: usize) -> FaultResult {
        let scheduled = &self.plan.scenario.faults[index];
        if scheduled.start == Start::StartUp {
            return self.result_of_start_up(index);
        }
        if scheduled.is_loss() && self.plan.scenario.can_lose() == 0 {
            return self.omit_loss(index, self.too_many_losses());
        }

        // If the time runs out, the result says which of these steps was still waiting.
        let mut miss = FaultResult::Never;
        let waiting = async {
            self.wait_for_start(&scheduled.start).await;

            miss = FaultResult::Vacant(
                Wording::new(self.plan.scenario.topology()).roles(&wanted(scheduled)),
            );
            let mut targets = self.targets(index).await;

            if let Some(point) = &scheduled.point {
                miss = FaultResult::Never;
                let caller = self.wait_for_point(targets.point(point, &scheduled.fault)).await;
                targets.set_caller(caller, &scheduled.fault);
            }
            if let Fault::Connections(Some(hosts), _) = &scheduled.fault {
                miss = FaultResult::NoEffect(NO_CONNECTION.to_owned());
                targets.connections = self.connections(index, &targets.endpoints(hosts)).await;
            }
            targets
        };
        let found = self.record.timeout_in_workload(self.start_timeout(index), waiting).await;
        let Some(targets) = found else {
            // Without its scripted loss, a scenario would pass a system that has no failover.
            let is_needed = scheduled.is_loss() && !self.plan.scenario.generated.contains(index);
            let may_skip = scheduled.start_by.is_some() && !is_needed;
            return if may_skip { FaultResult::Skipped } else { miss };
        };

        if self.plan.omits(Omitted::Faults, self.record.now()) || self.record.is_quiet() {
            return FaultResult::Skipped;
        }

        let injection = resolve(&scheduled.fault, &targets);
        if injection.is_empty() && !self.may_miss(scheduled) {
            let why = "it affects no link; name targets that differ";
            return FaultResult::NoEffect(why.to_owned());
        }

        if injection.is_empty() && scheduled.start_by.is_some() {
            return FaultResult::Skipped;
        }

        if let Injection::Hold(faults) = &injection
            && scheduled.is_loss()
        {
            return self.lose(index, faults, &targets).await;
        }

        let groups = scheduled.fault.targets();
        self.announce_change(index, groups.iter().flat_map(|group| targets.endpoints(group)));

        self.note(Phase::Begin, index, &targets);
        let result = match injection {
            Injection::Hold(faults) => {
                self.hold(index, &faults, scheduled.end).await;
                if faults.is_empty() { FaultResult::Skipped } else { FaultResult::Fired }
            }
            Injection::Inject(faults) => {
                for fault in &faults {
                    self.apply(fault).await;
                }
                return FaultResult::Fired;
            }
            Injection::Perform(actions) => {
                let result = self.actions.perform(&self, index, actions).await;
                if result == FaultResult::Skipped && !self.plan.scenario.profile().is_built_in {
                    self.note(Phase::Missed, index, &targets);
                }
                result
            }
            Injection::BreakDisks(fault, hosts) => self.break_disks(index, fault, hosts).await,
            Injection::Restart(processes) => {
                self.restart(processes).await;
                return self.wait_for_services(&targets).await.unwrap_or(FaultResult::Fired);
            }
        };
        let result = self.wait_for_services(&targets).await.unwrap_or(result);

        if !scheduled.fault.is_command() {
            self.note_links().await;
            self.note(Phase::End, index, &targets);
        }
        result
    }

    /// Whether a fault may stay without an effect.
    fn may_miss(&self, scheduled: &ScheduledFault) -> bool {
        let hooks = self.plan.scenario.sut.hooks;
        scheduled.start_by.is_some() || hooks.may_miss(&self.plan.scenario, &scheduled.fault)
    }

    /// Injects faults, and heals them at an end.
    pub async fn hold(&self, index: usize, faults: &[ResolvedFault], end: End) {
        self.inject_all(index, faults).await;
        self.record.sleep_in_workload(self.time_until(end)).await;
        self.heal_all(index, faults).await;
    }

    /// Heals all faults, and skips those that are due within some time from then on.
    pub(crate) async fn keep_quiet(&self, length: Duration) {
        let give_up_at = self.record.now() + self.plan.scenario.workload.usual_recovery();
        loop {
            self.record.keep_quiet(length + POLL_INTERVAL);
            sleep(POLL_INTERVAL).await;
            if self.active.lock().await.faults().next().is_none() || self.record.now() > give_up_at
            {
                return self.record.keep_quiet(length);
            }
        }
    }

    /// The seed of the choices that are made now.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.plan.seed_at(self.record.now())
    }

    /// The recorder of the run.
    #[must_use]
    pub fn record(&self) -> &Arc<RunRecorder> {
        &self.record
    }

    /// How much longer a fault may wait for its start condition and its targets.
    #[must_use]
    pub fn start_timeout(&self, index: usize) -> Duration {
        let scheduled = &self.plan.scenario.faults[index];
        let workload = &self.plan.scenario.workload;

        // A loss needs no workload, since the final reads test it.
        let latest = if scheduled.is_loss() {
            workload.duration.max(scheduled.due() + workload.usual_recovery())
        } else {
            workload.duration
        };
        scheduled.start_by.unwrap_or(latest).min(latest).saturating_sub(self.record.now())
    }

    /// Time until the workload is over.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        if self.record.has_ended_early() {
            return Duration::ZERO;
        }
        self.plan.scenario.workload.duration.saturating_sub(self.record.now())
    }

    async fn wait_for_start(&self, start: &Start) {
        match start {
            Start::At(at) => sleep(at.saturating_sub(self.record.now())).await,
            Start::StartUp => unreachable!("it is over when the workload begins"),
            Start::When(trigger) => {
                let poll_interval =
                    if trigger.rule.role.is_some() { ROLE_POLL_INTERVAL } else { POLL_INTERVAL };
                while !self.record.has_seen(trigger).await {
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

    /// The open connections of some machines. Waits while there is none.
    async fn connections(&self, index: usize, hosts: &BTreeSet<Endpoint>) -> Vec<Connection> {
        let due = self.record.now();
        loop {
            let open: Vec<_> =
                hosts.iter().flat_map(|host| self.cluster.connections(*host)).collect();
            if !open.is_empty() {
                self.note_if_late(index, due, "no connection was open");
                return open;
            }
            sleep(ROLE_POLL_INTERVAL).await;
        }
    }

    async fn wait_for_point(&self, point: ResolvedPoint) -> Reached {
        let call = point.point.call;
        match self.cluster.reach(point).await {
            Ok(reached) => reached,
            Err(error) => {
                self.findings.refuse(format!("a fault at a `{call}` call: {error}"));
                std::future::pending().await // The start timeout of the fault ends the wait.
            }
        }
    }

    /// Resolves the targets of a fault. Waits while a role is vacant.
    async fn targets(&self, index: usize) -> ResolvedTargets {
        let wanted = wanted(&self.plan.scenario.faults[index]);
        let has_role = wanted.iter().any(|target| {
            matches!(
                target,
                Target::Of(PartId::Nodes | PartId::Shard(_), Pick::First(_) | Pick::Role(_))
            )
        });
        let poll_interval = if has_role { ROLE_POLL_INTERVAL } else { POLL_INTERVAL };
        let due = self.record.now();
        let mut was_vacant = false;

        loop {
            let roles = self.first_roles.with_present(&*self.cluster, &wanted).await;
            let found =
                ResolvedTargets::find(&wanted, &self.plan.scenario, &roles, self.seed(), index);
            if let Some(targets) = found {
                let wanted = Wording::new(self.plan.scenario.topology()).roles(&wanted);
                let why = if was_vacant {
                    format!("no node was {wanted}")
                } else {
                    format!("it took that long to find {wanted}")
                };
                self.note_if_late(index, due, &why);
                return targets;
            }

            was_vacant = true;
            sleep(poll_interval).await;
        }
    }

    /// Time until the end of a fault that begins now.
    #[must_use]
    pub fn time_until(&self, end: End) -> Duration {
        let wanted = match end {
            End::Until(end) => end.saturating_sub(self.record.now()),
            End::For(duration) => duration,
            End::WithTheWorkload | End::Never => Duration::MAX,
        };
        wanted.min(self.time_left())
    }

    /// Describes the scenario's fault of that index.
    pub(crate) fn describe(&self, index: usize) -> String {
        Wording::new(self.plan.scenario.topology()).scheduled(&self.plan.scenario.faults[index])
    }

    /// Records that a fault has reached a phase.
    fn note(&self, phase: Phase, index: usize, targets: &ResolvedTargets) {
        self.record.note(None, fault_event(&self.plan.scenario, phase, index, targets));
    }
}

/// The event that a fault has reached a phase, with the nodes that its targets stand for.
fn fault_event(
    scenario: &Scenario,
    phase: Phase,
    index: usize,
    targets: &ResolvedTargets,
) -> NodeEventKind {
    let scheduled = &scenario.faults[index];
    let wording = targets.wording(scenario);
    let what = match phase {
        Phase::End | Phase::Stays => wording.condition(&scheduled.fault),
        _ => wording.begun().scheduled(scheduled),
    };

    let roles: Map<String, Value> =
        targets.roles().map(|(target, hosts)| (target, json!(hosts))).collect();
    let fields = [
        ("phase", json!(phase)),
        ("fault", json!(index + 1)),
        ("kind", json!(scheduled.fault.kind().name())),
        ("what", json!(what)),
        ("roles", Value::Object(roles)),
    ];
    NodeEventKind::other("fault", fields)
}
