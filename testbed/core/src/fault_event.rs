//! The events in which the nemesis has recorded its faults, as checks, reports and the search read
//! them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use checker::{NodeEvent, NodeEventKind, Operation};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::units::nanoseconds;

/// The kind of the event that ends a run whose [goal](crate::plan::Goal) is to time a failover.
pub const FAILED_OVER: &str = "failed_over";

/// The step that a fault has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The fault is injected.
    Begin,
    /// The fault of a disk has taken effect.
    Hit,
    /// A node has refused to run on its damaged disk.
    Refusal,
    /// The fault is healed.
    End,
    /// The workload is over, and the nodes of the fault stay down.
    Stays,
    /// An action has begun, but its command has not succeeded.
    Missed,
}

/// A node event of the kind `fault`.
#[derive(Clone, Copy, Debug)]
pub struct FaultEvent<'a> {
    /// Time since the workload began, in nanoseconds.
    pub time: u64,
    /// Index of the fault in its scenario, from 0.
    pub index: usize,
    pub phase: Phase,
    /// The fault in words, with the names of its hosts.
    pub what: &'a str,
    /// The ids of the nodes that each target has stood for.
    roles: &'a Map<String, Value>,
}

impl<'a> FaultEvent<'a> {
    /// Parses an event. Returns `None` if it is not about a fault.
    pub fn of(event: &'a NodeEvent) -> Option<Self> {
        let NodeEventKind::Other { kind, fields } = &event.kind else { return None };
        if kind != "fault" {
            return None;
        }

        // Users read these events, so they count the faults from 1.
        let number = usize::try_from(fields.get("fault")?.as_u64()?).ok()?;
        Some(Self {
            time: event.time,
            index: number.checked_sub(1)?,
            phase: Phase::deserialize(fields.get("phase")?).ok()?,
            what: fields.get("what").and_then(Value::as_str).unwrap_or_default(),
            roles: fields.get("roles")?.as_object()?,
        })
    }

    /// Parses an event with which a fault begins. Returns `None` for any other.
    pub fn beginning(event: &'a NodeEvent) -> Option<Self> {
        Self::of(event).filter(|fault| fault.phase == Phase::Begin)
    }

    /// The targets that were resolved to nodes, as a scenario file names them.
    pub fn targets(self) -> impl Iterator<Item = &'a str> {
        self.roles.keys().map(String::as_str)
    }

    /// The nodes that these targets have stood for.
    pub fn nodes(self) -> Vec<u64> {
        self.targets().filter_map(|target| self.nodes_of(target)).flatten().collect()
    }

    /// The nodes that one of these targets has stood for.
    pub fn nodes_of(self, target: &str) -> Option<Vec<u64>> {
        let ids = self.roles.get(target)?.as_array()?;
        Some(ids.iter().filter_map(Value::as_u64).collect())
    }
}

/// The time from the first to the last event of each fault that has fired, by its index.
pub struct FaultPeriods(pub(crate) BTreeMap<usize, Range<u64>>);

impl FaultPeriods {
    /// Time for which a fault may act after its last event. That of a restart precedes the kill.
    pub const LAG: Duration = Duration::from_secs(1);

    pub fn of(events: &[NodeEvent]) -> Self {
        let mut periods = BTreeMap::new();
        for FaultEvent { index, time, .. } in events.iter().filter_map(FaultEvent::of) {
            periods.entry(index).or_insert(time..time).end = time;
        }
        Self(periods)
    }

    /// The end of the last fault, in nanoseconds. `None` if none has fired.
    pub fn end(&self) -> Option<u64> {
        self.0.values().map(|period| period.end).max()
    }

    /// Whether a fault, or the time `aftermath` that follows it, overlaps the time from the request
    /// of `first` to the reply of `last`.
    pub fn disturb(&self, first: &Operation, last: &Operation, aftermath: Duration) -> bool {
        self.0.values().any(|period| {
            first.invocation().time <= period.end + nanoseconds(aftermath)
                && last.completion().is_none_or(|reply| period.start <= reply.time)
        })
    }
}

/// Periods of time, arranged to count those around a moment without visiting each.
pub(crate) struct Overlaps {
    starts: Vec<u64>,
    ends: Vec<u64>,
}

impl Overlaps {
    pub(crate) fn of<'a>(periods: impl Iterator<Item = &'a Range<u64>>) -> Self {
        let (mut starts, mut ends): (Vec<_>, Vec<_>) =
            periods.map(|period| (period.start, period.end)).unzip();
        starts.sort_unstable();
        ends.sort_unstable();
        Self { starts, ends }
    }

    /// The number of those that begin before the end of `period`, and end after its start if they
    /// are extended by `aftermath`.
    pub(crate) fn count(&self, period: &Range<u64>, aftermath: u64) -> usize {
        let begun = self.starts.partition_point(|start| *start < period.end);
        let over = self.ends.partition_point(|end| end + aftermath <= period.start);
        begun.saturating_sub(over)
    }
}
