//! Planted bugs that the model finds, repeated with real nodes.
//!
//! Goal: the model's findings are true of the product. The counterexample of each planted bug
//! violates the same property in the simulator; without the bug the simulator finds no violation.
//! Method: plant each bug, search for the shortest path to the property that it breaks, write it as
//! a scenario file, and run the file twice: with the bug and without.

use std::fmt::Write;

use checker::Guarantee;
use model::ghost::Property;
use model::scenario_export;
use sim::backend::SimBackend;
use sim::system::store;
use testbed::plan::Plan;
use testbed::run::result::{Failure, Kind, SeedReport};
use testbed::run::runner::run_plan;

use crate::catalogue::{self, Bug, with};

/// The scenario file of the shortest path to the property that the planted bug breaks.
fn counterexample(bug: &Bug) -> String {
    let (bounds, breaks) = (bug.bounds, bug.breaks);
    let findings = bug.search();
    let trace = findings.counterexample(breaks);
    scenario_export::scenario(&bounds, trace.expect("the bug is found"), Some(breaks))
}

fn replay(file: &str) -> SeedReport {
    let scenario = store().parse("planted", "planted.toml", file);
    let scenario = scenario.unwrap_or_else(|error| panic!("{error}\n{file}")).scenario;
    let seed = scenario.seed.unwrap_or(1);
    let (report, _) = run_plan(&SimBackend, &Plan::new(scenario, seed));
    report
}

/// Violations in a run: the guarantees of the checker, and the invariants and assertions of the
/// core.
fn broken(report: &SeedReport) -> Vec<String> {
    // A directed run may leave anything unfinished.
    let aside = [Guarantee::Convergence, Guarantee::Recovery].map(Into::into);
    let violated = report
        .verdicts
        .iter()
        .filter(|(guarantee, verdict)| !aside.contains(guarantee) && verdict.is_violated())
        .map(|(guarantee, _)| guarantee.name().to_owned());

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
        Failure { kind: Kind::Invariant, .. } => property != Property::Assertions,
        Failure { kind: Kind::Panicked, .. } => true,
        _ => false,
    };

    match guarantee {
        Some(name) => is_violated(name),
        None => report.failures.iter().any(is_of_core),
    }
}

fn missed(report: &SeedReport) -> Option<String> {
    let missed = report
        .failures
        .iter()
        .find(|failure| matches!(failure, Failure { kind: Kind::StepMissed, .. }));
    missed.map(ToString::to_string)
}

#[test]
#[ignore = "nightly"]
fn counterexamples_of_planted_bugs_reproduce_in_the_simulator() {
    let mut table = String::from(
        "| bug | violated in the model | in the simulator | without the bug |\n|---|---|---|---|\n",
    );
    let mut wrong = Vec::new();
    for bug in catalogue::bugs() {
        if scenario_export::check(&bug.bounds).is_err() {
            continue; // It takes a replaced disk, for which directed runs have no step.
        }

        let file = counterexample(&bug);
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
    assert!(table.lines().count() > 2, "no counterexample could be exported");
    assert!(wrong.is_empty(), "{wrong:#?}");
}
