//! Goal: the model finds every planted bug, so that a property that holds means something.
//!
//! Method: plant each bug in the protocol core, one after the other, and search for the shortest
//! path to the property that it breaks, within the bounds that `bugs/` names. Without the bug every
//! property holds within these bounds, so the search finds the bug and nothing else.

use std::fmt::Write;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kv_core::planted::plant;
use model::bounds::{Bounds, Budget};
use model::checked_system::Goal;
use model::exploration::{Ending, Findings, Order, Plan, explore};
use model::ghost::Property;
use model::resharding;

#[path = "planted/catalogue.rs"]
mod catalogue;

/// Maximum time to find a bug.
const FIND_MAX: Duration = Duration::from_secs(60);

/// Held while a bug is planted. A bug is planted for the whole process, so tests take turns.
static PLANTED: Mutex<()> = Mutex::new(());

/// Explores with a bug, or without any. The search has a thread of its own, because steps are
/// cached per thread.
fn explored(bug: Option<&str>, bounds: Bounds, goal: Goal, order: Order) -> Findings {
    let alone = PLANTED.lock().unwrap_or_else(PoisonError::into_inner);
    plant(bug);
    let plan =
        Plan { bounds, properties: Property::ALL.to_vec(), goal, order, threads: 1, timeout: None };
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {})); // An assertion of the core that fails is a finding.
    let search = std::thread::spawn(move || explore(&plan, &mut |_| {}));
    let findings = search.join();
    std::panic::set_hook(hook);
    plant(None);
    drop(alone);
    let findings = findings.expect("the model does not panic");
    findings.expect("the bounds are right")
}

/// Duration of a search in processor time, which does not depend on other load.
fn time(findings: &Findings) -> Duration {
    findings.counts.processor
}

#[test]
fn every_planted_bug_is_found() {
    let mut table = String::from(
        "| bug | rule | violated property | steps | states | seconds |\n|---|---|---|---|---|---|\n",
    );
    let mut missed = Vec::new();
    for bug in catalogue::bugs() {
        let (bounds, breaks) = (bug.bounds, bug.breaks);
        let findings =
            explored(Some(&bug.name), bounds, Goal::Each(vec![breaks]), Order::BreadthFirst);
        let seconds = time(&findings).as_secs_f64();
        let Some(trace) = findings.counterexample(breaks) else {
            missed.push(bug.name);
            continue;
        };
        assert!(time(&findings) < FIND_MAX, "{}", bug.name);
        let (name, rule) = (bug.name, bug.rule);
        let (breaks, steps, states) = (breaks.name(), trace.steps.len(), findings.counts.states);
        let _ =
            writeln!(table, "| {name} | {rule} | {breaks} | {steps} | {states} | {seconds:.1} |");
    }
    println!("{table}");
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// Every limit is so small that a correct protocol holds within it (`tests/resharding.rs`).
#[test]
fn every_planted_bug_of_resharding_is_found() {
    let mut table =
        String::from("| bug | rule | violation | steps | states |\n|---|---|---|---|---|\n");
    let mut missed = Vec::new();
    for bug in catalogue::resharding_bugs() {
        let alone = PLANTED.lock().unwrap_or_else(PoisonError::into_inner);
        plant(Some(&bug.name));
        let findings = resharding::explore(bug.limits, 1);
        plant(None);
        drop(alone);
        let Some((violation, steps)) = findings.violation else {
            missed.push(bug.name);
            continue;
        };
        let (name, rule, steps, states) = (bug.name, bug.rule, steps.len(), findings.states);
        let _ = writeln!(table, "| {name} | {rule} | {violation} | {steps} | {states} |");
    }
    println!("{table}");
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// Raft, figure 8. Without the bug all properties hold within these bounds, too, but a complete
/// exploration takes a minute.
#[test]
fn entries_of_older_epochs_are_not_counted_because_four_epochs_and_three_lost_sessions_would_lose_them()
 {
    let bug = catalogue::bugs().into_iter().find(|bug| bug.name == "old-entries-counted").unwrap();
    let bounds = bug.bounds.with(Budget { lost_sessions: 3, releases: 0, ..bug.bounds.budget });
    let goal = Goal::Each(vec![Property::CommittedStays]);
    let findings = explored(Some(&bug.name), bounds, goal, Order::BreadthFirst);
    let trace = findings.counterexample(Property::CommittedStays);
    assert_eq!(trace.map(|trace| trace.steps.len()), Some(11));
    assert!(time(&findings) < FIND_MAX);
}

#[test]
fn without_the_bug_every_property_holds_within_the_same_bounds() {
    let mut seen: Vec<Bounds> = Vec::new();
    for bug in catalogue::bugs() {
        let bounds = Bounds { symmetric: true, ..bug.bounds };
        if seen.contains(&bounds) {
            continue;
        }
        seen.push(bounds);
        let any = Goal::Any(Property::ALL.to_vec());
        let findings = explored(None, bounds, any, Order::DepthFirst);
        assert_eq!(findings.ending, Ending::Complete, "{bounds:?}");
        let broken: Vec<_> = findings.violated().map(|(property, _)| property).collect();
        assert_eq!(broken, [], "{bounds:?}");
    }
}
