//! Result of one run, before and after its history is checked.

mod failure;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::{Event, EventKind, Gap, Guarantee, NodeEvent, Verdict};
use kv_core::invariants::Incarnation;
use kv_core::{Epoch, NodeId, RecordedMessage, ShardId};
use serde::Serialize;

pub use failure::Failure;

use crate::effort::Effort;

/// Result of a run, before its history is checked.
#[derive(Clone, Debug, Default)]
pub struct RunResult {
    /// Invocations and completions of the clients.
    pub history: Vec<Event>,
    /// Events of the nodes, and the faults.
    pub events: Vec<NodeEvent>,
    /// Messages between the nodes; empty if the backend does not record them.
    pub messages: Vec<RecordedMessage>,
    /// Number of reads of the workload that were `ok`.
    pub ok_reads: u64,
    /// Number of writes and deletes of the workload that were `ok`.
    pub ok_writes: u64,
    /// Number of requests that the clients sent for their operations.
    pub requests: u64,
    /// Number of messages to the coordination service; zero if the backend does not count them.
    pub coordination_messages: u64,
    /// Times, in nanoseconds, at which operations ended for which a client had sent several
    /// requests.
    pub repeated: Vec<u64>,
    /// Times without a writer after the session of one had ended; empty if the backend does not
    /// measure them.
    pub failovers: Vec<Failover>,
    /// Processes that have joined their shard without a delay by the coordination service; empty if
    /// the backend does not measure it.
    pub undelayed: BTreeSet<Incarnation>,
    /// Reasons why the run shows nothing, or cannot be trusted.
    pub failures: Vec<Failure>,
    /// Other artifacts to keep, by file name in the run's directory.
    pub artifacts: BTreeMap<String, Vec<u8>>,
}

impl RunResult {
    /// Result of a run that failed without a history.
    #[must_use]
    pub fn failed(failure: Failure) -> Self {
        Self { failures: vec![failure], ..Self::default() }
    }

    /// Completed operations: the time at which each began, and its completion.
    pub(crate) fn operations(&self) -> impl Iterator<Item = (u64, &Event)> {
        let mut invoked = BTreeMap::new();
        self.history.iter().filter_map(move |event| {
            if event.kind == EventKind::Invoke {
                invoked.insert(event.process, event.time);
                return None;
            }
            Some((invoked.remove(&event.process)?, event))
        })
    }
}

/// A new writer after the end of the old one's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The shard.
    pub shard: ShardId,
    /// The old writer.
    pub old: NodeId,
    /// The new writer's epoch.
    pub epoch: Epoch,
    /// Time between the end of the session and the promotion.
    pub time: Duration,
    /// Part of that time in which the elector waited for failed nodes.
    pub waited: Duration,
}

/// Result of one seed.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SeedReport {
    /// The seed.
    pub seed: u64,
    /// Number of reads of the workload that were `ok`.
    pub ok_reads: u64,
    /// Number of writes of the workload that were `ok`.
    pub ok_writes: u64,
    /// Reasons why the run shows nothing, or cannot be trusted.
    pub failures: Vec<Failure>,
    /// Verdict on every guarantee.
    pub verdicts: Vec<(Guarantee, Verdict)>,
    /// Longest time that clients waited for a write while enough members were healthy.
    pub longest_gap: Option<Gap>,
    /// Cost of the run, if that can be compared with recorded runs.
    #[serde(skip)]
    pub effort: Option<Effort>,
}

impl SeedReport {
    /// Whether something broke, or nothing could be shown, so that the run is worth keeping.
    #[must_use]
    pub fn is_worth_keeping(&self) -> bool {
        !self.failures.is_empty() || self.verdicts.iter().any(|(_, verdict)| !verdict.holds())
    }

    /// Number of reads and writes that were `ok`.
    #[must_use]
    pub fn ok(&self) -> u64 {
        self.ok_reads + self.ok_writes
    }
}
