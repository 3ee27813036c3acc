//! Goal: the model finds every planted bug, so that a property that holds means something.
//!
//! Method: plant each bug in the protocol core, one after the other, and search for the shortest
//! path to the property that it breaks, within the bounds that `sim/bugs/` names. Without the bug
//! every property holds within these bounds, so the search finds the bug and nothing else.

use model::bounds::{Bounds, Budget};
use model::checked_system::Goal;
use model::exploration::{Ending, Order};
use model::ghost::Property;
use model::resharding;

use crate::catalogue::{self, explored, with};

/// `cargo xtask score` prints the rows.
#[test]
#[ignore = "nightly"]
fn every_planted_bug_is_found() {
    let mut missed = Vec::new();
    for bug in catalogue::bugs() {
        let findings = bug.search();
        let (name, rule) = (bug.name, bug.rule);
        match findings.counterexample(bug.breaks) {
            Some(trace) => {
                let (breaks, steps) = (bug.breaks.name(), trace.steps.len());
                println!("| `{name}` | {rule} | the model, after {steps} steps: {breaks} |");
            }
            None => missed.push(name),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// Every limit is so small that a correct protocol holds within it (`tests/it/resharding.rs`).
#[test]
#[ignore = "nightly"]
fn every_planted_bug_of_resharding_is_found() {
    let mut missed = Vec::new();
    for (name, rule, limits) in catalogue::resharding_bugs() {
        match with(Some(&name), || resharding::explore(limits, 1)).violation {
            Some((violation, steps)) => {
                println!(
                    "| `{name}` | {rule} | the model, after {} steps: {violation} |",
                    steps.len()
                );
            }
            None => missed.push(name),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// Raft, figure 8. Without the bug all properties hold within these bounds, too, but a complete
/// exploration takes a minute.
#[test]
#[ignore = "nightly"]
fn counting_entries_of_older_epochs_loses_committed_entries() {
    let bug = catalogue::bugs().into_iter().find(|bug| bug.name == "old-entries-counted").unwrap();
    let bounds = bug.bounds.with(Budget { lost_sessions: 3, releases: 0, ..bug.bounds.budget });
    let goal = Goal::Each(vec![Property::CommittedStays]);
    let findings = explored(Some(&bug.name), bounds, goal, Order::BreadthFirst);
    assert!(findings.counterexample(Property::CommittedStays).is_some());
}

#[test]
#[ignore = "nightly"]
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
