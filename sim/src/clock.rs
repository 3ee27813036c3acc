//! Simulated clocks. Each node's clock starts at its own offset and has its own drift. It may stop
//! for a while, as the monotonic clock of a suspended machine does.
//!
//! Only the clock readings of a node are wrong; its timers run in true time. Only the lease depends
//! on a clock (R16).

use std::sync::Arc;
use std::time::Duration;

use kv::environment::Clock;
use parking_lot::Mutex;
use tokio::time::Instant;

/// One node's clock.
#[derive(Debug, Clone)]
pub struct SimClock(Arc<Mutex<Reading>>);

/// A clock that showed `shows` at `at` and runs at `1 + drift_ppm / 1,000,000` times true speed.
#[derive(Debug)]
struct Reading {
    at: Instant,
    shows: Duration,
    drift_ppm: i32,
    is_stopped: bool,
}

impl SimClock {
    /// Creates a clock that reads `offset` now, and drifts by `drift_ppm` parts per million.
    pub fn new(offset: Duration, drift_ppm: i32) -> Self {
        Self(Arc::new(Mutex::new(Reading {
            at: Instant::now(),
            shows: offset,
            drift_ppm,
            is_stopped: false,
        })))
    }

    /// Sets the drift from now on, in parts per million. The reading does not jump.
    pub fn set_drift(&self, drift_ppm: i32) {
        self.change(|reading| reading.drift_ppm = drift_ppm);
    }

    /// Stops the clock until [`start`](Self::start) is called.
    pub fn stop(&self) {
        self.change(|reading| reading.is_stopped = true);
    }

    /// Resumes a stopped clock from its last reading.
    pub fn start(&self) {
        self.change(|reading| reading.is_stopped = false);
    }

    fn change(&self, change: impl FnOnce(&mut Reading)) {
        let mut reading = self.0.lock();
        // The time that has passed so far still counts at the old speed.
        reading.shows = reading.show();
        reading.at = Instant::now();
        change(&mut reading);
    }

    /// The true time until the clock shows `reading`, at its present drift.
    #[must_use]
    pub fn time_until(&self, reading: Duration) -> Duration {
        let now = self.0.lock();
        reading.saturating_sub(now.show()).div_f64(1.0 + f64::from(now.drift_ppm) / 1e6)
    }

    /// Moves the clock forward.
    pub fn jump(&self, by: Duration) {
        self.0.lock().shows += by;
    }
}

impl Reading {
    fn show(&self) -> Duration {
        if self.is_stopped {
            return self.shows;
        }

        let passed = self.at.elapsed();
        let drift = passed.mul_f64(f64::from(self.drift_ppm.unsigned_abs()) / 1e6);
        if self.drift_ppm < 0 {
            (self.shows + passed).saturating_sub(drift)
        } else {
            self.shows + passed + drift
        }
    }
}

impl Clock for SimClock {
    fn now(&self) -> Duration {
        self.0.lock().show()
    }
}
