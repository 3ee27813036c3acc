//! Total order of all events of a run: the nanoseconds of the machine's monotonic clock.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use testbed::units::nanoseconds;

fn monotonic() -> u64 {
    nanoseconds(clock_gettime(ClockId::CLOCK_MONOTONIC).expect("every Unix has this clock").into())
}

/// Clock of a run.
#[derive(Debug)]
pub(super) struct RunClock {
    start: u64,
    last: Mutex<u64>,
}

impl RunClock {
    /// Starts the clock of a run.
    pub(super) fn start() -> Self {
        let start = monotonic();
        Self { start, last: Mutex::new(start) }
    }

    /// The start of the run on the machine's clock, in nanoseconds.
    pub(super) fn origin(&self) -> u64 {
        self.start
    }

    /// The time since the run began.
    pub(super) fn now(&self) -> Duration {
        Duration::from_nanos(self.since_start(monotonic()))
    }

    /// Returns an index in the total order that is unique in this process.
    pub(super) fn stamp(&self) -> u64 {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        *last = monotonic().max(*last + 1);
        *last
    }

    /// Converts a time of the machine's clock to nanoseconds since the run began.
    pub(super) fn since_start(&self, moment: u64) -> u64 {
        moment.saturating_sub(self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_stamps_are_the_same_and_they_rise() {
        let clock = RunClock::start();
        let stamps: Vec<u64> = (0..10_000).map(|_| clock.stamp()).collect();
        assert!(stamps.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
