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
}

impl Timer {
    pub(crate) fn new(clock: libc::clockid_t) -> Self {
        Self { clock, deadline: None, interval: 0 }
    }

    /// Returns how often it has fired since the last call.
    pub(crate) fn take_expirations(&mut self, clock: &Clock) -> u64 {
        let Some(deadline) = self.deadline else { return 0 };
        if !clock.has_passed(self.deadline) {
            return 0;
        }

        let count = 1 + (clock.now() - deadline).checked_div(self.interval).unwrap_or(0);
        self.deadline = (self.interval > 0).then_some(deadline + count * self.interval);
        count
    }
}

/// The name of a timer within its process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerId {
    Alarm,
    Posix(i32),
}

/// A timer that sends a signal.
pub(crate) struct SignalTimer {
    pub(crate) timer: Timer,
    /// 0 for none.
    pub(crate) signal: i32,
    pub(crate) value: u64,
    /// The recipient, if that is not the whole process.
    pub(crate) thread: Option<Pid>,
}
