//! A short run with two writers: n1 is paused, n2 replaces it, and n1 then answers from its old
//! data.

use std::{fs, path::Path};

use ::report::Run;
use serde_json::{Value, json};
use splitbrain_checker::{Options, Reading};

/// Files of the run, as text.
pub(crate) struct Files {
    pub(crate) history: String,
    pub(crate) events: String,
    pub(crate) messages: String,
}

fn lines(all: &[Value]) -> String {
    all.iter().map(|line| format!("{line}\n")).collect()
}

/// One event of the history. The seconds are also its index.
fn client(second: u64, process: u64, kind: &str, f: &str, value: Value) -> Value {
    json!({"index": 10 * second + process, "process": process, "session": process, "type": kind, "f": f, "key": "a",
        "value": value, "time": second * 1_000_000_000})
}

fn ok(second: u64, process: u64, f: &str, value: u64, node: u64, version: [u64; 2]) -> Value {
    let mut event = client(second, process, "ok", f, value.into());
    event["shard"] = 0.into();
    event["node"] = node.into();
    event["version"] = json!(version);
    event
}

fn event(second: u64, place: u64, node: Option<u64>, kind: &str, fields: Value) -> Value {
    let mut event = json!({"index": 10 * second + place, "time": second * 1_000_000_000, "node": node, "event": kind});
    let fields = fields.as_object().expect("fields").clone();
    event.as_object_mut().expect("an object").extend(fields);
    event
}

pub(crate) fn files() -> Files {
    let history = [
        client(1, 1, "invoke", "write", 1.into()),
        ok(2, 1, "write", 1, 1, [1, 1]),
        client(4, 3, "invoke", "write", 7.into()),
        client(6, 2, "invoke", "write", 2.into()),
        client(6, 3, "info", "write", 7.into()),
        ok(7, 2, "write", 2, 2, [2, 2]),
        client(8, 4, "invoke", "delete", Value::Null),
        client(9, 1, "invoke", "read", Value::Null),
        client(9, 4, "fail", "delete", Value::Null),
        ok(10, 1, "read", 1, 1, [1, 1]),
    ];

    let record = |writer: u64, epoch: u64| json!({"shard": 0, "epoch": epoch, "voters": [1, 2, 3], "write_quorum": 2, "writer": writer});
    let fault = |phase: &str| json!({"phase": phase, "fault": 1, "what": "n1 is paused", "roles": {"writer(0)": [1]}});
    let events = [
        event(0, 5, Some(1), "shard_record", record(1, 1)),
        event(0, 6, Some(1), "promoted", json!({"shard": 0, "epoch": 1})),
        event(3, 5, None, "fault", fault("begin")),
        event(3, 6, None, "links", json!({"down": [1], "cut": []})),
        event(5, 5, Some(2), "shard_record", record(2, 2)),
        event(5, 6, Some(2), "promoted", json!({"shard": 0, "epoch": 2})),
        event(8, 5, None, "fault", fault("end")),
        event(8, 6, None, "links", json!({"down": [], "cut": []})),
    ];

    let messages = [
        json!({"sent": 4_000_000_000_u64, "received": 4_100_000_000_u64, "from": 3, "to": 2, "epoch": 2, "text": "Seal"}),
        json!({"sent": 4_000_000_000_u64, "from": 3, "to": 1, "epoch": 2, "text": "Seal"}),
        json!({"sent": 6_100_000_000_u64, "received": 6_200_000_000_u64, "from": 2, "to": 3, "epoch": 2, "text": "Prepare 2",
            "entries": [2, 2]}),
    ];

    Files { history: lines(&history), events: lines(&events), messages: lines(&messages) }
}

/// Writes the files to a directory, and reads the run.
pub(crate) fn read(dir: &Path) -> Run {
    let files = files();
    let history = dir.join("history.jsonl");
    fs::write(&history, files.history).expect("a file");
    fs::write(dir.join("events.jsonl"), files.events).expect("a file");
    fs::write(dir.join("messages.jsonl"), files.messages).expect("a file");
    let verdict = json!({"replay": "splitbrain check /elsewhere/history.jsonl"});
    fs::write(dir.join("verdict.json"), verdict.to_string()).expect("a file");

    Run::read(&history, None, &Reading::default(), &Options::default()).expect("a readable history")
}
