//! The suite in the simulator.
//!
//! Goal: every scenario has the result that its file expects, and a seed gives the same bytes
//! whatever else runs.
//! Method: a few seeds of each scenario run under both protocols, through the program itself. To
//! compare the bytes, two processes with different numbers of threads run them, and every file of
//! every run is compared.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it is")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use scenarios::backend::sim::SimBackend;
use scenarios::backend::{Backend, RunFn};
use scenarios::result::{Failure, RunResult};
use scenarios::runner::run_seed;
use scenarios::scenario::{FaultKind, Scenario, suite};

fn sim(arguments: &[&str], out: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_scenarios"));
    command.args(arguments).arg("--out").arg(out).output().unwrap()
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Paths and contents of all files below a directory.
fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            let below = files(&path).into_iter();
            found.extend(below.map(|(below, bytes)| (format!("{name}/{below}"), bytes)));
        } else {
            found.insert(name, fs::read(&path).unwrap());
        }
    }
    found
}

#[test]
fn the_suite_comes_out_as_its_files_say() {
    let out = tempfile::tempdir().unwrap();
    let output = sim(&["--seeds", "1..3", "--json"], out.path());
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
    let summary: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    for batch in summary["batches"].as_array().unwrap() {
        // This also covers runs with fewer acknowledged operations than the file requires.
        assert_eq!(batch["failed"].as_array().unwrap().len(), 0, "{batch}");
    }
}

#[test]
fn the_plain_design_loses_a_write_or_reads_a_stale_value() {
    let out = tempfile::tempdir().unwrap();
    for scenario in ["pause-past-lease", "writer-isolated"] {
        let output =
            sim(&["run", scenario, "--fencing", "none", "--seeds", "1..20", "--json"], out.path());
        let summary: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let guarantees = summary["batches"][0]["guarantees"].as_array().unwrap();
        let violated = |name: &str| {
            let tally = guarantees.iter().find(|tally| tally["guarantee"] == name);
            tally.unwrap()["violated"].as_u64().unwrap()
        };
        assert!(violated("no_lost_write") + violated("linearizable") > 0, "{summary:#}");
        assert_eq!(violated("read_your_writes_stable"), 0, "{summary:#}");
    }
}

#[test]
fn two_processes_write_the_same_bytes() {
    let run = |jobs: &str| {
        let directory = tempfile::tempdir().unwrap();
        let mut sim = Command::new(env!("CARGO_BIN_EXE_scenarios"));
        sim.args(["--matrix", "--seeds", "3..3", "--keep-all", "--jobs", jobs]);
        sim.args(["--out", "runs"]).current_dir(&directory); // The pages name the path.
        let output = sim.output().unwrap();
        (text(&output), files(&directory.path().join("runs")))
    };
    let ((text, files), (text_again, files_again)) = (run("1"), run("3"));
    assert_eq!(text, text_again);
    let batches: usize = suite::all().unwrap().into_iter().map(|it| it.protocols().len()).sum();
    let runs = files.keys().filter(|name| name.ends_with("verdict.json"));
    assert_eq!(runs.count(), batches, "each run is kept");
    assert!(files.keys().eq(files_again.keys()));
    for (name, bytes) in &files {
        assert!(*bytes == files_again[name], "{name} differs from process to process");
    }
}

#[test]
fn a_replay_tells_the_run_that_was_kept() {
    let out = tempfile::tempdir().unwrap();
    let scenario = "writer-isolated";
    sim(&["run", scenario, "--fencing", "none", "--seed", "1"], out.path());
    let dir = out.path().join(scenario).join("none/1");
    let kept = dir.join("scenario.toml").display().to_string();
    let by_name = Command::new(env!("CARGO_BIN_EXE_scenarios"))
        .args(["replay", scenario, "--seed", "1", "--fencing", "none"])
        .output()
        .unwrap();
    let by_file =
        Command::new(env!("CARGO_BIN_EXE_scenarios")).args(["replay", &kept]).output().unwrap();
    assert_eq!(by_name.status.code(), Some(1), "{}", text(&by_name));
    let timeline = |output: &Output| {
        let text = text(output);
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines[1..lines.len() - 1].to_vec() // The first and the last line name the scenario.
    };
    assert_eq!(timeline(&by_name), timeline(&by_file));
    let text = text(&by_name);
    for word in ["#### FAULT 1", "BECOMES THE WRITER", "VIOLATED", ">>"] {
        assert!(text.contains(word), "{word}");
    }
}

#[test]
fn every_kind_of_fault_fires_and_nothing_breaks_under_epoch() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/every-kind.toml");
    let scenario = Arc::new(Scenario::load(&path).unwrap());
    for seed in 1..=5 {
        let (report, played) = run_seed(&SimBackend, &scenario, seed);
        assert_eq!(report.failures, [], "seed {seed}");
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "seed {seed}: {guarantee} {verdict}");
        }
        let events = played.events.iter().map(|event| event.kind.to_string());
        let fired: Vec<String> = events.filter(|event| event.starts_with("fault")).collect();
        for kind in FaultKind::ALL {
            let fired = fired.iter().any(|event| event.contains(kind.name()));
            assert!(fired, "seed {seed}: no {kind}");
        }
    }
}

/// Simulator backend in which a task of a machine panics.
struct Panicking;

impl Backend for Panicking {
    fn name(&self) -> &'static str {
        "panicking"
    }

    fn unsupported(&self, _kind: FaultKind) -> Option<String> {
        None
    }

    fn run(&self, scenario: &Scenario, seed: u64, _script: RunFn) -> RunResult {
        let script: RunFn = Box::new(|cluster| {
            Box::pin(async move {
                let work = Box::pin(async { panic!("a broken invariant") });
                drop(cluster.spawn(0, work).await);
                tokio::time::sleep(Duration::from_secs(1)).await;
                RunResult::default()
            })
        });
        SimBackend.run(scenario, seed, script)
    }
}

#[test]
fn a_panic_inside_the_simulator_fails_its_run_and_no_other() {
    let scenario = Arc::new(Scenario::parse("x", "x.toml", "name = \"x\"\n").unwrap());
    let (report, _) = run_seed(&Panicking, &scenario, 1);
    let [Failure::Panicked { message }] = &report.failures[..] else {
        panic!("{:?}", report.failures);
    };
    assert!(message.contains("a broken invariant (") && message.contains("suite.rs"), "{message}");
    let (report, _) = run_seed(&SimBackend, &scenario, 1);
    assert_eq!(report.failures, []);
}
