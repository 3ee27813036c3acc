//! Run in the Trace Event Format, for Perfetto and `chrome://tracing`.

use std::ops::Range;

use serde_json::{Value, json};

use crate::{clients::Lanes, faults::faults, nodes::lanes, run::Run};

/// Groups of tracks. The format calls them processes.
const CLIENTS: u32 = 1;
const NODES: u32 = 2;
const FAULTS: u32 = 3;

/// Exports a run as JSON in the Trace Event Format. Operations, writer roles and faults become
/// slices, and other node events become instants.
pub fn trace(run: &Run) -> String {
    let clients = Lanes::new(&run.operations);
    let mut events = Vec::new();
    for (group, name) in [(CLIENTS, "clients"), (NODES, "nodes"), (FAULTS, "faults")] {
        events.push(named("process_name", group, 0, name));
    }
    for (lane, name) in clients.names.iter().enumerate() {
        events.push(named("thread_name", CLIENTS, lane as u64, name));
    }

    for (operation, lane) in run.operations.iter().zip(&clients.of) {
        let function = &operation.invoke.f;
        let key = operation.key();
        let value = operation.value();
        let last = operation.last();
        let args = json!({
            "outcome": operation.outcome(),
            "value": value,
            "node": last.node,
            "shard": last.shard,
            "version": last.version,
            "error": last.error,
        });
        let name = format!("{function} {key} {value}").replacen("  ", " ", 1);
        let period = operation.start..operation.end;
        events.push(slice(CLIENTS, u64::from(*lane), name.trim_end(), period, args));
    }

    for lane in lanes(run) {
        let node = format!("n{}", lane.node);
        events.push(named("thread_name", NODES, lane.node, &node));
        for span in &lane.writer {
            let name = format!("writer of shard {}, epoch {}", span.shard, span.epoch);
            events.push(slice(NODES, lane.node, &name, span.from..span.to, json!({})));
        }
        for (at, text) in &lane.events {
            events.push(json!({
                "ph": "i", "s": "t", "pid": NODES, "tid": lane.node, "name": text,
                "ts": microseconds(*at),
            }));
        }
    }

    // Faults can overlap, so each has a track of its own.
    for (track, fault) in faults(run).iter().enumerate() {
        events.push(slice(FAULTS, track as u64, &fault.text, fault.from..fault.to, json!({})));
    }

    json!({ "displayTimeUnit": "ms", "traceEvents": events }).to_string()
}

fn microseconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e3
}

/// An event with a duration.
fn slice(group: u32, track: u64, name: &str, period: Range<u64>, args: Value) -> Value {
    json!({
        "ph": "X", "pid": group, "tid": track, "name": name, "args": args,
        "ts": microseconds(period.start), "dur": microseconds(period.end - period.start),
    })
}

/// The metadata that names a group or a track.
fn named(kind: &str, group: u32, track: u64, name: &str) -> Value {
    json!({ "ph": "M", "pid": group, "tid": track, "name": kind, "args": { "name": name } })
}
