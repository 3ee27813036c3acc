//! Looks in the messages of programs for the cause of a missing value: which nodes sent it to the
//! node that lacks it, and what happened to those messages.
//!
//! The protocol between the nodes is unknown, so a message *carries* a value if it has that number
//! in a field that never held a number before a client had sent it. That excludes counters and ids.

use std::collections::{BTreeMap, BTreeSet};

use checker::text::seconds;
use checker::{Event, EventKind, Evidence, Verdict, Witness};
use serde_json::Value;

use crate::cluster::messages::{Loss, Message, Party};
use crate::problem::listed;
use crate::run::result::RunResult;
use crate::workload::Check;

/// Number of messages from which the fields are learned.
const SAMPLE: usize = 2000;

/// Maximum number of messages that are marked, besides those to the node that lacks the value.
const OTHERS_MAX: usize = 8;

/// Adds the cause to the sentence of a violation, and marks the messages that show it.
pub(crate) fn explain(verdicts: &mut [(Check, Verdict)], result: &mut RunResult) {
    if !result.traffic.as_ref().is_some_and(|it| it.is_complete) {
        return;
    }
    for (check, verdict) in verdicts {
        let Verdict::Violated(evidence) = verdict else { continue };
        let cause = match check.name() {
            "no_lost_element" | "all_nodes_converge" => follow(evidence, result),
            "final_count" => losses(result),
            _ => None,
        };
        evidence.why.extend(cause.map(|cause| format!("; {cause}")));
    }
}

/// Calls `visit` with each integer in a body, and the name of its field.
fn numbers(value: &Value, field: &str, visit: &mut impl FnMut(&str, i64)) {
    match value {
        Value::Number(number) => number.as_i64().into_iter().for_each(|it| visit(field, it)),
        Value::Array(all) => all.iter().for_each(|it| numbers(it, field, visit)),
        Value::Object(fields) => {
            for (name, value) in
                fields.iter().filter(|it| it.0 != "msg_id" && it.0 != "in_reply_to")
            {
                // A set is often a map with the values as its keys.
                name.parse().into_iter().for_each(|it| visit(field, it));
                numbers(value, name, visit);
            }
        }
        _ => {}
    }
}

fn visit_body(message: &Message, mut visit: impl FnMut(&str, i64)) {
    numbers(&serde_json::from_str(&message.text).unwrap_or_default(), "", &mut visit);
}

fn follow(evidence: &Evidence, result: &mut RunResult) -> Option<String> {
    let completion = |witness: &Witness| match witness {
        Witness::Operation { invoke, completion, .. } => {
            Some((invoke.clone(), completion.as_ref()?.node?))
        }
        Witness::Node(_) => None,
    };
    let operations: Vec<_> = evidence.events.iter().filter_map(completion).collect();
    let (add, _) = operations.iter().find(|(it, _)| !it.value.is_null())?;
    let (value, (read, node)) = (add.value.as_i64()?, operations.last()?);

    let invoked =
        |it: &Event| Some((it.value.as_i64()?, it.time)).filter(|_| it.kind == EventKind::Invoke);
    // Of a value that is sent twice, the first time counts.
    let invoked: BTreeMap<i64, u64> = result.history.iter().rev().filter_map(invoked).collect();
    let mut others = BTreeSet::new();
    for message in result.messages.iter().take(SAMPLE) {
        visit_body(message, |field, number| {
            if invoked.get(&number).is_none_or(|time| Some(*time) > message.sent) {
                others.insert(field.to_owned());
            }
        });
    }
    let digits = value.to_string();
    let carries = |message: &&mut Message| {
        let mut carries = false;
        if message.sent.is_some_and(|it| (add.time..=read.time).contains(&it))
            && message.text.contains(&digits)
        {
            visit_body(message, |field, number| {
                carries |= number == value && !others.contains(field)
            });
        }
        carries
    };
    let (mut to_it, mut elsewhere): (Vec<_>, Vec<_>) =
        result.messages.iter_mut().filter(carries).partition(|it| it.to == Party::Node(*node));
    let arrived = to_it.iter().position(|it| it.received.is_some());
    let marked = to_it
        .iter_mut()
        .enumerate()
        .filter(|(index, _)| *index < OTHERS_MAX || Some(*index) == arrived);
    marked
        .map(|it| it.1)
        .chain(elsewhere.iter_mut().take(OTHERS_MAX))
        .for_each(|it| it.evidence = true);

    if evidence.why.contains(" has lost ") {
        let restart = result.events.iter().rfind(|it| {
            it.node == Some(*node) && it.time > add.time && it.kind.has_name("restarted")
        });
        return restart.map(|it| format!("n{node} was restarted at {}", seconds(it.time)));
    }
    Some(match (arrived.map(|it| &to_it[it]), &to_it[..]) {
        (Some(message), _) => {
            format!(
                "a message from {} with {value} did reach n{node} at {}",
                message.from,
                seconds(message.received?)
            )
        }
        (None, []) if elsewhere.is_empty() => {
            format!("no message between the nodes has {value}, so it seems that none sent it")
        }
        (None, []) => format!("no node sent it to n{node}"),
        (None, [only]) => {
            format!(
                "{} sent it to n{node} once, at {}, and it was lost {}",
                only.from,
                seconds(only.sent?),
                only.lost?
            )
        }
        (None, all @ [.., last]) => {
            let senders = listed(all.iter().map(|it| &it.from).collect::<BTreeSet<_>>());
            let (count, time) = (all.len(), seconds(last.sent?));
            format!(
                "{senders} sent it to n{node} {count} times, and each was lost, the last at {time} {}",
                last.lost?
            )
        }
    })
}

fn losses(result: &RunResult) -> Option<String> {
    let lost: Vec<(Option<u64>, Loss)> =
        result.messages.iter().filter_map(|it| Some((it.sent, it.lost?))).collect();
    let (count, (time, loss)) = (lost.len(), lost.first()?);
    Some(format!(
        "the faults dropped {count} of the messages, the first at {} {loss}",
        seconds((*time)?)
    ))
}
