//! `random = { faults = 8, quiet_period = "6s" }`: each seed draws its own faults, from those that
//! the system tolerates.
//!
//! Swarm testing (Groce, Zhang, Eide, Chen, Regehr, "Swarm testing", ISSTA 2012): each seed first
//! selects a style and a subset of the kinds of faults, and then draws from these only. A run with
//! few kinds tests each more deeply, and shows what another kind would hide. The result is an
//! ordinary scenario, which can be kept, replayed and shrunk.
//!
//! | file | what it draws |
//! |---|---|
//! | `generator.rs` | one fault and its target |
//! | `generator/timing.rs` | when faults come: alone, or in bursts |
//! | `style.rs` | the faults that belong together, and their points |
//! | `style/absence.rs` | nodes that stay away for long, or for good |
//! | `services.rs` | the seeds that aim at a service, and the links that they hit |
//! | `steps.rs` | the seeds that aim at the requests of an application |
//! | `members.rs` | the members of a replicated service that a fault hits |
//! | `command.rs` | all faults, if the workload is a command |
//! | `settings.rs` | the cluster and the workload |

mod command;
mod generator;
pub(super) mod members;
pub(super) mod services;
mod settings;
mod steps;
mod style;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::json;

pub use self::command::Baseline;
pub use self::generator::{Generator, Rhythm};
use self::services::Aim;
pub use self::settings::Dimension;
use self::steps::StepComposer;
pub use self::steps::{Step, StepFault};
use self::style::Composer;
use super::change::{ROLLBACK, UPGRADE};
use super::upgrade::rollout;
use super::{Action, CallKind, CrashState, DiskFault, FaultKind, Scenario, ScheduledFault, Target};
use crate::name::Name;
use crate::problem::{Problem, choices};
use crate::seed::stream;
use crate::spec::system::{ArgumentKind, NEW_LEADER, Source};
use crate::units::{HumanDuration, millis};
use crate::workload::limits::Limits;
use crate::workload::settings::CALM_PERIOD;

/// What each seed draws.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Random {
    /// Maximum number of faults. A burst counts as one.
    pub faults: u32,
    /// Time without faults at the end of the workload.
    pub quiet_period: Duration,
    /// The settings that are drawn, too.
    pub vary: Vec<Dimension>,
    /// The names of the faults to draw from, in place of those that the system tolerates.
    pub kinds: Option<Vec<String>>,
    /// If set, each seed draws only this fault, for all steps of an application.
    pub at_steps: Option<StepFault>,
    /// The types that the backend does not support.
    pub without: Vec<FaultKind>,
    /// The same of the faults of disks.
    pub without_disk: Vec<DiskFault>,
    /// Whether the backend cannot upgrade a host.
    pub without_upgrades: bool,
    /// What a first run has shown, once there has been one.
    pub survey: Arc<OnceLock<Survey>>,
}

/// What is known about a system from watching it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Survey {
    /// The time from the start of the workload to its first acknowledged write.
    pub warm_up: Duration,
    /// The times that it takes to react to a fault, or to the end of one.
    pub timeouts: Vec<Duration>,
    /// The kinds of calls at which faults can have their points, sorted.
    pub calls: Vec<CallKind>,
    /// Those that only a fault has brought about.
    pub of_failover: Vec<CallKind>,
    /// The messages that only one node sends while all is calm.
    pub of_one_node: Vec<CallKind>,
    /// The last message before each of some acknowledged writes.
    pub acknowledgements: Vec<CallKind>,
    /// Whether a fault can find out which node leads.
    pub knows_leaders: bool,
    /// The requests between the machines of an application.
    pub steps: Vec<Step>,
    /// The same for each service. The calls above are those of the nodes.
    pub of_services: BTreeMap<Target, Self>,
    /// If the workload is a command, only this is known.
    pub of_command: Baseline,
    /// The same for test templates, by the load of a timeline.
    pub of_templates: BTreeMap<String, Baseline>,
}

impl Random {
    /// The field of a scenario file.
    pub(super) fn to_toml(&self) -> String {
        let quiet_period = HumanDuration(self.quiet_period);
        let mut fields = format!("faults = {}, quiet_period = \"{quiet_period}\"", self.faults);
        if !self.vary.is_empty() {
            fields += &format!(", vary = {}", json!(self.vary));
        }
        if let Some(kinds) = &self.kinds {
            fields += &format!(", kinds = {}", json!(kinds));
        }
        if let Some(fault) = self.at_steps {
            fields += &format!(", at_steps = {}", json!(fault));
        }
        format!("random = {{ {fields} }}")
    }
}

/// The faults of a scenario that a seed has drawn: all from some index on.
///
/// A file does not say where its faults come from. So all values are equal, and a drawn scenario
/// equals the one that is read from its file.
#[derive(Clone, Copy, Debug, Default)]
pub struct GeneratedFaults(Option<usize>);

impl GeneratedFaults {
    /// All faults that are added to this scenario.
    pub(super) fn after(scenario: &Scenario) -> Self {
        Self(Some(scenario.faults.len()))
    }

    /// Index of the first drawn fault. If there is none, no fault has this index.
    pub fn first(self) -> usize {
        self.0.unwrap_or(usize::MAX)
    }

    /// Whether the fault of this index was drawn.
    pub fn contains(self, index: usize) -> bool {
        index >= self.first()
    }
}

impl PartialEq for GeneratedFaults {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Scenario {
    /// Returns the concrete scenario for a seed, or this scenario if it has no random parts.
    #[must_use]
    pub fn drawn(self: &Arc<Self>, seed: u64) -> Arc<Self> {
        if let Some(nemesis) = &self.nemesis {
            return Arc::new(nemesis.draw(Self { nemesis: None, ..Self::clone(self) }, seed));
        }

        let Some(limits) = &self.random else { return self.clone() };
        let plain = Self { random: None, ..Self::clone(self) };
        let mut drawn = self.sut.hooks.draw(plain, limits, seed);

        // Real servers are expensive. But limits apply to the whole workload.
        let has_servers = self.profile().has_system_file && !self.profile().is_built_in;
        let spare = limits.quiet_period.saturating_sub(CALM_PERIOD);
        if has_servers
            && self.command().is_none()
            && self.limits == Limits::default()
            && !spare.is_zero()
        {
            let shortest = drawn.workload.duration.saturating_sub(spare).max(CALM_PERIOD);
            drawn.workload.min_duration.get_or_insert(shortest);
        }
        Arc::new(drawn)
    }

    /// Whether the system keeps its data in services. One with shards is a store itself.
    pub fn is_application(&self) -> bool {
        self.drawn_services().next().is_some() && self.variant().sharding.is_none()
    }

    /// Whether a target is a service that runs one of the shipped systems, or a part of one.
    pub fn is_shipped_service(&self, target: Target) -> bool {
        let mut hosts = self.topology().services().filter(|host| host.with_peers() == target);
        hosts.any(|host| self.topology().scope_of(host).system.dir.is_none())
    }

    /// The services that drawn faults may hit.
    pub fn drawn_services(&self) -> impl Iterator<Item = Target> + use<> {
        let has_machines = !self.sut.hooks.models_services();
        let names = self.variant().service_names().into_iter().filter(move |_| has_machines);
        names.map(|name| Target::whole_service(Name::new(&name)))
    }

    /// The roles of the system file at which drawn faults aim, besides the leader.
    pub fn drawn_roles(&self) -> Vec<Name> {
        let has_own = self.profile().has_system_file && self.topology().members() > 1;
        let roles = self.variant().roles.names();
        roles.filter(|role| has_own && *role != "leader").map(Name::new).collect()
    }

    /// All nodes as one target, and then each of those services.
    pub fn drawn_targets(&self) -> impl Iterator<Item = Target> + use<> {
        [Target::ALL].into_iter().chain(self.drawn_services())
    }

    /// Whether the target is a service whose own `tolerates` lacks a fault. It is spared even if
    /// the user asks for that fault by name.
    pub(super) fn spares(&self, name: &str, target: Target) -> bool {
        self.variant().rules_out(name, target)
    }

    /// Whether an action is one of the nodes, or of the service, that a target names.
    pub(super) fn has_action_at(&self, action: &str, target: Target) -> bool {
        let rule = self.system().base().actions.get(action);
        rule.is_some_and(|rule| rule.service == target.service())
    }

    /// Whether a fault is among the stated `kinds`, or else among those that the system tolerates.
    fn may_draw(&self, limits: &Random, name: &str, target: Target) -> bool {
        match &limits.kinds {
            Some(kinds) => kinds.iter().any(|kind| kind == name) && !self.spares(name, target),
            None => self.variant().tolerates(name, target),
        }
    }

    /// The faults of disks that `random` may draw for the nodes, or for a service.
    fn disk_faults_at(&self, limits: &Random, target: Target) -> Vec<DiskFault> {
        let mut faults = DiskFault::drawable();
        faults.retain(|&fault| {
            self.may_draw(limits, &fault.full_name(), target)
                && !limits.without_disk.contains(&fault)
        });
        faults
    }

    /// The types of faults that `random` may draw for the nodes, or for a service.
    pub fn kinds_at(&self, limits: &Random, target: Target) -> Vec<FaultKind> {
        let is_alone = target.is_node() && self.cluster.nodes < 2 && self.command().is_none();
        let is_named = |kind: &FaultKind| {
            let mut listed = self.variant().tolerates.iter().flatten();
            limits.kinds.is_some() || listed.any(|name| name.get_ref() == kind.name())
        };
        let is_possible = |kind: &FaultKind| match kind {
            _ if self.system().source == Source::Absent && *kind != FaultKind::SlowThreads => false,
            FaultKind::Disk => !self.disk_faults_at(limits, target).is_empty(),
            FaultKind::Partition | FaultKind::Network if is_alone => false,
            // A store meets both in its partitions, so it gets them only by name.
            FaultKind::Reset | FaultKind::Hold if !self.is_application() && !is_named(kind) => {
                false
            }
            FaultKind::Action(name) if !self.has_action_at(name, target) => false,
            FaultKind::Action(name)
                if !self.profile().is_built_in
                    && !<Action>::of(self.system(), name).exists_in(&self.variant) =>
            {
                false
            }
            _ => self.may_draw(limits, kind.name(), target),
        };

        self.drawable_kinds()
            .filter(is_possible)
            .filter(|kind| !limits.without.contains(kind))
            .collect()
    }

    /// The names of both, as `tolerates` has them.
    pub fn names_at(&self, limits: &Random, target: Target) -> Vec<String> {
        names(self.kinds_at(limits, target), &self.disk_faults_at(limits, target))
    }

    /// The faults of disks that `random` may draw for some target.
    #[must_use]
    pub fn drawn_disk_faults(&self, limits: &Random) -> Vec<DiskFault> {
        let drawn: Vec<_> =
            self.drawn_targets().flat_map(|target| self.disk_faults_at(limits, target)).collect();
        DiskFault::drawable()
            .into_iter()
            .filter(|fault| drawn.contains(fault) && limits.at_steps.is_none())
            .collect()
    }

    /// The types of faults that `random` may draw for some target.
    #[must_use]
    pub fn drawn_kinds(&self, limits: &Random) -> Vec<FaultKind> {
        let drawn: Vec<_> =
            self.drawn_targets().flat_map(|target| self.kinds_at(limits, target)).collect();
        let is_wanted = |kind: &_| limits.at_steps.is_none_or(|fault| fault.kind() == *kind);
        self.drawable_kinds().filter(|kind| drawn.contains(kind) && is_wanted(kind)).collect()
    }

    /// The names of all that `random` may draw, as `tolerates` has them.
    #[must_use]
    pub fn drawn_names(&self, limits: &Random) -> Vec<String> {
        let mut names = names(self.drawn_kinds(limits), &self.drawn_disk_faults(limits));
        names.extend(self.drawn_changes(limits).into_iter().map(str::to_owned));
        names
    }

    /// The common faults, and the actions that take nodes. A simulator has its own way to draw
    /// commands.
    fn drawable_kinds(&self) -> impl Iterator<Item = FaultKind> {
        let draws_commands = !self.profile().is_built_in;
        let actions = self
            .variant()
            .actions
            .entries()
            .filter(|(_, rule)| rule.takes != ArgumentKind::Argument && !rule.scripted_only)
            .filter(move |(_, rule)| draws_commands || !rule.is_command());
        FaultKind::drawable().chain(actions.map(|(name, _)| FaultKind::Action(Name::new(name))))
    }

    /// Checks the names for [`Random::kinds`].
    ///
    /// # Errors
    /// If one is not that of a fault that can be drawn.
    pub fn check_drawable(&self, kinds: &[String]) -> Result<(), Problem> {
        if self.profile().is_built_in {
            let why = "the simulator draws faults that belong together; do not select any";
            return Err(Problem::Invalid(why.to_owned()));
        }

        let mut known = names(self.drawable_kinds(), &DiskFault::drawable());
        if kinds.iter().any(|kind| kind == UPGRADE || kind == ROLLBACK) {
            self.upgrade().check()?;
        }
        known.extend([UPGRADE, ROLLBACK].map(str::to_owned));

        if let Some(unknown) = kinds.iter().find(|kind| !known.contains(kind)) {
            let allowed = choices(unknown, &known);
            let message = format!("the fault \"{unknown}\" cannot be drawn; allowed: {allowed}");
            return Err(Problem::Invalid(message));
        }
        Ok(())
    }
}

/// Names of these kinds in `tolerates`, where each disk fault has its own.
fn names(kinds: impl IntoIterator<Item = FaultKind>, of_disks: &[DiskFault]) -> Vec<String> {
    let others = kinds.into_iter().filter(|kind| *kind != FaultKind::Disk);
    others
        .map(|kind| kind.to_string())
        .chain(of_disks.iter().copied().map(DiskFault::full_name))
        .collect()
}

/// Draws the scenario of a seed for real programs.
pub(super) fn draw(mut scenario: Scenario, limits: &Random, seed: u64) -> Scenario {
    if scenario.command().is_some() {
        return command::draw(scenario, limits, seed);
    }

    let aims = services::aims(&scenario, limits, seed);
    let aims_at_steps = steps::has_turn(&scenario, limits, seed);

    let mut rng = stream(seed, "settings", 0);
    if aims_at_steps {
        settings::draw_for_steps(&mut scenario, limits, &mut rng);
    } else {
        settings::draw(&mut scenario, limits, aims[0].style, &mut rng);
    }
    scenario.generated = GeneratedFaults::after(&scenario);

    let mut rng = stream(seed, "scenario", 0);
    let mut faults: Vec<_> = if aims_at_steps {
        StepComposer { generator: Generator::new(&scenario, limits, &mut rng), limits }.faults()
    } else {
        aims.into_iter().flat_map(|aim| faults(&scenario, limits, aim, &mut rng)).collect()
    };
    members::aim(&mut faults, &scenario, seed);
    rollout::draw(&scenario, limits, &mut faults, &mut stream(seed, "rollout", 0));
    faults.sort_by_key(ScheduledFault::due);

    // A file with two equal faults is refused, and this scenario must be valid as a file.
    for fault in faults {
        if !scenario.faults.contains(&fault) {
            scenario.faults.push(fault);
        }
    }

    // One state for all disks: a replica that kept more would hide what the others lose.
    let cuts_power = scenario.faults.iter().any(|drawn| drawn.fault.kind() == FaultKind::PowerLoss);
    if cuts_power && scenario.crash_state.is_none() {
        let mut rng = stream(seed, "crash state", 0);
        scenario.crash_state = CrashState::draw(scenario.disk_model(), &mut rng);
    }
    scenario
}

fn faults(
    scenario: &Scenario,
    limits: &Random,
    Aim { target, style, is_shared }: Aim,
    rng: &mut StdRng,
) -> Vec<ScheduledFault> {
    // The command of an action may need the service that the other faults take away.
    let mut allowed = scenario.kinds_at(limits, target);
    allowed.retain(|kind| !(is_shared && matches!(kind, FaultKind::Action(_))));
    if allowed.is_empty() {
        return Vec::new();
    }

    let unknown = Survey { warm_up: Duration::from_secs(1), ..Survey::default() };
    let survey = limits.survey.get().unwrap_or(&unknown);
    let survey = survey.of_services.get(&target).unwrap_or(survey);

    let mut generator = Generator::new(scenario, limits, rng);
    generator.disk_faults = scenario.disk_faults_at(limits, target);
    generator.earliest_ms = millis(survey.warm_up);
    generator.role = scenario.drawn_roles().choose(generator.rng).copied();
    if survey.knows_leaders && scenario.variant().roles.get(&NEW_LEADER).is_some() {
        generator.role = Some(NEW_LEADER);
    }
    if !survey.timeouts.is_empty() {
        generator.timeouts.clone_from(&survey.timeouts);
    }

    let most = if is_shared { limits.faults / 2 } else { limits.faults };
    let mut faults = Composer { generator, survey, allowed: &allowed }.faults(style, most);
    if !target.is_node() {
        for fault in &mut faults {
            services::redirect(fault, target, scenario, rng);
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::spec::scenario::{Call, SystemUnderTest};
    use crate::spec::system::{SHIPPED, System};

    #[test]
    fn drawn_scenarios_are_valid_and_have_every_tolerated_kind() {
        for (name, _) in SHIPPED {
            let sut = SystemUnderTest::new(System::find(name).unwrap());
            let scenario = Arc::new(sut.find("random").unwrap());
            let calls = vec![CallKind::of(Call::Sync, "wal/1.log")];
            let timeouts = [30, 700, 20_000].map(Duration::from_millis).into();
            let survey = Survey { calls, timeouts, ..Survey::default() };
            scenario.random.as_ref().unwrap().survey.set(survey).unwrap();

            let mut kinds = BTreeSet::new();
            for seed in 0..200 {
                let drawn = scenario.drawn(seed);
                let again = sut.parse("random", "random", &drawn.to_toml()).unwrap();
                assert_eq!(again, *drawn);
                assert_eq!(drawn.untolerated(), None, "{name}, seed {seed}");
                kinds.extend(drawn.faults.iter().map(|scheduled| scheduled.fault.kind()));
            }
            let all = scenario.drawn_kinds(scenario.random.as_ref().unwrap());
            assert_eq!(kinds, all.into_iter().collect());
        }
    }
}
