//! The share of the commands of probes and roles in the cost of runs in virtual time.
//!
//! The measure is the number of intercepted system calls. Unlike processor time, it repeats.

use serde::{Deserialize, Serialize};

/// Share of the calls from which the commands are worth replacing.
const PERCENT_MIN: u64 = 25;
/// Fewer calls of commands in a run take only some hundredths of a second.
const CALLS_PER_RUN_MIN: u64 = 2000;

/// Numbers of intercepted system calls. They are zero in real time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCounts {
    /// Those of all programs.
    pub all: u64,
    /// Those of the commands of probes and roles.
    pub of_probes: u64,
}

impl CallCounts {
    /// The counts of both together.
    pub fn plus(self, other: Self) -> Self {
        Self { all: self.all + other.all, of_probes: self.of_probes + other.of_probes }
    }

    /// A note for the summary of this many runs, if commands are much of their cost.
    pub fn note(self, runs: u64) -> Option<String> {
        let percent = (100 * self.of_probes).checked_div(self.all)?;
        (percent >= PERCENT_MIN && self.of_probes >= runs * CALLS_PER_RUN_MIN).then(|| {
            format!(
                "the commands of probes and roles cost {percent}% of all system calls; for faster \
                 runs, replace them by `tcp`, `http` or `client` requests (docs/testbed/systems.md)"
            )
        })
    }
}
