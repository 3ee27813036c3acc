//! Lets time pass for a thread that measures its own work.
//!
//! Computing takes no virtual time, and two reads of the clock are a nanosecond apart. A loop that
//! doubles its work until that takes a microsecond would thus never end. All that is the same in
//! every run of such a loop is a *streak*: reads of the clock without another call between them. So
//! the reads move apart as a streak grows, and they must do so early, since the work doubles.
//!
//! The tracer sees only the read that follows each [`Loan`] to the vDSO. Short loans show a streak
//! sooner, and cost more stops. Programs calibrate at their start, so a young thread gets those.
//!
//! No streak is early enough for a loop that extrapolates from its first nanosecond. .NET has one,
//! so its reads are always far apart. So are those of a test, which may expect that two timestamps
//! differ although they have only microseconds.

use std::collections::BTreeSet;

use crate::abi::MILLISECOND;
use crate::clock::{BLOCK, Clock, Loan, Stride};

/// The reads in a loan: usually, for a young thread, where a streak may begin, and in a long one.
/// All are even, so that the stops fall on the start and on the end of a measurement in turn.
const LOAN_USUAL: u64 = 32;
const LOAN_YOUNG: u64 = 8;
const LOAN_SHORT: u64 = 4;
const LOAN_LONG: u64 = BLOCK - 2;

/// A thread is young until its streaks add up to this many reads.
const YOUNG_MAX: u64 = 200;

/// Length of a streak from which its reads are microseconds apart.
const WIDE_FROM: u64 = 10;

/// Lengths of a streak at which a young thread pauses, with the pause. They serve loops that need
/// one or ten milliseconds.
const PAUSES: [(u64, u64); 4] =
    [(25, 2 * MILLISECOND), (30, 2 * MILLISECOND), (35, 11 * MILLISECOND), (40, 11 * MILLISECOND)];

/// How a thread reads the clock.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Source {
    /// With a system call, which the vDSO makes when its loan is used up.
    Call,
    /// With `rdtsc`, which stops each time.
    Counter,
}

/// A thread's reads of the clock.
#[derive(Default)]
pub(crate) struct ClockReads {
    /// The reads of its present streak, and of all of them. A call stands for a short loan, too.
    streak: u64,
    total: u64,
    /// The stack pointers at the stops of that streak, while the thread is young.
    stacks: BTreeSet<u64>,
    /// The read that was its last stop, if that was one.
    last: Option<Source>,
    /// Whether a short loan follows its last read, to see if a streak begins.
    pub(super) is_probing: bool,
    pub(super) is_always_wide: bool,
}

impl ClockReads {
    /// Those of a thread that this one creates.
    pub(crate) fn inherited(&self) -> Self {
        Self { is_always_wide: self.is_always_wide, ..Self::default() }
    }

    /// Notes that the thread loads the library with this file name.
    pub(crate) fn on_library(&mut self, name: &str) {
        self.is_always_wide |= name == "libcoreclr.so";
    }

    /// Reads the time of the machine for the thread, which has this stack pointer.
    pub(crate) fn read(&mut self, clock: &mut Clock, source: Source, stack: u64) -> u64 {
        let reads = if source == Source::Call { LOAN_SHORT + 1 } else { 1 };
        self.is_probing = self.streak == 0 && !self.is_probing;
        self.streak += reads;
        self.total += reads;
        self.last = Some(source);
        if self.is_young() {
            self.stacks.insert(stack);
        }
        clock.read(self.stride(self.streak))
    }

    /// The deadline until which the thread pauses after that read, if any.
    pub(crate) fn pause(&self, clock: &Clock) -> Option<u64> {
        // A measurement reads at its start and at its end. Other work reads in many places.
        let may_calibrate = self.is_young() && self.stacks.len() <= 2;
        match PAUSES.iter().find(|(streak, _)| *streak == self.streak) {
            Some(&(_, pause)) if may_calibrate => clock.after(pause),
            // The reads must not run far ahead of the timers, and of other machines.
            _ => clock.after(0).filter(|seen| *seen > clock.now() + MILLISECOND),
        }
    }

    /// Notes that the thread resumes. Returns the loan for its vDSO, should that need a new one.
    pub(crate) fn resume(&mut self, is_spinning: bool) -> Loan {
        let last = self.last.take();
        if last.is_none() {
            self.streak = 0;
            self.stacks.clear();
        }

        // A thread that uses `rdtsc` would waste the time of a wide loan at each read.
        let streak = if last == Some(Source::Call) { self.streak } else { 0 };
        let reads = match streak {
            WIDE_FROM.. if self.is_young() => LOAN_SHORT,
            WIDE_FROM.. => LOAN_LONG,
            1.. if self.is_probing => LOAN_SHORT,
            _ if self.is_young() => LOAN_YOUNG,
            _ => LOAN_USUAL,
        };

        // The waits of a spin move the time. Reads that run ahead would only end it early.
        Loan { reads, stride: self.stride(if is_spinning { 0 } else { streak }) }
    }

    fn is_young(&self) -> bool {
        self.total < YOUNG_MAX
    }

    fn stride(&self, streak: u64) -> Stride {
        if self.is_always_wide || streak >= WIDE_FROM { Stride::Wide } else { Stride::Narrow }
    }
}
