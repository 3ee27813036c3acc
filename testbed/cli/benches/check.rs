//! Time and memory of `splitbrain check`, reading included.
//! `cargo bench --profile dist -p splitbrain --bench check`.
//!
//! With arguments, it measures the program on those histories, in turns with another checker:
//! `cargo bench --profile dist -p splitbrain --bench check -- PEER HISTORY...`. `PEER` is a program
//! that takes the histories as its arguments. Paths are relative to the crate.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

#[path = "../../../checker/tests/it/database.rs"]
mod database;
#[path = "../../../checker/tests/it/simulation.rs"]
mod simulation;

extern crate checker as splitbrain_checker; // As that file names it.

use std::{
    env,
    fs::{self, File},
    io::{BufWriter, Write},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use database::{Keys, Order, Planted, Store, Workload};
use simulation::{Simulation, plant_shortage};
use splitbrain_checker::Event;

const CHECKER: &str = env!("CARGO_BIN_EXE_splitbrain");
const ROUNDS: usize = 5;

fn main() {
    let arguments: Vec<String> = env::args().skip(1).filter(|word| word != "--bench").collect();
    println!("{:<58} {:>7} {:>7} {:>6}  exit", "median of 5 runs", "wall s", "CPU s", "MB");

    if let [peer, histories @ ..] = &arguments[..] {
        let histories = histories.iter().map(String::as_str);
        let ours = [CHECKER, "check"].into_iter().chain(histories.clone()).collect();
        return measure(&[
            ("splitbrain", ours),
            ("peer", [&**peer].into_iter().chain(histories).collect()),
        ]);
    }

    let size = |operations, keys, timeouts| Simulation {
        seed: 1,
        operations,
        clients: 10,
        keys,
        timeouts,
    };
    let unique = size(1_000_000, 100, 0.0).registers(0, &["read", "write"]);
    check("1,000,000 operations, 100 keys, unique values", &unique);

    let mut cas = size(10_000, 1, 0.05).registers(5, &["read", "write", "cas"]);
    check("10,000 operations with cas, 5 values, 5 % timeouts", &cas);
    plant_shortage(&mut cas, 15_000);
    check("the same with a violation", &cas);

    check("100,000 operations with appends, 10 keys", &size(100_000, 10, 0.01).strings());
    check(
        "100,000 transactions of list-append",
        &size(100_000, 1, 0.01).transactions("append", 10),
    );
    check("100,000 transactions of rw-register", &size(100_000, 1, 0.01).transactions("w", 10));

    for (store, level) in
        [(Store::Serializable, "serializable"), (Store::SnapshotIsolation, "snapshot-isolation")]
    {
        for keys in [Keys::Uniform, Keys::Zipf] {
            println!("rw-register at {level}, 20 sessions, keys: {keys:?}");
            check_registers(store, keys, level);
        }
    }
}

/// Histories with many blind writes, whose order the checker has to find.
fn check_registers(store: Store, keys: Keys, level: &str) {
    let cases = [
        ("10,000 with times", 10_000, Order::RealTime, None),
        ("10,000 without times", 10_000, Order::Grouped, None),
        ("the same with write skew", 10_000, Order::Grouped, Some(Planted::WriteSkew)),
        ("the same with a long fork", 10_000, Order::Grouped, Some(Planted::LongFork)),
        ("the same with broken causality", 10_000, Order::Grouped, Some(Planted::Causality)),
        ("10,000 with stale snapshots", 10_000, Order::StaleAcrossSessions, None),
        ("the same, also stale within a session", 10_000, Order::Stale, None),
        ("100,000 with times", 100_000, Order::RealTime, None),
    ];
    for (name, transactions, order, planted) in cases {
        let events = Workload { seed: 1, transactions, store, keys, order, planted }.events();
        check_with(&format!("  {name}"), &events, &["--consistency", level]);
    }
}

fn check(name: &str, events: &[Event]) {
    check_with(name, events, &[]);
}

fn check_with(name: &str, events: &[Event], flags: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("history.jsonl");
    let mut file = BufWriter::new(File::create(&path).unwrap());
    for event in events {
        writeln!(file, "{}", serde_json::to_string(event).unwrap()).unwrap();
    }
    file.flush().unwrap();

    measure(&[(name, [&[CHECKER, "check", path.to_str().unwrap()], flags].concat())]);
}

/// What one run of a command has used.
#[derive(Clone, Copy)]
struct Usage {
    wall: Duration,
    cpu_seconds: f64,
    megabytes: f64,
    exit_code: i32,
}

/// Runs named commands in turns, and prints the median run of each.
fn measure(commands: &[(&str, Vec<&str>)]) {
    let mut runs = vec![Vec::new(); commands.len()];
    for _ in 0..ROUNDS {
        for ((_, command), runs) in commands.iter().zip(&mut runs) {
            runs.push(run_timed(command));
        }
    }

    for ((name, _), runs) in commands.iter().zip(&mut runs) {
        runs.sort_by_key(|usage| usage.wall);
        let Usage { wall, cpu_seconds, megabytes, exit_code } = runs[ROUNDS / 2];
        let seconds = wall.as_secs_f64();
        println!("{name:<58} {seconds:>7.3} {cpu_seconds:>7.2} {megabytes:>6.0}  {exit_code}");
    }
}

/// Runs a command under GNU time.
fn run_timed(command: &[&str]) -> Usage {
    let output = tempfile::NamedTempFile::new().unwrap();
    let mut time = Command::new("time");
    time.args(["-q", "-f", "%U %S %M", "-o"]).arg(output.path()).args(command);

    let start = Instant::now();
    let status = time.stdout(Stdio::null()).status().expect("GNU time is installed");
    let wall = start.elapsed();

    let text = fs::read_to_string(output.path()).unwrap();
    let numbers: Vec<f64> = text.split_whitespace().map(|word| word.parse().unwrap()).collect();
    let [user, system, kibibytes] = numbers[..] else { panic!("GNU time printed {text}") };
    Usage {
        wall,
        cpu_seconds: user + system,
        megabytes: kibibytes * 1024.0 / 1e6,
        exit_code: status.code().unwrap_or(-1),
    }
}
