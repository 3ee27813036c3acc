//! A limit on the cost of a whole run, for programs that nobody trusts.
//!
//! Calls are counted, so their limit ends a run at the same place on every machine. Nothing counts
//! instructions, so computations are limited by their processor time.

use std::time::Duration;

use nix::time::ClockId;

/// What all programs of a tracer may use together.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// Number of emulated calls.
    pub calls: u64,
    /// Processor time, including that of the tracer's thread.
    pub time: Duration,
}

/// The part of a [`Budget`] that is used up.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum Exhausted {
    /// This many calls.
    #[error("{0} system calls")]
    Calls(u64),
    /// This much processor time.
    #[error("{} s of processor time", .0.as_secs())]
    Time(Duration),
}

/// Measures a run against its budget.
pub(crate) struct Meter {
    budget: Budget,
    /// The processor time of the tracer's thread at the start.
    began: Duration,
    /// That of the programs, up to their last stops.
    pub(crate) of_programs: Duration,
}

impl Meter {
    pub(crate) fn new(budget: Budget) -> Self {
        Self { budget, began: time_of_thread(), of_programs: Duration::ZERO }
    }

    /// What is used up after some calls. `running` is the time of a thread since its last stop.
    pub(crate) fn exhausted(&self, calls: u64, running: Duration) -> Option<Exhausted> {
        if calls > self.budget.calls {
            return Some(Exhausted::Calls(self.budget.calls));
        }

        let time = time_of_thread().saturating_sub(self.began) + self.of_programs + running;
        (time > self.budget.time).then_some(Exhausted::Time(self.budget.time))
    }
}

fn time_of_thread() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map_or(Duration::ZERO, Duration::from)
}
