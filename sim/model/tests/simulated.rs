//! Planted bugs that the model finds, repeated with real nodes.
//!
//! Goal: the model's findings are true of the product. The counterexample of each planted bug
//! violates the same property in the simulator; without the bug the simulator finds no violation.
//! Method: plant each bug, search for the shortest path to the property that it breaks, write it as
//! a scenario file, and run the file twice: with the bug and without.

use std::fmt::Write;
use std::sync::{Arc, Mutex, PoisonError};

use checker::Guarantee;
use kv_core::planted::plant;
use model::checked_system::Goal;
use model::exploration::{Order, Plan, explore};
use model::ghost::Property;
use model::scenario_export;
use scenarios::backend::sim::SimBackend;
use scenarios::result::{Failure, SeedReport};
use scenarios::runner::run_seed;
use scenarios::scenario::Scenario;

#[path = "planted/catalogue.rs"]
mod catalogue;

use catalogue::Bug;

/// Calls `act` while a bug, or none, is planted in the whole process. It uses a new thread, since
/// the model caches steps per thread.
fn with<T: Send>(bug: Option<&str>, act: impl FnOnce() -> T + Send) -> T {
    static CHOICE: Mutex<()> = Mutex::new(()); // The tests of this file run in parallel.
    let _one_at_a_time = CHOICE.lock().unwrap_or_else(PoisonError::into_inner);
    plant(bug);
    let done = std::thread::scope(|scope| scope.spawn(act).join());
    plant(None);
    done.expect("what panics is caught")
}

/// The scenario file of the shortest path to the property that the planted bug breaks.
fn counterexample(bug: &Bug) -> String {
    let (bounds, breaks) = (bug.bounds, bug.breaks);
    let plan = Plan {
        bounds,
        properties: Property::ALL.to_vec(),
        goal: Goal::Each(vec![breaks]),
        order: Order::BreadthFirst,
        threads: 1,
        timeout: None,
    };
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {})); // An assertion of the core that fails is a finding.
    let findings = explore(&plan, &mut |_| {});
    std::panic::set_hook(hook);
    let findings = findings.expect("the bounds are right");
    let trace = findings.counterexample(breaks);
    scenario_export::scenario(&bounds, trace.expect("the bug is found"), Some(breaks))
}

fn replay(file: &str) -> SeedReport {
    let scenario = Scenario::parse("planted", "planted.toml", file);
    let scenario = scenario.unwrap_or_else(|error| panic!("{error}\n{file}"));
    let seed = scenario.seed.unwrap_or(1);
    let (report, _) = run_seed(&SimBackend, &Arc::new(scenario), seed);
    report
}

/// Violations in a run: the guarantees of the checker, and the invariants and assertions of the
/// core.
fn broken(report: &SeedReport) -> Vec<String> {
    // A directed run may leave anything unfinished.
    let aside = [Guarantee::Convergence, Guarantee::Recovery];
    let verdicts = report.verdicts.iter();
    let violated =
        verdicts.filter(|(guarantee, verdict)| !aside.contains(guarantee) && verdict.is_violated());
    let violated = violated.map(|(guarantee, _)| guarantee.name().to_owned());
    let failures = report.failures.iter().filter(|failure| !failure.is_vacuous());
    violated.chain(failures.map(ToString::to_string)).collect()
}

/// Whether a run violates the guarantee or invariant that corresponds to a property of the model.
fn shows(report: &SeedReport, property: Property) -> bool {
    let guarantee = scenario_export::guarantee(property);
    let is_violated = |name: &str| {
        report
            .verdicts
            .iter()
            .any(|(judged, verdict)| judged.name() == name && verdict.is_violated())
    };
    let is_of_core = |failure: &Failure| match failure {
        Failure::Invariant { .. } => property != Property::Assertions,
        Failure::Panicked { .. } => true,
        _ => false,
    };
    match guarantee {
        Some(name) => is_violated(name),
        None => report.failures.iter().any(is_of_core),
    }
}

fn missed(report: &SeedReport) -> Option<String> {
    let missed =
        report.failures.iter().find(|failure| matches!(failure, Failure::StepMissed { .. }));
    missed.map(ToString::to_string)
}

#[test]
fn what_a_planted_bug_breaks_in_the_model_it_breaks_in_the_simulator() {
    let mut table = String::from(
        "| bug | violated in the model | in the simulator | without the bug |\n|---|---|---|---|\n",
    );
    let mut wrong = Vec::new();
    for bug in catalogue::bugs() {
        if scenario_export::check(&bug.bounds).is_err() {
            continue; // It takes a replaced disk, for which directed runs have no step.
        }
        let file = with(Some(&bug.name), || counterexample(&bug));
        let planted = with(Some(&bug.name), || replay(&file));
        let sound = with(None, || replay(&file));
        let (name, breaks) = (&bug.name, bug.breaks.name());
        let without = match missed(&sound) {
            Some(_) => "goes another way",
            None => "nothing breaks",
        };
        let said = broken(&planted).join("; ");
        let _ = writeln!(table, "| {name} | {breaks} | {said} | {without} |");
        if let Some(missed) = missed(&planted) {
            wrong.push(format!("{name}: {missed}"));
        } else if !shows(&planted, bug.breaks) {
            wrong.push(format!("{name}: the simulator does not show it"));
        }
        if !broken(&sound).is_empty() {
            let said = broken(&sound).join("; ");
            wrong.push(format!("{name}: without it, {said}"));
        }
    }
    println!("{table}");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Without a bug, these scenarios find nothing: `scenarios/tests/members.rs`.
#[test]
fn scenario_finds_its_planted_bugs_within_200_seeds() {
    const SEEDS: u64 = 200;
    let mut missed = Vec::new();
    for (name, file) in catalogue::scenario_bugs() {
        let scenario = Arc::new(Scenario::load(&file).unwrap());
        let finds = |seed: &u64| {
            let report = with(Some(&name), || run_seed(&SimBackend, &scenario, *seed).0);
            let found = broken(&report);
            if let Some(first) = found.first() {
                println!("{name}: seed {seed}: {first}");
            }
            !found.is_empty()
        };
        if (1..=SEEDS).find(finds).is_none() {
            missed.push(name.clone());
        }
    }
    assert!(missed.is_empty(), "{missed:?}");
}
