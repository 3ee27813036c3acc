//! The lines of a timeline: all that a run has recorded, in words and in order.

use std::collections::{BTreeMap, BTreeSet};

use checker::node_events::{Configuration, Transition};
use checker::text::{key_name, shortened};
use checker::{Event, EventKind, NodeEvent, NodeEventKind};

use super::CLOSE_NS;
use super::colour::LineKind;
use crate::cluster::messages::{LogLine, Message};
use crate::fault_event::FaultEvent;
use crate::run::result::RunResult;
use crate::workload::Function;
use crate::workload::script::level_name;

/// Maximum number of characters of an operation with its result.
const RESULT_MAX: usize = 240;

/// One line of the timeline.
pub(super) struct Line {
    /// Time since the workload began, in nanoseconds.
    pub(super) time: u64,
    /// Index of the event. Messages and lines on stderr have none.
    pub(super) index: Option<u64>,
    pub(super) is_evidence: bool,
    pub(super) kind: LineKind,
    pub(super) actor: String,
    pub(super) what: String,
}

/// The events of a run, with these messages and the lines on stderr between them.
pub(super) fn of_run(
    result: &RunResult,
    messages: &[Message],
    evidence: &BTreeSet<u64>,
) -> Vec<Line> {
    // The logs of servers would bury the events. The page has them.
    let stderr = result.printed.iter().filter(|line| line.source.is_none());
    let mut details: Vec<Line> =
        stderr.map(of_stderr).chain(messages.iter().map(of_message)).collect();
    details.sort_by_key(|line| line.time);

    let mut details = details.into_iter().peekable();
    let mut lines = Vec::new();
    for event in of_events(result, evidence) {
        while let Some(detail) = details.next_if(|detail| detail.time <= event.time) {
            lines.push(detail);
        }
        lines.push(event);
    }
    lines.extend(details);
    lines
}

/// The events of the clients and of the nodes, merged by their indexes.
fn of_events(result: &RunResult, evidence: &BTreeSet<u64>) -> Vec<Line> {
    let mut roles = Roles::default();
    let mut lines = Vec::new();

    let mut of_nodes = result.events.iter().peekable();
    for of_client in &result.history {
        let index = of_client.index.unwrap_or(0);
        while let Some(event) = of_nodes.next_if(|event| event.index < index) {
            lines.extend(roles.node(event, evidence.contains(&event.index)));
        }
        lines.push(roles.client(of_client, evidence.contains(&index)));
    }

    lines.extend(of_nodes.filter_map(|event| roles.node(event, evidence.contains(&event.index))));
    lines
}

fn of_stderr(printed: &LogLine) -> Line {
    Line {
        time: printed.time,
        index: None,
        is_evidence: false,
        kind: LineKind::Plain,
        actor: format!("n{} stderr", printed.node),
        what: printed.text.clone(),
    }
}

fn of_message(message: &Message) -> Line {
    let sent = message.sent.unwrap_or(0);
    let fate = match (message.lost, message.received) {
        (Some(loss), _) => format!("LOST {loss}: "),
        (None, Some(time)) if time > sent + CLOSE_NS => {
            format!("(delayed by {} ms) ", (time - sent) / 1_000_000)
        }
        _ => String::new(),
    };

    Line {
        time: sent,
        index: None,
        is_evidence: message.evidence,
        kind: LineKind::Plain,
        actor: format!("{} -> {}", message.from, message.to),
        what: fate + &message.text,
    }
}

/// Describes events in their order, and tracks the roles of the nodes along the way.
#[derive(Default)]
struct Roles {
    /// Shard of every node that has reported the writer role. Several nodes may have it at the same
    /// time.
    writers: BTreeMap<u64, u32>,
    /// Shard of which a node is a member.
    homes: BTreeMap<u64, u32>,
    /// Newest configuration of each shard in the timeline.
    published: BTreeMap<u32, Configuration>,
    /// Refusals in the timeline, by node. They repeat with every message of a deposed writer.
    stale: BTreeSet<(u64, String)>,
}

impl Roles {
    fn client(&self, event: &Event, is_evidence: bool) -> Line {
        let operation = operation(event);
        let at = event.node.map_or(String::new(), |node| format!(" at n{node}"));

        let what = match event.kind {
            EventKind::Invoke => format!("invokes: {operation}"),
            EventKind::Ok => {
                let result = match (&*event.f, &event.value) {
                    ("read", checker::Value::Null) => format!("{operation} -> nothing"),
                    ("read", value) => format!("{operation} -> {value}"),
                    _ => operation,
                };
                // A long value must not push the node out of the line.
                let result = shortened(&result, RESULT_MAX);
                let entry = event.version.map_or(String::new(), |version| {
                    format!(", entry {}.{}", version.epoch, version.offset)
                });
                let node =
                    event.node.map_or(String::new(), |node| format!(", by {}", self.role(node)));
                format!("ok: {result}{entry}{node}")
            }
            // A command that fails may well have had effects.
            EventKind::Fail if &*event.f == Function::RUN.name() => {
                format!("FAIL: {operation}{}", because(event))
            }
            EventKind::Fail => format!("FAIL: {operation}{at} did not happen{}", because(event)),
            EventKind::Info => format!("INFO: {operation}{at}, outcome unknown{}", because(event)),
        };

        let kind = match event.kind {
            EventKind::Invoke => LineKind::Background,
            EventKind::Ok => LineKind::Plain,
            EventKind::Fail | EventKind::Info => LineKind::Warning,
        };
        let actor = format!("client {}", event.session.unwrap_or(event.process));
        Line { time: event.time, index: event.index, is_evidence, kind, actor, what }
    }

    /// Name of a node, with its last known role.
    fn role(&self, node: u64) -> String {
        match (self.writers.get(&node), self.homes.get(&node)) {
            (Some(shard), _) => format!("n{node} (writer of {shard})"),
            (None, Some(shard)) => format!("n{node} (replica of {shard})"),
            (None, None) => format!("n{node}"),
        }
    }

    fn node(&mut self, event: &NodeEvent, is_evidence: bool) -> Option<Line> {
        let what = self.describe(event, is_evidence)?;
        let actor = match (event.kind.node_event(), event.node) {
            (Some(Transition::ShardRecord(_)), _) => "coordination".to_owned(),
            (_, Some(node)) => self.role(node),
            (_, None) => "nemesis".to_owned(),
        };
        let kind = match event.kind.node_event() {
            Some(Transition::Promoted { .. }) => LineKind::Success,
            Some(Transition::ShardRecord(_)) => LineKind::Milestone,
            None if event.kind.has_name("healed") => LineKind::Milestone,
            None if FaultEvent::of(event).is_some() => LineKind::Warning,
            _ => LineKind::Plain,
        };
        Some(Line { time: event.time, index: Some(event.index), is_evidence, kind, actor, what })
    }

    /// Returns the text of an event, and updates the known roles. Returns `None` for an event that
    /// is not worth a line.
    fn describe(&mut self, event: &NodeEvent, is_evidence: bool) -> Option<String> {
        let what = event.kind.sentence(is_evidence)?;
        let NodeEventKind::Node(recorded) = &event.kind else {
            return Some(what);
        };

        let shard = event.kind.shard().unwrap_or_default();
        let node = event.node?;
        match &recorded.event {
            Transition::ShardRecord(published) => {
                self.homes.extend(published.voters.iter().map(|voter| (*voter, shard)));

                let order = |known: &Configuration| (known.epoch, known.writer);
                let newest = self.published.get(&shard);
                if newest.is_some_and(|newest| order(newest) >= order(published)) {
                    return None; // Every member reports the same record.
                }
                self.published.insert(shard, published.clone());
            }
            Transition::Promoted { .. } => {
                self.writers.insert(node, shard);
            }
            Transition::Started | Transition::Demoted { .. } => {
                self.writers.remove(&node);
            }
            Transition::RefusedStale { .. } => {
                return self.stale.insert((node, what.clone())).then_some(what);
            }
            _ => {}
        }
        Some(what)
    }
}

/// An operation with its arguments. Those on registers have the words of a script.
fn operation(event: &Event) -> String {
    let value = if event.value.is_null() { String::new() } else { format!(" {}", event.value) };
    let level = event.level.map_or(String::new(), |level| format!(" ({})", level_name(level)));

    // Without the word "key", a number would look like a value.
    let key = event.key.as_deref().map(|key| {
        if key.starts_with(char::is_alphabetic) { key.to_owned() } else { key_name(key) }
    });

    match (&*event.f, key) {
        ("cas", Some(key)) if let Some((from, to)) = event.value.as_pair() => {
            format!("cas {key} from {from} to {to}")
        }
        ("read", Some(key)) => format!("get {key}{level}"),
        ("read", None) => format!("read{level}"),
        ("write", Some(key)) => format!("set {key} = {}", event.value),
        ("delete", Some(key)) => format!("delete {key}"),
        (function, Some(key)) => format!("{function} {key}{value}"),
        (function, None) => format!("{function}{value}"),
    }
}

/// The error of a completion in parentheses, if it has one.
fn because(event: &Event) -> String {
    event.error.as_ref().map_or(String::new(), |error| format!(" ({error})"))
}
