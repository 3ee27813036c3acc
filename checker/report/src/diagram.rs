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
mod programs;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use self::layout::Layout;
use crate::{
    drawing::Drawing,
    findings::Finding,
    nodes::NodeLane,
    run::{Recorded, Run},
};
use checker::{
    history::{Access, EventKind},
    messages::{Message, Party},
    node_events::Transition,
};

/// Upper bound of the average width of a character, in pixels.
pub(crate) const CHARACTER: f64 = 7.0;

/// Maximum number of messages of one kind in a diagram.
const MESSAGES_MAX: usize = 24;
/// Text of a heartbeat.
const HEARTBEAT: &str = "Prepare";

/// Column of the diagram.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Column {
    Client(String),
    Node(u64),
    Service(String),
    Coordination,
}

impl From<&Party> for Column {
    fn from(party: &Party) -> Self {
        match party {
            Party::Node(node) => Self::Node(*node),
            Party::Service(name) => Self::Service(name.to_string()),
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
    is_evidence: bool,
}

impl Arrow {
    /// A message between nodes or services.
    fn of_message(message: &Message, text: String) -> Self {
        Self {
            from: (&message.from).into(),
            to: (&message.to).into(),
            start: message.sent.unwrap_or(0),
            end: message.received,
            text,
            is_evidence: false,
        }
    }

    /// A request or a reply of the evidence. Only its time at the client is known.
    fn of_evidence(from: &Column, to: &Column, at: u64, text: String) -> Self {
        Self {
            from: from.clone(),
            to: to.clone(),
            start: at,
            end: Some(at),
            text,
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
    if run.has_unknown_protocol {
        let arrows = programs::arrows(run, finding);
        if arrows.is_empty() {
            return None;
        }
        return Some(Layout::new(run, arrows).draw(lanes, 0));
    }

    let shard = finding.shard?;
    let evidence: Vec<&Recorded> = finding.operations(run).collect();
    let first = finding.steps.iter().map(|step| step.from).min()?;
    let last = evidence.iter().map(|operation| operation.end).max()?;

    let is_member = |node: &Party| {
        let lane = lanes.iter().find(|lane| Party::Node(lane.node) == *node);
        lane.is_none_or(|lane| lane.shard.is_none_or(|of| of == shard))
    };
    let all = run
        .messages
        .iter()
        .flatten()
        .filter(|message| is_member(&message.from) && is_member(&message.to));
    let mut arrows = messages(all, &evidence, first..=last);
    if arrows.is_empty() {
        return None;
    }

    arrows.extend(evidence.iter().flat_map(|operation| requests(operation)));
    arrows.extend(records(run, shard, first..=last));
    Some(Layout::new(run, arrows).draw(lanes, shard))
}

/// Selects the messages of the evidence's log entries, of elections and refusals, and the first
/// lost one of each link.
fn messages<'r>(
    all: impl Iterator<Item = &'r Message> + Clone,
    evidence: &[&Recorded],
    period: RangeInclusive<u64>,
) -> Vec<Arrow> {
    let meanwhile = all
        .filter_map(|message| Some((message.sent?, message)))
        .filter(|(sent, _)| period.contains(sent));

    // A member sends to several others at the same time.
    let mut chosen = BTreeMap::new();
    let mut choose = |(sent, message): (u64, &'r Message)| {
        chosen.insert((sent, &message.from, &message.to), message);
    };

    // Messages may be repeated. Of each kind, the first on a link is enough.
    for operation in evidence.iter().filter(|operation| operation.access != Access::Read) {
        let Some(version) = operation.last().version else {
            continue;
        };
        let mut kinds = BTreeSet::new();
        let of_entry = meanwhile.clone().filter(|(sent, message)| {
            let has_entry = message.epoch == version.epoch
                && message.entries.is_some_and(|(from, to)| (from..=to).contains(&version.offset));
            let kind = message.text.split(' ').next().unwrap_or_default();
            has_entry
                && (operation.start..=operation.end).contains(sent)
                && kinds.insert((&message.from, &message.to, kind))
        });
        of_entry.take(MESSAGES_MAX).for_each(&mut choose);
    }

    let mut known = BTreeSet::new();
    let of_elections = meanwhile.clone().filter(|(_, message)| {
        let content = (&message.from, &message.to, &message.text);
        let is_heartbeat = message.text == HEARTBEAT;
        message.entries.is_none() && !is_heartbeat && known.insert(content)
    });
    of_elections.take(MESSAGES_MAX).for_each(&mut choose);

    let mut links = BTreeSet::new();
    let lost = meanwhile.filter(|(_, message)| {
        message.received.is_none() && links.insert((&message.from, &message.to))
    });
    lost.take(MESSAGES_MAX).for_each(&mut choose);

    chosen
        .into_values()
        .map(|message| Arrow::of_message(message, message.text.to_string()))
        .collect()
}

/// The request of an operation, and its reply.
fn requests(operation: &Recorded) -> Vec<Arrow> {
    let Some(node) = operation.last().node else {
        return Vec::new();
    };
    let client = Column::Client(operation.client());
    let node = Column::Node(node);

    let function = &operation.invoke.f;
    let key = operation.key();
    let value = operation.value();
    let is_read = operation.access == Access::Read;
    let request = if value.is_empty() || is_read {
        format!("{function} {key}")
    } else {
        format!("{function} {key} = {value}")
    };
    let reply = match operation.outcome() {
        EventKind::Ok if is_read => format!("{key} = {value}"),
        outcome => outcome.to_string(),
    };

    vec![
        Arrow::of_evidence(&client, &node, operation.start, request),
        Arrow::of_evidence(&node, &client, operation.end, reply),
    ]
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
        arrows.push(Arrow { from, to, start: at, end: Some(at), text, is_evidence: false });
    }
    arrows
}
