//! A trace as a space-time diagram: members are columns, time goes down, messages are arrows.
//!
//! ```text
//!      n1        n2        n3
//!  1   ┃─────────▶│         │     n2 gets a Prepare
//!  2   ┃          │         ┃     n3 becomes the writer: two thick lines are two writers
//! ```
//!
//! A line is thick while the member has the writer's role, in the colour of the epoch, and dashed
//! while it runs an election. A message that does not arrive in this trace has no arrow; the
//! caption of the step names it.

use ::report::drawing::{Anchor, Colour, Drawing, Line};
use kv_core::NodeId;
use textwrap::{Options, WordSplitter};

use crate::action::{Action, Event, Sync};
use crate::network::Envelope;
use crate::service::place;
use crate::show;
use crate::state::State;
use crate::trace::{Step, Trace, is_heartbeat};

const LEFT: f64 = 70.0;
const COLUMN: f64 = 190.0;
const TOP: f64 = 64.0;
const ROW: f64 = 54.0;
/// Width of the captions on the right.
const CAPTION_WIDTH: f64 = 600.0;
/// Maximum number of characters in a line of a caption.
const CAPTION_CHARS: usize = 92;
const LINE: f64 = 15.0;

/// What a diagram shows, for screen readers.
const DESCRIPTION: &str = "Steps of a trace";

/// Whether a text begins as a diagram does.
pub fn is_diagram(start: &str) -> bool {
    start.starts_with("<svg") && start.contains(DESCRIPTION)
}

/// Draws a trace as SVG.
pub fn draw(trace: &Trace) -> String {
    let captions: Vec<_> = (0..trace.steps.len()).map(|index| captions(trace, index)).collect();
    let rows = rows(trace, &captions);
    let mut diagram = Diagram { trace, captions, rows, drawing: Drawing::default() };

    // The marks of violations come first, so that everything else is drawn over them.
    for (index, step) in trace.steps.iter().enumerate() {
        if !step.broken.is_empty() {
            let top = diagram.rows[index + 1] - 20.0;
            let lines = diagram.captions[index].len() as f64;
            diagram.drawing.mark((top, top + ROW.max(lines * LINE + 20.0)));
        }
    }

    diagram.lifelines();
    for index in 0..trace.steps.len() {
        diagram.messages(index);
    }
    for (index, step) in trace.steps.iter().enumerate() {
        diagram.step(index, step);
    }

    let width = captions_x(trace.first.members.len()) + CAPTION_WIDTH;
    let size = (width, diagram.rows[trace.steps.len() + 1]);
    diagram.drawing.file(size, DESCRIPTION)
}

/// Vertical positions of the steps. Each has room for its caption and for the messages that follow
/// it at once.
fn rows(trace: &Trace, captions: &[Vec<(Colour, String)>]) -> Vec<f64> {
    let mut rows = vec![TOP, TOP + ROW];
    for (step, lines) in trace.steps.iter().zip(captions) {
        let above = rows.last().copied().unwrap_or(TOP);
        let at_once = step.followed.iter().filter_map(arriving).count();
        let lines = lines.len().max(at_once + 1) as f64;
        rows.push(above + ROW.max(lines * LINE + LINE));
    }
    rows
}

/// Horizontal position of a member's line.
fn x(node: NodeId) -> f64 {
    LEFT + place(node) as f64 * COLUMN
}

fn captions_x(members: usize) -> f64 {
    LEFT + members as f64 * COLUMN - 40.0
}

struct Diagram<'a> {
    trace: &'a Trace,
    /// Caption of each step, as lines with their colours.
    captions: Vec<Vec<(Colour, String)>>,
    /// Vertical position of each step: the first state at 0, and the end after the last step.
    rows: Vec<f64>,
    drawing: Drawing,
}

impl Diagram<'_> {
    /// Draws the members as lines, styled by their roles after each step.
    fn lifelines(&mut self) {
        let trace = self.trace;
        let states =
            std::iter::once(&trace.first).chain(trace.steps.iter().map(|step| &step.after));
        for (row, state) in states.enumerate() {
            let times = (self.rows[row], self.rows[row + 1]);
            for node in state.nodes() {
                let replica = &state.member(node).replica;
                let line = match (replica.role_of(), replica.sealing()) {
                    (Some(epoch), _) => Line::Writer(epoch.0),
                    (None, Some(epoch)) => Line::Elector(epoch.0),
                    (None, None) => Line::Plain,
                };
                self.drawing.line(x(node), times, line);
            }
        }

        for node in trace.first.nodes() {
            let name = (x(node), TOP - 34.0);
            self.drawing.name(name, &node.to_string());
            self.changes(0, node, None, &trace.first);
        }
    }

    /// Writes a member's role, log and commit offset beside its line, if they have changed.
    fn changes(&mut self, row: usize, node: NodeId, before: Option<&State>, state: &State) {
        let member = state.member(node);
        let log = |state: &State| show::log(state.member(node));
        let role = |state: &State| show::role(state.member(node));
        let committed = |state: &State| state.member(node).replica.committed();

        let mut words = Vec::new();
        if before.is_none_or(|before| role(before) != role(state)) {
            words.push(role(state));
        }
        if before.is_some_and(|before| log(before) != log(state)) {
            words.push(log(state));
        }
        if before.is_some_and(|before| committed(before) != committed(state)) {
            words.push(format!("committed {}", committed(state)));
        }

        if words.is_empty() {
            return;
        }

        let at = (x(node) + 9.0, self.rows[row] - 6.0);
        let epoch = member.replica.role_of();
        let colour = epoch.map_or(Colour::Text, |epoch| Colour::Epoch(epoch.0));
        let words = words.join(", ");
        self.drawing.label(at, Anchor::Start, colour, &words);
    }

    /// Draws the messages that arrive in a step.
    fn messages(&mut self, index: usize) {
        let trace = self.trace;
        let step = &trace.steps[index];
        let here = self.rows[index + 1];
        let followed = step.followed.iter().filter_map(arriving).enumerate();

        for (count, arriving) in followed.filter(|(_, arriving)| !is_heartbeat(arriving)) {
            let at = here + count as f64 * LINE;
            let from = match trace.sent_in(index, &arriving) {
                Some(sent) if sent < index => self.rows[sent + 1],
                _ => at,
            };
            self.arrow(&arriving, from, at + LINE);
        }

        if let Some(arriving) = step.action.event.arriving() {
            let from = trace.sent_in(index, &arriving).map_or(0, |sent| sent + 1);
            self.arrow(&arriving, self.rows[from], here);
        }
    }

    fn arrow(&mut self, envelope: &Envelope, from_y: f64, to_y: f64) {
        let from = x(envelope.from);
        let to = x(envelope.to);
        let end = to - 5.0 * (to - from).signum();
        let drawing = &mut self.drawing;
        drawing.arrow((from, from_y), (end, to_y), Colour::Muted, false);

        let near = |from: f64, to: f64| (from * 2.0 + to * 3.0) / 5.0;
        let at = (near(from, to), near(from_y, to_y).round() - 7.0);
        let words = show::short(&envelope.message.body);
        drawing.label(at, Anchor::Middle, Colour::Text, &words);
    }

    fn step(&mut self, index: usize, step: &Step) {
        let row = index + 1;
        let here = self.rows[row];
        let node = step.action.node;
        self.drawing.dot((x(node), here));

        if let Event::LoseSession { writer } = step.action.event {
            self.fault(writer, row, "session ends");
        }
        if step.action.event == Event::Crash || step.action.sync == Sync::Never {
            self.fault(node, row, "crash");
        }
        if matches!(step.action.event, Event::ReplaceDisk { .. }) {
            self.fault(node, row, "disk replaced");
        }

        for member in step.after.nodes() {
            self.changes(row, member, Some(&step.before), &step.after);
        }

        let number = (14.0, here + 4.0);
        let drawing = &mut self.drawing;
        drawing.text(number, Anchor::Start, Colour::Muted, &row.to_string());
        let x = captions_x(self.trace.first.members.len());
        let mut y = here + 4.0;
        for (colour, words) in &self.captions[index] {
            drawing.text((x, y), Anchor::Start, *colour, words);
            y += LINE;
        }
    }

    fn fault(&mut self, node: NodeId, row: usize, words: &str) {
        let x = x(node);
        let y = self.rows[row];
        self.drawing.cross((x, y));
        let at = (x + 11.0, y + 15.0);
        self.drawing.label(at, Anchor::Start, Colour::Violated, words);
    }
}

/// Caption of a step: the event, its results, changes of the shard record, lost messages, and
/// violated properties.
fn captions(trace: &Trace, index: usize) -> Vec<(Colour, String)> {
    let step = &trace.steps[index];
    let mut captions = vec![(Colour::Text, caption(step))];
    captions.extend(step.notes.iter().map(|note| (Colour::Text, note.clone())));

    let record = show::record(&step.after);
    if show::record(&step.before) != record {
        captions.push((Colour::Muted, format!("record: {record}")));
    }

    let lost: Vec<_> = step
        .sent
        .iter()
        .filter(|sent| !is_heartbeat(sent) && !arrives(trace, index, sent))
        .map(|sent| format!("{} to {}", show::short(&sent.message.body), sent.to))
        .collect();
    if !lost.is_empty() {
        captions.push((Colour::Muted, format!("does not arrive: {}", lost.join(", "))));
    }

    for (property, how) in &step.broken {
        captions.push((Colour::Violated, format!("VIOLATED: {} ({how})", property.name())));
    }

    let in_lines = |(colour, words): (Colour, String)| {
        wrapped(&words).into_iter().map(move |line| (colour, line))
    };
    captions.into_iter().flat_map(in_lines).collect()
}

/// Whether a message that was sent in a step, or a part of it, arrives in this one or later.
fn arrives(trace: &Trace, sent: usize, envelope: &Envelope) -> bool {
    trace.steps.iter().enumerate().skip(sent).any(|(index, step)| {
        let event = step.action.event.arriving().filter(|_| index > sent);
        let followed = step.followed.iter().filter_map(arriving);
        event.into_iter().chain(followed).any(|other| {
            is_alike(&other, envelope) && trace.sent_in(index, &other).unwrap_or(sent) <= sent
        })
    })
}

/// Describes the event, without the parts that the arrow already shows.
pub(crate) fn caption(step: &Step) -> String {
    let Some(Envelope { from, to, message }) = &step.action.event.arriving() else {
        return step.action.to_string();
    };
    format!("{to} receives {} from {from}", show::short(&message.body))
}

fn arriving(action: &Action) -> Option<Envelope> {
    action.event.arriving()
}

/// Whether two messages have the same link, epoch and kind.
fn is_alike(one: &Envelope, other: &Envelope) -> bool {
    let kind = |envelope: &Envelope| std::mem::discriminant(&envelope.message.body);
    one.link() == other.link() && kind(one) == kind(other)
}

/// Wraps a caption to lines that fit; the second and later ones are indented.
fn wrapped(words: &str) -> Vec<String> {
    // SVG drops ordinary spaces at the start of a line.
    let options = Options::new(CAPTION_CHARS)
        .subsequent_indent("\u{a0}\u{a0}\u{a0}")
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);
    textwrap::wrap(words, options).into_iter().map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_captions_are_wrapped() {
        let long = wrapped(&"word ".repeat(40));
        assert!(long.len() > 1);
        assert!(long.iter().all(|line| line.chars().count() <= CAPTION_CHARS));
        assert_eq!(wrapped("two words"), ["two words"]);
    }
}
