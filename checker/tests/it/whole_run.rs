//! A complete run, as the scenarios record it: every guarantee holds, and each single corrupted
//! event violates the expected one.

pub(crate) mod run;

use splitbrain_checker::{
    Guarantee, History, Limits, NodeEvent, NodeEventKind as Kind, Verdict, check_all,
    node_events::{self, ShardEvent, Transition},
};

use run::Run;

const OPERATIONS: usize = 300;

fn check(run: &Run) -> Vec<(Guarantee, Verdict)> {
    let history = History::from_events(&run.history).expect("a possible history");
    check_all(&history, &run.events, &Guarantee::ALL, &Limits::default())
}

fn violated(run: &Run) -> Vec<Guarantee> {
    check(run)
        .into_iter()
        .filter(|(_, verdict)| verdict.is_violated())
        .map(|(guarantee, _)| guarantee)
        .collect()
}

#[test]
fn every_guarantee_holds_in_a_run_that_keeps_them_all() {
    for seed in 1..20 {
        let run = Run::generate(seed * 7919, OPERATIONS);
        for (guarantee, verdict) in check(&run) {
            assert_eq!(verdict, Verdict::Holds, "seed {seed}, {guarantee}");
        }
    }
}

#[test]
fn serialized_run_parses_and_holds() {
    let run = Run::generate(7, OPERATIONS);
    let lines = |events: &[NodeEvent]| -> String {
        let line = |event: &NodeEvent| serde_json::to_string(event).expect("JSON") + "\n";
        events.iter().map(line).collect()
    };
    let read = node_events::parse(lines(&run.events).as_bytes(), "events.jsonl");
    assert_eq!(read.expect("possible events"), run.events);
}

#[test]
fn an_accepted_loss_excuses_only_the_writes_of_its_shard() {
    let mut run = Run::generate(7, OPERATIONS);
    for event in &mut run.events {
        if let Kind::FinalLog { shard: 1, committed, .. } = &mut event.kind {
            *committed -= 1;
        }
    }

    for (shard, is_excused) in [(0, false), (1, true)] {
        run.record(None, Kind::AcceptedLoss { shard, slots: Vec::new() });
        assert_eq!(violated(&run).contains(&Guarantee::NoLostWrite), !is_excused);
    }
}

/// Each case corrupts the last matching event of the run, and names the guarantee that must then be
/// violated.
#[test]
fn each_corruption_violates_its_guarantee() {
    type Spoil = fn(&mut Kind) -> bool;
    let cases: [(&str, Guarantee, Spoil); 7] = [
        ("another entry", Guarantee::OneLog, |kind| match kind {
            Kind::Node(ShardEvent { event: Transition::Committed { chain, .. }, .. }) => {
                *chain += 1;
                true
            }
            _ => false,
        }),
        ("behind", Guarantee::Convergence, |kind| match kind {
            Kind::FinalState { committed, .. } => {
                *committed -= 1;
                true
            }
            _ => false,
        }),
        ("impatient", Guarantee::Recovery, |kind| match kind {
            Kind::Probe { within_ns, .. } => {
                *within_ns = 35_000_000; // The write is invoked in time, but completed too late.
                true
            }
            _ => false,
        }),
        ("slow", Guarantee::Availability, |kind| match kind {
            Kind::Availability { timeout_ns, .. } => {
                *timeout_ns = 10_000_000; // Less than any write takes.
                true
            }
            _ => false,
        }),
        ("forgetful", Guarantee::NoLostWrite, |kind| match kind {
            Kind::FinalLog { committed, .. } => {
                *committed -= 1;
                true
            }
            _ => false,
        }),
        ("lonely", Guarantee::QuorumDurability, |kind| match kind {
            Kind::Node(ShardEvent { event: Transition::Acknowledged { members, .. }, .. }) => {
                members.truncate(1);
                true
            }
            _ => false,
        }),
        ("cut off", Guarantee::NoQuorumNoAck, |kind| match kind {
            Kind::Links { cut, grace_ns, .. } => {
                *cut = vec![(1, 2), (1, 3), (4, 5), (6, 4)];
                *grace_ns = 0;
                true
            }
            _ => false,
        }),
    ];

    for (what, guarantee, spoil) in cases {
        let mut run = Run::generate(7, OPERATIONS);
        let spoilt = run.events.iter_mut().rev().any(|event| spoil(&mut event.kind));
        assert!(spoilt, "vacuous: nothing to spoil for {what}");
        assert_eq!(violated(&run), [guarantee], "{what}");
    }
}
