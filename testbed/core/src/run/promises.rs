//! Checks that operations succeed during a fault if the system promises that they do.
//!
//! The guarantee `availability` covers writes while enough members are healthy. These promises go
//! further, and apply while the fault is the only active one. A system file can make one such
//! promise: everything works while an `optional` service is down.
//!
//! A system may also say how long each fault can interrupt writes.

use std::collections::BTreeMap;
use std::ops::Range;

use checker::{Event, EventKind, Gap, Guarantee, NodeEvent};

use crate::cluster::record::RunRecorder;
use crate::fault_event::{FaultPeriods, Overlaps};
use crate::run::result::{Failure, Kind};
use crate::spec::scenario::{Expectation, Fault, Scenario};
use crate::units::nanoseconds;
use crate::wording::Wording;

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
    let is_promising = scenario.variant().events.is_none()
        || scenario.promises().has_by_name(Guarantee::Availability.into());
    if !is_promising || scenario.faults.iter().any(|scheduled| scheduled.fault.is_command()) {
        return None;
    }

    let FaultPeriods(periods) = FaultPeriods::of(events);
    let overlaps = Overlaps::of(periods.values());
    periods.iter().find_map(|(index, period)| {
        // A fault that lasts overlaps itself.
        if period.is_empty() || overlaps.count(period, RECOVERY_NS) > 1 {
            return None;
        }

        // The cluster may take the first half to react.
        let second_half = period.start.midpoint(period.end)..period.end;
        let fault = &scenario.faults.get(*index)?.fault;
        check_during(scenario, record, history, fault, second_half)
    })
}

/// Finds a kind of operation that should work during a fault, and that was never `ok` at some shard
/// in this period.
fn check_during(
    scenario: &Scenario,
    record: &RunRecorder,
    history: &[Event],
    fault: &Fault,
    period: Range<u64>,
) -> Option<Failure> {
    let is_promised = |event: &&Event| {
        event.kind != EventKind::Invoke
            && period.contains(&event.time)
            && !matches!(&*event.f, "cas" | "scan")
            && scenario.sut.hooks.is_promised(scenario, fault, event)
    };

    let mut outcomes: BTreeMap<(u32, String), Vec<EventKind>> = BTreeMap::new();
    for event in history.iter().filter(is_promised) {
        let shard = event.key.as_deref().and_then(|key| record.shared.shard_of(key)).unwrap_or(0);
        let level = event.level.map(|level| format!(" at level {level:?}"));
        let kind = format!("{}{}", event.f, level.unwrap_or_default()).to_lowercase();
        outcomes.entry((shard, kind)).or_default().push(event.kind);
    }

    let has_failed = |all: &[EventKind]| all.len() >= FAILED_MIN && !all.contains(&EventKind::Ok);
    let ((shard, kind), _) = outcomes.iter().find(|(_, all)| has_failed(all))?;

    let has_shards = scenario.variant().has_moving_shards();
    let of_shard = if has_shards { format!(" of shard {shard}") } else { String::new() };
    let during = Wording::new(scenario.topology()).condition(fault);
    let what = format!("no {kind}{of_shard} succeeded during {during}");
    Some(Failure::new(Kind::BrokenPromise, what))
}

/// Returns the first wait for a write that is longer than the faults around it explain.
pub(super) fn check_outages(
    scenario: &Scenario,
    gaps: &[Gap],
    events: &[NodeEvent],
) -> Option<Failure> {
    if gaps.is_empty()
        || scenario.promises().expected(Guarantee::Availability) != Expectation::Holds
    {
        return None;
    }

    let FaultPeriods(periods) = FaultPeriods::of(events);
    let hooks = scenario.sut.hooks;
    let timeout_ns = nanoseconds(scenario.workload.availability_timeout);
    let harmless_ns = nanoseconds(hooks.outage_max(scenario, &[])?);

    // A wait beyond the timeout is reported as a violation of `availability`.
    gaps.iter().filter(|gap| (harmless_ns..=timeout_ns).contains(&gap.waited_ns)).find_map(|gap| {
        let cause = |(index, period): (&usize, &Range<u64>)| {
            let fault = &scenario.faults.get(*index)?.fault;
            // The cluster may carry out a command at any later time.
            let is_over = !fault.is_command() && period.end + timeout_ns < gap.from_ns;
            (period.start < gap.to_ns && !is_over).then_some(fault)
        };
        let causes: Vec<&Fault> = periods.iter().filter_map(cause).collect();
        let limit = hooks.outage_max(scenario, &causes)?;
        if gap.waited_ns <= nanoseconds(limit) {
            return None;
        }

        let causes: Vec<String> =
            causes.iter().map(|fault| Wording::new(scenario.topology()).fault(fault)).collect();
        let causes = if causes.is_empty() { "none".to_owned() } else { causes.join("; ") };
        let what = format!(
            "from {:.3} s on, clients waited {} ms for a write to shard {}, and the limit is {} ms \
             with these faults: {causes}",
            gap.from_ns as f64 / 1e9,
            gap.waited_ns / 1_000_000,
            gap.shard,
            limit.as_millis(),
        );
        Some(Failure::new(Kind::BrokenPromise, what))
    })
}
