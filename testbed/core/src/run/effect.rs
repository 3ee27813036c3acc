//! Whether the faults of a run took effect, and did so under traffic.
//!
//! Every scripted fault must fire, and a lasting one must meet an operation. A fault that a seed
//! has drawn may be skipped, as long as one of them fires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::{Event, EventKind, NodeEvent};

use super::result::{Failure, Kind};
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
        failures.push(Failure::new(Kind::FaultFailed, why));
    }

    let drawn = results.get(scenario.generated.first()..).unwrap_or_default();
    if !drawn.is_empty() && drawn.iter().all(|result| *result == FaultResult::Skipped) {
        let detail = format!(
            "no drawn fault found its target in time ({} drawn); let the faults last longer, or \
             check the roles if the system has any",
            drawn.len()
        );
        failures.push(Failure::new(Kind::NoDrawnFault, detail));
    }

    for (index, result) in results.into_iter().enumerate() {
        let what = nemesis.describe(index);
        let never_fired = format!("fault {} never fired ({what})", index + 1);
        failures.push(match nemesis.with_effect_of_change(index, result) {
            FaultResult::Fired | FaultResult::Skipped => continue,
            FaultResult::Failed(why) => Failure::new(Kind::Operator, format!("{what}: {why}")),
            FaultResult::Broken(why) => Failure::new(Kind::FaultFailed, format!("{what}: {why}")),
            FaultResult::NotRecovered(what) => Failure::new(Kind::Unfinished, what),
            FaultResult::Never => Failure::new(Kind::NeverFired, never_fired),
            FaultResult::NoEffect(why) => no_effect(index, &what, &why),
            FaultResult::Vacant(target) => {
                let why = format!("no node was {target} before the workload ended");
                Failure::new(Kind::NoTarget, why).labelled(never_fired)
            }
            FaultResult::NodeKeptRunning(node) => {
                let detail = format!("{node} kept running after its disk had failed ({what})");
                Failure::new(Kind::NodeKeptRunning, detail).on(node)
            }
        });
    }
    failures
}

fn no_effect(index: usize, what: &str, why: &str) -> Failure {
    Failure::new(Kind::NoEffect, format!("fault {} had no effect ({what}): {why}", index + 1))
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

    let begins = times_of(events, Phase::Begin);
    let ends = times_of(events, Phase::End);
    let traffic = Traffic::of(history);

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

        if let Some(&begin) = begins.get(&index)
            && let Some(&end) = ends.get(&index)
            && workload.load.factor_before(Duration::from_nanos(end)) > 0.0
            && !traffic.is_between(if hits_earlier { 0 } else { begin }, end)
        {
            let why = format!(
                "no operation was open from {:.3} s to {:.3} s; let it last longer, or raise \
                 `ops_per_second`",
                Duration::from_nanos(begin).as_secs_f64(),
                Duration::from_nanos(end).as_secs_f64(),
            );
            let what = Wording::new(scenario.topology()).scheduled(scheduled);
            failures.push(no_effect(index, &what, &why));
        }
    }
    failures
}

/// The time at which each fault has first reached a phase, by its index.
fn times_of(events: &[NodeEvent], phase: Phase) -> BTreeMap<usize, u64> {
    let mut times = BTreeMap::new();
    for event in events.iter().filter_map(FaultEvent::of).filter(|event| event.phase == phase) {
        times.entry(event.index).or_insert(event.time);
    }
    times
}

/// The sorted times at which operations were invoked, and completed.
struct Traffic {
    invoked: Vec<u64>,
    completed: Vec<u64>,
}

impl Traffic {
    fn of(history: &[Event]) -> Self {
        let times = |is_invocation| {
            let events =
                history.iter().filter(|event| (event.kind == EventKind::Invoke) == is_invocation);
            let mut times = Vec::from_iter(events.map(|event| event.time));
            times.sort_unstable();
            times
        };
        Self { invoked: times(true), completed: times(false) }
    }

    /// Whether more operations were invoked until `end` than were complete before `begin`.
    fn is_between(&self, begin: u64, end: u64) -> bool {
        self.invoked.partition_point(|time| *time <= end)
            > self.completed.partition_point(|time| *time < begin)
    }
}
