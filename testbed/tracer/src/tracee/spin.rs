//! Loops that wait by spinning.
//!
//! Computing takes no virtual time, so a thread that keeps asking whether something has happened
//! would stop the clock. Such a thread is made to wait.
//!
//! An event loop asks for its files in every *turn*, whether its tasks work or spin, and unless its
//! state repeats, nothing tells the two apart but that work ends. So turns take about their real
//! time at first, and ever longer if the loop never comes to rest.

use std::collections::VecDeque;
use std::time::Duration;

use crate::abi::{MICROSECOND, MILLISECOND};
use crate::clock::GRID;

/// Number of empty polls that a thread may make without a wait: at first, and once it has spun.
const POLLS_MAX: u32 = 20;
const POLLS_MAX_AFTER_SPIN: u32 = 4;

/// Number of queries that a thread may make without a wait: after a reset, and while it spins.
const QUERIES_MAX: u32 = 400;
const QUERIES_MAX_IN_SPIN: u32 = 8;

/// The time of a turn, the number of turns that take no longer, and the number of further ones
/// after which their time doubles.
const TURN: u64 = 10 * MICROSECOND;
const TURNS_AT_REAL_PACE: u64 = 100_000;
const TURNS_PER_DOUBLING: u64 = 2_000;

/// After this many doublings, a turn counts like any other poll.
const DOUBLINGS_MAX: u64 = 7;

/// A thread that has never waited for input, and finds some after many turns, has probably spun for
/// it. That counts as this many turns.
const TURNS_OF_FOUND_INPUT: u64 = 5_000;

/// The turns at which the states of a program are compared. Many periods divide their distance.
const COMPARED_TURNS: [u64; 2] = [1_000, 1_060];

/// A thread waits once its work adds up to this time.
const WORK_MAX: u64 = 2 * GRID;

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
    /// The real processor time that the thread of a test has used between those.
    pub(crate) computed: Duration,
    has_ever_waited: bool,
    /// Number of its turns since its last input or output.
    idle_turns: u64,
    /// Number of those in which it was idle, since it has last chosen to wait for files.
    turns: u64,
    has_ever_rested: bool,
    /// The hash of its program at the last of the [`COMPARED_TURNS`].
    state: Option<u64>,
    /// Whether its last rest has timed out. Many loops round that down, and spin for the remainder.
    pub(crate) has_timer_nearly_due: bool,
    /// The time of the work for which it has not waited yet.
    pub(crate) work: u64,
    paths: VecDeque<Vec<u8>>,
}

impl Spin {
    /// The thread has waited by itself, or has had input or output.
    pub(crate) fn reset(&mut self) {
        self.empty_polls = 0;
        self.queries = 0;
        self.waits = 0;
        self.computed = Duration::ZERO;
        self.idle_turns = 0;
    }

    /// The thread chooses to wait for files.
    pub(crate) fn rest(&mut self) {
        self.has_ever_rested = true;
        self.begin_loop();
    }

    /// Forgets the turns so far.
    pub(crate) fn begin_loop(&mut self) {
        self.turns = 0;
        self.has_timer_nearly_due = false;
    }

    /// A file has become ready during one of its turns.
    pub(crate) fn note_found_input(&mut self) {
        if !self.has_ever_rested && self.is_idle() {
            self.turns += TURNS_OF_FOUND_INPUT;
        }
    }

    /// Whether it has made more turns than it usually takes to handle an input.
    fn is_idle(&self) -> bool {
        self.idle_turns > POLLS_MAX.into()
    }

    pub(crate) fn wants_state(&self) -> bool {
        COMPARED_TURNS.contains(&self.idle_turns) && !self.is_slowed_down()
    }

    /// Takes a hash of its program. If that repeats, it spins for certain.
    pub(crate) fn note_state(&mut self, state: u64) {
        if self.state.replace(state) == Some(state) {
            self.turns = TURNS_AT_REAL_PACE + DOUBLINGS_MAX * TURNS_PER_DOUBLING;
        }
    }

    /// Whether its turns take longer than real ones.
    pub(crate) fn is_slowed_down(&self) -> bool {
        self.turns > TURNS_AT_REAL_PACE + TURNS_PER_DOUBLING
    }

    /// Counts a poll of files that found nothing.
    pub(crate) fn count_turn(&mut self, now: u64) -> Option<u64> {
        self.idle_turns += 1;
        let mut doublings = 0;
        if self.is_idle() {
            self.turns += 1;
            doublings = self.turns.saturating_sub(TURNS_AT_REAL_PACE) / TURNS_PER_DOUBLING;
        }

        if doublings >= DOUBLINGS_MAX || self.has_timer_nearly_due {
            let deadline = self.count_poll(now)?;
            if std::mem::take(&mut self.has_timer_nearly_due) {
                self.reset();
            }
            return Some(deadline);
        }

        // Turns move the clock, so the queries between them need not.
        self.queries = 0;
        self.work += TURN << doublings;
        self.pay_for_work(now)
    }

    /// The end of the wait for its work, once that is long enough for one.
    pub(crate) fn pay_for_work(&mut self, now: u64) -> Option<u64> {
        (self.work >= WORK_MAX).then(|| now + std::mem::take(&mut self.work) - GRID)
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

    /// Counts another poll that found nothing, or a yield.
    pub(crate) fn count_poll(&mut self, now: u64) -> Option<u64> {
        let allowed = if self.has_ever_waited { POLLS_MAX_AFTER_SPIN } else { POLLS_MAX };
        self.empty_polls += 1;
        (self.empty_polls > allowed).then(|| self.wait(now))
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
