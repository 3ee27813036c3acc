//! The router's end of the pipes of one node, and the diagnosis of a node that hangs.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::Value;

use super::fatal::Fatal;

/// Poll interval for hung nodes and oversized directories.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which a line on stdout may stay unfinished without growing.
const UNFINISHED_MAX: Duration = Duration::from_secs(2);

/// A node from its start to its end.
#[derive(Default)]
pub(super) struct Port {
    /// The requests that set it up and have no reply yet. The first has been sent.
    pub(super) setup: VecDeque<Value>,
    /// Whether it has got a signal that ends it.
    pub(super) may_end: bool,
    pub(super) is_paused: bool,
    /// Whether it has sent something to another node, so that it may wait for an answer.
    pub(super) has_spoken: bool,
    /// The line of each stream that has no end yet.
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
    /// Input that waits until it is set up.
    pub(super) held: Vec<u8>,
    /// Number of bytes that it was given.
    pub(super) given: u64,
    /// Number of messages that have arrived for it.
    pub(super) delivered: u64,
    /// The time until which its messages have used up its rate.
    pub(super) sent_until: Duration,
    pub(super) stalls: Stalls,
    /// Number of bytes that it had read at the last poll.
    read: u64,
    /// Length of its unfinished line at the last poll.
    unfinished: usize,
}

/// The times for which a node has made no progress.
#[derive(Default)]
pub(super) struct Stalls {
    /// It has not answered the open request of its setup.
    pub(super) setup: Duration,
    /// It has had input, and has read none of it.
    input: Duration,
    /// It has neither finished nor continued a line on stdout.
    line: Duration,
}

impl Port {
    pub(super) fn new(setup: VecDeque<Value>) -> Self {
        Self { setup, ..Self::default() }
    }

    /// Finds out whether a node with so many unread bytes hangs. Each call counts as one
    /// [`WATCH_INTERVAL`].
    pub(super) fn check_for_hang(
        &mut self,
        unread: u64,
        setup_timeout: Duration,
        unread_timeout: Duration,
    ) -> Option<Fatal> {
        self.measure_stalls(unread);
        if self.may_end {
            return None;
        }
        if self.stalls.line >= UNFINISHED_MAX {
            return Some(Fatal::unterminated(&self.stdout));
        }

        match self.setup.front() {
            Some(request) if self.stalls.setup >= setup_timeout => {
                let request = request["type"].as_str()?.to_owned();
                let seconds = self.stalls.setup.as_secs();
                if self.read < self.given {
                    Some(Fatal::SetupUnread { request, seconds })
                } else {
                    Some(Fatal::SetupUnanswered { request, seconds })
                }
            }
            None if self.stalls.input >= unread_timeout => {
                Some(Fatal::InputUnread { seconds: self.stalls.input.as_secs() })
            }
            _ => None,
        }
    }

    /// Extends each stall that has gone on since the last poll, and resets the others.
    fn measure_stalls(&mut self, unread: u64) {
        let read = self.given.saturating_sub(unread);
        let line = &self.stdout;

        let extend = |stall: &mut Duration, goes_on: bool| {
            *stall = if goes_on { *stall + WATCH_INTERVAL } else { Duration::ZERO };
        };
        let has_begun_line = !line.trim_ascii().is_empty();
        extend(&mut self.stalls.setup, !self.setup.is_empty());
        extend(&mut self.stalls.input, read < self.given && read == self.read);
        extend(&mut self.stalls.line, has_begun_line && line.len() == self.unfinished);

        self.read = read;
        self.unfinished = line.len();
    }
}
