//! Checks that operations succeed during a fault if the system promises that they do.
//!
//! The guarantee `availability` covers writes while enough members are healthy. These promises go
//! further, and apply while the fault is the only active one. A system file can make one such
//! promise: everything works while an `optional` service is down.

use std::collections::BTreeMap;

use checker::{Event, EventKind, Guarantee, Level, NodeEvent, NodeEventKind};

use crate::cluster::record::RunRecorder;
use crate::run::result::Failure;
use crate::spec::scenario::Scenario;

/// Time in which the cluster recovers from an earlier fault, in nanoseconds.
const RECOVERY_NS: u64 = 10_000_000_000;
/// Number of operations of one kind that show that it does not work, if none of them is `ok`.
const FAILED_MIN: usize = 8;

/// Returns the first broken promise.
pub(super) fn check(
    scenario: &Scenario,
    record: &RunRecorder,
    history: &[Event],
    events: &[NodeEvent],
) -> Option<Failure> {
    let is_promising = scenario.description().events.is_none()
        || scenario.description().is_promised(Guarantee::Availability.into());
    if !is_promising || scenario.faults.iter().any(|it| it.fault.is_command()) {
        return None;
    }
    let (periods, rules) = (periods(events), scenario.subject.rules);
    periods.iter().find_map(|(index, &(begin, end))| {
        let overlaps = |(from, to): &(u64, u64)| *from < end && to + RECOVERY_NS > begin;
        if periods.iter().any(|(other, period)| other != index && overlaps(period)) {
            return None;
        }
        let fault = &scenario.faults.get(index.checked_sub(1)?)?.fault;
        // The cluster may take the first half to react.
        let is_during = |event: &&Event| (begin.midpoint(end)..end).contains(&event.time);
        let completions = history.iter().filter(|event| event.kind != EventKind::Invoke);
        let mut outcomes: BTreeMap<(u32, String), Vec<EventKind>> = BTreeMap::new();
        for event in completions
            .filter(is_during)
            .filter(|it| !matches!(&*it.f, "cas" | "scan"))
            .filter(|it| rules.is_promised(scenario, fault, it))
        {
            let shard =
                event.key.as_deref().and_then(|key| record.shared.shard_of(key)).unwrap_or(0);
            let level = event.level.map(|level: Level| format!(" at level {level:?}"));
            let kind = format!("{:?}{}", event.f, level.unwrap_or_default()).to_lowercase();
            outcomes.entry((shard, kind)).or_default().push(event.kind);
        }
        let has_failed =
            |all: &[EventKind]| all.len() >= FAILED_MIN && !all.contains(&EventKind::Ok);
        let ((shard, kind), _) = outcomes.iter().find(|(_, all)| has_failed(all))?;
        let sharding = scenario.description().sharding.as_ref();
        let of_shard = sharding.map_or(String::new(), |_| format!(" of shard {shard}"));
        let what = format!("no {kind}{of_shard} was ok while {fault}");
        Some(Failure::BrokenPromise { what })
    })
}

/// The begin and the end of each fault that has fired, by its number.
fn periods(events: &[NodeEvent]) -> BTreeMap<usize, (u64, u64)> {
    let mut periods = BTreeMap::new();
    for event in events {
        if let NodeEventKind::Other { kind, fields } = &event.kind
            && let Some(fault) = fields.get("fault").and_then(|it| it.as_u64()?.try_into().ok())
            && kind == "fault"
        {
            periods.entry(fault).or_insert((event.time, event.time)).1 = event.time;
        }
    }
    periods
}
