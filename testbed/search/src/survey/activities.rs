//! The rare activities of a system, and the calls by which each is known.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use checker::NodeEvent;
use serde::{Deserialize, Serialize};
use testbed::cluster::Endpoint;
use testbed::cluster::calls::CallRecord;
use testbed::fault_event::FaultEvent;
use testbed::name::Name;
use testbed::spec::scenario::{Call, CallKind};

/// A call on a file that comes more often, in operations, is part of ordinary writes.
const COMPACTION_PERIOD_MIN: u32 = 8;

/// Something that a system does besides serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Activity {
    /// The nodes replace one that is away.
    Failover,
    /// That one gets what it has missed.
    CatchUp,
    /// A node replaces or removes files that have grown.
    Compaction,
    /// The nodes start after a crash.
    Recovery,
    /// The command of an action runs.
    Action(Name),
    /// Its `heal` does.
    Heal(Name),
}

/// A kind of call that belongs to an activity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Landmark {
    /// The kind.
    pub kind: CallKind,
    /// The most such calls that one host has made.
    pub count: u32,
    /// Whether a node that was catching up has made one.
    pub is_of_victim: bool,
}

/// The time of one activity in a tour.
pub(super) struct Stop {
    pub(super) activity: Activity,
    pub(super) time: Range<Duration>,
    /// The index of the last fault so far.
    pub(super) fault: Option<usize>,
}

/// Sorts the unusual calls of a tour by their activities and kinds.
pub(super) fn find(
    stops: &[Stop],
    unusual: &[&CallRecord],
    events: &[NodeEvent],
) -> Vec<(Activity, Vec<Landmark>)> {
    let mut activities: BTreeMap<Activity, BTreeMap<&CallKind, Landmark>> = BTreeMap::new();
    for stop in stops {
        let mut faults = events.iter().filter_map(FaultEvent::beginning);
        let cause = faults
            .find(|fault| Some(fault.index) == stop.fault && stop.activity == Activity::CatchUp);
        let victims = cause.map(|fault| fault.nodes()).unwrap_or_default();

        let mut counts: BTreeMap<(&CallKind, Endpoint), u32> = BTreeMap::new();
        for made in unusual.iter().filter(|made| stop.time.contains(&made.time)) {
            // During the surge, the victim goes on asking for votes.
            if stop.activity != Activity::Compaction
                || !matches!(made.kind.call, Call::Send | Call::Log)
            {
                *counts.entry((&made.kind, made.host)).or_default() += 1;
            }
        }

        for ((kind, host), count) in counts {
            let new = || Landmark { kind: kind.clone(), count, is_of_victim: false };
            let landmark =
                activities.entry(stop.activity).or_default().entry(kind).or_insert_with(new);
            landmark.count = landmark.count.max(count);
            landmark.is_of_victim |= host.node().is_some_and(|node| victims.contains(&node));
        }
    }
    activities
        .into_iter()
        .map(|(activity, kinds)| (activity, kinds.into_values().collect()))
        .collect()
}

/// The number of operations from one compaction to the next, if so many have led to these calls.
pub(super) fn compaction_period(landmarks: &[Landmark], operations: u32) -> Option<u32> {
    let mut periods = Vec::from_iter(landmarks.iter().map(|landmark| operations / landmark.count));
    periods.retain(|period| *period >= COMPACTION_PERIOD_MIN);
    periods.sort_unstable();
    periods.get(periods.len() / 2).copied()
}
