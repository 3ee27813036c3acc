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

mod programs;

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    drawing::{Anchor, Colour, Drawing, Line, Point},
    findings::Finding,
    nodes::NodeLane,
    run::{Recorded, Run},
};
use checker::{
    history::{Access, EventKind},
    messages::{Message, Party},
    node_events::Transition,
};

const LEFT: f64 = 86.0;
const COLUMN: f64 = 168.0;
const TOP: f64 = 40.0;
const ROW: f64 = 19.0;
/// Upper bound of the average width of a character, in pixels.
pub(crate) const CHARACTER: f64 = 7.0;
/// Additional height of a gap.
const GAP: f64 = 28.0;
/// Minimum time that is marked as a gap between the messages of programs.
const GAP_MIN_NS: u64 = 50_000_000;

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

/// Diagram of the messages around a violation, with its size.
pub(crate) struct Diagram {
    pub(crate) drawing: Drawing,
    pub(crate) size: (f64, f64),
}

/// Draws the messages around a violation. Returns `None` if the run has none there.
pub(crate) fn diagram(run: &Run, lanes: &[NodeLane], finding: &Finding) -> Option<Diagram> {
    if run.has_unknown_protocol {
        let arrows = Some(programs::arrows(run, finding)).filter(|it| !it.is_empty())?;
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
    let mut arrows = messages(all, &evidence, (first, last));
    if arrows.is_empty() {
        return None;
    }
    arrows.extend(evidence.iter().flat_map(|operation| requests(operation)));
    arrows.extend(records(run, shard, (first, last)));
    Some(Layout::new(run, arrows).draw(lanes, shard))
}

/// Selects the messages of the evidence's log entries, of elections and refusals, and the first
/// lost one of each link.
fn messages<'r>(
    all: impl Iterator<Item = &'r Message> + Clone,
    evidence: &[&Recorded],
    (first, last): (u64, u64),
) -> Vec<Arrow> {
    let meanwhile = all.filter_map(|message| Some((message.sent?, message)));
    let meanwhile = meanwhile.filter(|(sent, _)| (first..=last).contains(sent));
    // A member sends to several others at the same time.
    let mut chosen = BTreeMap::new();
    let mut choose = |message: (u64, &'r Message)| {
        let (sent, message) = message;
        chosen.insert((sent, &message.from, &message.to), message);
    };
    for operation in evidence.iter().filter(|operation| operation.access != Access::Read) {
        let Some(version) = operation.last().version else {
            continue;
        };
        let mut kinds = BTreeSet::new();
        let of_entry = meanwhile.clone().filter(|(sent, message)| {
            let (from, to) = message.entries.unwrap_or((1, 0));
            let is_of = (from..=to).contains(&version.offset) && message.epoch == version.epoch;
            let kind = message.text.split(' ').next().unwrap_or_default();
            is_of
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
    let arrow = |((start, ..), message): ((u64, &Party, &Party), &Message)| Arrow {
        from: (&message.from).into(),
        to: (&message.to).into(),
        start,
        end: message.received,
        text: message.text.to_string(),
        is_evidence: false,
    };
    chosen.into_iter().map(arrow).collect()
}

/// The request of an operation, and its reply.
fn requests(operation: &Recorded) -> Vec<Arrow> {
    let Some(node) = operation.last().node else {
        return Vec::new();
    };
    let (client, node) = (Column::Client(operation.client()), Column::Node(node));
    let value = operation.value();
    let (key, function) = (operation.key(), &operation.invoke.f);
    let is_read = operation.access == Access::Read;
    let request = if value.is_empty() || is_read {
        format!("{function} {key}")
    } else {
        format!("{function} {key} = {value}")
    };
    let reply = match (operation.outcome(), is_read) {
        (EventKind::Ok, true) => format!("{key} = {value}"),
        (outcome, _) => outcome.to_string(),
    };
    let arrow = |from: &Column, to: &Column, at, text| Arrow {
        from: from.clone(),
        to: to.clone(),
        start: at,
        end: Some(at),
        text,
        is_evidence: true,
    };
    vec![
        arrow(&client, &node, operation.start, request),
        arrow(&node, &client, operation.end, reply),
    ]
}

/// Elections, and the first time that each member observes a new writer.
fn records(run: &Run, shard: u32, (first, last): (u64, u64)) -> Vec<Arrow> {
    let of_elector = run.events.iter().filter_map(|event| match event.kind.node_event()? {
        Transition::Elected { epoch, .. } if event.kind.shard() == Some(shard) => {
            Some((event.node?, *epoch))
        }
        _ => None,
    });
    let of_elector: BTreeSet<_> = of_elector.collect();
    let mut known = BTreeSet::new();
    let mut arrows = Vec::new();
    for event in &run.events {
        let at = run.clock.of_node(event);
        if event.kind.shard() != Some(shard) || !(first..=last).contains(&at) {
            continue;
        }
        let (Some(id), Some(recorded)) = (event.node, event.kind.node_event()) else {
            continue;
        };
        let (node, coordination) = (Column::Node(id), Column::Coordination);
        let (from, to, text) = match recorded {
            Transition::Elected { epoch, writer } => {
                let text = format!("publishes n{writer}, epoch {epoch}");
                (node, coordination, text)
            }
            Transition::ShardRecord(published) => {
                // The elector knows what it has published.
                let Some(writer) = published.writer else {
                    continue;
                };
                if of_elector.contains(&(id, published.epoch)) {
                    continue;
                }
                let text = format!("writer is n{writer}, epoch {}", published.epoch);
                if !known.insert((node.clone(), text.clone())) {
                    continue;
                }
                (coordination, node, text)
            }
            _ => continue,
        };
        arrows.push(Arrow { from, to, start: at, end: Some(at), text, is_evidence: false });
    }
    arrows
}

/// Shortens a label to about `room` pixels, so that it reaches neither the times nor the edge.
fn fitted(text: &str, room: f64) -> String {
    let length_max = (room / CHARACTER) as usize;
    if text.chars().count() <= length_max {
        return text.to_owned();
    }
    text.chars().take(length_max.saturating_sub(1)).chain(['…']).collect()
}

/// Positions on the time axis: each start and end of an arrow has its own.
struct Layout<'r> {
    run: &'r Run,
    columns: Vec<Column>,
    arrows: Vec<Arrow>,
    /// Vertical positions of the start and the end of each arrow.
    places: Vec<(f64, f64)>,
    /// Times in rising order, with their vertical positions.
    axis: Vec<(u64, f64)>,
    /// Vertical positions and lengths of long gaps.
    gaps: Vec<(f64, u64)>,
}

impl<'r> Layout<'r> {
    fn new(run: &'r Run, mut arrows: Vec<Arrow>) -> Self {
        arrows.sort_by_key(|arrow| arrow.start);
        let columns: BTreeSet<&Column> = arrows.iter().flat_map(|it| [&it.from, &it.to]).collect();
        let columns: Vec<Column> = columns.into_iter().cloned().collect();
        let mut ends: Vec<(u64, usize, bool)> = Vec::new();
        for (index, arrow) in arrows.iter().enumerate() {
            ends.push((arrow.start, index, false));
            ends.extend(arrow.end.filter(|_| arrow.from != arrow.to).map(|end| (end, index, true)));
        }
        ends.sort_unstable();
        let length = ends.last().map_or(0, |last| last.0) - ends.first().map_or(0, |first| first.0);
        let mut places = vec![(0.0, 0.0); arrows.len()];
        let (mut axis, mut gaps): (Vec<(u64, f64)>, _) = (Vec::new(), Vec::new());
        let mut y = TOP;
        for (time, index, is_end) in ends {
            let gap = time - axis.last().map_or(time, |(last, _)| *last);
            if gap > (length / 20).max(if run.has_unknown_protocol { GAP_MIN_NS } else { 0 }) {
                gaps.push((y + ROW, gap));
                y += GAP;
            }
            y += if is_end { ROW / 2.0 } else { ROW };
            if is_end {
                places[index].1 = y
            } else {
                places[index] = (y, y + ROW)
            }
            axis.push((time, y));
        }
        Self { run, columns, arrows, places, axis, gaps }
    }

    fn x(&self, column: &Column) -> f64 {
        let place = self.columns.iter().position(|known| known == column);
        LEFT + COLUMN / 2.0 + place.unwrap_or(0) as f64 * self.column_width()
    }

    /// Messages in JSON need more room.
    fn column_width(&self) -> f64 {
        if self.run.has_unknown_protocol {
            (1100.0 / self.columns.len() as f64).clamp(COLUMN, 2.0 * COLUMN)
        } else {
            COLUMN
        }
    }

    /// Vertical position of any time.
    fn y(&self, time: u64) -> f64 {
        let next = self.axis.partition_point(|(known, _)| *known < time);
        match (next.checked_sub(1).map(|last| self.axis[last]), self.axis.get(next)) {
            (None, _) => TOP - 6.0,
            (_, None) => self.height() - 4.0,
            (Some((from, top)), Some((to, bottom))) => {
                let share = (time - from) as f64 / (to - from).max(1) as f64;
                (top + (bottom - top) * share).round()
            }
        }
    }

    fn width(&self) -> f64 {
        let room_for_notes = if self.run.has_unknown_protocol { 1.5 * COLUMN } else { 0.0 };
        self.columns.last().map_or(LEFT, |it| self.x(it)) + COLUMN / 2.0 + room_for_notes
    }

    fn height(&self) -> f64 {
        let ends = self.places.iter().map(|(start, end)| start.max(*end));
        ends.fold(TOP, f64::max) + ROW
    }

    fn draw(&self, lanes: &[NodeLane], shard: u32) -> Diagram {
        let mut drawing = Drawing::default();
        for column in &self.columns {
            self.lifeline(&mut drawing, column, lanes, shard);
        }
        for (y, gap) in &self.gaps {
            drawing.gap((LEFT + COLUMN / 2.0 - 14.0, *y), &self.run.clock.gap_text(*gap));
        }
        for (arrow, place) in self.arrows.iter().zip(&self.places) {
            self.arrow(&mut drawing, arrow, *place);
        }
        self.times(&mut drawing);
        Diagram { drawing, size: (self.width(), self.height()) }
    }

    fn lifeline(&self, drawing: &mut Drawing, column: &Column, lanes: &[NodeLane], shard: u32) {
        let x = self.x(column);
        let name = match column {
            Column::Client(name) | Column::Service(name) => name.clone(),
            Column::Node(node) => format!("n{node}"),
            Column::Coordination => "coordination".to_owned(),
        };
        drawing.name((x, 18.0), &name);
        drawing.line(x, (TOP - 12.0, self.height()), Line::Plain);
        let lane = lanes.iter().find(|lane| *column == Column::Node(lane.node));
        let spans = lane.into_iter().flat_map(|lane| &lane.writer);
        for span in spans.filter(|span| span.shard == shard) {
            let times = (self.y(span.from), self.y(span.to));
            drawing.line(x, times, Line::Writer(span.epoch));
        }
        for (from, to) in lane.into_iter().flat_map(|lane| &lane.down) {
            drawing.line(x, (self.y(*from), self.y(*to)), Line::Down);
        }
    }

    fn arrow(&self, drawing: &mut Drawing, arrow: &Arrow, (start, end): (f64, f64)) {
        let (from, to) = (self.x(&arrow.from), self.x(&arrow.to));
        if arrow.from == arrow.to {
            drawing.dot((from, start - 6.0));
            return drawing.label(
                (from + 12.0, start - 2.0),
                Anchor::Start,
                Colour::Muted,
                &fitted(&arrow.text, self.width() - from - 12.0),
            );
        }
        let direction = (to - from).signum();
        let (from, to): (Point, Point) =
            ((from + 4.0 * direction, start), (to - 5.0 * direction, end));
        let (colour, text_colour) = if arrow.is_evidence {
            (Colour::Violated, Colour::Violated)
        } else {
            (Colour::Muted, Colour::Text)
        };
        drawing.arrow(from, to, colour, arrow.end.is_none());
        let x = from.0 + 8.0 * direction;
        let (anchor, room) = if direction > 0.0 {
            (Anchor::Start, self.width() - x)
        } else {
            (Anchor::End, x - LEFT)
        };
        drawing.label((x, start - 4.0), anchor, text_colour, &fitted(&arrow.text, room));
    }

    /// Times on the left, as far as there is room.
    fn times(&self, drawing: &mut Drawing) {
        let mut last = (0.0, String::new());
        for (time, y) in &self.axis {
            let text = self.run.clock.text(*time);
            if *y >= last.0 + ROW && last.1 != text {
                drawing.text((LEFT - 8.0, y + 4.0), Anchor::End, Colour::Muted, &text);
                last = (*y, text);
            }
        }
    }
}
