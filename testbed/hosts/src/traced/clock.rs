//! Converts the readings of a node's monotonic clock to times of the run, in spite of its faults.

use std::time::Duration;

use world::Clock;

/// The changes of one clock, the oldest first. Before them, it was exact.
#[derive(Default)]
pub(super) struct ClockHistory(Vec<Change>);

struct Change {
    time: Duration,
    clock: Clock,
}

impl ClockHistory {
    /// Records that the clock is like this from now on.
    pub(super) fn push(&mut self, now: Duration, clock: Clock) {
        self.0.push(Change { time: now, clock });
    }

    /// The time of the run at which a program has read this from the clock.
    pub(super) fn time_of(&self, reading: Duration) -> Duration {
        let passed = self.0.partition_point(|change| change.clock.at(change.time) < reading);
        let (earlier, later) = self.0.split_at(passed);

        let time = earlier
            .last()
            .map_or(reading, |change| change.clock.when(reading).unwrap_or(change.time));

        // A clock that is ahead from the start has never shown the readings before that.
        later.first().map_or(time, |change| time.min(change.time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_gives_its_time_across_drifts_and_stops() {
        let second = Duration::from_secs(1);
        let mut history = ClockHistory::default();
        let mut clock = Clock::default();
        let mut readings = Vec::new();

        for round in 0..20 {
            let now = 10 * round * second;
            readings.push((now + second, clock.at(now + second)));

            match round % 4 {
                0 => clock.set_drift(now + 2 * second, 0),
                1 => clock.set_drift(now + 2 * second, 500_000),
                2 => clock.set_drift(now + 2 * second, -500_000),
                _ => clock.set_stopped(now + 2 * second, true),
            }
            history.push(now + 2 * second, clock);
            clock.set_stopped(now + 5 * second, false);
            history.push(now + 5 * second, clock);
        }

        for (time, reading) in readings {
            assert_eq!(history.time_of(reading), time);
        }
    }
}
