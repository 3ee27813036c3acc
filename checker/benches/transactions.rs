//! Processor time and peak memory of the checks of transactions, reading included.
//! `cargo bench --profile dist -p splitbrain-checker --bench transactions`.
//!
//! An argument selects the rows whose names contain it. Each history is checked by a process of its
//! own, under GNU time. That process is this program with the arguments `check FILE LEVEL`.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

#[allow(dead_code, reason = "only the transactions are needed")]
#[path = "../tests/it/simulation.rs"]
mod simulation;

use std::{
    env,
    io::{BufWriter, Write},
    path::Path,
    process::Command,
};

use clap::ValueEnum;
use simulation::Simulation;
use splitbrain_checker::{Analysis, Consistency, Event, EventKind, History, Options, Value};

const ROUNDS: usize = 5;

/// What one check has cost, and its result.
struct Run {
    seconds: f64,
    megabytes: f64,
    verdict: String,
}

fn main() {
    let arguments: Vec<String> = env::args().skip(1).filter(|word| word != "--bench").collect();
    let filter = match &arguments[..] {
        [command, file, level] if command == "check" => return check(file.as_ref(), level),
        [filter] => filter.as_str(),
        _ => "",
    };

    println!("{:<66} {:>6} {:>5}  verdict", "median of 5 runs", "CPU s", "MB");
    let row = |name: &str, level: &str, generate: &dyn Fn() -> Vec<Event>| {
        let name = format!("{name}, {level}");
        name.contains(filter).then(|| measure(&name, level, generate()))
    };

    for level in ["serializable", "snapshot-isolation"] {
        let legal = || registers(10_000);
        row("10,000 rw-register without times", level, &|| by_session(legal()));
        row("10,000 rw-register with a long fork", level, &|| by_session(with_long_fork(legal())));
        row("100,000 rw-register with times", level, &|| registers(100_000));
    }

    let small = row("100,000 list-append", "strict-serializable", &|| lists(100_000));
    let large = row("1,000,000 list-append", "strict-serializable", &|| lists(1_000_000));
    if let Some((small, large)) = small.zip(large) {
        println!("ten times the appends take {:.1} times as long", large.seconds / small.seconds);
    }
}

fn registers(operations: usize) -> Vec<Event> {
    Simulation { seed: 1, operations, clients: 20, keys: 1, timeouts: 0.0 }.transactions("w", 10)
}

fn lists(operations: usize) -> Vec<Event> {
    let simulation = Simulation { seed: 1, operations, clients: 10, keys: 1, timeouts: 0.01 };
    simulation.transactions("append", 10)
}

/// Lists one session after the other, so that neither times nor lines suggest an order.
fn by_session(mut events: Vec<Event>) -> Vec<Event> {
    events.sort_by_key(|event| event.process);
    events.into_iter().map(|event| Event { time: 0, ..event }).collect()
}

/// Adds two readers that see two writes in opposite orders. Both keys have an earlier write, so the
/// order of their versions has to be inferred.
fn with_long_fork(mut events: Vec<Event>) -> Vec<Event> {
    let transactions: [&[(&str, &str, i64)]; 5] = [
        &[("w", "x", 1), ("w", "y", 1)],
        &[("r", "x", 1), ("w", "x", 2)],
        &[("r", "y", 1), ("w", "y", 2)],
        &[("r", "x", 2), ("r", "y", 1)],
        &[("r", "x", 1), ("r", "y", 2)],
    ];

    for (process, steps) in (0..).zip(transactions) {
        let step = |&(f, key, value): &(&str, &str, i64)| -> [Value; 3] {
            [f.into(), key.into(), value.into()]
        };
        for kind in [EventKind::Invoke, EventKind::Ok] {
            let value: Value = steps.iter().map(step).collect();
            events.push(Event { key: None, ..Event::new(process, kind, "txn", "", value) });
        }
    }
    events
}

/// Prints and returns the run with the median time.
fn measure(name: &str, level: &str, events: Vec<Event>) -> Run {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut writer = BufWriter::new(file.as_file());
    for event in events {
        writeln!(writer, "{}", serde_json::to_string(&event).unwrap()).unwrap();
    }
    writer.flush().unwrap();

    let mut runs: Vec<Run> = (0..ROUNDS).map(|_| run(file.path(), level)).collect();
    runs.sort_by(|one, other| one.seconds.total_cmp(&other.seconds));
    let median = runs.swap_remove(ROUNDS / 2);
    println!("{name:<66} {:>6.2} {:>5.0}  {}", median.seconds, median.megabytes, median.verdict);
    median
}

fn run(file: &Path, level: &str) -> Run {
    let mut time = Command::new("time");
    time.args(["-f", "%U %S %M"]).arg(env::current_exe().unwrap());
    let output = time.arg("check").arg(file).arg(level).output().expect("GNU time is installed");
    let usage = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{usage}");

    let numbers: Vec<f64> = usage.split_whitespace().map(|word| word.parse().unwrap()).collect();
    let [user, system, kibibytes] = numbers[..] else { panic!("GNU time printed {usage}") };
    let verdict = String::from_utf8(output.stdout).unwrap();
    Run { seconds: user + system, megabytes: kibibytes * 1024.0 / 1e6, verdict }
}

/// Does what `splitbrain check` does, and prints the verdict.
fn check(file: &Path, level: &str) {
    let history = History::read(file).unwrap();
    let consistency = Some(Consistency::from_str(level, false).unwrap());
    let options = Options { consistency, ..Options::default() };

    let analysis = Analysis::new(&history, None, &options).unwrap();
    print!("{}", analysis.verdicts[0].checked.verdict.word());
    std::mem::forget(history); // The process ends, which frees it faster.
}
