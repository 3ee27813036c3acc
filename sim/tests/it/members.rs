//! An operator replaces members of a shard while other faults occur (R39).

use std::collections::BTreeSet;
use std::sync::Arc;

use checker::NodeEventKind;
use checker::node_events::{ShardEvent, Transition};
use sim::backend::SimBackend;
use sim::system::store;
use testbed::plan::Plan;
use testbed::run::runner::run_plan;

#[test]
fn members_are_replaced_under_faults_and_every_guarantee_holds() {
    every_guarantee_holds("members-replaced", 2);
}

#[test]
fn member_is_replaced_only_when_the_new_one_has_the_log() {
    every_guarantee_holds("members-behind", 1);
}

#[test]
fn writer_counts_by_both_configurations_until_it_knows_which_is_valid() {
    every_guarantee_holds("members-unanswered", 1);
}

/// Runs the scenario with several seeds. The voters must change this often in each run, on average.
fn every_guarantee_holds(name: &str, changes: usize) {
    const SEEDS: usize = 5;
    let scenario = Arc::new(store().find(name).unwrap().scenario);
    let mut change_count = 0;
    for seed in 1..=SEEDS {
        let (report, result) = run_plan(&SimBackend, &Plan::new(scenario.clone(), seed as u64));
        assert_eq!(report.failures, [], "seed {seed}");
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "seed {seed}: {guarantee} {verdict}");
        }

        let voters = result.events.iter().filter_map(|event| match &event.kind {
            NodeEventKind::Node(ShardEvent { event: Transition::ShardRecord(record), .. }) => {
                Some(&record.voters)
            }
            _ => None,
        });
        change_count += BTreeSet::from_iter(voters).len() - 1;
    }
    assert!(change_count >= changes * SEEDS, "vacuous: {change_count} changes");
}
