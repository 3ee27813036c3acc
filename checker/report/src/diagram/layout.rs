//! Places the columns and the arrows of a diagram, and draws them.

use std::collections::BTreeSet;

use super::{Arrow, CHARACTER, Column, Diagram, label};
use crate::{
    drawing::{Anchor, Colour, Drawing, LOST_AT, Line},
    nodes::NodeLane,
    run::Run,
};

// Lengths are in pixels.
const LEFT: f64 = 86.0;
const COLUMN: f64 = 168.0;
/// In the diagrams of programs: the width of a client, of all hosts, and the least of one host.
const CLIENT_COLUMN: f64 = 76.0;
const HOSTS: f64 = 480.0;
const HOST_COLUMN_MIN: f64 = 130.0;
const TOP: f64 = 40.0;
const ROW: f64 = 19.0;
/// Additional height of a lost message that says why.
const FATE: f64 = 32.0;
/// Additional height of a gap.
const GAP: f64 = 28.0;
/// Minimum time that is marked as a gap between the messages of programs.
const GAP_MIN_NS: u64 = 50_000_000;

/// The start or the end of an arrow. Moments are drawn in their order, from the top.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Moment {
    time: u64,
    arrow: usize,
    side: Side,
}

#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Side {
    Start,
    End,
}

/// Vertical positions of the two ends of an arrow.
#[derive(Clone, Copy, Default)]
struct Place {
    start: f64,
    end: f64,
}

/// A time with its vertical position.
#[derive(Clone, Copy)]
struct Tick {
    time: u64,
    y: f64,
}

/// A long time without a moment.
struct Gap {
    y: f64,
    duration: u64,
}

/// Positions on the time axis: each start and end of an arrow has its own.
pub(super) struct Layout<'r> {
    run: &'r Run,
    columns: Vec<Column>,
    arrows: Vec<Arrow>,
    /// One for each arrow.
    places: Vec<Place>,
    /// In the order of the times.
    axis: Vec<Tick>,
    gaps: Vec<Gap>,
}

impl<'r> Layout<'r> {
    pub(super) fn new(run: &'r Run, mut arrows: Vec<Arrow>) -> Self {
        arrows.sort_by_key(|arrow| arrow.start);
        let columns: BTreeSet<&Column> =
            arrows.iter().flat_map(|arrow| [&arrow.from, &arrow.to]).collect();
        let columns: Vec<Column> =
            columns.into_iter().filter(|column| **column != Column::Nemesis).cloned().collect();

        let moments = moments(&arrows);
        let first = moments.first().map_or(0, |moment| moment.time);
        let last = moments.last().map_or(0, |moment| moment.time);
        let gap_min = if run.has_unknown_protocol { GAP_MIN_NS } else { 0 };
        let gap_min = gap_min.max((last - first) / 20);

        let mut places = vec![Place::default(); arrows.len()];
        let mut axis: Vec<Tick> = Vec::new();
        let mut gaps = Vec::new();
        let mut y = TOP;
        for Moment { time, arrow, side } in moments {
            let duration = axis.last().map_or(0, |previous| time - previous.time);
            if duration > gap_min {
                gaps.push(Gap { y: y + ROW, duration });
                y += GAP;
            }

            // Only a start has a label, and needs a full row. A lost message keeps the end that it
            // gets there.
            match side {
                Side::Start => {
                    y += ROW;
                    places[arrow] = Place { start: y, end: y + ROW };
                }
                Side::End => {
                    y += ROW / 2.0;
                    places[arrow].end = y;
                }
            }
            axis.push(Tick { time, y });
            if arrows[arrow].fate.is_some() {
                y += FATE;
            } else if arrows[arrow].from == Column::Nemesis {
                y += ROW / 4.0;
            }
        }

        Self { run, columns, arrows, places, axis, gaps }
    }

    fn x(&self, column: &Column) -> f64 {
        let place = self.columns.iter().position(|known| known == column).unwrap_or(0);
        let gaps = self.columns[..=place].windows(2).map(|pair| self.distance(&pair[1]));
        self.first_x() + gaps.sum::<f64>()
    }

    fn first_x(&self) -> f64 {
        LEFT + if self.run.has_unknown_protocol { CLIENT_COLUMN } else { COLUMN } / 2.0
    }

    /// Distance of a column from the one before it. Clients send nothing to each other, so they
    /// leave the room to the long messages of programs.
    fn distance(&self, column: &Column) -> f64 {
        let is_client = |column: &Column| matches!(column, Column::Client(_));
        if !self.run.has_unknown_protocol {
            return COLUMN;
        }
        if is_client(column) {
            return CLIENT_COLUMN;
        }

        let hosts = self.columns.iter().filter(|column| !is_client(column)).count();
        (HOSTS / hosts as f64).clamp(HOST_COLUMN_MIN, 1.5 * COLUMN).round()
    }

    /// Vertical position of any time.
    fn y(&self, time: u64) -> f64 {
        let next = self.axis.partition_point(|tick| tick.time < time);
        match (next.checked_sub(1).map(|last| self.axis[last]), self.axis.get(next)) {
            (None, _) => TOP - 6.0,
            (_, None) => self.height() - 4.0,
            (Some(above), Some(below)) => {
                let share = (time - above.time) as f64 / (below.time - above.time).max(1) as f64;
                (above.y + (below.y - above.y) * share).round()
            }
        }
    }

    fn width(&self) -> f64 {
        let room_for_notes = if self.run.has_unknown_protocol { COLUMN / 2.0 } else { 0.0 };
        self.columns.last().map_or(LEFT, |column| self.x(column)) + COLUMN / 2.0 + room_for_notes
    }

    fn height(&self) -> f64 {
        self.places.iter().map(|place| place.start.max(place.end)).fold(TOP, f64::max) + ROW
    }

    pub(super) fn draw(&self, lanes: &[NodeLane], shard: u32) -> Diagram {
        let mut drawing = Drawing::default();
        for column in &self.columns {
            self.lifeline(&mut drawing, column, lanes, shard);
        }
        for &Gap { y, duration } in &self.gaps {
            drawing.gap((self.first_x() - 14.0, y), &self.run.clock.gap_text(duration));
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
            Column::Nemesis => return,
        };
        drawing.name((x, 18.0), &name);
        drawing.line(x, (TOP - 12.0, self.height()), Line::Plain);

        let Some(lane) = lanes.iter().find(|lane| *column == Column::Node(lane.node)) else {
            return;
        };
        for span in lane.writer.iter().filter(|span| span.shard == shard || lane.is_program) {
            let times = (self.y(span.from), self.y(span.to));
            let colour = if span.epoch == 0 { lane.node } else { span.epoch };
            drawing.line(x, times, Line::Writer(colour));
        }
        for (from, to) in &lane.down {
            drawing.line(x, (self.y(*from), self.y(*to)), Line::Down);
        }
    }

    fn arrow(&self, drawing: &mut Drawing, arrow: &Arrow, Place { start, end }: Place) {
        if arrow.from == Column::Nemesis {
            let shown = fitted(&arrow.text, self.width() - LEFT);
            drawing.band((LEFT, start - ROW + 2.0), ROW - 2.0);
            let at = (LEFT + 6.0, start - 4.0);
            return drawing.shortened_label(at, Anchor::Start, Colour::Text, &shown, &arrow.text);
        }

        let from = self.x(&arrow.from);
        let to = self.x(&arrow.to);
        if arrow.from == arrow.to {
            drawing.dot((from, start - 6.0));
            let note = fitted(&label(&arrow.text), self.width() - from - 12.0);
            drawing.label((from + 12.0, start - 2.0), Anchor::Start, Colour::Muted, &note);
            return;
        }

        // Both ends stay clear of the thick line of a writer.
        let direction = (to - from).signum();
        let tail = from + 4.0 * direction;
        let tip = to - 5.0 * direction;
        let colour = if arrow.is_evidence { Colour::Violated } else { Colour::Muted };
        drawing.arrow((tail, start), (tip, end), colour, arrow.end.is_none());

        let x = tail + 8.0 * direction;
        let text_colour = if arrow.is_evidence { Colour::Violated } else { Colour::Text };
        let (anchor, room) = if direction > 0.0 {
            (Anchor::Start, self.width() - x)
        } else {
            (Anchor::End, x - LEFT)
        };
        let shown = fitted(&label(&arrow.text), room);
        drawing.shortened_label((x, start - 4.0), anchor, text_colour, &shown, &arrow.text);

        if let Some(fate) = &arrow.fate {
            let cross = (tail + (tip - tail) * LOST_AT).round();
            drawing.label((cross, end + 12.0), Anchor::Middle, Colour::Violated, fate);
        }
    }

    /// Times on the left, as far as there is room.
    fn times(&self, drawing: &mut Drawing) {
        let mut last_y = 0.0;
        let mut last_text = String::new();
        for &Tick { time, y } in &self.axis {
            let text = self.run.clock.text(time);
            if y >= last_y + ROW && text != last_text {
                drawing.text((LEFT - 8.0, y + 4.0), Anchor::End, Colour::Muted, &text);
                last_y = y;
                last_text = text;
            }
        }
    }
}

/// The starts and ends of all arrows, in order. A note and a lost message have no end.
fn moments(arrows: &[Arrow]) -> Vec<Moment> {
    let mut moments = Vec::new();
    for (index, arrow) in arrows.iter().enumerate() {
        moments.push(Moment { time: arrow.start, arrow: index, side: Side::Start });
        if arrow.from != arrow.to
            && let Some(time) = arrow.end
        {
            moments.push(Moment { time, arrow: index, side: Side::End });
        }
    }
    moments.sort_unstable();
    moments
}

/// Shortens a label to about `room` pixels, so that it reaches neither the times nor the edge.
fn fitted(text: &str, room: f64) -> String {
    let length_max = (room / CHARACTER) as usize;
    if text.chars().count() <= length_max {
        return text.to_owned();
    }
    text.chars().take(length_max.saturating_sub(1)).chain(['…']).collect()
}
