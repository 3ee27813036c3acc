//! Regressions that random runs have found, as small scenarios.
//!
//! Goal: none of them fails again.
//! Method: each file of this directory that is named here runs with a few seeds, under `epoch`. The
//! comment at its top describes the failure.

use std::path::Path;
use std::sync::Arc;

use checker::Guarantee;
use sim::backend::SimBackend;
use sim::system::store;
use testbed::plan::Plan;
use testbed::run::runner::run_plan;
use testbed::spec::scenario::Scenario;
use testbed::workload::Check;

fn load(file: &str) -> Arc<Scenario> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/files").join(file);
    Arc::new(store().load(&path).unwrap().scenario)
}

fn holds(file: &str) {
    let scenario = load(file);
    for seed in 1..=20 {
        assert_run_holds(&scenario, seed);
    }
}

/// For a file that `random` has drawn, whose faults need not fire with other seeds.
fn holds_with_its_seed(file: &str) {
    let scenario = load(file);
    assert_run_holds(&scenario, scenario.seed.unwrap());
}

fn assert_run_holds(scenario: &Arc<Scenario>, seed: u64) {
    let (report, _) = run_plan(&SimBackend, &Plan::new(scenario.clone(), seed));
    assert_eq!(report.failures, [], "seed {seed}");
    for (guarantee, verdict) in &report.verdicts {
        assert!(verdict.holds(), "seed {seed}: {guarantee} {verdict}");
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

#[test]
fn a_replaced_process_gets_no_seal_of_a_later_epoch() {
    holds("election-during-a-takeover.toml");
}

#[test]
fn the_copy_of_an_idle_member_does_not_count_as_intact() {
    holds("copy-of-an-idle-member.toml");
}

#[test]
fn a_member_copies_a_long_log_over_a_stream_in_time() {
    holds("catch-up-over-a-stream.toml");
}

#[test]
fn idle_node_with_a_new_disk_is_no_unfinished_repair() {
    holds("idle-disk-replaced.toml");
}

#[test]
fn a_short_lived_shard_needs_no_write() {
    holds_with_its_seed("short-lived-shard.toml");
}

#[test]
fn a_session_takes_no_local_read_from_a_writer_that_it_knows_to_be_replaced() {
    holds_with_its_seed("local-read-at-a-replaced-writer.toml");
}

#[test]
fn a_restarted_node_is_not_compared_with_its_dead_copy() {
    let scenario = load("original-outlives-its-copy.toml");
    for seed in (1..=20).chain(scenario.seed) {
        assert_eq!(
            run_plan(&SimBackend, &Plan::new(scenario.clone(), seed)).0.failures,
            [],
            "seed {seed}"
        );
    }
}

/// A limit of the protocol (`docs/store/storage.md`).
#[test]
fn the_checker_reports_two_processes_that_vote_as_one_node() {
    let scenario = load("copy-beside-a-cut-off-original.toml");
    let mut verdicts = (1..=100)
        .flat_map(|seed| run_plan(&SimBackend, &Plan::new(scenario.clone(), seed)).0.verdicts);
    assert!(
        verdicts.any(|(guarantee, verdict)| guarantee == Check::from(Guarantee::OneLog)
            && verdict.is_violated())
    );
}

#[test]
fn slow_writer_releases_its_role_without_its_disk() {
    holds("slow-writer-gets-a-move.toml");
}

#[test]
fn move_ends_although_clients_saturate_the_links() {
    let (report, _) = run_plan(&SimBackend, &Plan::new(load("move-under-overload.toml"), 1));
    assert_eq!(report.failures, []);
    assert!(!report.verdicts.iter().any(|(_, verdict)| verdict.is_violated()));
}

#[test]
fn rejections_do_not_multiply_the_entries_in_flight() {
    holds("catch-up-with-reordering.toml");
}

/// The simulator chose parts of a few hundred bytes, and then blamed the store for the delay.
#[test]
fn snapshot_with_the_values_of_a_load_arrives_in_time() {
    holds("snapshot-after-load.toml");
}
