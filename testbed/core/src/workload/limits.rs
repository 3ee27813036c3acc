//! Limits on the statistics of a run. They apply to every workload.

use serde::{Deserialize, Serialize};

use super::check::{Check, entries};
use crate::units::HumanDuration;

/// `[limits]` of a scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// Minimum share of the operations that are `ok`, from 0 to 1.
    pub availability: Option<f64>,
    /// Maximum of the messages between stdio nodes for each operation.
    pub msgs_per_op: Option<f64>,
    /// Maximum of the median latency.
    pub median_latency: Option<HumanDuration>,
    /// Maximum of every latency.
    pub max_latency: Option<HumanDuration>,
    /// Maximum time of the workload in which no change is acknowledged.
    pub max_outage: Option<HumanDuration>,
    /// Maximum time for which a majority of nodes that reach each other has no leader.
    pub max_election: Option<HumanDuration>,
}

impl Limits {
    /// The checks of the limits that are set.
    pub(crate) fn checks(self) -> impl Iterator<Item = Check> {
        let all = [
            (AVAILABILITY, self.availability.is_some()),
            (MESSAGES, self.msgs_per_op.is_some()),
            (LATENCY, self.median_latency.or(self.max_latency).is_some()),
            (OUTAGE, self.max_outage.is_some()),
            (ELECTION, self.max_election.is_some()),
        ];
        all.into_iter().filter_map(|(check, is_set)| is_set.then_some(check))
    }
}

/// Every kind of operation succeeds at least once.
pub const PROGRESS: Check = Check::of(&entries::PROGRESS);
/// [`Limits::availability`].
pub const AVAILABILITY: Check = Check::of(&entries::AVAILABILITY);
/// [`Limits::msgs_per_op`].
pub const MESSAGES: Check = Check::of(&entries::MESSAGES);
/// [`Limits::median_latency`] and [`Limits::max_latency`].
pub const LATENCY: Check = Check::of(&entries::LATENCY);
/// [`Limits::max_outage`].
pub const OUTAGE: Check = Check::of(&entries::OUTAGE);
/// [`Limits::max_election`].
pub const ELECTION: Check = Check::of(&entries::ELECTION);
