//! `kv load` against real clusters: its report, its history, and its errors.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use checker::{Event, EventKind, Guarantee, History, Limits, Verdict};
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use serde_json::Value;

use crate::support::ports;
use crate::support::served::{Served, kv};

/// Guarantees that can be checked with the clients' history alone.
const SEEN: [Guarantee; 7] = [
    Guarantee::ReadYourWrites,
    Guarantee::MonotonicReads,
    Guarantee::MonotonicWrites,
    Guarantee::WritesFollowReads,
    Guarantee::NoLostWrite,
    Guarantee::NoPhantom,
    Guarantee::Linearizable,
];

/// Cluster in its own process, with one shard of three nodes. It is stopped at the end of the test,
/// also after a panic.
struct Cluster {
    _process: Served,
    node: String,
}

impl Cluster {
    fn start(dir: &Path) -> Self {
        let base_port = ports::free_ports(3).start;
        let mut command = kv();
        command.args(["cluster", "--shards", "1", "--base-port"]);
        command.arg(base_port.to_string()).arg("--data").arg(dir);
        let process = Served::run(&mut command);
        let said = process.says();
        assert!(said.contains("the cluster is up"), "{said}");
        Self { _process: process, node: format!("127.0.0.1:{base_port}") }
    }

    fn load(&self, arguments: &[&str]) -> Command {
        let mut command = kv();
        command.args(["load", "--node", &self.node, "--warm-up", "0s"]);
        command.args(arguments);
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let output = self.load(arguments).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {said}");
        output
    }
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap()
}

fn events_in(file: &std::path::Path) -> Vec<Event> {
    History::read(file).expect("the checker reads the file");
    let lines = std::fs::read_to_string(file).unwrap();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn judge(events: &[Event]) -> Vec<(Guarantee, Verdict)> {
    let history = History::from_events(events).unwrap();
    checker::check_all(&history, &[], &SEEN, &Limits::default())
}

/// Plants a fault: a read returns an older value than the one acknowledged before the read began.
fn make_stale(events: &mut [Event]) {
    let place = |events: &[Event], process, kind| {
        let is_it = |event: &Event| event.process == process && event.kind == kind;
        events.iter().rposition(is_it)
    };

    let stale = (0..events.len()).rev().find_map(|at| {
        let read = &events[at];
        let is_ok = |event: &Event, f: &str| event.kind == EventKind::Ok && *event.f == *f;
        if !is_ok(read, "read") || read.value.is_null() {
            return None;
        }

        let asked = place(&events[..at], read.process, EventKind::Invoke)?;
        let is_write = |event: &&Event| is_ok(event, "write") && event.key == read.key;
        let seen = events[..asked].iter().filter(is_write);
        let seen = seen.max_by_key(|event| event.version)?;
        if seen.value != read.value {
            return None;
        }

        let began = events.iter().position(|event| event.value == seen.value)?;
        let older = events[..began].iter().rfind(is_write)?;
        Some((at, older.value.clone()))
    });

    let (at, older) = stale.expect("some key was written twice and then read");
    events[at].value = older;
    events[at].version = None;
}

/// Flags for a short run that uses each key often.
const FEW_KEYS: [&str; 6] = ["--keys", "20", "--clients", "8", "--duration", "1s"];

#[test]
fn load_records_a_history_in_which_a_stale_read_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&dir.path().join("cluster"));
    let file = dir.path().join("history.jsonl");
    let more = ["--json", "--seed", "7", "--history", file.to_str().unwrap()];
    let run = [&FEW_KEYS[..], &more].concat();

    for _ in 0..2 {
        // In the second run, the keys have the values of the first one.
        let report = json(&cluster.run(&run));
        assert!(report["operations"]["get"]["ok"].as_u64() > Some(0), "{report}");
        assert!(report["operations"]["set"]["ok"].as_u64() > Some(0), "{report}");

        let mut events = events_in(&file);
        for (guarantee, verdict) in judge(&events) {
            assert_eq!(verdict, Verdict::Holds, "{guarantee}");
        }

        make_stale(&mut events);
        let judged = judge(&events);
        let (_, verdict) = judged.last().unwrap();
        assert!(verdict.is_violated(), "{verdict:?}");
    }
}

#[test]
fn replica_reads_are_recorded_with_their_session_token() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&dir.path().join("cluster"));
    let file = dir.path().join("history.jsonl");
    let more = ["--level", "replica", "--history", file.to_str().unwrap()];
    cluster.run(&[&FEW_KEYS[..], &more].concat());

    let events = events_in(&file);
    let is_tokened = |event: &&Event| event.kind == EventKind::Invoke && event.token.is_some();
    assert!(events.iter().filter(is_tokened).count() > 0);

    for (guarantee, verdict) in judge(&events) {
        if guarantee != Guarantee::Linearizable {
            assert_eq!(verdict, Verdict::Holds, "{guarantee}");
        }
    }
}

#[test]
fn open_loop_keeps_its_rate_and_writes_histograms() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&dir.path().join("cluster"));
    let file = dir.path().join("latencies.hlog");
    let run = ["--rate", "200", "--duration", "2s", "--distribution", "zipf", "--json"];
    cluster.run(&["--duration", "200ms", "--histogram", file.to_str().unwrap()]); // It is replaced.
    let report = json(&cluster.run(&[&run[..], &["--histogram", file.to_str().unwrap()]].concat()));

    let all = &report["operations"]["all"];
    let sent = all["ok"].as_u64().unwrap() + sum(&all["fail"]) + sum(&all["info"]);
    assert_eq!(sent + report["unsent"].as_u64().unwrap(), 400, "{report}");

    let log = std::fs::read(&file).unwrap();
    let mut deserializer = hdrhistogram::serialization::Deserializer::new();
    let lines = IntervalLogIterator::new(&log).filter_map(|entry| match entry.unwrap() {
        LogEntry::Interval(line) => Some(line),
        _ => None,
    });
    let counts = lines.map(|line| {
        let bytes = base64(line.encoded_histogram());
        let histogram: hdrhistogram::Histogram<u64> =
            deserializer.deserialize(&mut &bytes[..]).unwrap();
        (line.tag().unwrap().as_str().to_owned(), histogram.len())
    });
    let counts: std::collections::BTreeMap<_, _> = counts.collect();

    assert_eq!(counts["all"], all["ok"].as_u64().unwrap(), "{counts:?}");
    assert_eq!(counts["all"], counts["get"] + counts["set"] + counts["delete"]);
}

fn sum(reasons: &Value) -> u64 {
    reasons.as_object().unwrap().values().map(|count| count.as_u64().unwrap()).sum()
}

/// Decodes base64.
fn base64(text: &str) -> Vec<u8> {
    let digit = |byte: u8| match byte {
        b'A'..=b'Z' => byte - b'A',
        b'a'..=b'z' => byte - b'a' + 26,
        b'0'..=b'9' => byte - b'0' + 52,
        b'+' => 62,
        _ => 63,
    };
    let digits = text.bytes().filter(|byte| *byte != b'=').map(digit);

    let (mut bytes, mut held, mut bits) = (Vec::new(), 0_u32, 0);
    for digit in digits {
        held = held << 6 | u32::from(digit);
        bits += 6;
        if bits >= 8 {
            bits -= 8;
            bytes.push((held >> bits) as u8);
        }
    }
    bytes
}

#[test]
fn ctrl_c_prints_partial_results() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&dir.path().join("cluster"));
    let file = dir.path().join("history.jsonl");
    let mut load = cluster.load(&["--duration", "60m", "--json", "--keys", "20", "--history"]);
    let mut load = load.arg(&file).stdout(Stdio::piped()).spawn().unwrap();

    // Once the history contains events of the run itself, the run is in progress.
    while std::fs::metadata(&file).map_or(0, |file| file.len()) < 20_000 {
        assert_eq!(load.try_wait().unwrap(), None, "it ended by itself");
        std::thread::yield_now();
    }

    let kill = format!("kill -INT {}", load.id());
    let sent = Command::new("sh").args(["-c", &kill]).status().unwrap();
    assert!(sent.success());
    let output = load.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0));

    let report = json(&output);
    assert!(report["operations"]["all"]["ok"].as_u64() > Some(0), "{report}");
    assert!(report["measured_s"].as_f64() < Some(3599.0), "{report}");
    let history = History::read(&file).unwrap();
    assert!(history.operations().len() > 20);
}

#[test]
fn invalid_flags_are_refused_before_any_request() {
    for (arguments, words) in [
        (&["--clients", "0"][..], &["1..=65535"][..]),
        (&["--rate", "0"], &["from 0.01"]),
        (&["--rate", "fast"], &["expected a number"]),
        (&["--mix", "get=50,put=50"], &["`put=50`", "get=50,set=40,delete=10"]),
        (&["--mix", "get=0"], &["all weights are 0"]),
        (&["--value-bytes", "1048577"], &["from 0 to 1048576"]),
        (&["--keys", "0"], &["1..=100000000"]),
        (&["--duration", "10"], &["300ms"]),
        (&["--distribution", "normal"], &["uniform", "zipf"]),
        (&["--zipf-exponent", "NaN"], &["from 0.01 to 10"]),
        (&["--level", "strong"], &["lease", "quorum"]),
        (&["--history", "never-made", "--value-bytes", "8"], &["20 digits", "--value-bytes"]),
    ] {
        let output = kv().arg("load").args(arguments).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {said}");
        for word in words {
            assert!(said.contains(word), "{arguments:?}: no `{word}` in: {said}");
        }
        assert!(!said.contains("panicked"), "{said}");
    }
    assert!(!Path::new("never-made").exists());
}

/// Regression: both files were emptied before the first request.
#[test]
fn load_replaces_only_its_own_files_and_only_with_a_result() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = silent.local_addr().unwrap().to_string();

    for (flag, content, code) in [
        ("--history", "mine", 2),
        ("--histogram", "mine", 2),
        ("--history", r#"{"index":0,"session":0,"f":"delete"}"#, 1),
        ("--histogram", "Tag=all,0.000,1.000,0.100,HISTFAAA", 1),
    ] {
        std::fs::write(&file, content).unwrap();
        let arguments = ["load", "--timeout", "300ms", "--node", &node, flag];
        let output = kv().args(arguments).arg(&file).output().unwrap();

        assert_eq!(output.status.code(), Some(code), "{flag} {content}: {output:?}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), content);
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1);
    }
}

#[test]
fn unreachable_cluster_and_unwritable_file_are_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let unused = listener.local_addr().unwrap().to_string();
    drop(listener);

    for (arguments, word) in [
        (&["--node", &unused][..], unused.as_str()),
        (&["--history", "/nowhere/history.jsonl"], "/nowhere/history.jsonl"),
        (&["--histogram", "/nowhere/latencies"], "/nowhere/latencies"),
    ] {
        let mut command = kv();
        command.args(["load", "--timeout", "300ms"]).args(arguments);
        let output = command.output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {said}");

        let errors = said.lines().filter(|line| line.starts_with("error: "));
        let errors: Vec<_> = errors.collect();
        let [error] = errors[..] else { panic!("{arguments:?}: not one line: {said}") };
        assert!(error.contains(word), "{arguments:?}: {error}");
    }
}
