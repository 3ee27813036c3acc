//! The clock of a machine, as its programs read it. All times are nanoseconds.
//!
//! Each read of the clock returns some nanoseconds more than the last, and waits end on a coarser
//! grid. So further reads, as for a line of a log, do not move later events. Only a thread that
//! does nothing but read the clock gets a wider [`Stride`].
//!
//! The time of a machine never jumps, and all deadlines are given in it. Each clock of a program is
//! that time plus an origin. A step of the wall clock moves its origin, and the deadlines that were
//! set on it.

use nix::libc;
use nix::unistd::Pid;

use crate::abi::{MICROSECOND, SECOND};

/// What the monotonic clock shows at time zero, in nanoseconds.
pub const UPTIME: u64 = 1000 * SECOND;

/// Waits end at multiples of this.
pub(crate) const GRID: u64 = 100 * MICROSECOND;

/// The vDSO counts the time up until it would reach a multiple of this.
pub(crate) const BLOCK: u64 = 64;

/// A wait that is longer than ten years has no end.
pub(crate) const WAIT_MAX: u64 = 10 * 365 * 86_400 * SECOND;

/// Whether the clock with this id follows the steps of the wall clock.
pub(crate) fn is_wall(clock: libc::clockid_t) -> bool {
    matches!(
        clock,
        libc::CLOCK_REALTIME
            | libc::CLOCK_REALTIME_COARSE
            | libc::CLOCK_REALTIME_ALARM
            | libc::CLOCK_TAI
    )
}

/// Whether the clock with this id counts the processor time of a process or a thread.
pub(crate) fn is_cpu(clock: libc::clockid_t) -> bool {
    matches!(clock, ..0 | libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID)
}

/// The time at which a wait with this deadline ends.
pub(crate) fn due(deadline: u64) -> u64 {
    (deadline / GRID + 1) * GRID
}

/// The nanoseconds from one read of the clock to the next. Both are 1 modulo [`BLOCK`], so the last
/// bits of the time also count the reads.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Stride {
    Narrow = 1,
    /// Just over four microseconds, the longest measurement of .NET.
    Wide = 64 * BLOCK as isize + 1,
}

/// Reads of the clock that the vDSO answers without a stop. They are fewer than [`BLOCK`].
#[derive(Clone, Copy)]
pub(crate) struct Loan {
    pub(crate) reads: u64,
    pub(crate) stride: Stride,
}

/// The process whose vDSO has a [`Loan`].
struct Borrower {
    process: Pid,
    /// The time at which the loan begins. The tracer does not know how much of it is used.
    first: u64,
}

/// The time of a machine, and how far its programs have counted it up by reading it.
#[derive(Default)]
pub(crate) struct Clock {
    now: u64,
    /// The latest time that a program may have read.
    seen: u64,
    /// The same for reads with a wide stride.
    seen_wide: u64,
    /// Who has the loan that ends at `seen`.
    borrower: Option<Borrower>,
    /// The sum of the steps of the wall clock. The first leads from 1970 to the date of the run.
    wall_offset: i64,
}

impl Clock {
    pub(crate) fn set(&mut self, now: u64) {
        self.now = self.now.max(now);
        self.seen = self.seen.max(now);

        // The rest of a wide loan could show a time before the present. A message would then seem
        // to arrive before another machine has sent it.
        self.borrower.take_if(|borrower| borrower.first < now);
    }

    pub(crate) fn pass(&mut self, length: u64) {
        self.set(self.now + length);
    }

    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// What the wall clock would have shown at time zero, as it is set now.
    pub(crate) fn wall_origin(&self) -> u64 {
        self.wall_offset.max(0).cast_unsigned()
    }

    /// The same for the clock with this id.
    pub(crate) fn origin(&self, clock: libc::clockid_t) -> u64 {
        match clock {
            _ if is_wall(clock) => self.wall_origin(),
            _ if is_cpu(clock) => 0,
            _ => UPTIME,
        }
    }

    pub(crate) fn step_wall(&mut self, step: i64) {
        self.wall_offset += step;
        self.end_loan();
    }

    /// Returns a time for a program, which is later than all that it has seen.
    pub(crate) fn read(&mut self, stride: Stride) -> u64 {
        self.borrower = None;
        self.show(self.seen + stride as u64, stride);
        self.seen
    }

    /// Returns the start of a new loan for the vDSO of a process, unless it has the last one.
    pub(crate) fn lend(&mut self, process: Pid, loan: Loan) -> Option<u64> {
        if self.borrower.as_ref().is_some_and(|borrower| borrower.process == process) {
            return None;
        }

        let first = self.seen.next_multiple_of(BLOCK) + (BLOCK - 1 - loan.reads);
        self.show(first + loan.reads * loan.stride as u64, loan.stride);
        self.borrower = Some(Borrower { process, first });
        Some(first)
    }

    fn show(&mut self, time: u64, stride: Stride) {
        self.seen = time;
        if stride == Stride::Wide {
            self.seen_wide = time;
        }
    }

    /// The time that programs may have read, if wide strides have taken it ahead of the machine.
    pub(crate) fn ahead(&self) -> Option<u64> {
        (self.seen_wide > self.now).then_some(self.seen)
    }

    /// Forgets who has the last loan, so that its vDSO is set again.
    pub(crate) fn end_loan(&mut self) {
        self.borrower = None;
    }

    pub(crate) fn has_passed(&self, deadline: Option<u64>) -> bool {
        deadline.is_some_and(|deadline| due(deadline) <= self.now)
    }

    /// The deadline of a wait that begins now.
    pub(crate) fn after(&self, length: u64) -> Option<u64> {
        (length < WAIT_MAX).then(|| self.seen + length)
    }

    /// The time that is left until a deadline.
    pub(crate) fn left(&self, deadline: Option<u64>) -> u64 {
        deadline.map_or(WAIT_MAX, |deadline| deadline.saturating_sub(self.seen))
    }

    /// The time that is left until the clock with this id shows `time`.
    pub(crate) fn until(&self, clock: libc::clockid_t, time: u64) -> u64 {
        time.saturating_sub(self.origin(clock) + self.seen)
    }
}
