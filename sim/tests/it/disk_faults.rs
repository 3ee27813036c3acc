//! Disk faults in the simulator.
//!
//! Goal: every disk fault occurs where its scenario specifies it, and the record proves it. A fault
//! that no store can survive is not survived.
//! Method: scenarios with one or two shards run with a few seeds each. The tests check the
//! nemesis's record.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use checker::node_events::Transition;
use checker::{Guarantee, NodeEventKind};
use serde_json::json;
use sim::backend::SimBackend;
use sim::system::store;
use testbed::plan::Plan;
use testbed::run::result::{Failure, Kind, RunResult, SeedReport};
use testbed::run::runner::run_plan;
use testbed::spec::scenario::Scenario;
use testbed::workload::Check;

fn run(scenario: &Arc<Scenario>, seed: u64) -> (SeedReport, RunResult) {
    run_plan(&SimBackend, &Plan::new(scenario.clone(), seed))
}

/// Scenario with one shard of three nodes and that disk fault.
fn with_disk(cluster: &str, disk: &str) -> Arc<Scenario> {
    let text = format!(
        "name = \"a disk fails\"\n[cluster]\nshards = 1\n{cluster}\n[workload]\nduration = \"12s\"\nmin_ok = 50\n\
         [[fault]]\nat = \"3s\"\ndisk = {{ {disk} }}\nfor = \"2s\"\n"
    );
    Arc::new(store().parse("x", "x.toml", &text).unwrap().scenario)
}

/// Records of the nemesis for one phase of a fault: time and event.
fn noted(result: &RunResult, phase: &str) -> Vec<(u64, String)> {
    let events = result.events.iter().filter_map(|event| match &event.kind {
        NodeEventKind::Other { kind, fields } if kind == "fault" && fields["phase"] == phase => {
            let what = fields["what"].as_str()?.to_owned();
            Some((fields.get("target")?.as_u64()?, what))
        }
        _ => None,
    });
    events.collect()
}

#[test]
fn each_fault_hits_each_disk_that_it_names_and_nothing_breaks() {
    for (cluster, disk, expected) in [
        ("", "fault = \"failed-fsync\"", "a sync fails"),
        ("", "fault = \"full\"", "a write finds no space"),
        ("", "fault = \"torn-tail\"", "during a write to the log"),
    ] {
        for (nodes, count) in [("\"writer(0)\"", 1), ("[\"replica(0, 0)\", \"replica(0, 1)\"]", 2)]
        {
            let scenario = with_disk(cluster, &format!("node = {nodes}, {disk}"));
            for seed in 1..=3 {
                let (report, result) = run(&scenario, seed);
                assert_eq!(report.failures, [], "{disk} {seed}");
                for (guarantee, verdict) in &report.verdicts {
                    assert!(verdict.holds(), "{disk} {seed}: {guarantee} {verdict}");
                }

                let hits = noted(&result, "hit");
                assert_eq!(hits.len(), count, "{disk} {seed}: {hits:?}");

                // Regression test: a field of these records had the name of one that every event
                // has.
                let lines = result.events.iter().map(|event| json!(event).to_string() + "\n");
                let file: String = lines.collect();
                let read = checker::node_events::parse(file.as_bytes(), "events.jsonl");
                assert_eq!(read.unwrap().len(), result.events.len());
                assert!(hits.iter().all(|(_, what)| what.contains(expected)), "{hits:?}");

                // The affected nodes, and no others, start a second incarnation.
                let starts = result.events.iter().filter(|event| {
                    let is_start = matches!(event.kind.node_event(), Some(Transition::Started));
                    is_start && event.incarnation == 2
                });
                let starts: Vec<u64> = starts.filter_map(|event| event.node).collect();
                assert_eq!(starts.len(), count, "{starts:?}");
                assert!(hits.iter().all(|(node, _)| starts.contains(node)));
            }
        }
    }
}

#[test]
fn a_node_does_not_start_on_a_log_that_was_damaged_in_an_old_file() {
    let disk = "node = \"replica(0, 0)\", fault = \"bit-flip\", where = \"sealed\"";
    let scenario = with_disk("segment_bytes = \"1KiB\"", disk);
    for seed in 1..=5 {
        let (report, result) = run(&scenario, seed);
        assert_eq!(report.failures, [], "{seed}");

        let (hits, refusals) = (noted(&result, "hit"), noted(&result, "refusal"));
        let ([(hit, flip)], [(refused, why)]) = (&hits[..], &refusals[..]) else {
            panic!("{hits:?} {refusals:?}");
        };
        assert_eq!(hit, refused);

        let file = flip.split(' ').find(|word| word.starts_with("wal")).unwrap();
        assert!(why.contains(file), "{flip}: {why}");
        assert!(why.contains("damaged at byte"), "{why}");
    }
}

/// Some faults wait for a checkpoint, a snapshot or bytes to flip. If these never come, the run
/// fails, because it has shown nothing.
#[test]
fn fault_without_effect_fails_the_run() {
    let sizes = "segment_bytes = \"1GiB\"\ncheckpoint_bytes = \"1GiB\"";
    for fault in [
        "fault = \"power-loss-in-checkpoint\"",
        "fault = \"power-loss-in-snapshot\"",
        "fault = \"bit-flip\", where = \"sealed\"",
    ] {
        let scenario = with_disk(sizes, &format!("node = \"writer(0)\", {fault}"));
        let (report, result) = run(&scenario, 1);
        let never = |failure: &Failure| matches!(failure, Failure { kind: Kind::NeverFired, .. });
        assert!(report.failures.iter().any(never), "{fault}: {:?}", report.failures);
        assert_eq!(noted(&result, "hit"), []);
    }
}

/// The nodes detect that their logs end before the offset that the coordination service has
/// recorded for them. So they elect no writer, and only an operator can accept the loss. The
/// unfenced protocol continues without the lost writes.
#[test]
fn ignored_syncs_stop_a_fenced_shard_and_lose_writes_of_an_unfenced_one() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/files/lying-disk.toml");
    let scenario = Arc::new(store().load(&path).unwrap().scenario);
    for fencing in ["epoch", "none"] {
        let scenario = Arc::new(scenario.under(fencing));
        for seed in 1..=5 {
            let (report, result) = run(&scenario, seed);
            assert_eq!(noted(&result, "hit").len(), 3, "seed {seed}");

            let is_violated = |wanted: Guarantee| {
                let verdict =
                    report.verdicts.iter().find(|(guarantee, _)| *guarantee == Check::from(wanted));
                verdict.unwrap().1.is_violated()
            };

            let (lost, down) =
                (is_violated(Guarantee::NoLostWrite), is_violated(Guarantee::Recovery));
            let is_fenced = fencing == "epoch";
            assert_eq!((lost, down), (!is_fenced, is_fenced), "seed {seed}");
        }
    }
}

#[test]
fn engines_with_threads_are_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x.toml");
    for engine in ["sled", "rocksdb"] {
        std::fs::write(&path, format!("name = \"x\"\n[cluster]\nengine = \"{engine}\"\n")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        let output = command.arg("run").arg(&path).output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{message}");
        let start =
            format!("error: the backend \"sim\" cannot run the cluster of x: the engine {engine} ");
        assert!(message.starts_with(&start) && message.contains("threads"), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    }
}
