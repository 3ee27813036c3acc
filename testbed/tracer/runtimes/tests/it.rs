//! Ordinary programs in virtual time.
//!
//! Goal: the node of each runtime passes, gives the same bytes for the same seed, and others for
//! other seeds. `SEEDS=20` tries more seeds than the sample of CI.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![cfg(not(madsim))]

use std::collections::BTreeSet;
use std::process::Command;

use hosts::stdio::Stdio;
use search::planner::Planner;
use testbed::run::runner::run_plan;
use testbed::spec::scenario::SystemUnderTest;
use testbed::spec::system::{NodeCommand, System};

const NODES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/nodes");
const RUST: &str = env!("CARGO_BIN_EXE_rust-node");

const SCENARIO: &str = r#"
name = "partitions, pauses and drifting clocks"
nemesis = { faults = ["partition", "pause", "clock"], interval = "2s" }
workload = { kind = "broadcast", clients = 3, duration = "6s", deadline = "5s", min_ok = 10 }
"#;

/// The operations and messages of a run that passes, with their times.
fn bytes(command: &[&str], seed: u64) -> String {
    let arguments = command[1..].iter().map(ToString::to_string).collect();
    let program = NodeCommand {
        is_sandboxed: false,
        path: NodeCommand::locate(command[0]).unwrap(),
        arguments,
        environment: Vec::new(),
    };
    let file = SystemUnderTest::new(System::of_node_command(command[0], program))
        .parse("x", "x", SCENARIO)
        .unwrap();

    let backend = Stdio { is_virtual: true, ..Stdio::default() };
    let (report, result) = run_plan(&backend, &Planner::new(&backend, &file).plan(seed));
    assert!(!report.is_worth_keeping() && !result.messages.is_empty(), "{command:?}: {report:?}");
    serde_json::to_string(&(result.history, result.messages)).unwrap()
}

fn assert_repeats(command: &[&str]) {
    let seeds = std::env::var("SEEDS").map_or(2, |count| count.parse().unwrap());
    let mut all = BTreeSet::new();
    for seed in 1..=seeds {
        // Both runs compete for the machine.
        let [first, second] = std::thread::scope(|scope| {
            [(); 2].map(|()| scope.spawn(|| bytes(command, seed))).map(|run| run.join().unwrap())
        });
        assert!(first == second, "{command:?} does not repeat seed {seed}");
        assert!(all.insert(first), "{command:?} ignores seed {seed}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn python_repeats() {
    assert_repeats(&[&format!("{NODES}/node.py")]);
    assert_repeats(&[&format!("{NODES}/node.py"), "asyncio"]);
}

#[test]
#[ignore = "needs virtual time"]
fn rust_repeats() {
    assert_repeats(&[RUST]);
    assert_repeats(&[RUST, "tokio"]);
}

#[test]
#[ignore = "needs virtual time"]
fn wrapper_with_a_pipeline_repeats() {
    assert_repeats(&[
        "sh",
        "-c",
        &format!("x=$(date +%s); sleep 0.2; cat | timeout 99 {RUST} | cat"),
    ]);
}

#[test]
#[ignore = "needs virtual time"]
fn debug_print_changes_nothing() {
    let node = &format!("{NODES}/node.py");
    for seed in 1..=2 {
        assert!(bytes(&[node, "quiet"], seed) == bytes(&[node, "debug"], seed));
    }
}

#[test]
#[ignore = "long, needs Go and Node.js and Java"]
fn go_node_js_and_java_repeat() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let build = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(NODES).env("GOCACHE", format!("{dir}/cache"));
        assert!(command.status().unwrap().success());
    };

    build("go", &["build", "-o", &format!("{dir}/node"), "node.go"]);
    assert_repeats(&[&format!("{dir}/node")]);

    assert_repeats(&[&format!("{NODES}/node.js")]);

    build("javac", &["-d", dir, "Node.java"]);
    assert_repeats(&["java", "-cp", dir, "Node"]);
}
