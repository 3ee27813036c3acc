//! Slots move between shards while other faults occur (R23 to R31).

use std::sync::Arc;

use checker::NodeEventKind;
use checker::node_events::{ShardEvent, Transition};
use kv_core::migration::SlotChange;
use sim::backend::SimBackend;
use sim::system::store;
use testbed::plan::Plan;
use testbed::run::runner::run_plan;

#[test]
fn slots_move_under_faults_and_every_guarantee_holds() {
    every_guarantee_holds("reshard-under-faults", 3);
}

#[test]
fn slots_return_to_a_member_that_has_missed_their_absence() {
    every_guarantee_holds("reshard-and-return", 2);
}

#[test]
fn member_in_an_earlier_ownership_gives_no_data() {
    every_guarantee_holds("reshard-again", 5);
}

/// Runs the scenario with several seeds. Shards must get slots this often in each run, on average.
fn every_guarantee_holds(name: &str, moves: usize) {
    const SEEDS: u64 = 5;
    let scenario = Arc::new(store().find(name).unwrap().scenario);
    let mut move_count = 0;
    for seed in 1..=SEEDS {
        let (report, result) = run_plan(&SimBackend, &Plan::new(scenario.clone(), seed));
        assert_eq!(report.failures, [], "seed {seed}");
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "seed {seed}: {guarantee} {verdict}");
        }

        let adopted = result.events.iter().filter(|event| {
            matches!(
                &event.kind,
                NodeEventKind::Node(ShardEvent {
                    event: Transition::Slots { change, .. }, .. }) if matches!(serde_json::from_value(change.clone()), Ok(SlotChange::Adopt { .. }))
            )
        });
        move_count += adopted.count();
    }

    let needed = moves * SEEDS as usize;
    assert!(move_count >= needed, "vacuous: {move_count} moves");
}
