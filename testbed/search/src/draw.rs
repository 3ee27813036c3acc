//! `random = { faults = 8, quiet_period = "6s" }`: each seed draws its own faults, from those that
//! the system tolerates.
//!
//! As in swarm testing (Groce, Zhang, Eide, Chen, Regehr, ISSTA 2012), a seed has only a few kinds
//! of faults. It tests each more deeply, and shows what another kind would hide. The result is an
//! ordinary scenario, which can be kept, replayed and shrunk.
//!
//! | file | what it draws |
//! |---|---|
//! | `generator.rs` | one fault and its target |
//! | `generator/timing.rs` | when a single fault comes |
//! | `episode.rs` | a state, a strike in it, and its aftermath |
//! | `deck.rs` | the choices that consecutive seeds share out |
//! | `services.rs` | the seeds that aim at a service, and the links that they hit |
//! | `points.rs` | the fault at one call or message |
//! | `steps.rs` | the seeds that aim at the requests of an application |
//! | `members.rs` | the members of a replicated service that a fault hits |
//! | `command.rs` | all faults, if the workload is a command |
//! | `rollout.rs` | the restarts of an upgrade |
//! | `periodic.rs` | the faults of `nemesis`, which a file has in place of `random` |
//! | `settings.rs` | the cluster and the workload |

mod command;
mod deck;
pub(crate) mod episode;
mod generator;
mod members;
pub mod periodic;
pub(crate) mod points;
mod rollout;
mod services;
mod settings;
pub(crate) mod steps;

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use testbed::seed::stream;
use testbed::spec::scenario::{
    Cost, CrashState, FaultKind, GeneratedFaults, Scenario, ScheduledFault, Target,
};
use testbed::spec::system::NEW_LEADER;
use testbed::units::millis;
use testbed::workload::limits::Limits;
use testbed::workload::settings::CALM_PERIOD;

pub(crate) use self::command::HOLDS_OF_COMMANDS;
use self::episode::{Episode, Purpose, Recipe, State, Subject};
pub use self::generator::Generator;
use self::generator::timing::in_order;
use self::settings::Traffic;
use crate::repertoire::Repertoire;
use crate::survey::Survey;
use crate::victims;

/// The drift of a clock that any system must bear, since NTP allows for it.
const DRIFT_PPM_MAX: i64 = 100;

/// The `min_ok` of a run whose length is drawn. Its lead-in alone has more.
const MIN_OK: u64 = 3;

/// What a seed has drawn for some hosts, so that a soak can tell what has come of it.
#[derive(Clone, Debug)]
pub(crate) struct Intent {
    pub(crate) hosts: Target,
    pub(crate) recipe: Recipe,
    /// The indexes of its faults in the scenario.
    pub(crate) faults: Vec<(Purpose, usize)>,
}

/// Draws the scenario of a seed for real programs.
pub(crate) fn random(
    mut scenario: Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
    seed: u64,
) -> (Scenario, Vec<Intent>) {
    if scenario.command().is_some() {
        return (command::draw(scenario, repertoire, survey, seed), Vec::new());
    }

    let rng = &mut stream(seed, "scenario", 0);
    settings::nodes(&mut scenario, &repertoire.limits, rng);
    scenario.generated = GeneratedFaults::after(&scenario);
    let has_rollout = rollout::is_due(&scenario, repertoire, rng);

    let mut faults = Vec::new();
    let mut intents = Vec::new();
    let at_steps = steps::turn(&scenario, repertoire, survey, seed);
    if at_steps.choice {
        settings::draw_for_steps(&mut scenario, &repertoire.limits, survey, rng);
        faults = steps::faults(&scenario, repertoire, survey, at_steps.turn, rng);
    } else {
        let recipes = recipes(&scenario, repertoire, survey, has_rollout, at_steps.turn);
        let traffic =
            recipes.first().map_or(Traffic::Spread, |(_, recipe)| Traffic::of(recipe, rng));
        settings::draw(&mut scenario, &repertoire.limits, survey, traffic, rng);

        for (subject, recipe) in &recipes {
            let parts_max = repertoire.limits.faults / recipes.len() as u32;
            let generator = &mut generator(&scenario, repertoire, subject, rng);
            let episode = episode::compose(generator, subject, *recipe, parts_max);
            fit_workload(&mut scenario, subject, &episode, repertoire.limits.quiet_period);

            let mut intent = Intent { hosts: subject.hosts, recipe: *recipe, faults: Vec::new() };
            for (purpose, mut fault) in episode.faults {
                if !subject.hosts.is_node() {
                    services::redirect(&mut fault, subject.hosts, &scenario, rng);
                }
                intent.faults.push((purpose, faults.len()));
                faults.push(fault);
            }
            intents.push(intent);
        }
    }

    members::aim(&mut faults, &scenario, seed);
    if has_rollout {
        rollout::draw(&scenario, repertoire, &mut faults, rng);
    }
    add_in_order(&mut scenario, &faults, &mut intents);

    draw_disks(&mut scenario, rng);
    allow_early_end(&mut scenario, repertoire.limits.quiet_period);
    (scenario, intents)
}

/// A short run in which the nodes get into a state, and the time that they spend in it.
pub(crate) fn rehearsal(
    mut scenario: Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
    state: State,
    seed: u64,
) -> (Scenario, Range<Duration>) {
    let subject = Subject::new(&scenario, repertoire, survey, Target::ALL);
    let rng = &mut stream(seed, &state.to_string(), 0);
    let (episode, time) =
        episode::rehearse(&mut generator(&scenario, repertoire, &subject, rng), &subject, state);

    let time = Duration::from_millis(time.start)..Duration::from_millis(time.end);
    scenario.workload.duration = time.end;
    scenario.workload.load = episode.load;
    scenario.faults.extend(episode.faults.into_iter().map(|(_, fault)| fault));
    (scenario, time)
}

/// The hosts that a seed aims at, each with its recipe.
fn recipes<'a>(
    scenario: &Scenario,
    repertoire: &'a Repertoire,
    survey: &'a Survey,
    has_rollout: bool,
    turn: u64,
) -> Vec<(Subject<'a>, Recipe)> {
    let aims = services::aims(scenario, repertoire, turn);
    let is_shared = aims.choice.len() > 1;

    let mut recipes = Vec::new();
    for hosts in aims.choice {
        let mut subject = Subject::new(scenario, repertoire, survey, hosts);
        if is_shared || has_rollout {
            subject = subject.beside_other_faults();
        }

        // The command of an action may need the service that the other faults take away.
        subject.kinds.retain(|kind| !(is_shared && matches!(kind, FaultKind::Action(_))));
        if subject.can_fail() {
            let recipe = Recipe::draw(&subject, aims.turn);
            recipes.push((subject, recipe));
        }
    }
    recipes
}

fn generator<'a>(
    scenario: &'a Scenario,
    repertoire: &Repertoire,
    subject: &Subject<'_>,
    rng: &'a mut StdRng,
) -> Generator<'a> {
    let survey = subject.survey;
    let mut generator = Generator::new(scenario, repertoire.limits.quiet_period, rng);
    generator.disk_faults.clone_from(&subject.mild_disk_faults);
    generator.drift_ppm_max = DRIFT_PPM_MAX;
    generator.earliest_ms = millis(survey.warm_up).min(generator.latest_ms / 2);

    generator.role = victims::roles(scenario).choose(generator.rng).copied();
    if survey.knows_leaders && scenario.variant().roles.get(&NEW_LEADER).is_some() {
        generator.role = Some(NEW_LEADER);
    }
    if !survey.timeouts.is_empty() {
        generator.timeouts.clone_from(&survey.timeouts);
    }
    generator
}

/// Gives the workload the load of an episode, and its length if that may vary.
fn fit_workload(
    scenario: &mut Scenario,
    subject: &Subject<'_>,
    episode: &Episode,
    quiet_period: Duration,
) {
    let workload = &mut scenario.workload;
    let end = Duration::from_millis(episode.end_ms);
    workload.load.0.extend(episode.load.0.iter().filter(|change| change.at.0 <= end));

    let is_idle = episode.load.factor_before(Duration::MAX) == 0.0;
    if !episode.load.0.is_empty() && !is_idle {
        workload.load.set(end, 1.0);
    }
    if subject.room_ms.is_some() {
        let rest = if is_idle { Duration::ZERO } else { quiet_period };
        workload.duration = (end + rest + Duration::from_millis(10)).max(Duration::from_secs(1));
        workload.stated_min_ok = Some(workload.min_ok().min(MIN_OK));
    }
}

/// Adds faults by their times, and lets the intents that refer to them follow.
fn add_in_order(scenario: &mut Scenario, faults: &[ScheduledFault], intents: &mut [Intent]) {
    scenario.faults.extend(in_order(faults));
    for (_, index) in intents.iter_mut().flat_map(|intent| &mut intent.faults) {
        *index =
            scenario.faults.iter().position(|added| *added == faults[*index]).expect("it is added");
    }
}

/// Draws one state for all disks: a replica that kept more would hide what the others lose.
fn draw_disks(scenario: &mut Scenario, rng: &mut StdRng) {
    let has_state = scenario.faults.iter().any(|drawn| drawn.fault.kind() == FaultKind::PowerLoss);

    // Half of all runs keep the default, which best shows the most common flaw, a missing sync.
    if has_state && scenario.crash_state.is_none() && rng.random() {
        scenario.crash_state = CrashState::PARTIAL.choose(rng).copied();
    }

    // A file that the first start does not sync would hide all other flaws.
    if scenario.cuts_power() {
        scenario.old_disks |= rng.random_ratio(3, 4);
    }
}

/// Lets an expensive run end once the system has recovered, unless it has bounds on its statistics.
/// Those apply to the whole workload.
fn allow_early_end(scenario: &mut Scenario, quiet_period: Duration) {
    let spare = quiet_period.saturating_sub(CALM_PERIOD);
    if scenario.profile().cost == Cost::High
        && scenario.limits == Limits::default()
        && !spare.is_zero()
        && !scenario.workload.ends_idle()
    {
        let shortest = scenario.workload.duration.saturating_sub(spare).max(CALM_PERIOD);
        scenario.workload.min_duration.get_or_insert(shortest);
    }
}
