//! The state of one node, and the diagnosis of a node that hangs.

use std::collections::VecDeque;
use std::time::Duration;

use checker::text::shortened;
use serde_json::Value;
use world::{Clock, Ticket};

use super::{Fatal, Instance, Streams};

/// Poll interval for hung nodes and oversized directories.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which a line on stdout may stay unfinished without growing.
const UNFINISHED_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Node {
    pub(super) process: Option<Running>,
    pub(super) is_paused: bool,
    /// The clock of its machine. It outlasts a restart.
    pub(super) clock: Clock,
    /// How it has ended by itself, for a reason that its disk has given it.
    pub(super) exit: Option<String>,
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
    pub(super) given: u64,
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
            return Some(unfinished(&self.streams.stdout));
        }

        let what = match self.setup.front() {
            Some(request) if self.stalls.setup >= setup_timeout => {
                let kind = request["type"].as_str()?;
                let why = if self.read < self.given {
                    "It has not read the request; read stdin line by line".to_owned()
                } else {
                    format!(
                        "It has read the request; reply with {kind}_ok and in_reply_to, and flush \
                         stdout after each message"
                    )
                };
                format!("has not answered {kind} in {} s. {why}", self.stalls.setup.as_secs())
            }
            None if self.stalls.input >= unread_timeout => format!(
                "has not read its input for {} s. Look for a deadlock, or a loop that waits for a \
                 reply which only it could read",
                self.stalls.input.as_secs()
            ),
            _ => return None,
        };
        Some(Fatal::Misbehaved("a node hangs", what))
    }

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

/// The error of a node that does not end a line.
pub(super) fn unfinished(line: &[u8]) -> Fatal {
    let shown = shortened(&String::from_utf8_lossy(&line[..line.len().min(1000)]), 200);
    let what = format!(
        "has printed an unterminated line:\n  {shown}\nEnd each message with a newline, and flush \
         stdout"
    );
    Fatal::Misbehaved("a wrong message", what)
}
