//! Timers: alarms, POSIX timers and timerfds. All times are nanoseconds.

use nix::libc;
use nix::unistd::Pid;

use crate::clock::Clock;

/// A timer that fires once, or at an interval.
#[derive(Clone, Copy)]
pub(crate) struct Timer {
    /// The clock on which absolute times are given.
    pub(crate) clock: libc::clockid_t,
    pub(crate) deadline: Option<u64>,
    /// 0 if it fires only once.
    pub(crate) interval: u64,
    pub(crate) on_step: OnStep,
    /// Whether it has to report a step, with `ECANCELED`.
    pub(crate) is_cancelled: bool,
    /// Expirations up to the last step that have not been taken.
    pending: u64,
    /// Number of steps that it has followed.
    steps: u64,
}

/// What a step of the wall clock does to a timer.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum OnStep {
    /// Nothing: it is set to a length of time, or on another clock.
    Ignore,
    /// It fires when the wall clock shows its time.
    Follow,
    /// It also tells its reader (`TFD_TIMER_CANCEL_ON_SET`).
    Cancel,
}

impl Timer {
    pub(crate) fn new(clock: libc::clockid_t) -> Self {
        Self {
            clock,
            deadline: None,
            interval: 0,
            on_step: OnStep::Ignore,
            is_cancelled: false,
            pending: 0,
            steps: 0,
        }
    }

    pub(crate) fn is_readable(&self, clock: &Clock) -> bool {
        self.is_cancelled || self.pending > 0 || clock.has_passed(self.deadline)
    }

    /// A number that changes whenever it becomes readable again, for an edge-triggered epoll.
    pub(crate) fn edge(&self) -> u64 {
        self.deadline.filter(|_| self.pending == 0 && !self.is_cancelled).unwrap_or(!self.steps)
    }

    /// Returns how often it has fired since the last call.
    pub(crate) fn take_expirations(&mut self, clock: &Clock) -> u64 {
        if clock.has_passed(self.deadline) {
            self.expire_until(clock.now());
        }
        std::mem::take(&mut self.pending)
    }

    /// Follows a step of the wall clock. One forward counts the intervals that it skips, and one
    /// back undoes no expiration.
    pub(crate) fn step(&mut self, clock: &Clock, step: i64) {
        if self.on_step == OnStep::Ignore {
            return;
        }

        self.expire_until(clock.now().saturating_add_signed(step.max(0)));
        self.deadline = self.deadline.map(|deadline| deadline.saturating_add_signed(-step));
        self.is_cancelled = self.on_step == OnStep::Cancel;
        self.steps += 1;
    }

    fn expire_until(&mut self, time: u64) {
        let Some(deadline) = self.deadline.filter(|deadline| *deadline <= time) else { return };
        let count = 1 + (time - deadline).checked_div(self.interval).unwrap_or(0);
        self.deadline = (self.interval > 0).then_some(deadline + count * self.interval);
        self.pending += count;
    }
}

/// The name of a timer within its process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerId {
    /// One of the three of `setitimer`.
    Interval(i32),
    Posix(i32),
    /// One of the two of `RLIMIT_CPU`, by its signal.
    CpuLimit(i32),
}

/// A timer that sends a signal.
#[derive(Clone)]
pub(crate) struct SignalTimer {
    pub(crate) timer: Timer,
    /// 0 for none.
    pub(crate) signal: i32,
    pub(crate) value: u64,
    /// The recipient, if that is not the whole process.
    pub(crate) thread: Option<Pid>,
}
