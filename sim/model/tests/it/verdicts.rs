//! Properties that hold and that break under each protocol, within small bounds. The reductions
//! change no verdict.

use kv_core::Fencing;
use model::bounds::{Bounds, Budget};
use model::checked_system::{CheckedSystem, Goal};
use model::diagram;
use model::exploration::{Ending, Findings, Order, Plan, explore};
use model::ghost::Property;
use model::milestones::Milestone;
use model::system::System;
use stateright::Model;

/// One write and an election.
const TINY: Bounds = Bounds {
    epochs: 2,
    budget: Budget { writes: 1, crashes: 0, rollbacks: 0, ..Bounds::QUICK.budget },
    ..Bounds::QUICK
};

fn findings(bounds: Bounds, goal: Goal, order: Order) -> Findings {
    let plan =
        Plan { bounds, properties: Property::ALL.to_vec(), goal, order, threads: 1, timeout: None };
    explore(&plan, &mut |_| {}).expect("the bounds are right")
}

fn everything(bounds: Bounds) -> Findings {
    findings(bounds, Goal::Any(Property::ALL.to_vec()), Order::DepthFirst)
}

/// Checks that no property is violated, and returns the reached milestones.
fn holds(bounds: Bounds) -> Vec<&'static str> {
    let findings = everything(bounds);
    assert_eq!(findings.ending, Ending::Complete, "{bounds:?}");
    let violated: Vec<_> = findings.violated().map(|(property, _)| property).collect();
    assert_eq!(violated, [], "{bounds:?}");
    let reached = findings.reached.iter().filter(|(_, count)| *count > 0);
    reached.map(|(milestone, _)| milestone.name()).collect()
}

fn lost_write(bounds: Bounds) -> Findings {
    let bounds = Bounds { fencing: Fencing::None, ..bounds };
    let goal = Goal::Each(vec![Property::NoLostWrite]);
    findings(bounds, goal, Order::BreadthFirst)
}

#[test]
fn symmetry_reduction_preserves_results() {
    for bounds in [TINY, Bounds { epochs: 1, budget: Budget { crashes: 1, ..TINY.budget }, ..TINY }]
    {
        let symmetric = everything(bounds);
        let all = everything(Bounds { symmetric: false, ..bounds });
        assert!(symmetric.counts.unique < all.counts.unique);
        let without = Bounds { symmetric: false, ..bounds };
        assert_eq!(holds(bounds), holds(without));
    }
}

#[test]
fn a_violation_is_found_with_symmetry_and_without() {
    let bounds = Bounds { bad_clocks: true, ..TINY };
    for symmetric in [true, false] {
        let findings = everything(Bounds { symmetric, ..bounds });
        let trace = findings.counterexample(Property::Linearizable);
        assert_eq!(trace.map(|trace| trace.steps.len()), Some(9));
    }
}

#[test]
#[ignore = "long"]
fn what_is_left_out_changes_no_verdict() {
    for quorum in [1, 2] {
        let bounds = Bounds { voters: 2, quorum, ..TINY };
        let everything = Bounds { reduces: false, symmetric: false, ..bounds };
        assert_eq!(holds(bounds), holds(everything));
    }
}

/// The second disk may be replaced before the first is repaired.
#[test]
#[ignore = "nightly"]
fn two_replaced_disks_lose_no_write() {
    let bounds = TINY.with(Budget { replaced_disks: 2, ..TINY.budget });
    assert!(holds(bounds).contains(&Milestone::Repaired.name()));
}

#[test]
#[ignore = "long"]
fn the_quick_preset_loses_an_acknowledged_write_under_the_plain_protocol() {
    let findings = lost_write(Bounds::QUICK);
    let trace = findings.counterexample(Property::NoLostWrite).expect("a split brain");
    assert_eq!(trace.steps.len(), 9);
    let writers =
        trace.steps[8].after.members.iter().filter(|member| member.replica.writer_of().is_some());
    assert_eq!(writers.count(), 2, "two members believe that they are the writer");
}

#[test]
fn only_a_goal_that_is_reached_ends_a_search() {
    let findings = lost_write(TINY);
    let trace = findings.counterexample(Property::NoLostWrite).expect("a split brain");

    let halts = |goal: Goal| {
        let system = System::new(TINY).expect("the bounds are right");
        let checked = CheckedSystem::new(system, Property::ALL.to_vec(), goal);
        for property in checked.properties() {
            (property.condition)(&checked, &trace.steps[8].after);
        }
        checked.is_halted()
    };

    assert!(halts(Goal::Any(Property::ALL.to_vec())));
    assert!(halts(Goal::Each(vec![Property::NoLostWrite])));
    assert!(!halts(Goal::Each(vec![Property::NoLostWrite, Property::NoPhantom])));
}

#[test]
fn diagram_in_the_book_is_up_to_date() {
    let findings = lost_write(TINY);
    let trace = findings.counterexample(Property::NoLostWrite).expect("a split brain");
    let drawn = diagram::draw(trace);

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/store/model/lost-write.svg");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path, &drawn).unwrap();
    }
    let kept = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        kept == drawn,
        "docs/store/model/lost-write.svg is out of date: BLESS=1 cargo test -p model"
    );
}
