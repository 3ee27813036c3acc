//! What the documentation promises to work during a fault does work then.
//!
//! The guarantee `availability` covers writes while enough members are healthy. These promises go
//! beyond it, and hold while the fault is the only one:
//!
//! | fault | what still works | page |
//! |---|---|---|
//! | the coordination service is down | everything | `docs/coordination.md` |
//! | a disk is low on space | reads and deletes | `docs/storage.md` |
//! | a disk is slow | reads | `docs/operating.md` |

use std::collections::BTreeMap;

use checker::{Event, EventKind, Level, NodeEvent, NodeEventKind};
use kv_core::Fencing;

use crate::result::Failure;
use crate::scenario::{DiskFault, Fault, Scenario, Target};

/// Time in which the cluster recovers from an earlier fault, in nanoseconds.
const RECOVERY_NS: u64 = 10_000_000_000;
/// Number of operations of one kind that show that it does not work, if none of them is `ok`.
const FAILED_MIN: usize = 8;

/// Returns the first broken promise.
pub(super) fn check(
    scenario: &Scenario,
    history: &[Event],
    events: &[NodeEvent],
) -> Option<Failure> {
    if scenario.fencing() != Fencing::Epoch || scenario.has_operator() {
        return None;
    }
    let periods = periods(events);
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
        for event in completions.filter(is_during).filter(|event| is_promised(fault, event)) {
            let shard = scenario.shard_of(event.key.as_deref()?);
            let level = event.level.map(|level: Level| format!(" at level {level:?}"));
            let kind = format!("{:?}{}", event.f, level.unwrap_or_default()).to_lowercase();
            outcomes.entry((shard, kind)).or_default().push(event.kind);
        }
        let has_failed =
            |all: &[EventKind]| all.len() >= FAILED_MIN && !all.contains(&EventKind::Ok);
        let ((shard, kind), _) = outcomes.iter().find(|(_, all)| has_failed(all))?;
        let what = format!("no {kind} of shard {shard} was ok while {fault}");
        Some(Failure::BrokenPromise { what })
    })
}

fn is_promised(fault: &Fault, event: &Event) -> bool {
    match fault {
        Fault::Kill(group) => group.0 == [Target::Coordination],
        Fault::Disk { node, fault: DiskFault::LowSpace } => {
            &*event.f != "write" && matches!(node.0[..], [one] if one.is_single())
        }
        Fault::SlowDisk { .. } => matches!(event.level, Some(Level::Lease | Level::Quorum)),
        _ => false,
    }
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
