//! A slow writer is replaced like a dead one, unless the others are as slow (R36).

use std::time::Duration;

use checker::NodeEventKind;
use checker::node_events::{ShardEvent, Transition};
use sim::backend::SimBackend;
use sim::system::store;
use testbed::plan::Plan;
use testbed::run::runner::run_plan;
use testbed::spec::scenario::{Fault, MachineFault};

/// Runs a scenario with each sync delay from 0.5 s to 5 s. Every guarantee must hold. Returns the
/// number of writers of each run.
fn writers_by_delay(name: &str) -> Vec<usize> {
    let run = |step: u64| {
        let mut scenario = store().find(name).unwrap().scenario;
        let Fault::Machine(_, MachineFault::SlowDisk(delay)) = &mut scenario.faults[0].fault else {
            panic!()
        };
        *delay = Duration::from_millis(step * 100);

        let (report, result) = run_plan(&SimBackend, &Plan::new(scenario, step));
        assert_eq!(report.failures, [], "{step}00 ms");
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "{step}00 ms: {guarantee} {verdict}");
        }

        let is_promotion = |kind: &NodeEventKind| {
            matches!(
                kind,
                NodeEventKind::Node(ShardEvent { event: Transition::Promoted { .. }, .. })
            )
        };
        result.events.iter().filter(|event| is_promotion(&event.kind)).count()
    };
    (5..=50).map(run).collect()
}

#[test]
fn shard_is_available_with_any_sync_delay_of_its_writer() {
    let writers = writers_by_delay("slow-writer-disk");
    assert!(writers.iter().all(|count| *count <= 2), "the role moves once: {writers:?}");
}

#[test]
fn role_does_not_flap_between_members_that_are_all_slow() {
    let writers = writers_by_delay("slow-shard");
    assert!(writers.iter().all(|count| *count <= 2), "{writers:?}");
}
