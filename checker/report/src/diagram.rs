//! Space-time diagram of the messages around a violation: clients, members and coordination are
//! columns, time goes down.
//!
//! ```text
//!          client 1        n1         n2      coordination
//!  8.2 s      │            ║          ║◀──────────┤       n2 learns that it is the writer
//!  8.9 s      ├───────────▶║          ║           │       n1 still acts as the writer: two thick lines
//!             │            ╟────────✕ ║           │       a lost message
//! ```
//!
//! Times are not to scale: each message has its own row, and long gaps are marked.

mod layout;
mod sample;
mod selection;

use std::{collections::BTreeSet, ops::RangeInclusive};

use serde_json::Value;

use self::{layout::Layout, sample::Sample};
use crate::{
    claims::ClaimSource,
    drawing::Drawing,
    faults::faults,
    findings::Finding,
    nodes::NodeLane,
    run::{RecordedOperation, Run},
    traffic::fate,
};
use checker::{
    history::{Access, EventKind},
    messages::{Message, Party},
    node_events::Transition,
};

/// Upper bound of the average width of a character, in pixels.
pub(crate) const CHARACTER: f64 = 7.0;

/// Maximum numbers of operations, of failed ones at the end of a run, and of lines of stderr.
const OPERATIONS_MAX: usize = 8;
const UNANSWERED_MAX: usize = 2;
const NOTES_MAX: usize = 14;
/// Maximum number of changes of roles. The last ones are shown.
const CHANGES_MAX: usize = 4;
/// Maximum number of faults. The last ones are shown.
const FAULTS_MAX: usize = 6;

/// Nanoseconds at the end of a run that stand for a failure without an operation.
const ENDING_NS: u64 = 1_000_000_000;

/// Maximum delay of a held message whose arrival is drawn. A longer arrow would cross all others.
const LATE_MAX_NS: u64 = 5_000_000_000;

/// Nanoseconds before the first arrow from which faults are shown.
const LEAD_NS: u64 = 1_000_000_000;

/// Time in nanoseconds after a reply or an arrival that still belongs to it.
const AFTER_NS: u64 = 2_000_000;

/// Maximum number of characters of a label.
const LABEL_MAX: usize = 48;

/// Column of the diagram.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Column {
    Client(String),
    Node(u64),
    Service(String),
    Coordination,
    /// It has no line. Its notes are faults, and span the other columns.
    Nemesis,
}

impl From<&Party> for Column {
    fn from(party: &Party) -> Self {
        match party {
            Party::Node(node) => Self::Node(*node),
            Party::Service(name) => Self::Service(name.to_string()),
            Party::Client { .. } => Self::Client(party.to_string()),
        }
    }
}

/// Message, request, reply, or observation of the shard record. Within one column, it is a note.
struct Arrow {
    from: Column,
    to: Column,
    start: u64,
    /// `None` if it does not arrive.
    end: Option<u64>,
    text: String,
    /// What has dropped it or held it up.
    fate: Option<String>,
    /// When TCP has delivered it, if a fault has held it up.
    late_end: Option<u64>,
    is_evidence: bool,
}

impl Arrow {
    /// A message between nodes or services.
    fn of_message(run: &Run, message: &Message) -> Self {
        Self {
            from: (&message.from).into(),
            to: (&message.to).into(),
            start: message.sent.unwrap_or(0),
            end: message.received.filter(|_| message.lost.is_none()),
            text: words(&message.text),
            fate: fate(run, message).filter(|_| run.has_unknown_protocol),
            late_end: message.received.filter(|_| message.lost.is_some()),
            is_evidence: false,
        }
    }

    /// A note on the line of a node.
    fn note(node: u64, at: u64, text: &str) -> Self {
        let node = Column::Node(node);
        Self { is_evidence: false, ..Self::of_evidence(&node, &node, at, text) }
    }

    /// A request or a reply of the evidence. Only its time at the client is known.
    fn of_evidence(from: &Column, to: &Column, at: u64, text: &str) -> Self {
        Self {
            from: from.clone(),
            to: to.clone(),
            start: at,
            end: Some(at),
            text: text.to_owned(),
            fate: None,
            late_end: None,
            is_evidence: true,
        }
    }
}

/// Diagram of the messages around a violation, with its size.
pub(crate) struct Diagram {
    pub(crate) drawing: Drawing,
    pub(crate) size: (f64, f64),
}

/// Draws the messages around a violation. Returns `None` if the run has none there.
pub(crate) fn diagram(run: &Run, lanes: &[NodeLane], finding: &Finding) -> Option<Diagram> {
    let evidence: Vec<&RecordedOperation> = finding.operations(run).take(OPERATIONS_MAX).collect();
    if run.has_traffic() && evidence.is_empty() {
        return ending(run, lanes);
    }

    let first = finding.steps.iter().map(|step| step.from).min()?;
    let last = evidence.iter().map(|operation| operation.end).max()?;
    if run.has_traffic() {
        return of_traffic(run, lanes, &evidence, first..=last);
    }

    let is_member = |node: &Party| {
        let lane = lanes.iter().find(|lane| Party::Node(lane.node) == *node);
        lane.and_then(|lane| lane.shard).zip(finding.shard).is_none_or(|(own, shard)| own == shard)
    };
    let of_shard: Vec<&Message> = run
        .messages
        .as_ref()?
        .iter()
        .filter(|message| is_member(&message.from) && is_member(&message.to))
        .collect();

    let shard = finding.shard.unwrap_or(0);
    let mut arrows: Vec<Arrow> =
        evidence.iter().copied().flat_map(|operation| requests(operation, lanes)).collect();
    let first_message = arrows.len();
    arrows.extend(
        selection::select(&of_shard, &evidence, first..=last)
            .map(|message| Arrow::of_message(run, message)),
    );
    arrows.extend(records(run, shard, first..=last));
    if arrows.is_empty() {
        return None;
    }

    // Of a line and a message at the same time, the line usually comes first.
    let notes = notes(run, &arrows);
    arrows.splice(first_message..first_message, notes);
    if run.has_unknown_protocol {
        add_faults(run, &mut arrows);
    }
    Some(Layout::new(run, arrows).draw(lanes, shard))
}

/// Draws the rarest messages of a period, in nanoseconds. Returns `None` if it has none.
pub(crate) fn between(
    run: &Run,
    lanes: &[NodeLane],
    period: RangeInclusive<u64>,
) -> Option<Diagram> {
    of_traffic(run, lanes, &[], period)
}

/// Draws the last messages of a run, and the last requests if they have not succeeded.
pub(crate) fn ending(run: &Run, lanes: &[NodeLane]) -> Option<Diagram> {
    let last_message = run.messages.as_ref()?.last().and_then(|message| message.sent);
    let last = last_message.max(run.operations.last().map(|operation| operation.start))?;
    let period = last.saturating_sub(ENDING_NS)..=last;

    let last_operations = run.operations.iter().rev().take(UNANSWERED_MAX);
    let unanswered = Vec::from_iter(last_operations.filter(|operation| {
        operation.outcome() != EventKind::Ok && period.contains(&operation.end)
    }));
    of_traffic(run, lanes, &unanswered, period)
}

/// Draws some operations and the changes of roles in a period, with the traffic around them.
fn of_traffic(
    run: &Run,
    lanes: &[NodeLane],
    evidence: &[&RecordedOperation],
    period: RangeInclusive<u64>,
) -> Option<Diagram> {
    let mut sample = Sample::new(run.messages.as_ref()?);
    let mut arrows = Vec::new();

    // If nothing has succeeded, the question is what the nodes have done instead.
    if evidence.iter().all(|operation| operation.outcome() != EventKind::Ok) {
        sample.add_period(&period);
    }
    sample.add_losses(&period);
    sample.add_late(&period);
    for operation in evidence {
        sample.add_operation(operation);
        arrows.extend(requests(operation, lanes));
    }

    let changes = run.claims.iter().filter(|claim| {
        claim.source == ClaimSource::Log && claim.time > 0 && period.contains(&claim.time)
    });
    for claim in changes.rev().take(CHANGES_MAX) {
        sample.add_change(claim.node, claim.time);
        let text = if claim.leads { "claims to lead" } else { "steps down" };
        arrows.push(Arrow::note(claim.node, claim.time, text));
    }

    arrows.extend(sample.messages().map(|message| Arrow::of_message(run, message)));
    add_late_arrivals(&mut arrows);
    add_faults(run, &mut arrows);
    (!arrows.is_empty()).then(|| Layout::new(run, arrows).draw(lanes, 0))
}

/// Lets the messages that were held up arrive, unless that is after the end of the diagram.
fn add_late_arrivals(arrows: &mut [Arrow]) {
    let last = arrows.iter().map(|arrow| arrow.start).max().unwrap_or(0);
    for arrow in arrows {
        let latest = last.min(arrow.start.saturating_add(LATE_MAX_NS));
        if arrow.late_end.is_some_and(|end| end <= latest) {
            arrow.end = arrow.late_end;
            arrow.fate = None;
            arrow.text.insert_str(0, "held up: ");
        }
    }
}

/// Adds the last faults that begin between the arrows or just before them, or else the one before.
fn add_faults(run: &Run, arrows: &mut Vec<Arrow>) {
    let starts = arrows.iter().map(|arrow| arrow.start);
    let Some((first, last)) = starts.clone().min().zip(starts.max()) else { return };

    let mut faults = faults(run);
    faults.retain(|fault| fault.from <= last);
    let near = faults.iter().filter(|fault| fault.from >= first.saturating_sub(LEAD_NS)).count();

    // A fault comes before the message that it hits, although both have the same time.
    for fault in faults.iter().rev().take(near.clamp(1, FAULTS_MAX)) {
        let nemesis = &Column::Nemesis;
        arrows.insert(0, Arrow::of_evidence(nemesis, nemesis, fault.from, &fault.text));
    }
}

/// The request of an operation, and its reply.
fn requests(operation: &RecordedOperation, lanes: &[NodeLane]) -> Vec<Arrow> {
    let invoke = &operation.invoke;
    let last = operation.last();

    // Only a completion names the node.
    let node = match (last.node, lanes) {
        (Some(node), _) | (None, &[NodeLane { node, .. }]) => node,
        (None, _) => return Vec::new(),
    };

    let mut request = format!("{} {}", invoke.f, operation.key()).trim_end().to_owned();
    if !invoke.value.is_null() {
        let sign = if operation.access == Access::Write { " =" } else { "" };
        request += &format!("{sign} {}", invoke.value);
    }

    // A completion that only repeats its argument has no result, except that of an echo.
    let has_result = !last.value.is_null() && (last.value != invoke.value || &*last.f == "echo");
    let reply = match operation.outcome() {
        EventKind::Ok if operation.access == Access::Read => format!("ok: {}", operation.value()),
        EventKind::Ok if has_result => format!("ok: {}", last.value),
        outcome => last.error.clone().unwrap_or(outcome.to_string()),
    };

    let client = Column::Client(operation.client());
    let node = Column::Node(node);
    let request = Arrow::of_evidence(&client, &node, operation.start, &request);
    if operation.completion.is_none() {
        return vec![request];
    }

    let mut reply = Arrow::of_evidence(&node, &client, operation.end, &reply);
    if operation.outcome() == EventKind::Info {
        reply.end = None;
    }
    vec![request, reply]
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

    lines.into_iter().map(|line| Arrow::note(line.node, line.time, &line.text)).collect()
}

/// Elections, and the first time that each member observes a new writer.
fn records(run: &Run, shard: u32, period: RangeInclusive<u64>) -> Vec<Arrow> {
    let mut of_elector = BTreeSet::new();
    for event in &run.events {
        if let Some(Transition::Elected { epoch, .. }) = event.kind.node_event()
            && event.kind.shard() == Some(shard)
            && let Some(node) = event.node
        {
            of_elector.insert((node, *epoch));
        }
    }

    let mut known = BTreeSet::new();
    let mut arrows = Vec::new();
    for event in &run.events {
        let at = run.clock.of_node(event);
        if event.kind.shard() != Some(shard) || !period.contains(&at) {
            continue;
        }
        let (Some(id), Some(recorded)) = (event.node, event.kind.node_event()) else {
            continue;
        };

        let node = Column::Node(id);
        let (from, to, text) = match recorded {
            Transition::Elected { epoch, writer } => {
                let text = format!("publishes n{writer}, epoch {epoch}");
                (node, Column::Coordination, text)
            }
            Transition::ShardRecord(published) => {
                let Some(writer) = published.writer else {
                    continue;
                };
                // The elector knows what it has published.
                if of_elector.contains(&(id, published.epoch)) {
                    continue;
                }

                let text = format!("writer is n{writer}, epoch {}", published.epoch);
                if !known.insert((node.clone(), text.clone())) {
                    continue;
                }
                (Column::Coordination, node, text)
            }
            _ => continue,
        };
        arrows.push(Arrow {
            from,
            to,
            start: at,
            end: Some(at),
            text,
            fate: None,
            late_end: None,
            is_evidence: false,
        });
    }
    arrows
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
