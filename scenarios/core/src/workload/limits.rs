//! Limits on the statistics of a run. They apply to every workload.

use checker::registry::Entry;
use serde::Deserialize;

use super::check::Check;
use crate::units::HumanDuration;

/// `[limits]` of a scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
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
}

impl Limits {
    /// The checks of the limits that are set.
    pub(crate) fn checks(self) -> impl Iterator<Item = Check> {
        let all = [
            (AVAILABILITY, self.availability.is_some()),
            (MESSAGES, self.msgs_per_op.is_some()),
            (LATENCY, self.median_latency.or(self.max_latency).is_some()),
            (OUTAGE, self.max_outage.is_some()),
        ];
        all.into_iter().filter_map(|(check, is_set)| is_set.then_some(check))
    }
}

/// Every kind of operation succeeds at least once.
pub const PROGRESS: Check = Check::of(&EXPLANATIONS[0]);
/// [`Limits::availability`].
pub const AVAILABILITY: Check = Check::of(&EXPLANATIONS[1]);
/// [`Limits::msgs_per_op`].
pub const MESSAGES: Check = Check::of(&EXPLANATIONS[2]);
/// [`Limits::median_latency`] and [`Limits::max_latency`].
pub const LATENCY: Check = Check::of(&EXPLANATIONS[3]);
/// [`Limits::max_outage`].
pub const OUTAGE: Check = Check::of(&EXPLANATIONS[4]);

const MAELSTROM: &str = "Maelstrom's statistic (Kingsbury, github.com/jepsen-io/maelstrom).";

pub(super) const EXPLANATIONS: [Entry; 5] = [
    Entry {
        name: "progress",
        summary: "Every kind of operation succeeds at least once.",
        definition: "Each function that the clients have called during the workload was ok at \
            least once. Fewer than ten compare-and-sets may all be refused.",
        source: "Jepsen's check `stats` (jepsen.io).",
        needs: "At least one operation.",
        evidence: "The last attempt of the function, with its error.",
    },
    Entry {
        name: "availability_limit",
        summary: "Enough of the operations succeed.",
        definition: "The share of the workload's operations that were ok is at least \
            `availability` of the scenario's [limits]. A refused compare-and-set is not ok.",
        source: MAELSTROM,
        needs: "At least one operation.",
        evidence: "The first operation that was not ok.",
    },
    Entry {
        name: "messages_limit",
        summary: "The nodes send few messages for each operation.",
        definition: "The number of messages that involve no client, divided by the number of \
            operations, is at most `msgs_per_op` of the scenario's [limits].",
        source: MAELSTROM,
        needs: "Nodes that speak over stdin and stdout.",
        evidence: "Both numbers.",
    },
    Entry {
        name: "latency_limit",
        summary: "Operations are fast enough.",
        definition: "The median and the maximum latency are at most `median_latency` and \
            `max_latency` of the scenario's [limits]. In broadcast and g-set, the latency of a \
            value lasts until every read has it. In all other workloads it is the time from the \
            request to the reply of an operation that was ok.",
        source: MAELSTROM,
        needs: "At least one latency.",
        evidence: "The measured latency.",
    },
    Entry {
        name: "outage_limit",
        summary: "Writes never stop for long.",
        definition: "During the workload, no period without an acknowledged write is longer than \
            `max_outage` of the scenario's [limits].",
        source: "Specific to Splitbrain.",
        needs: "At least one operation.",
        evidence: "The begin and the end of the longest such period.",
    },
];
