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

pub(super) fn arrows(run: &Run, finding: &Finding) -> Vec<Arrow> {
    let operations = finding.operations(run).filter_map(|it| Some((it, it.last().node?)));
    let operations: Vec<(&Recorded, u64)> = operations.take(OPERATIONS_MAX).collect();
    let mut arrows: Vec<Arrow> = operations.iter().flat_map(requests).collect();
    let arrow = |message: &Message| Arrow {
        from: (&message.from).into(),
        to: (&message.to).into(),
        start: message.sent.unwrap_or(0),
        end: message.received,
        text: label(&words(&message.text)),
        is_evidence: false,
    };
    arrows.extend(messages(run, &operations).map(arrow));

    let ends = arrows.iter().flat_map(|it| [(&it.from, Some(it.start)), (&it.to, it.end)]);
    let moments: Vec<(Column, u64)> =
        ends.filter_map(|(at, time)| Some((at.clone(), time?))).collect();
    let times: Vec<u64> = moments.iter().map(|it| it.1).collect();
    let lines = run.printed_near(&times, NOTES_MAX, |line| {
        let is_at = |(at, time): &(Column, u64)| {
            *at == Column::Node(line.node) && time.abs_diff(line.time) <= AFTER_NS
        };
        // The line of a server begins with a date and a level, which would fill the label.
        line.source.is_none() && moments.iter().any(is_at)
    });
    // Of a line and a message at the same time, the line usually comes first.
    let first = 2 * operations.len();
    arrows.splice(
        first..first,
        lines.into_iter().map(|line| Arrow {
            from: Column::Node(line.node),
            to: Column::Node(line.node),
            start: line.time,
            end: Some(line.time),
            text: label(&line.text),
            is_evidence: false,
        }),
    );
    arrows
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
            .filter(|it| it.received.is_some() || it.lost.is_some())
            .enumerate()
    };
    let first = operations.iter().map(|it| it.0.start).min();
    let last = operations.iter().map(|it| it.0.end).max();
    let meanwhile = || all().filter(|(_, it)| first <= it.sent && it.sent <= last);
    let mut chosen: BTreeMap<usize, &Message> =
        meanwhile().filter(|(_, it)| it.evidence).take(MESSAGES_MAX).collect();
    if chosen.is_empty() {
        for (operation, node) in operations {
            let during = operation.start..=operation.end.saturating_add(AFTER_NS);
            let is_its =
                |it: &Message| it.involves(*node) && it.sent.is_some_and(|it| during.contains(&it));
            chosen.extend(all().filter(|(_, it)| is_its(it)).take(EACH_MAX));
        }
        let mut links = BTreeSet::new();
        let lost = meanwhile().filter(|(_, it)| {
            let is_near = operations.iter().any(|(_, node)| it.involves(*node));
            it.lost.is_some() && is_near && links.insert((&it.from, &it.to))
        });
        chosen.extend(lost.take(LOST_MAX));
    }
    chosen.into_values()
}

/// The request of an operation, and its reply.
fn requests(&(operation, node): &(&Recorded, u64)) -> [Arrow; 2] {
    let (client, node) = (Column::Client(operation.client()), Column::Node(node));
    let (invoke, last) = (&operation.invoke, operation.last());
    let key = invoke.key.as_ref().map_or(String::new(), |key| format!(" key {key}"));
    let argument =
        if invoke.value.is_null() { String::new() } else { format!(" {}", invoke.value) };
    let reply = match operation.outcome() {
        EventKind::Ok
            if last.value.is_null() || (last.value == invoke.value && &*last.f != "echo") =>
        {
            "ok".to_owned()
        }
        EventKind::Ok => format!("ok: {}", last.value),
        _ => last.error.clone().unwrap_or_default(),
    };
    let arrow = |from: &Column, to: &Column, start, text: &str| Arrow {
        from: from.clone(),
        to: to.clone(),
        start,
        end: Some(start),
        text: label(text),
        is_evidence: true,
    };
    let request = arrow(&client, &node, operation.start, &format!("{}{key}{argument}", invoke.f));
    let mut reply = arrow(&node, &client, operation.end, &reply);
    reply.end = reply.end.filter(|_| operation.outcome() != EventKind::Info);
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
