//! The record of what the nodes send and print. Its size is bounded.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use checker::text::shortened;
use testbed::cluster::messages::{Message, Printed};
use testbed::run::result::{RunResult, Traffic};
use testbed::units::nanoseconds;

use super::network::Address;
use crate::real::process::last_lines;

/// Number of messages that are recorded. Their bodies are cut once they have this many bytes.
const MESSAGES_MAX: usize = 300_000;
const BODY_BYTES_MAX: usize = 48 << 20;
const CUT_BODY_CHARS: usize = 60;

/// Bytes of stderr that are kept of all nodes together, the newest. Each line counts for some more.
const STDERR_BYTES_MAX: usize = 32 << 20;
const LINE_OVERHEAD: usize = 100;

#[derive(Default)]
pub(super) struct Transcript {
    /// The time at which the workload began. Recorded times are relative to there.
    pub(super) origin: Option<Duration>,
    messages: Vec<Message>,
    sent: u64,
    body_bytes: usize,
    /// The lines of each node with their numbers, and their bytes.
    printed: BTreeMap<u64, (VecDeque<(u64, Printed)>, usize)>,
    lines: u64,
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
        let (time, share) = (self.time(now), STDERR_BYTES_MAX / self.printed.len().max(1));
        let (lines, bytes) = self.printed.entry(node).or_default();
        (*bytes, self.lines) = (*bytes + text.len() + LINE_OVERHEAD, self.lines + 1);
        lines.push_back((self.lines, Printed { time, node, text, ..Printed::default() }));
        while *bytes > share
            && let Some((_, oldest)) = lines.pop_front()
        {
            *bytes -= oldest.text.len() + LINE_OVERHEAD;
        }
    }

    /// The last lines of a node, as the end of a message. Empty if it has printed none.
    pub(super) fn last_lines(&self, node: u64) -> String {
        let Some((lines, _)) = self.printed.get(&node) else { return String::new() };
        let last = lines.range(lines.len().saturating_sub(2000)..).map(|(_, line)| &*line.text);
        last_lines(&last.collect::<Vec<_>>().join("\n")).replacen("; its log", "\nits stderr", 1)
    }

    /// Moves the record into the result of a run, with a log for each node.
    pub(super) fn finish(self, result: &mut RunResult) {
        let is_complete = self.messages.len() < MESSAGES_MAX && self.body_bytes <= BODY_BYTES_MAX;
        result.traffic = Some(Traffic { sent: self.sent, is_complete });
        result.messages = self.messages;
        let mut all = Vec::new();
        for (node, (lines, _)) in self.printed {
            let log =
                lines.iter().map(|(_, it)| format!("{:.6} {}\n", it.time as f64 / 1e9, it.text));
            result.artifacts.insert(format!("logs/n{node}.log"), log.collect::<String>().into());
            all.extend(lines);
        }
        all.sort_by_key(|(number, _)| *number);
        result.printed = all.into_iter().map(|(_, line)| line).collect();
    }
}
