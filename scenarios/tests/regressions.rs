//! Regressions that random runs have found, as small scenarios.
//!
//! Goal: none of them fails again.
//! Method: each file of this directory that is named here runs with a few seeds, under `epoch`. The comment at its top
//! describes the failure.
#![cfg(madsim)]
#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on should stop where it is"
)]

use std::path::Path;
use std::sync::Arc;

use scenarios::backend::sim::SimBackend;
use scenarios::runner::run_seed;
use scenarios::scenario::Scenario;

fn holds(file: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests")
        .join(file);
    let scenario = Arc::new(Scenario::load(&path).unwrap());
    for seed in 1..=5 {
        let (report, _) = run_seed(&SimBackend, &scenario, seed);
        assert_eq!(report.failures, [], "seed {seed}");
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "seed {seed}: {guarantee} {verdict}");
        }
    }
}

#[test]
fn a_node_that_starts_before_an_outage_keeps_its_id() {
    holds("restart-before-an-outage.toml");
}

#[test]
fn a_node_that_is_killed_while_it_registers_rejoins_at_once() {
    holds("restart-while-registering.toml");
}
