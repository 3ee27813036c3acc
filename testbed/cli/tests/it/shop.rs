//! The application of `docs/testbed/your-application.md`.
//!
//! Goal: a plain soak finds each of its bugs, and nothing in the fixed version.

use crate::program::{Ended, Site};

const SYSTEM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/shop/shop.toml");

/// It does not shrink, which would take several times as long as the search.
fn soak(bug: &str) -> Ended {
    let setting = format!("bug={bug}");
    let search = ["soak", "--fail-fast", "--shrink", "0", "--seed", "1", "--runs", "24"];
    Site::new().run(&[&search[..], &["-s", SYSTEM, "--set", &setting]].concat())
}

#[test]
fn tutorial_shows_the_whole_system_file() {
    let file = std::fs::read_to_string(SYSTEM).unwrap();
    assert!(include_str!("../../../../docs/testbed/your-application.md").contains(&file));
    assert!(file.lines().count() <= 25);
}

#[test]
#[ignore = "nightly, needs applications"]
fn soak_finds_each_bug_and_passes_the_fixed_shop() {
    for (bug, workload) in
        [("cache", "register"), ("outbox", "set"), ("retry", "g-counter"), ("lease", "lock")]
    {
        soak(bug).assert(1, &[&format!("(workload {workload})")]);
    }
    soak("none").assert(0, &[]);
}
