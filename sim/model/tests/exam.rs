//! The story of a planted bug: the shortest run that shows it, and the first step that a correct
//! store takes differently.
//!
//! `cargo lab exam` runs this test with the bug in the environment variable `BUG`, and reads the
//! line of JSON that it prints.

use kv_core::planted::plant;
use model::checked_system::Goal;
use model::exploration::{Order, Plan, explore};
use model::ghost::Property;
use model::system::System;
use model::trace::{Step, Trace};
use serde_json::json;

#[path = "planted/catalogue.rs"]
mod catalogue;

use catalogue::Bug;

/// Bug whose story is told unless another one is chosen.
const DEFAULT: &str = "fewer-than-election-quorum";

/// Calls `act` with a bug, or without any. It has a thread of its own, because steps are cached per
/// thread.
fn with<T: Send>(bug: Option<&str>, act: impl FnOnce() -> T + Send) -> T {
    plant(bug);
    let done = std::thread::scope(|scope| scope.spawn(act).join());
    done.expect("the model does not panic")
}

fn shortest_trace(bug: &Bug) -> Trace {
    let plan = Plan {
        bounds: bug.bounds,
        properties: Property::ALL.to_vec(),
        goal: Goal::Each(vec![bug.breaks]),
        order: Order::BreadthFirst,
        threads: 1,
        timeout: None,
    };
    std::panic::set_hook(Box::new(|_| {})); // An assertion of the core that fails is a finding.
    let findings = with(Some(&bug.name), || explore(&plan, &mut |_| {}));
    let _ = std::panic::take_hook();
    let findings = findings.expect("the bounds are right");
    let trace = findings.counterexample(bug.breaks);
    trace.expect("the bug is found").clone()
}

/// The first step that has another result without the bug, from 1.
fn first_wrong_step(bug: &Bug, trace: &Trace) -> Option<usize> {
    let system = System::new(bug.bounds).expect("the bounds are right");
    let is_wrong = |step: &Step| {
        let sound = Step::new(&system, &step.before, &step.action);
        sound.is_none_or(|sound| sound.after != step.after)
    };
    let index = with(None, || trace.steps.iter().position(is_wrong));
    index.map(|index| index + 1)
}

#[test]
fn planted_bug_has_a_first_wrong_step() {
    let name = std::env::var("BUG").unwrap_or_else(|_| DEFAULT.to_owned());
    let bug = catalogue::bugs().into_iter().find(|bug| bug.name == name);
    let bug = bug.unwrap_or_else(|| panic!("the model finds no bug `{name}`"));
    let trace = shortest_trace(&bug);
    let step = first_wrong_step(&bug, &trace).expect("the bug changes a step");
    assert!(step <= trace.steps.len());
    if name == DEFAULT {
        assert_eq!((step, trace.steps.len()), (3, 3));
    }
    let story = json!({ "rule": bug.rule, "first_wrong_step": step, "text": trace.text() });
    println!("\n{story}");
}
