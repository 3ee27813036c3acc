//! The promises of Maelstrom's workloads, on small histories.
//!
//! Goal: each anomaly is found under its name, and what a correct node may do is none.

use serde_json::{Value as Json, json};
use splitbrain_checker::maelstrom::{Promise, stable_latencies};
use splitbrain_checker::{Check as _, Event, History, Verdict};

/// One operation after the other, 10 ms apart: node, function, value, and the result or the outcome
/// `fail` or `info`. Each node has one client.
fn history(operations: &Json) -> History {
    let mut events: Vec<Event> = Vec::new();
    for (index, operation) in (0_u64..).zip(operations.as_array().unwrap()) {
        let [node, f, input, result] = &operation.as_array().unwrap()[..] else {
            panic!("{operation} is not an operation");
        };
        let outcome = result.as_str().unwrap_or("ok");
        // A process cannot go on after an indeterminate operation.
        let process = if outcome == "info" { json!(100 + index) } else { node.clone() };

        for (kind, value, delay) in [("invoke", input, 0), (outcome, result, 1)] {
            let event = json!({
                "process": process, "node": node, "type": kind, "f": f, "value": value,
                "time": (10 * index + delay) * 1_000_000,
            });
            events.push(serde_json::from_value(event).unwrap());
        }
    }
    History::from_events(&events).unwrap()
}

#[track_caller]
fn assert_verdict(promise: Promise, operations: &Json, part: &str) {
    let verdict: Verdict = promise.check(&history(operations)).unwrap();
    assert!(verdict.to_string().contains(part), "{operations}: {verdict}");
}

#[test]
fn anomalies_of_a_log_have_names() {
    let send = |message: u64, offset: Json| json!([1, "send", ["k", message], offset]);
    let poll = |f: &str, from: u64, messages: Json| json!([2, f, { "k": from }, { "k": messages }]);
    let a = send(1, json!(3));
    let b = send(2, json!(9));
    let both = poll("poll", 0, json!([[3, 1], [9, 2]]));

    let cases = [
        (
            json!([a, b, poll("poll", 0, json!([])), poll("poll", 4, json!([[9, 2]])), both]),
            "holds",
        ),
        (json!([send(1, json!("info")), send(3, json!("info")), b, both]), "holds"),
        (json!([a, send(2, json!(3))]), "shared-offset"),
        (json!([a, poll("poll", 0, json!([[3, 1], [4, 1]]))]), "duplicate"),
        (json!([a, both]), "invented"),
        // Regression: a poll could return a message that was sent only later.
        (json!([a, both, b]), "invented"),
        (json!([a, send(2, json!("fail")), both]), "failed-send"),
        (json!([a, b, poll("poll", 0, json!([[9, 2]]))]), "lost"),
        (json!([a, b, both, poll("poll", 4, json!([[3, 1]]))]), "poll-goes-back"),
        (json!([a, b, both, poll("poll", 1, json!([[9, 2]]))]), "poll-skips"),
        (json!([b, a, both]), "send-goes-back"),
        (json!([a, poll("final-poll", 0, json!([]))]), "never-polled"),
        (json!([a, poll("poll", 0, json!([]))]), "unknown"),
    ];
    for (operations, part) in cases {
        assert_verdict(Promise::ConsistentLog, &operations, part);
    }
}

#[test]
fn listed_offset_may_be_stale_only_at_another_node() {
    let commit = |node: u64, offset: u64| json!([node, "commit_offsets", { "k": offset }, null]);
    let list = |node: u64, offsets: Json| json!([node, "list_committed_offsets", ["k"], offsets]);
    let cases = [
        (json!([commit(1, 5), list(2, json!({})), list(1, json!({ "k": 6 }))]), "holds"),
        (json!([commit(2, 3), commit(1, 5), list(1, json!({ "k": 3 }))]), "holds"),
        (json!([commit(1, 3), commit(1, 5), list(1, json!({ "k": 3 }))]), "a commit of 5"),
        (json!([commit(1, 5), list(2, json!({ "k": 7 }))]), "more than 5"),
    ];
    for (operations, part) in cases {
        assert_verdict(Promise::CommittedOffsets, &operations, part);
    }
}

#[test]
fn final_count_has_any_subset_of_the_unknown_adds() {
    for count in -6..16 {
        let operations = json!([
            [1, "add", 3, null],
            [1, "add", 7, "info"],
            [1, "add", -5, "info"],
            [1, "add", 1, "fail"],
            [2, "read", null, 0],
            [2, "final-read", null, count]
        ]);
        let verdict = if [3, 10, -2, 5].contains(&count) { "holds" } else { "violated" };
        assert_verdict(Promise::FinalCount, &operations, verdict);
    }
}

#[test]
fn stable_latency_ends_with_the_last_read_that_lacks_a_value() {
    let operations = json!([
        [1, "broadcast", 7, null],
        [2, "read", null, []],
        [1, "read", null, [7]],
        [2, "read", null, []],
        [1, "broadcast", 8, null],
        [1, "broadcast", 9, "info"],
        [2, "final-read", null, [8, 7]]
    ]);
    assert_eq!(stable_latencies(&history(&operations)).unwrap(), [0, 29_000_000]);
    assert_verdict(Promise::AllNodesConverge, &operations, "holds");

    assert_verdict(
        Promise::NoLostElement,
        &json!([[1, "add", 7, null], [1, "final-read", null, "fail"]]),
        "unknown",
    );
}
