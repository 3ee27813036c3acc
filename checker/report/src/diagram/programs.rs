//! The arrows of a diagram for nodes that communicate over stdin and stdout. Their protocol is
//! unknown, so messages are selected by their nodes and times, unless the runner has marked some.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Arrow, Column, MESSAGES_MAX};
use crate::{
    findings::Finding,
    run::{Recorded, Run},
};
use checker::{history::EventKind, messages::Message};

/// Maximum numbers of operations, of messages for each, of lost messages, and of lines of stderr.
const OPERATIONS_MAX: usize = 6;
const EACH_MAX: usize = 6;
const LOST_MAX: usize = 4;
const NOTES_MAX: usize = 14;

/// Time in nanoseconds after a reply or an arrival that still belongs to it.
const AFTER_NS: u64 = 2_000_000;

/// Maximum number of characters of a label.
const LABEL_MAX: usize = 48;

/// The requests and replies of a finding, and the messages and lines of stderr around them.
pub(super) fn arrows(run: &Run, finding: &Finding) -> Vec<Arrow> {
    let operations: Vec<(&Recorded, u64)> = finding
        .operations(run)
        .filter_map(|operation| Some((operation, operation.last().node?)))
        .take(OPERATIONS_MAX)
        .collect();
    let mut arrows: Vec<Arrow> = operations.iter().flat_map(requests).collect();
    let first_message = arrows.len();
    for message in messages(run, &operations) {
        arrows.push(Arrow::of_message(message, label(&words(&message.text))));
    }

    // Of a line and a message at the same time, the line usually comes first.
    let notes = notes(run, &arrows);
    arrows.splice(first_message..first_message, notes);
    arrows
}

/// The lines that nodes have printed when one of the arrows left or reached them.
fn notes(run: &Run, arrows: &[Arrow]) -> Vec<Arrow> {
    let mut moments = Vec::new();
    for arrow in arrows {
        moments.push((arrow.from.clone(), arrow.start));
        if let Some(end) = arrow.end {
            moments.push((arrow.to.clone(), end));
        }
    }

    let times: Vec<u64> = moments.iter().map(|(_, time)| *time).collect();
    let lines = run.printed_near(&times, NOTES_MAX, |line| {
        let is_at = |(at, time): &(Column, u64)| {
            *at == Column::Node(line.node) && time.abs_diff(line.time) <= AFTER_NS
        };
        // The line of a server begins with a date and a level, which would fill the label.
        line.source.is_none() && moments.iter().any(is_at)
    });

    lines
        .into_iter()
        .map(|line| Arrow {
            from: Column::Node(line.node),
            to: Column::Node(line.node),
            start: line.time,
            end: Some(line.time),
            text: label(&line.text),
            is_evidence: false,
        })
        .collect()
}

/// The marked messages, if they follow the first operation. Otherwise those of each operation's
/// node while it ran, and the first lost one of some links.
fn messages<'r>(
    run: &'r Run,
    operations: &[(&Recorded, u64)],
) -> impl Iterator<Item = &'r Message> + use<'r> {
    // Some are still on their way when the run ends.
    let all = || {
        run.messages
            .iter()
            .flatten()
            .filter(|message| message.received.is_some() || message.lost.is_some())
            .enumerate()
    };
    let first = operations.iter().map(|(operation, _)| operation.start).min();
    let last = operations.iter().map(|(operation, _)| operation.end).max();
    let meanwhile = || all().filter(|(_, message)| first <= message.sent && message.sent <= last);

    let mut chosen: BTreeMap<usize, &Message> =
        meanwhile().filter(|(_, message)| message.evidence).take(MESSAGES_MAX).collect();
    if !chosen.is_empty() {
        return chosen.into_values();
    }

    for (operation, node) in operations {
        let during = operation.start..=operation.end.saturating_add(AFTER_NS);
        let of_operation = all().filter(|(_, message)| {
            message.involves(*node) && message.sent.is_some_and(|sent| during.contains(&sent))
        });
        chosen.extend(of_operation.take(EACH_MAX));
    }

    let mut links = BTreeSet::new();
    let lost = meanwhile().filter(|(_, message)| {
        let is_near = operations.iter().any(|(_, node)| message.involves(*node));
        message.lost.is_some() && is_near && links.insert((&message.from, &message.to))
    });
    chosen.extend(lost.take(LOST_MAX));
    chosen.into_values()
}

/// The request of an operation, and its reply.
fn requests(&(operation, node): &(&Recorded, u64)) -> [Arrow; 2] {
    let invoke = &operation.invoke;
    let last = operation.last();
    let key = invoke.key.as_ref().map_or(String::new(), |key| format!(" key {key}"));
    let argument =
        if invoke.value.is_null() { String::new() } else { format!(" {}", invoke.value) };

    let reply = match operation.outcome() {
        // A completion that only repeats its argument has no result, except that of an echo.
        EventKind::Ok
            if last.value.is_null() || (last.value == invoke.value && &*last.f != "echo") =>
        {
            "ok".to_owned()
        }
        EventKind::Ok => format!("ok: {}", last.value),
        _ => last.error.clone().unwrap_or_default(),
    };

    let client = Column::Client(operation.client());
    let node = Column::Node(node);
    let request = format!("{}{key}{argument}", invoke.f);
    let request = Arrow::of_evidence(&client, &node, operation.start, label(&request));
    let mut reply = Arrow::of_evidence(&node, &client, operation.end, label(&reply));
    if operation.outcome() == EventKind::Info {
        reply.end = None;
    }
    [request, reply]
}

/// The body of a message without its punctuation and its ids: `gossip message=17`.
fn words(body: &str) -> String {
    let Ok(Value::Object(fields)) = serde_json::from_str(body) else { return body.to_owned() };

    let mut words = fields.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
    let is_shown = |name: &str| !["type", "msg_id", "in_reply_to"].contains(&name);
    for (name, value) in fields.iter().filter(|(name, _)| is_shown(name)) {
        words += &format!(" {name}={value}");
    }
    words
}

fn label(text: &str) -> String {
    match text.char_indices().nth(LABEL_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
