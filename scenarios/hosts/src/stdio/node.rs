//! The state of one node, and the diagnosis of a node that hangs.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::Value;
use world::{Clock, Ticket};

use super::{Fatal, Instance, Streams};

/// Poll interval for hung nodes and oversized directories.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which a line on stdout may stay unfinished without growing.
const UNFINISHED_MAX: Duration = Duration::from_secs(2);

/// A node, across its restarts.
#[derive(Default)]
pub(super) struct Node {
    /// `None` while it is down.
    pub(super) process: Option<Running>,
    pub(super) is_paused: bool,
    /// The clock of its machine. It outlasts a restart.
    pub(super) clock: Clock,
    /// How it has ended by itself, for a reason that its disk has given it.
    pub(super) exit: Option<String>,
}

impl Node {
    pub(super) fn is_down(&self) -> bool {
        self.process.is_none()
    }

    /// Whether it runs, and has replied to all requests of its setup.
    pub(super) fn is_set_up(&self) -> bool {
        self.process.as_ref().is_some_and(|running| running.setup.is_empty())
    }

    /// Whether it was asked to stop, and still runs.
    pub(super) fn is_stopping(&self) -> bool {
        self.process.as_ref().is_some_and(|running| running.may_end)
    }

    /// Asks it to stop, if it runs.
    pub(super) fn terminate(&mut self) {
        if let Some(running) = &mut self.process {
            running.may_end = true;
            running.instance.terminate();
        }
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
        if let Some(running) = &mut self.process {
            running.instance.set_paused(is_paused);
        }
    }
}

/// A node from its start to its end.
pub(super) struct Running {
    pub(super) instance: Box<dyn Instance>,
    /// The requests that set it up and have no reply yet. The first has been sent.
    pub(super) setup: VecDeque<Value>,
    /// Whether it was asked to stop.
    pub(super) may_end: bool,
    /// Whether it has sent something to another node, so that it may wait for an answer.
    pub(super) has_spoken: bool,
    pub(super) streams: Streams,
    /// Input that waits until it is set up.
    pub(super) held: Vec<u8>,
    /// Its entry in the queue, if it has one.
    pub(super) turn: Option<Ticket>,
    /// Number of bytes that it was given.
    given: u64,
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

impl Running {
    pub(super) fn new(instance: Box<dyn Instance>, setup: VecDeque<Value>) -> Self {
        Self {
            instance,
            setup,
            may_end: false,
            has_spoken: false,
            streams: Streams::default(),
            held: Vec::new(),
            turn: None,
            given: 0,
            sent_until: Duration::ZERO,
            stalls: Stalls::default(),
            read: 0,
            unfinished: 0,
        }
    }

    /// Appends to its stdin.
    pub(super) fn give(&mut self, input: &[u8]) {
        self.given += input.len() as u64;
        self.streams.stdin.extend(input);
    }

    /// Finds out whether it hangs. Each call counts as one [`WATCH_INTERVAL`].
    pub(super) fn check_for_hang(
        &mut self,
        setup_timeout: Duration,
        unread_timeout: Duration,
    ) -> Option<Fatal> {
        self.measure_stalls();
        if self.may_end {
            return None;
        }
        if self.stalls.line >= UNFINISHED_MAX {
            return Some(Fatal::unterminated(&self.streams.stdout));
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
    fn measure_stalls(&mut self) {
        let unread = self.streams.stdin.len() as u64 + self.instance.unread();
        let read = self.given.saturating_sub(unread);
        let line = &self.streams.stdout;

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
