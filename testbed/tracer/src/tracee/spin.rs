//! Loops that wait by spinning.
//!
//! Computing takes no virtual time, so a thread that keeps asking whether something has happened
//! would stop the clock. Such a thread is made to wait.

use std::collections::VecDeque;
use std::ops::Range;

use crate::abi::MILLISECOND;
use crate::clock::GRID;

/// Number of empty polls that a thread may make without a wait: at first, and once it has spun.
const POLLS_MAX: u32 = 20;
const POLLS_MAX_AFTER_SPIN: u32 = 4;

/// Number of queries that a thread may make without a wait: after a reset, and while it spins.
const QUERIES_MAX: u32 = 400;
const QUERIES_MAX_IN_SPIN: u32 = 8;

/// An event loop also polls between the slices of a long computation, so it gets this many polls
/// for each of these waits in a row. The earlier ones end a spin for a timer that is nearly due.
const POLLS_PER_WAIT_AT_WORK: u32 = 10;
const WAITS_AT_WORK: Range<u64> = 2..100;

/// Number of the latest paths of a thread that do not count as new.
const PATHS_KEPT: usize = 8;

/// Counts the calls with which a thread has only asked. Each count returns a deadline if the thread
/// must wait.
#[derive(Default)]
pub(crate) struct Spin {
    empty_polls: u32,
    queries: u32,
    /// Number of forced waits in a row.
    pub(crate) waits: u64,
    has_ever_waited: bool,
    /// Whether it has ever chosen to wait for files.
    pub(crate) is_event_loop: bool,
    paths: VecDeque<Vec<u8>>,
}

impl Spin {
    /// The thread has waited by itself, or has had input or output.
    pub(crate) fn reset(&mut self) {
        self.empty_polls = 0;
        self.queries = 0;
        self.waits = 0;
    }

    /// The thread names a file. One that goes from file to file is at work, even if it yields in
    /// between, as the workers of Erlang do.
    pub(crate) fn note_path(&mut self, path: &[u8]) {
        if !self.paths.iter().any(|known| known == path) {
            self.paths.truncate(PATHS_KEPT - 1);
            self.paths.push_front(path.to_vec());
            self.reset();
        }
    }

    /// Counts a poll that found nothing, or a yield.
    pub(crate) fn count_poll(&mut self, now: u64, is_of_files: bool) -> Option<u64> {
        let allowed = if self.has_ever_waited { POLLS_MAX_AFTER_SPIN } else { POLLS_MAX };
        self.empty_polls += 1;

        let is_at_work = is_of_files && self.is_event_loop && WAITS_AT_WORK.contains(&self.waits);
        let is_due = !is_at_work || self.empty_polls.is_multiple_of(POLLS_PER_WAIT_AT_WORK);
        (self.empty_polls > allowed && is_due).then(|| self.wait(now))
    }

    /// Counts a call that useful work makes often, too: a read of the clock, or a poll that finds a
    /// file writable.
    pub(crate) fn count_query(&mut self, now: u64) -> Option<u64> {
        let allowed = if self.waits > 0 { QUERIES_MAX_IN_SPIN } else { QUERIES_MAX };
        self.queries += 1;
        (self.queries > allowed).then(|| self.wait(now))
    }

    /// The waits grow from 1 to 10 milliseconds.
    fn wait(&mut self, now: u64) -> u64 {
        self.waits += 1;
        self.queries = 0;
        self.has_ever_waited = true;

        // A wait ends at the first point of the grid after its deadline.
        now + self.waits.div_ceil(2).min(10) * MILLISECOND - GRID
    }
}
