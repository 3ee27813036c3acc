//! The record of what the nodes send and print. Its size is bounded.

use std::time::Duration;

use checker::text::shortened;
use testbed::cluster::Endpoint;
use testbed::cluster::messages::{Message, Printed};
use testbed::run::result::{RunResult, Traffic};
use testbed::units::nanoseconds;

use super::network::Address;
use crate::host::printed::Lines;
use crate::real::process::last_lines;

/// Number of messages that are recorded. Their bodies are cut once they have this many bytes.
const MESSAGES_MAX: usize = 300_000;
const BODY_BYTES_MAX: usize = 48 << 20;
const CUT_BODY_CHARS: usize = 60;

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
    pub(super) fn time(&self, now: Duration) -> u64 {
        nanoseconds(now.saturating_sub(self.origin.unwrap_or(now)))
    }

    /// Records a message between servers. Returns its index, unless it is left out.
    pub(super) fn send(
        &mut self,
        (from, to): (Address, Address),
        body: &str,
        now: Duration,
    ) -> Option<usize> {
        let (from, to) = (from.party()?, to.party()?);
        if self.messages.len() >= MESSAGES_MAX {
            return None;
        }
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

    pub(super) fn message(&mut self, index: Option<usize>) -> Option<&mut Message> {
        self.messages.get_mut(index?)
    }

    pub(super) fn print(&mut self, node: u64, text: String, now: Duration) {
        let line = Printed { time: self.time(now), node, text, ..Printed::default() };
        self.printed.push(Endpoint::Node(node), line);
    }

    /// The last lines of a node, as the end of a message. Empty if it has printed none.
    pub(super) fn last_lines(&self, node: u64) -> String {
        let lines: Vec<_> = self.printed.of(Endpoint::Node(node)).map(|line| &*line.text).collect();
        if lines.is_empty() {
            return String::new();
        }
        last_lines(&lines[lines.len().saturating_sub(2000)..].join("\n")).replacen(
            "; its log",
            "\nits stderr",
            1,
        )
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
