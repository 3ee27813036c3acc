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
//! | `points.rs` | the fault at one call or message |
//! | `steps.rs` | the seeds that aim at the requests of an application |
//! | `members.rs` | the members of a replicated service that a fault hits |
//! | `command.rs` | all faults, if the workload is a command |
//! | `rollout.rs` | the restarts of an upgrade |
//! | `periodic.rs` | the faults of `nemesis`, which a file has in place of `random` |
//! | `settings.rs` | the cluster and the workload |

mod command;
mod generator;
mod members;
pub mod periodic;
pub(crate) mod points;
mod rollout;
mod services;
mod settings;
pub(crate) mod steps;
mod style;

use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use testbed::seed::stream;
use testbed::spec::scenario::{
    Cost, CrashState, FaultKind, GeneratedFaults, Scenario, ScheduledFault,
};
use testbed::spec::system::NEW_LEADER;
use testbed::units::millis;
use testbed::workload::limits::Limits;
use testbed::workload::settings::CALM_PERIOD;

pub(crate) use self::command::HOLDS_OF_COMMANDS;
pub use self::generator::{Generator, Rhythm};
use self::services::Aim;
use self::style::Composer;
use crate::repertoire::Repertoire;
use crate::survey::Survey;
use crate::victims;

/// Draws the scenario of a seed for real programs.
pub(crate) fn random(
    mut scenario: Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
    seed: u64,
) -> Scenario {
    if scenario.command().is_some() {
        return command::draw(scenario, repertoire, survey, seed);
    }

    let aims = services::aims(&scenario, repertoire, seed);
    let aims_at_steps = steps::has_turn(&scenario, repertoire, survey, seed);

    let mut rng = stream(seed, "settings", 0);
    if aims_at_steps {
        settings::draw_for_steps(&mut scenario, &repertoire.limits, &mut rng);
    } else {
        settings::draw(&mut scenario, &repertoire.limits, aims[0].style, &mut rng);
    }
    scenario.generated = GeneratedFaults::after(&scenario);

    let mut rng = stream(seed, "scenario", 0);
    let mut faults: Vec<_> = if aims_at_steps {
        steps::faults(&scenario, repertoire, survey, &mut rng)
    } else {
        aims.into_iter()
            .flat_map(|aim| faults(&scenario, repertoire, survey, aim, &mut rng))
            .collect()
    };
    members::aim(&mut faults, &scenario, seed);
    rollout::draw(&scenario, repertoire, &mut faults, &mut stream(seed, "rollout", 0));
    faults.sort_by_key(ScheduledFault::due);

    // A file with two equal faults is refused, and this scenario must be valid as a file.
    for fault in faults {
        if !scenario.faults.contains(&fault) {
            scenario.faults.push(fault);
        }
    }

    draw_crash_state(&mut scenario, &mut stream(seed, "crash state", 0));
    allow_early_end(&mut scenario, repertoire.limits.quiet_period);
    scenario
}

/// Draws one state for all disks: a replica that kept more would hide what the others lose.
fn draw_crash_state(scenario: &mut Scenario, rng: &mut StdRng) {
    let cuts_power = scenario.faults.iter().any(|drawn| drawn.fault.kind() == FaultKind::PowerLoss);

    // Half of all runs keep the default, which best shows the most common flaw, a missing sync.
    if cuts_power && scenario.crash_state.is_none() && rng.random() {
        scenario.crash_state = partial_states(scenario).choose(rng).copied();
    }
}

/// The crash states of a scenario's disks in which something survives that was not synced.
pub(crate) fn partial_states(scenario: &Scenario) -> Vec<CrashState> {
    let mut states = CrashState::all(scenario.disk_model());
    states.retain(|state| *state != CrashState::Nothing);
    states
}

/// Lets an expensive run end once the system has recovered, unless it has bounds on its statistics.
/// Those apply to the whole workload.
fn allow_early_end(scenario: &mut Scenario, quiet_period: Duration) {
    let spare = quiet_period.saturating_sub(CALM_PERIOD);
    if scenario.profile().cost == Cost::High
        && scenario.limits == Limits::default()
        && !spare.is_zero()
    {
        let shortest = scenario.workload.duration.saturating_sub(spare).max(CALM_PERIOD);
        scenario.workload.min_duration.get_or_insert(shortest);
    }
}

fn faults(
    scenario: &Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
    Aim { target, style, is_shared }: Aim,
    rng: &mut StdRng,
) -> Vec<ScheduledFault> {
    // The command of an action may need the service that the other faults take away.
    let mut allowed = repertoire.kinds_at(scenario, target);
    allowed.retain(|kind| !(is_shared && matches!(kind, FaultKind::Action(_))));
    if allowed.is_empty() {
        return Vec::new();
    }

    let survey = survey.of(target);

    let mut generator = Generator::new(scenario, repertoire.limits.quiet_period, rng);
    generator.disk_faults = repertoire.disk_faults_at(scenario, target);
    generator.earliest_ms = millis(survey.warm_up);
    generator.role = victims::roles(scenario).choose(generator.rng).copied();
    if survey.knows_leaders && scenario.variant().roles.get(&NEW_LEADER).is_some() {
        generator.role = Some(NEW_LEADER);
    }
    if !survey.timeouts.is_empty() {
        generator.timeouts.clone_from(&survey.timeouts);
    }

    let most = if is_shared { repertoire.limits.faults / 2 } else { repertoire.limits.faults };
    let mut faults = Composer { generator, survey, allowed: &allowed }.faults(style, most);
    if !target.is_node() {
        for fault in &mut faults {
            services::redirect(fault, target, scenario, rng);
        }
    }
    faults
}
