//! Slots move between shards while other faults occur (R23 to R31).
#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use checker::NodeEventKind;
use kv_core::migration::SlotChange;
use kv_core::{Event, ShardEvent};
use scenarios::backend::sim::SimBackend;
use scenarios::runner::run_seed;
use scenarios::scenario::suite;

/// Seeds that found bugs: a step for slots that are in another migration; a request that was
/// carried out again and again; a replica that was asked to freeze; a session token of another
/// shard.
const FOUND: [u64; 4] = [15, 91, 355, 110];

#[test]
fn slots_move_under_faults_and_every_guarantee_holds() {
    every_guarantee_holds("reshard-under-faults", 3, &FOUND);
}

#[test]
fn slots_return_to_a_member_that_has_missed_their_absence() {
    // In this seed the second request was made while the first one was still carried out, and the
    // slots moved back and forth without end.
    every_guarantee_holds("reshard-and-return", 2, &[12]);
}

#[test]
fn member_in_an_earlier_ownership_gives_no_data() {
    every_guarantee_holds("reshard-again", 5, &[]);
}

/// Runs the scenario with several seeds. Shards must get slots this often in each run, on average.
fn every_guarantee_holds(name: &str, moves: usize, found: &[u64]) {
    const SEEDS: u64 = 5;
    let scenario = Arc::new(suite::find(name).unwrap());
    let mut move_count = 0;
    for seed in (1..=SEEDS).chain(found.iter().copied()) {
        let (report, played) = run_seed(&SimBackend, &scenario, seed);
        assert_eq!(report.failures, [], "seed {seed}");
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "seed {seed}: {guarantee} {verdict}");
        }
        let adopted = played.events.iter().filter(|event| {
            matches!(
                &event.kind,
                NodeEventKind::Node(ShardEvent {
                    event: Event::Slots { change: SlotChange::Adopt { .. }, .. },
                    ..
                })
            )
        });
        move_count += adopted.count();
    }
    let needed = moves * (SEEDS as usize + found.len());
    assert!(move_count >= needed, "vacuous: {move_count} moves");
}
