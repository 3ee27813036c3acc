//! Looks in the messages of programs for the cause of a missing value: which nodes sent it to the
//! node that lacks it, and what happened to those messages.
//!
//! The protocol between the nodes is unknown, so a message *carries* a value if it has that number
//! in a field that never held a number before a client had sent it. That excludes counters and ids.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use checker::text::seconds;
use checker::{EventKind, Evidence, Verdict, Witness};
use serde_json::Value;

use crate::cluster::messages::{Message, Party};
use crate::problem::listed;
use crate::run::result::RunResult;
use crate::workload::Check;

/// Number of messages from which the fields are learned.
const SAMPLE: usize = 2000;

/// Number of messages that are marked as evidence: of those to the node that lacks the value, and
/// of the others.
const MARKED_MAX: usize = 8;

/// If no message has the value: the numbers of messages that are marked before and after its add.
const BEFORE_ADD: usize = 2;
const AFTER_ADD: usize = 4;

/// Adds the cause to the sentence of a violation, and marks the messages that show it.
pub(crate) fn explain(verdicts: &mut [(Check, Verdict)], result: &mut RunResult) {
    // Only a complete record can show that a value was never sent.
    if !result.traffic.as_ref().is_some_and(|traffic| traffic.is_complete) {
        return;
    }

    for (check, verdict) in verdicts {
        let Verdict::Violated(evidence) = verdict else { continue };
        let cause = match check.name() {
            "no_lost_element" | "all_nodes_converge" => follow(evidence, result),
            "final_count" => losses(result),
            _ => None,
        };
        if let Some(cause) = cause {
            evidence.why += &format!("; {cause}");
        }
    }
}

/// A value that a client has added, and that a later read lacks.
struct MissingValue {
    value: i64,
    /// The node that has served the add.
    source: u64,
    /// The node that has served the read.
    node: u64,
    /// From the invocation of the add to that of the read, in nanoseconds.
    period: RangeInclusive<u64>,
    /// Whether that node has acknowledged the value, or has returned it before.
    was_there: bool,
}

impl MissingValue {
    fn of(evidence: &Evidence) -> Option<Self> {
        let mut served = evidence.events.iter().filter_map(|witness| match witness {
            Witness::Operation { invoke, completion, .. } => {
                let completion = completion.as_ref()?;
                Some((invoke, completion.node?, completion.kind))
            }
            Witness::Node(_) => None,
        });

        let (add, source, _) = served.clone().find(|(invoke, ..)| !invoke.value.is_null())?;
        let (read, node, _) = served.next_back()?;
        let was_there =
            served.any(|(_, server, outcome)| server == node && outcome == EventKind::Ok);
        let period = add.time..=read.time;
        Some(Self { value: add.value.as_i64()?, source, node, period, was_there })
    }

    /// Whether a message was sent in the period, and has the value outside the `ignored` fields.
    fn is_carried_by(&self, message: &Message, ignored: &BTreeSet<String>) -> bool {
        // Searching the text first saves parsing most messages.
        let is_in_period = message.sent.is_some_and(|sent| self.period.contains(&sent));
        if !is_in_period || !message.text.contains(&self.value.to_string()) {
            return false;
        }

        let mut carries = false;
        visit_body(message, &mut |field, number| {
            carries |= number == self.value && !ignored.contains(field);
        });
        carries
    }
}

/// Follows a missing value through the messages, marks some of them, and describes its fate.
fn follow(evidence: &Evidence, result: &mut RunResult) -> Option<String> {
    let missing = MissingValue::of(evidence)?;
    let MissingValue { value, node, .. } = missing;
    let ignored = fields_without_values(result);
    let (mut to_node, mut elsewhere): (Vec<_>, Vec<_>) = result
        .messages
        .iter_mut()
        .filter(|message| missing.is_carried_by(message, &ignored))
        .partition(|message| message.to == Party::Node(node));

    for message in to_node.iter_mut().take(MARKED_MAX).chain(elsewhere.iter_mut().take(MARKED_MAX))
    {
        message.evidence = true;
    }
    if let Some(arrived) = to_node.iter_mut().find(|message| message.received.is_some()) {
        arrived.evidence = true;
    }

    // If the node once had the value, the network is not to blame.
    if missing.was_there {
        let restart = result.events.iter().rfind(|event| {
            event.node == Some(node)
                && event.time > *missing.period.start()
                && event.kind.has_name("restarted")
        })?;
        return Some(format!("n{node} was restarted at {}", seconds(restart.time)));
    }

    if to_node.is_empty() && elsewhere.is_empty() {
        mark_exchange(&missing, &mut result.messages);
        return Some(format!(
            "no message between the nodes has {value}, so it seems that none sent it"
        ));
    }
    describe_fate(&missing, &to_node)
}

/// Marks what the two nodes have told each other around the add, in place of the value.
fn mark_exchange(missing: &MissingValue, messages: &mut [Message]) {
    let (before, after): (Vec<_>, Vec<_>) = messages
        .iter_mut()
        .filter(|message| message.involves(missing.source) && message.involves(missing.node))
        .partition(|message| message.sent < Some(*missing.period.start()));

    let last = before.into_iter().rev().take(BEFORE_ADD);
    for message in last.chain(after.into_iter().take(AFTER_ADD)) {
        message.evidence = true;
    }
}

/// Describes what happened to the messages that carried the value to the node that lacks it.
fn describe_fate(missing: &MissingValue, messages: &[&mut Message]) -> Option<String> {
    let MissingValue { value, node, .. } = missing;
    let Some(last) = messages.last() else { return Some(format!("no node sent it to n{node}")) };

    if let Some(arrived) = messages.iter().find(|message| message.received.is_some()) {
        let sender = &arrived.from;
        let time = seconds(arrived.received?);
        return Some(format!("a message from {sender} with {value} did reach n{node} at {time}"));
    }

    let senders = listed(messages.iter().map(|message| &message.from).collect::<BTreeSet<_>>());
    let time = seconds(last.sent?);
    let loss = last.lost?;
    Some(match messages.len() {
        1 => format!("{senders} sent it to n{node} once, at {time}, and it was lost {loss}"),
        count => format!(
            "{senders} sent it to n{node} {count} times, and each was lost, the last at {time} \
             {loss}"
        ),
    })
}

/// The fields that have held a number before any client had sent it, such as counters and ids.
fn fields_without_values(result: &RunResult) -> BTreeSet<String> {
    let mut first_sent = BTreeMap::new();
    for event in result.history.iter().filter(|event| event.kind == EventKind::Invoke) {
        if let Some(value) = event.value.as_i64() {
            first_sent.entry(value).or_insert(event.time);
        }
    }

    // The last step of a run sends values that the history lacks.
    let end = result.history.last().map(|event| event.time);

    let mut fields = BTreeSet::new();
    for message in result.messages.iter().take(SAMPLE).filter(|message| message.sent < end) {
        visit_body(message, &mut |field, number| {
            if first_sent.get(&number).is_none_or(|time| Some(*time) > message.sent) {
                fields.insert(field.to_owned());
            }
        });
    }
    fields
}

/// Calls `visit` with each integer in the body of a message, and the name of its field.
fn visit_body(message: &Message, visit: &mut dyn FnMut(&str, i64)) {
    visit_integers(&serde_json::from_str(&message.text).unwrap_or_default(), "", visit);
}

fn visit_integers(value: &Value, field: &str, visit: &mut dyn FnMut(&str, i64)) {
    match value {
        Value::Number(number) => {
            if let Some(integer) = number.as_i64() {
                visit(field, integer);
            }
        }
        Value::Array(elements) => {
            for element in elements {
                visit_integers(element, field, visit);
            }
        }
        Value::Object(fields) => {
            for (name, value) in fields {
                if name == "msg_id" || name == "in_reply_to" {
                    continue;
                }

                // A set is often a map with the values as its keys.
                if let Ok(integer) = name.parse() {
                    visit(field, integer);
                }
                visit_integers(value, name, visit);
            }
        }
        _ => {}
    }
}

/// Says how many messages the faults have dropped, if any.
fn losses(result: &RunResult) -> Option<String> {
    let lost: Vec<_> = result.messages.iter().filter(|message| message.lost.is_some()).collect();
    let first = lost.first()?;
    Some(format!(
        "the faults dropped {} of the messages, the first at {} {}",
        lost.len(),
        seconds(first.sent?),
        first.lost?
    ))
}
