//! A fork of a run: the same run up to some time, with other random numbers from then on.

use std::time::Duration;

use super::Scenario;

/// Where and how a run departs from that of its seed. No scenario file has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// Time since the workload began, in whole milliseconds. All that is earlier stays the same.
    pub at: Duration,
    /// Random bits that are mixed into every seed from then on.
    pub salt: u64,
    /// What does not begin from then on.
    pub without: Omitted,
}

/// The part of its scenario that a fork leaves out. Each value includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Omitted {
    /// Follow the whole scenario
    Nothing,
    /// Begin no further fault
    Faults,
    /// Begin no further fault or operation, except the final reads
    Operations,
}

impl Scenario {
    /// The fork, if the run has reached it at this time since the workload began.
    #[must_use]
    pub fn forked(&self, now: Duration) -> Option<Fork> {
        self.fork.filter(|fork| fork.at <= now)
    }

    /// The seed of what a run draws at this time.
    #[must_use]
    pub fn seed_at(&self, seed: u64, now: Duration) -> u64 {
        self.forked(now).map_or(seed, |fork| seed ^ fork.salt)
    }

    /// Whether a fork leaves a part of the scenario out at this time.
    pub(crate) fn omits(&self, part: Omitted, now: Duration) -> bool {
        self.forked(now).is_some_and(|fork| fork.without >= part)
    }
}
