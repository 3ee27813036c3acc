//! Time and memory of `splitbrain check`, reading included.
//! `cargo bench -p splitbrain --bench check`.
//!
//! With arguments, it measures the program on those histories, in turns with another checker:
//! `cargo bench -p splitbrain --bench check -- PEER HISTORY...`. `PEER` is a program that
//! takes the histories as its arguments. Paths are relative to the crate.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

#[path = "../../checker/tests/it/database.rs"]
mod database;
#[path = "../../checker/tests/it/simulation.rs"]
mod simulation;

extern crate checker as splitbrain_checker; // As that file names it.

use std::{
    env,
    fs::{self, File},
    io::{BufWriter, Write},
    process::{Command, Stdio},
    time::Instant,
};

use database::{Keys, Order, Planted, Store, Workload};
use simulation::{Simulation, plant_shortage};
use splitbrain_checker::Event;

const CHECKER: &str = env!("CARGO_BIN_EXE_splitbrain");
const ROUNDS: usize = 5;

fn main() {
    let arguments: Vec<String> = env::args().skip(1).filter(|it| it != "--bench").collect();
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

/// Runs the commands in turns, under GNU time.
fn measure(commands: &[(&str, Vec<&str>)]) {
    let usage = tempfile::NamedTempFile::new().unwrap();
    let mut runs = vec![Vec::new(); commands.len()];
    for _ in 0..ROUNDS {
        for ((_, command), runs) in commands.iter().zip(&mut runs) {
            let mut time = Command::new("time");
            time.args(["-q", "-f", "%U %S %M", "-o"]).arg(usage.path()).args(command);
            let start = Instant::now();
            let status = time.stdout(Stdio::null()).status().expect("GNU time is installed");
            let wall = start.elapsed();
            let usage = fs::read_to_string(usage.path()).unwrap();
            let usage: Vec<f64> = usage.split_whitespace().map(|it| it.parse().unwrap()).collect();
            runs.push((
                wall,
                usage[0] + usage[1],
                usage[2] * 1024.0 / 1e6,
                status.code().unwrap_or(-1),
            ));
        }
    }
    for ((name, _), runs) in commands.iter().zip(&mut runs) {
        runs.sort_by_key(|(wall, ..)| *wall);
        let (wall, cpu, megabytes, code) = runs[ROUNDS / 2];
        println!("{name:<58} {:>7.3} {cpu:>7.2} {megabytes:>6.0}  {code}", wall.as_secs_f64());
    }
}
