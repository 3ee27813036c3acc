//! The counterexample of a planted bug: the shortest trace that exposes it, and the first step that
//! differs from a correct store.
//!
//! `cargo lab exam` runs this test with the bug in the environment variable `BUG`, and reads the
//! line of JSON that it prints.

use model::system::System;
use model::trace::{Step, Trace};
use serde_json::json;

use crate::catalogue::{self, Bug, with};

/// The bug to use if `BUG` is not set.
const DEFAULT: &str = "fewer-than-election-quorum";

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
    let findings = bug.search();
    let trace = findings.counterexample(bug.breaks).expect("the bug is found");
    let step = first_wrong_step(&bug, trace).expect("the bug changes a step");

    assert!(step <= trace.steps.len());
    if name == DEFAULT {
        assert_eq!((step, trace.steps.len()), (3, 3));
    }

    let counterexample =
        json!({ "rule": bug.rule, "first_wrong_step": step, "text": trace.text() });
    println!("\n{counterexample}");
}
