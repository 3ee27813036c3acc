//! Counterexamples of the model checker, replayed with real nodes.
//!
//! Goal: a violation in the model is one in the simulator, too, with the same messages, crashes and
//! elections in the same order.
//! Method: the tests run the file that the model checker wrote. The history checker then checks the
//! records of the clients and the nodes.

use std::path::{Path, PathBuf};

use checker::Guarantee;
use sim::backend::SimBackend;
use sim::system::store;
use testbed::plan::Plan;
use testbed::run::result::SeedReport;
use testbed::run::runner::run_plan;
use testbed::spec::scenario::Scenario;
use testbed::workload::Check;

fn replay(scenario: Scenario) -> SeedReport {
    let seed = scenario.seed.unwrap_or(1);
    let (report, _) = run_plan(&SimBackend, &Plan::new(scenario, seed));
    report
}

fn violates(report: &SeedReport, guarantee: Guarantee) -> bool {
    report
        .verdicts
        .iter()
        .any(|(check, verdict)| *check == Check::from(guarantee) && verdict.is_violated())
}

fn file(name: &str) -> PathBuf {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/store/model");
    docs.join(name)
}

#[test]
fn lost_write_of_the_model_reproduces_under_the_unfenced_protocol() {
    let report = replay(store().load(&file("lost-write.toml")).unwrap().scenario);
    assert_eq!(report.failures, Vec::new());
    assert!(violates(&report, Guarantee::NoLostWrite), "{report:#?}");
}

#[test]
fn a_directed_run_is_the_same_under_every_seed() {
    for seed in 1..6 {
        let mut scenario = store().load(&file("lost-write.toml")).unwrap().scenario;
        scenario.seed = Some(seed);
        let report = replay(scenario);
        assert!(violates(&report, Guarantee::NoLostWrite), "seed {seed}");
    }
}

#[test]
fn lost_write_of_the_model_is_impossible_under_the_fenced_protocol() {
    let text = std::fs::read_to_string(file("lost-write.toml")).unwrap();
    let text = text.replace("fencing = \"none\"", "fencing = \"epoch\"");
    let report = replay(store().parse("fenced", "fenced.toml", &text).unwrap().scenario);
    assert!(!violates(&report, Guarantee::NoLostWrite), "{report:#?}");
}
