//! A plan: one run, with nothing left to draw.
//!
//! The crate `search` makes plans from scenario files. Backends, sessions and the nemesis see only
//! the plan, so a run can be repeated from its saved scenario, without a survey or a generator.

use std::sync::Arc;
use std::time::Duration;

use crate::date::Date;
use crate::spec::scenario::Scenario;

/// All that determines one run. In virtual time, the same plan gives the same record.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The cluster, the workload and every fault.
    pub scenario: Arc<Scenario>,
    /// The source of the choices within the run, such as operations, delays and schedules.
    pub seed: u64,
    /// Where the run departs from that of its seed. Only programs in virtual time follow it.
    pub fork: Option<Fork>,
    /// What the run is for, which decides when it ends.
    pub goal: Goal,
}

/// What a run is to find out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// A verdict.
    Verdict,
    /// The likely verdict. It waits only briefly, and so may take late data for lost.
    Estimate,
    /// The time until another host has the role of leader that its only fault aims at.
    NextLeader,
    /// The time from its only fault until a write succeeds.
    NextWrite,
    /// A verdict, and the calls of the very first start. No earlier one has left its disks.
    FirstStart,
    /// Whether a system still works if it starts with the disks of an earlier start.
    SecondStart,
    /// Which tests of a command fail after it has been interrupted, and without any fault.
    Leftovers,
    /// Which of them still fail once every host has been restarted.
    LeftoversOnDisk,
}

/// Where and how a run departs from that of its seed.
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

impl Plan {
    /// The run of a scenario with a seed.
    #[must_use]
    pub fn new(scenario: impl Into<Arc<Scenario>>, seed: u64) -> Self {
        Self { scenario: scenario.into(), seed, fork: None, goal: Goal::Verdict }
    }

    /// What the wall clocks show when a run in virtual time begins.
    #[must_use]
    pub fn date(&self) -> Date {
        self.scenario.date.unwrap_or(Date::FIXED)
    }

    /// The fork, if the run has reached it at this time since the workload began.
    fn forked(&self, now: Duration) -> Option<Fork> {
        self.fork.filter(|fork| fork.at <= now)
    }

    /// The seed of the choices that the run makes at this time.
    pub(crate) fn seed_at(&self, now: Duration) -> u64 {
        self.forked(now).map_or(self.seed, |fork| self.seed ^ fork.salt)
    }

    /// Whether a fork leaves a part of the scenario out at this time.
    pub(crate) fn omits(&self, part: Omitted, now: Duration) -> bool {
        self.forked(now).is_some_and(|fork| fork.without >= part)
    }
}
