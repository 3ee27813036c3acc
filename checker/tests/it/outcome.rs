//! Lost writes, refusals and leaders, on small histories: violations, and near-misses.

use serde_json::{Value as Json, json};
use splitbrain_checker::maelstrom::Promise;
use splitbrain_checker::outcome::{Data, no_lost_write, one_leader_per_term};
use splitbrain_checker::{
    Analysis, Check as _, Counter, Guarantee, History, Limits, NodeEvent, Options, Reading,
    check_all,
};

/// One operation after the other, a second apart: node, function, value, and the result or the
/// outcome `fail`, `info`, `mismatch` or `absent`. A function that ends in `!` is final.
pub(crate) fn history(operations: &Json) -> History {
    let mut lines = String::new();
    for (index, operation) in (1_u64..).zip(operations.as_array().unwrap()) {
        let function = operation[1].as_str().unwrap();
        let (outcome, refusal) = match operation[3].as_str() {
            Some(refusal @ ("mismatch" | "absent")) => ("fail", Some(refusal)),
            outcome => (outcome.unwrap_or("ok"), None),
        };

        for (kind, value) in [("invoke", &operation[2]), (outcome, &operation[3])] {
            let event = json!({
                "process": index, "node": operation[0], "type": kind, "value": value,
                "f": function.trim_end_matches('!'), "final": function.ends_with('!'),
                "refusal": refusal, "time": index * 1_000_000_000,
            });
            lines += &format!("{event}\n");
        }
    }
    History::parse(lines.as_bytes(), "history", &Reading::default()).unwrap()
}

/// Node events, each with its time in seconds as `at`.
fn events(events: &Json) -> Vec<NodeEvent> {
    let event = |(index, event): (usize, &Json)| {
        let mut event = event.clone();
        event["index"] = json!(index);
        event["time"] = json!((event["at"].as_f64().unwrap_or(0.0) * 1e9) as u64);
        serde_json::from_value(event).unwrap()
    };
    events.as_array().unwrap().iter().enumerate().map(event).collect()
}

#[track_caller]
fn assert_verdicts(data: Data, cases: &[(Json, &str)]) {
    for (operations, start) in cases {
        let history = history(operations);
        let verdict = no_lost_write(data, &history, &[]).unwrap();
        assert!(verdict.to_string().starts_with(start), "{operations}: {verdict}");

        if data == Data::Registers && history.has_final_reads() {
            let all = check_all(&history, &[], &[Guarantee::NoLostWrite], &Limits::default());
            assert_eq!(all[0].1, verdict);
        }
    }
}

#[track_caller]
fn assert_promise(promise: Promise, cases: &[(Json, &str)]) {
    for (operations, word) in cases {
        let verdict = promise.check(&history(operations)).unwrap();
        assert_eq!(verdict.word(), *word, "{operations}: {verdict}");
    }
}

fn txn(node: u64, steps: &Json) -> Json {
    json!([node, "txn", steps, steps])
}

fn final_txn(node: u64, value: &Json) -> Json {
    json!([node, "txn!", [["r", 0, null]], [["r", 0, value]]])
}

#[test]
fn last_final_read_of_each_node_has_every_element() {
    let add = |element: u64| json!([1, "add", element, null]);
    let read = |node: u64, elements: Json| json!([node, "read!", null, elements]);
    let one_lost = "violated: 1 acknowledged element is missing at n2; it was acknowledged by n1";

    let cases = [
        (json!([add(1), read(2, json!(null)), read(1, json!([1]))]), one_lost),
        (
            json!([add(1), read(2, json!([1])), read(2, json!([])), read(2, json!("info"))]),
            one_lost,
        ),
        (
            json!([add(1), add(2), read(1, json!([1])), read(2, json!([]))]),
            "violated: 2 acknowledged elements are missing at n1 (1) and n2 (2);",
        ),
        (json!([add(1), read(2, json!([])), read(2, json!([1]))]), "holds"),
        (json!([add(1), [1, "add", 2, "info"], read(2, json!([1]))]), "holds"),
        (json!([add(1), read(2, json!([1])), add(2), read(1, json!([1, 2])), add(3)]), "holds"),
        (json!([add(1), [1, "read", null, [1]], read(1, json!("fail"))]), "unknown"),
    ];
    assert_verdicts(Data::Set, &cases);
}

#[test]
fn register_has_no_replaced_value() {
    let write = |value: u64| json!([1, "write", value, null]);
    let read = |node: u64, value: Json| json!([node, "read!", null, value]);
    let delete = |outcome: Json| json!([1, "delete", null, outcome]);
    let one_lost = "violated: 1 acknowledged write is missing at n2;";

    let cases = [
        (json!([write(1), write(2), read(2, json!(1)), read(1, json!(2))]), one_lost),
        (json!([write(1), [1, "cas", [1, 2], null], read(2, json!(1))]), one_lost),
        (json!([write(1), delete(json!("fail")), read(2, json!(null))]), one_lost),
        (json!([write(1), delete(json!(null)), read(2, json!(1))]), one_lost),
        (json!([write(1), read(2, json!("absent"))]), one_lost),
        (json!([delete(json!("info")), write(1), read(2, json!(null))]), "holds"),
        (json!([[1, "write", 1, "info"], write(2), read(2, json!(1))]), "holds"),
        (json!([write(1), write(2), read(2, json!(1)), read(2, json!(2))]), "holds"),
        (json!([write(1), read(2, json!(1)), write(2), read(1, json!(2))]), "holds"),
        (json!([write(1), [1, "read", null, 1], read(2, json!("info"))]), "unknown"),
        (json!([write(1), read(2, json!(7))]), "unknown"),
    ];
    assert_verdicts(Data::Registers, &cases);
}

#[test]
fn transactions_lose_only_what_the_data_proves() {
    let append = txn(1, &json!([["append", 0, 1], ["append", 0, 2]]));
    let lists = [
        (json!([append, final_txn(2, &json!([2]))]), "violated: 1 acknowledged append is"),
        (json!([append, final_txn(2, &json!([2, 1]))]), "holds"),
        (json!([txn(1, &json!([["append", 1, 1]])), final_txn(1, &json!(null))]), "unknown"),
    ];
    assert_verdicts(Data::Lists, &lists);

    let write = |value: u64| txn(1, &json!([["w", 0, value]]));
    let replace = |from: u64, to: u64| txn(1, &json!([["r", 0, from], ["w", 0, to]]));
    let end = |value: Json| final_txn(2, &value);
    let registers = [
        (json!([write(1), end(json!(null))]), "violated: 1 "),
        (json!([write(1), replace(1, 2), replace(2, 3), end(json!(1))]), "violated: 2 "),
        (json!([write(1), write(2), end(json!(1))]), "holds"),
        (json!([write(1), replace(1, 2), replace(1, 3), end(json!(2))]), "holds"),
        (json!([write(1), end(json!(9))]), "unknown"),
        (json!([write(1)]), "unknown"),
    ];
    assert_verdicts(Data::TxnRegisters, &registers);
}

#[test]
fn counter_ends_with_a_possible_sum() {
    let ending = |count: i64| {
        json!([
            [1, "add", 3, null],
            [1, "add", 5, "info"],
            [2, "read!", null, count],
            [1, "read!", null, 3]
        ])
    };
    let cases = [
        (ending(0), "violated: acknowledged adds are missing at n2"),
        (ending(4), "violated: the count is wrong at n2"),
        (ending(3), "holds"),
        (ending(8), "holds"),
        (json!([[1, "add", 3, null], [1, "read", null, 3]]), "unknown"),
    ];
    assert_verdicts(Data::Counter, &cases);
}

#[test]
fn final_polls_cover_a_log_piece_by_piece() {
    let poll = |from: u64, messages: Json| json!([2, "poll!", { "k": from }, { "k": messages }]);
    let after_sends = |polls: &[&Json]| {
        let sends = [json!([1, "send", ["k", 1], 3]), json!([1, "send", ["k", 2], 9])];
        Json::from_iter(sends.iter().chain(polls.iter().copied()).cloned())
    };
    let first = poll(0, json!([[3, 1]]));
    let second = poll(4, json!([[9, 2]]));
    let empty = poll(4, json!([]));

    let cases = [
        (after_sends(&[&first, &empty]), "violated: 1 acknowledged message is missing at n2"),
        (after_sends(&[&poll(0, json!([[9, 2]]))]), "violated: 1 "),
        (after_sends(&[&first, &second, &poll(0, json!([]))]), "violated: 2 "),
        (after_sends(&[&first, &empty, &second]), "holds"),
        (after_sends(&[&first]), "unknown"),
    ];
    assert_verdicts(Data::Logs, &cases);
}

#[test]
fn loss_is_described_by_the_faults_around_it() {
    let read = |node: u64| json!([node, "read!", null, []]);
    let operations = json!([[1, "add", 1, null], [1, "add", 2, null], read(1), read(2), read(3)]);
    let cases = [
        ("partition", 0.5, 2.5, "during the partition"),
        ("kill", 2.5, 2.8, "in the 1.5 s before the kill of n1"),
        ("pause", 1.5, 2.5, "between 1.0 s and 2.0 s, around the pause of n1"),
        ("partition", 0.1, 0.5, "between 1.0 s and 2.0 s"),
    ];

    for (kind, from, to, when) in cases {
        let fault = |phase: &str, at: f64| {
            json!({
                "event": "fault", "fault": 1, "kind": kind, "phase": phase, "at": at,
                "roles": { "leader": [1] },
            })
        };
        let faults = events(&json!([fault("begin", from), fault("end", to)]));
        let verdict = no_lost_write(Data::Set, &history(&operations), &faults).unwrap();

        let expected = format!(
            "violated: 2 acknowledged elements are missing at n1, n2 and n3; all were \
             acknowledged by n1 {when} (the first: element 1)"
        );
        assert_eq!(verdict.to_string().lines().next(), Some(&*expected));
    }
}

/// Regression: only the slow disk was named.
#[test]
fn loss_during_another_fault_names_the_crash() {
    let operations = json!([[1, "add", 1, null], [1, "read!", null, []]]);
    let faults = events(&json!([
        { "event": "fault", "fault": 1, "kind": "disk", "phase": "begin", "at": 0.5 },
        { "event": "fault", "fault": 2, "kind": "power_loss", "phase": "begin", "at": 1.5 },
        { "event": "fault", "fault": 1, "kind": "disk", "phase": "end", "at": 1.8 },
    ]));

    let verdict = no_lost_write(Data::Set, &history(&operations), &faults).unwrap().to_string();
    let when = "during the disk fault, in the 0.5 s before the power loss";
    assert!(verdict.contains(when), "{verdict}");
}

#[test]
fn node_keeps_the_writes_that_it_acknowledged() {
    let write = txn(1, &json!([["w", 0, 1]]));
    let append = txn(1, &json!([["append", 0, 1]]));
    let empty = |node| final_txn(node, &json!(null));
    let cases = [
        (json!([write, empty(1)]), "violated"),
        (json!([append, empty(1), final_txn(2, &json!([1]))]), "violated"),
        (json!([write, final_txn(1, &json!(1)), empty(2)]), "holds"),
        (json!([append, final_txn(1, &json!([1])), empty(2)]), "holds"),
        (json!([write, empty(2)]), "unknown"),
    ];
    assert_promise(Promise::KeepsWrites, &cases);
}

#[test]
fn read_after_an_own_write_returns_a_written_value() {
    let reads = |value: u64| txn(1, &json!([["w", 0, 1], ["r", 0, value]]));
    let other = json!([2, "txn", [["w", 0, 2]], "info"]);
    let cases = [(json!([other, reads(0)]), "violated"), (json!([other, reads(2)]), "holds")];
    assert_promise(Promise::ReadsOwnWrites, &cases);
}

#[test]
fn refusal_of_a_cas_is_true() {
    let write = json!([1, "write", 1, null]);
    let delete = json!([1, "delete", null, null]);
    let cas = |from: u64, outcome: &str| json!([1, "cas", [from, 9], outcome]);
    let cases = [
        (json!([write, cas(1, "mismatch")]), "violated"),
        (json!([write, cas(2, "absent")]), "violated"),
        (json!([write, cas(1, "fail"), cas(2, "mismatch")]), "holds"),
        (json!([write, delete, cas(1, "absent"), cas(1, "mismatch")]), "holds"),
    ];
    assert_promise(Promise::TruthfulErrors, &cases);
}

#[test]
fn analysis_reports_a_loss_first() {
    let append = txn(1, &json!([["append", 0, 1]]));
    let histories = [
        json!([[1, "write", 1, null], [2, "read!", null, null]]),
        json!([[1, "add", 1, null], [2, "read!", null, []]]),
        json!([[1, "add", 1, null], [2, "read!", null, 0]]),
        json!([append, final_txn(2, &json!(null))]),
    ];
    for operations in histories {
        let analysis = Analysis::new(&history(&operations), None, &Options::default()).unwrap();
        let first = &analysis.verdicts[0];
        assert_eq!(first.guarantee, "no_lost_write");
        assert!(first.checked.verdict.is_violated(), "{operations}");
    }
}

#[test]
fn counter_without_a_read_is_unknown() {
    assert!(Counter.check(&history(&json!([[1, "add", 1, null]]))).unwrap().is_unknown());
}

#[test]
fn term_of_a_shard_has_one_leader() {
    let leader = |node: u64, term: Json, shard: Json| {
        json!({
            "event": "leader", "node": node, "term": term, "shard": shard,
        })
    };
    let first = leader(1, json!(3), json!(0));
    let unnumbered = |node| leader(node, json!(null), json!(null));

    let cases = [
        (json!([first, leader(2, json!(4), json!(0)), leader(3, json!(3), json!(0))]), "violated"),
        (json!([first, first, leader(2, json!(3), json!(1))]), "holds"),
        (json!([unnumbered(1), unnumbered(2)]), "holds"),
    ];
    for (reports, word) in cases {
        assert_eq!(one_leader_per_term(&events(&reports)).word(), word, "{reports}");
    }
}
