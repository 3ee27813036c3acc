//! The timeline of programs: the operations and the faults, and between them each message and each
//! line on stderr.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use checker::text::shortened;
use checker::{Event, EventKind, NodeEvent, NodeEventKind};

use super::{Selection, TimelineWriter, because};
use crate::cluster::messages::Message;
use crate::run::result::RunResult;

/// Time in nanoseconds around a selected operation in which messages and stderr are included.
const CLOSE_NS: u64 = 5_000_000;

/// Maximum number of characters of a line.
const TEXT_MAX: usize = 300;

/// One line of the timeline.
struct Line {
    /// Time since the workload began, in nanoseconds.
    time: u64,
    /// Index of the event. Messages and lines on stderr have none.
    index: Option<u64>,
    is_shown: bool,
    actor: String,
    what: String,
}

impl TimelineWriter {
    pub(super) fn body_of_programs(&mut self, result: &RunResult) -> std::fmt::Result {
        for Line { time, index, is_shown, actor, what } in lines(result, &self.selection) {
            if !is_shown {
                self.left_out += 1;
                continue;
            }

            self.gap()?;
            let is_evidence = index.is_some_and(|index| self.evidence.contains(&index));
            let mark = if is_evidence { ">>" } else { "  " };
            let seconds = time as f64 / 1e9;
            let what = shortened(&what, TEXT_MAX);
            writeln!(self.text, "{mark} {seconds:>8.4}s  {actor:<14} {what}")?;
        }
        self.gap()
    }
}

/// All lines of a run, in the order of their times.
fn lines(result: &RunResult, selection: &Selection) -> Vec<Line> {
    let mut lines = Vec::new();
    for event in &result.history {
        let index = event.index.unwrap_or(0);
        lines.push(Line {
            time: event.time,
            index: Some(index),
            is_shown: selection.contains(index),
            actor: format!("client {}", event.session.unwrap_or(0)),
            what: describe_operation(event),
        });
    }

    // A line without an index cannot be selected, so it is shown with the operations close to it.
    let times: BTreeSet<u64> =
        lines.iter().filter(|line| line.is_shown).map(|line| line.time).collect();
    let is_close = |time: u64| {
        matches!(selection, Selection::All)
            || times.range(time.saturating_sub(CLOSE_NS)..=time + CLOSE_NS).next().is_some()
    };

    lines.extend(result.printed.iter().map(|printed| Line {
        time: printed.time,
        index: None,
        is_shown: is_close(printed.time),
        actor: format!("n{} stderr", printed.node),
        what: printed.text.clone(),
    }));

    for message in &result.messages {
        let sent = message.sent.unwrap_or(0);
        lines.push(Line {
            time: sent,
            index: None,
            is_shown: message.evidence || is_close(sent),
            actor: format!("{} -> {}", message.from, message.to),
            what: fate(message, sent) + &message.text,
        });
    }

    for event in &result.events {
        let Some(what) = describe_event(event) else { continue };
        lines.push(Line {
            time: event.time,
            index: Some(event.index),
            is_shown: selection.contains(event.index),
            actor: event.node.map_or("nemesis".to_owned(), |node| format!("n{node}")),
            what,
        });
    }

    lines.sort_by_key(|line| (line.time, line.index));
    lines
}

/// A remark before a message that was lost or delayed.
fn fate(message: &Message, sent: u64) -> String {
    match (message.lost, message.received) {
        (Some(loss), _) => format!("LOST {loss}: "),
        (None, Some(time)) if time > sent + CLOSE_NS => {
            format!("(delayed by {} ms) ", (time - sent) / 1_000_000)
        }
        _ => String::new(),
    }
}

fn describe_operation(event: &Event) -> String {
    let key = event.key.as_ref().map_or(String::new(), |key| format!(" key {key}"));
    let value = if event.value.is_null() { String::new() } else { format!(" {}", event.value) };
    let call = format!("{}{key}{value}", event.f);
    let node = event.node.unwrap_or(0);

    match event.kind {
        EventKind::Invoke => format!("invokes: {call}"),
        EventKind::Ok => format!("ok from n{node}: {call}"),
        EventKind::Fail => format!("FAIL: {call} at n{node}{}", because(event)),
        EventKind::Info => format!("INFO: {call} at n{node}, outcome unknown{}", because(event)),
    }
}

fn describe_event(event: &NodeEvent) -> Option<String> {
    match &event.kind {
        NodeEventKind::Other { kind, .. } if event.node.is_some() && kind != "disk_loss" => {
            Some(event.kind.to_string().replace(kind, &kind.to_uppercase()))
        }
        kind => kind.sentence(false),
    }
}
