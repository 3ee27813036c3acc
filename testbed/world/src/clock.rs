//! The monotonic clock of a machine, as a function of the time of the run.

use std::time::Duration;

/// The rate of a correct clock, in parts per million.
const EXACT_RATE: i64 = 1_000_000;

/// A clock that can drift and stop, but never jumps. By default it shows the time of the run.
///
/// The times of its changes must not decrease.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// The time of the run at its last change.
    changed_at: Duration,
    /// What it showed then.
    shown_then: Duration,
    drift_ppm: i64,
    is_stopped: bool,
}

impl Clock {
    /// A clock that is ahead of the time of the run from the start.
    #[must_use]
    pub fn ahead_by(lead: Duration) -> Self {
        Self { shown_then: lead, ..Self::default() }
    }

    /// What it shows at a time of the run.
    #[must_use]
    pub fn at(self, now: Duration) -> Duration {
        let elapsed = now.saturating_sub(self.changed_at).as_nanos();
        self.shown_then + saturating_nanos(elapsed * self.rate() / EXACT_RATE as u128)
    }

    /// The earliest time of the run, from its last change on, at which it shows at least `shown`.
    /// `None` while it is stopped.
    #[must_use]
    pub fn when(self, shown: Duration) -> Option<Duration> {
        if self.rate() == 0 {
            return None;
        }

        // Rounds up, so that a timer never fires before its time.
        let ahead = shown.saturating_sub(self.shown_then).as_nanos();
        let wait = (ahead * EXACT_RATE as u128).div_ceil(self.rate());
        Some(self.changed_at + saturating_nanos(wait))
    }

    /// Keeps what it shows now, before its rate changes.
    fn begin_change(&mut self, now: Duration) {
        self.shown_then = self.at(now);
        self.changed_at = now;
    }

    /// Lets it run faster from now on by these parts per million, or slower if they are negative.
    pub fn set_drift(&mut self, now: Duration, drift_ppm: i64) {
        self.begin_change(now);
        self.drift_ppm = drift_ppm;
    }

    /// Stops it, or lets it continue from the time that it shows.
    pub fn set_stopped(&mut self, now: Duration, is_stopped: bool) {
        self.begin_change(now);
        self.is_stopped = is_stopped;
    }

    /// Its rate in parts per million.
    fn rate(self) -> u128 {
        let rate = if self.is_stopped { 0 } else { EXACT_RATE + self.drift_ppm };
        rate.try_into().unwrap_or(0)
    }
}

/// A program that sleeps for ever asks for a time that 64 bits may not hold.
fn saturating_nanos(nanos: u128) -> Duration {
    Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_xoshiro::Xoshiro256PlusPlus;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const NANOSECOND: Duration = Duration::from_nanos(1);

    /// Changes a clock at random times. `check` gets the time of each change, and the clock before
    /// and after it.
    fn for_each_change(mut check: impl FnMut(Duration, Clock, Clock)) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut clock = Clock::default();
        let mut now = Duration::ZERO;

        for _ in 0..2000 {
            now += NANOSECOND * rng.random_range(0..2_000_000_000);
            let before = clock;
            match rng.random_range(0..2) {
                0 => clock.set_drift(now, rng.random_range(-900_000..900_000)),
                _ => clock.set_stopped(now, rng.random_bool(0.3)),
            }
            check(now, before, clock);
        }
    }

    #[test]
    fn a_clock_never_jumps() {
        for_each_change(|now, before, after| {
            assert_eq!(before.at(now), after.at(now));
            assert!(after.at(now) <= after.at(now + NANOSECOND));
        });
    }

    #[test]
    fn a_timer_fires_at_the_first_moment_at_which_the_clock_shows_its_time() {
        for_each_change(|now, _, clock| {
            let deadline = clock.at(now) + SECOND;
            match clock.when(deadline) {
                Some(time) => {
                    assert!(clock.at(time) >= deadline);
                    assert!(clock.at(time - NANOSECOND) < deadline);
                }
                None => assert_eq!(clock.at(now + 1000 * SECOND), clock.at(now)),
            }
        });
    }

    #[test]
    fn a_drift_applies_only_from_its_start_and_its_gain_stays() {
        let mut clock = Clock::default();
        clock.set_drift(10 * SECOND, 500_000);
        assert_eq!(clock.at(10 * SECOND), 10 * SECOND);
        assert_eq!(clock.at(12 * SECOND), 13 * SECOND);

        clock.set_drift(12 * SECOND, 0);
        assert_eq!(clock.at(20 * SECOND), 21 * SECOND);
    }

    #[test]
    fn a_clock_misses_the_time_for_which_it_was_stopped() {
        let mut clock = Clock::ahead_by(SECOND);
        clock.set_stopped(2 * SECOND, true);
        clock.set_stopped(5 * SECOND, false);
        assert_eq!(clock.at(6 * SECOND), 4 * SECOND);
    }

    #[test]
    fn a_distant_timer_of_a_slow_clock_does_not_fire_early() {
        let mut clock = Clock::default();
        clock.set_drift(Duration::ZERO, -500_000);
        let deadline = Duration::from_nanos(1 << 63);
        assert!(clock.when(deadline).unwrap() >= deadline);
    }
}
