//! The record of what the nodes send and print. Its size is bounded.

use std::time::Duration;

use checker::text::shortened;
use testbed::cluster::Endpoint;
use testbed::cluster::messages::{LogLine, Loss, Message};
use testbed::run::result::{RunResult, Traffic};
use testbed::units::nanoseconds;

use super::network::Packet;
use crate::host::excerpt::last_lines_of;
use crate::host::printed::Lines;

/// Number of messages that are recorded.
const MESSAGES_MAX: usize = 300_000;
/// Once all bodies together have this many bytes, further ones are cut to this many characters.
const BODY_BYTES_MAX: usize = 48 << 20;
const CUT_BODY_CHARS: usize = 60;

/// Number of lines at the end of a node's stderr that are searched for a crash.
const SEARCHED_LINES_MAX: usize = 2000;

/// The messages between servers, and the lines on stderr.
#[derive(Default)]
pub(super) struct Transcript {
    /// The time at which the workload began. Recorded times are relative to there.
    pub(super) origin: Option<Duration>,
    messages: Vec<Message>,
    sent: u64,
    body_bytes: usize,
    printed: Lines,
}

impl Transcript {
    /// Nanoseconds since the workload began. Until then, it is 0.
    pub(super) fn time(&self, now: Duration) -> u64 {
        nanoseconds(now.saturating_sub(self.origin.unwrap_or(now)))
    }

    /// Records a message between servers. Returns its index, unless it is left out.
    pub(super) fn send(&mut self, packet: &Packet, now: Duration) -> Option<usize> {
        let from = packet.from.party()?;
        let to = packet.dest.party()?;
        if self.messages.len() >= MESSAGES_MAX {
            return None;
        }

        let body = &*packet.body;
        self.body_bytes += body.len();
        let text = if self.body_bytes > BODY_BYTES_MAX {
            shortened(body, CUT_BODY_CHARS)
        } else {
            body.to_owned()
        };

        self.messages.push(Message {
            sent: Some(self.time(now)),
            from,
            to,
            text: text.into(),
            ..Message::default()
        });
        Some(self.messages.len() - 1)
    }

    /// Counts a message for the statistics.
    pub(super) fn count(&mut self) {
        self.sent += 1;
    }

    /// Records the arrival of the message for which [`send`](Self::send) has returned this index.
    pub(super) fn receive(&mut self, index: Option<usize>, now: Duration) {
        let time = self.time(now);
        if let Some(message) = self.message(index) {
            message.received = Some(time);
        }
    }

    /// Records its loss instead.
    pub(super) fn lose(&mut self, index: Option<usize>, loss: Loss) {
        if let Some(message) = self.message(index) {
            message.lost = Some(loss);
        }
    }

    fn message(&mut self, index: Option<usize>) -> Option<&mut Message> {
        self.messages.get_mut(index?)
    }

    /// Records a line of a node's stderr.
    pub(super) fn print(&mut self, node: u64, text: String, now: Duration) {
        let line = LogLine { time: self.time(now), node, text, ..LogLine::default() };
        self.printed.push(Endpoint::Node(node), line);
    }

    /// The last lines of a node, as the end of a message. Empty if it has printed none.
    pub(super) fn last_lines(&self, node: u64) -> String {
        let lines: Vec<_> = self.printed.of(Endpoint::Node(node)).map(|line| &*line.text).collect();
        if lines.is_empty() {
            return String::new();
        }

        let searched = &lines[lines.len().saturating_sub(SEARCHED_LINES_MAX)..];
        last_lines_of("stderr", &searched.join("\n"))
    }

    /// Moves the record into the result of a run, with a log for each node.
    pub(super) fn finish(self, result: &mut RunResult) {
        let is_complete = self.messages.len() < MESSAGES_MAX && self.body_bytes <= BODY_BYTES_MAX;
        result.traffic = Some(Traffic { sent: self.sent, is_complete });
        result.messages = self.messages;

        for node in self.printed.hosts() {
            let log = self
                .printed
                .of(node)
                .map(|line| format!("{:.6} {}\n", line.time as f64 / 1e9, line.text));
            result.artifacts.insert(format!("logs/{node}.log"), log.collect::<String>().into());
        }
        result.printed = self.printed.merged();
    }
}
