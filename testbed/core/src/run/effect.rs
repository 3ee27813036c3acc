//! Whether the faults of a run took effect, and did so under traffic.
//!
//! Every scripted fault must fire, and a lasting one must meet an operation. A fault that a seed
//! has drawn may be skipped, as long as one of them fires.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::{Event, EventKind, NodeEvent};

use super::result::Failure;
use crate::fault_event::{FaultEvent, Phase};
use crate::nemesis::{FaultResult, Nemesis};
use crate::spec::scenario::{FaultKind, Scenario, ScheduledFault};
use crate::wording::Wording;

/// The failures that follow from the results of all faults.
pub(super) fn failures(
    scenario: &Scenario,
    nemesis: &Nemesis,
    results: Vec<FaultResult>,
) -> Vec<Failure> {
    let mut failures = Vec::new();
    if let Some(why) = nemesis.refusal() {
        failures.push(Failure::FaultFailed { why });
    }

    let drawn = results.get(scenario.generated.first()..).unwrap_or_default();
    if !drawn.is_empty() && drawn.iter().all(|result| *result == FaultResult::Skipped) {
        failures.push(Failure::NoDrawnFault { drawn: drawn.len() });
    }

    for (index, result) in results.into_iter().enumerate() {
        let fault = index + 1;
        let what = nemesis.describe(index);
        failures.push(match nemesis.with_effect_of_change(index, result) {
            FaultResult::Fired | FaultResult::Skipped => continue,
            FaultResult::Failed(why) => Failure::Operator { what: format!("{what}: {why}") },
            FaultResult::Broken(why) => Failure::FaultFailed { why: format!("{what}: {why}") },
            FaultResult::NotRecovered(what) => Failure::Unfinished { what },
            FaultResult::Never => Failure::NeverFired { fault, what },
            FaultResult::NoEffect(why) => Failure::NoEffect { fault, what, why },
            FaultResult::Vacant(target) => {
                let why = format!("no node was {target} before the workload ended");
                Failure::NoTarget { fault, what, why }
            }
            FaultResult::NodeKeptRunning(node) => Failure::NodeKeptRunning { node, what },
        });
    }
    failures
}

/// The faults that have taken effect. That of a disk does so only when it hits.
pub fn fired<'a>(scenario: &'a Scenario, events: &[NodeEvent]) -> Vec<&'a ScheduledFault> {
    let mut indexes = BTreeSet::new();
    for event in events.iter().filter_map(FaultEvent::of) {
        let Some(scheduled) = scenario.faults.get(event.index) else { continue };
        let is_of_disk = scheduled.fault.kind() == FaultKind::Disk;
        let effective = if is_of_disk { Phase::Hit } else { Phase::Begin };
        if event.phase == effective {
            indexes.insert(event.index);
        } else if event.phase == Phase::Missed {
            indexes.remove(&event.index);
        }
    }

    indexes.into_iter().map(|index| &scenario.faults[index]).collect()
}

/// Finds the scripted, lasting faults during which no operation was open.
pub(super) fn without_traffic(
    scenario: &Scenario,
    history: &[Event],
    events: &[NodeEvent],
) -> Vec<Failure> {
    // Shrinking removes operations on purpose.
    let workload = &scenario.workload;
    let may_be_idle = !workload.script.is_empty() || workload.min_ok() == 0;
    if may_be_idle || scenario.profile().checks_node_state {
        return Vec::new();
    }

    let mut failures = Vec::new();
    for (index, scheduled) in scenario.faults.iter().enumerate() {
        // Drawn faults have `start_by`, too. A fault at a point has met what it was meant for.
        if scheduled.start_by.is_some()
            || scheduled.point.is_some()
            || scheduled.fault.is_instantaneous()
        {
            continue;
        }

        // However short it is, a power loss also hits what the earlier operations have written.
        let hits_earlier = scheduled.fault.kind() == FaultKind::PowerLoss;

        let fault = index + 1;
        if let Some(begin) = time_of(events, index, Phase::Begin)
            && let Some(end) = time_of(events, index, Phase::End)
            && workload.load.factor_before(Duration::from_nanos(end)) > 0.0
            && !has_traffic(history, if hits_earlier { 0 } else { begin }, end)
        {
            let why = format!(
                "no operation was open from {:.3} s to {:.3} s; let it last longer, or raise \
                 `ops_per_second`",
                Duration::from_nanos(begin).as_secs_f64(),
                Duration::from_nanos(end).as_secs_f64(),
            );
            let what = Wording::new(scenario.topology()).scheduled(scheduled);
            failures.push(Failure::NoEffect { fault, what, why });
        }
    }
    failures
}

/// The time at which the fault of this index has reached a phase.
fn time_of(events: &[NodeEvent], index: usize, phase: Phase) -> Option<u64> {
    events
        .iter()
        .filter_map(FaultEvent::of)
        .find(|event| event.index == index && event.phase == phase)
        .map(|event| event.time)
}

/// Whether more operations were invoked until `end` than were complete before `begin`.
fn has_traffic(history: &[Event], begin: u64, end: u64) -> bool {
    let is_invocation = |event: &Event| event.kind == EventKind::Invoke;
    let invoked = history.iter().filter(|event| is_invocation(event) && event.time <= end);
    let complete = history.iter().filter(|event| !is_invocation(event) && event.time < begin);
    invoked.count() > complete.count()
}
