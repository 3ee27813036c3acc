//! Total order of all events of a run: the nanoseconds of one monotonic clock.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;
use testbed::run::result::RunResult;
use testbed::units::nanoseconds;

/// The reading of `CLOCK_MONOTONIC` in nanoseconds.
fn monotonic() -> u64 {
    nanoseconds(clock_gettime(ClockId::CLOCK_MONOTONIC).expect("every Unix has this clock").into())
}

/// Clock of a run. A moment is a time on this clock, in nanoseconds.
pub(crate) trait RunClock: Send + Sync {
    /// The moment at which the run began.
    fn origin(&self) -> u64;

    /// The time since the run began.
    fn now(&self) -> Duration;

    /// Returns the present moment as an index in the total order. No two are the same.
    fn stamp(&self) -> u64;

    /// The moment at which `CLOCK_MONOTONIC` had this reading on a node, or else for the clients.
    fn moment(&self, node: Option<u64>, reading: u64) -> u64;
}

/// The monotonic clock of this machine, which all hosts share in real time.
#[derive(Debug)]
pub(crate) struct MachineClock {
    start: u64,
    last: Mutex<u64>,
}

impl MachineClock {
    /// Starts the clock of a run.
    pub(crate) fn start() -> Self {
        let start = monotonic();
        Self { start, last: Mutex::new(start) }
    }
}

impl RunClock for MachineClock {
    fn origin(&self) -> u64 {
        self.start
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(monotonic() - self.start)
    }

    fn stamp(&self) -> u64 {
        let mut last = self.last.lock();
        *last = monotonic().max(*last + 1);
        *last
    }

    fn moment(&self, _node: Option<u64>, reading: u64) -> u64 {
        reading
    }
}

/// Replaces the indexes by numbers from 1. Nanoseconds make long numbers, and only their order
/// counts.
pub(crate) fn number_from_one(result: &mut RunResult) {
    let operations = result.history.iter_mut().filter_map(|event| Some((0, event.index.as_mut()?)));
    let events =
        result.events.iter_mut().map(|event| (event.node.unwrap_or_default(), &mut event.index));

    // Several processes may read the same nanosecond. The clients then come first, as node 0.
    let mut indexes: Vec<(u64, &mut u64)> = operations.chain(events).collect();
    indexes.sort_by_key(|(node, index)| (**index, *node));
    for (number, (_, index)) in (1..).zip(indexes) {
        *index = number;
    }

    result.events.sort_by_key(|event| event.index);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_stamps_are_the_same_and_they_rise() {
        let clock = MachineClock::start();
        let stamps: Vec<u64> = (0..10_000).map(|_| clock.stamp()).collect();
        assert!(stamps.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
