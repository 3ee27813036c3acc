//! When drawn faults come.
//!
//! Uniform times rarely hit the few milliseconds in which a system is vulnerable. So a fault comes
//! about one timeout after another begins or ends, which is during the recovery.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use testbed::spec::scenario::{End, Fault, FaultKind, PartId, Pick, ScheduledFault, Start, Target};
use testbed::spec::system::LEADER_OR_ANY;
use testbed::units::millis;

use super::Generator;

pub(crate) const SECOND_MS: u64 = 1_000;

/// Maximum duration of an ordinary single fault, in milliseconds.
const LASTS_MS_MAX: u64 = 9_000;

/// Maximum distance from a timeout for a time to count as near it.
const NEAR_MS: u64 = 200;

/// Share of the single faults that last longer than clients may wait. After a shorter one, a
/// cluster that only waits for the end of the fault passes.
const OUTLASTING_SHARE: f64 = 0.25;

/// Whether a fault can fire in a healthy cluster without waiting for anything but its time.
pub(crate) fn is_certain(scheduled: &ScheduledFault) -> bool {
    let fault = &scheduled.fault;
    let always_exists = fault.targets().contains(&Target::nodes(Pick::Role(LEADER_OR_ANY)).into());
    scheduled.point.is_none()
        && !matches!(fault, Fault::Disk { .. } | Fault::Connections(..) | Fault::Action(_))
        && (always_exists || finds_targets(fault, true))
}

/// Whether a fault is sure to find its targets when it is due.
fn finds_targets(fault: &Fault, has_leaders: bool) -> bool {
    let may_be_vacant = |target: Target| {
        matches!(target, Target::Of(PartId::Nodes | PartId::Shard(_), Pick::Role(_)))
            || (target.needs_leader() && !has_leaders)
    };

    // A disk fault waits for the next use of the disk, which may come too late.
    fault.kind() != FaultKind::Disk
        && !fault.targets().into_iter().flat_map(|group| group.0).any(may_be_vacant)
}

impl Generator<'_> {
    /// Schedules a single fault. `trigger` may replace its time by an event.
    pub fn schedule(
        &mut self,
        fault: Fault,
        trigger: impl FnOnce(&mut Self) -> Option<Start>,
    ) -> ScheduledFault {
        // An old copy hits only once it has reached its age, so it must start that much earlier.
        let age = match fault {
            Fault::Disk { fault, .. } => fault.age().map_or(0, millis),
            _ => 0,
        };
        let window = self.earliest_ms..self.latest_ms - SECOND_MS - age;
        let near = self.near_change().filter(|near| window.contains(near));
        let at = near.unwrap_or_else(|| self.rng.random_range(window));

        let lasts = if self.rng.random_bool(OUTLASTING_SHARE) {
            millis(self.scenario.workload.availability_timeout) + 2 * SECOND_MS
        } else if self.rng.random_bool(self.near_share) {
            self.near_timeout()
        } else {
            self.rng.random_range(SECOND_MS / 2..=LASTS_MS_MAX)
        };

        let trigger = trigger(self);
        if trigger.is_none() {
            self.changes_ms.push(at);
        }

        // A fault that may have to wait gets a length in place of a fixed end.
        if trigger.is_some() || !finds_targets(&fault, self.has_sure_leaders) {
            let lasts = lasts.min(self.latest_ms - at - age - 1);
            let start = trigger.unwrap_or(Start::At(Duration::from_millis(at)));
            let by = self.latest_ms - if fault.is_instantaneous() { 0 } else { lasts };
            return ScheduledFault { start, ..waiting(fault, at..by, lasts) };
        }

        let until = (at + lasts).min(self.latest_ms);
        if !fault.is_instantaneous() {
            self.changes_ms.push(until);
        }
        let mut scheduled = between(fault, at, until);

        if self.must_fire {
            scheduled.start_by = None;
        }
        scheduled
    }

    /// A time at which the cluster reacts to the start or the end of an earlier fault: at once, or
    /// after a timeout.
    pub fn near_change(&mut self) -> Option<u64> {
        let change = *self.changes_ms.choose(self.rng)?;
        let after = if self.rng.random_ratio(1, 3) {
            self.rng.random_range(1..=NEAR_MS)
        } else {
            self.near_timeout()
        };
        self.rng.random_bool(self.near_share).then_some(change + after)
    }

    /// A duration near one of the timeouts, in milliseconds.
    pub fn near_timeout(&mut self) -> u64 {
        let timeout = self.timeout();
        let distance = NEAR_MS.min(timeout * 9 / 10);
        self.rng.random_range(timeout - distance..=timeout + distance)
    }

    /// One of the timeouts, in milliseconds.
    pub(crate) fn timeout(&mut self) -> u64 {
        millis(*self.timeouts.choose(self.rng).expect("a system has a timeout"))
    }

    /// One of these multiples of a timeout.
    pub(crate) fn timeout_times(&mut self, factors: &[f64]) -> Duration {
        let timeout_ms = self.timeout() as f64;
        let factor = self.one_of(factors);
        Duration::from_millis((timeout_ms * factor).ceil() as u64)
    }
}

/// Some faults by their times, each once. A file with two equal faults is refused.
pub(crate) fn in_order<'a>(
    faults: impl IntoIterator<Item = &'a ScheduledFault>,
) -> Vec<ScheduledFault> {
    let mut distinct = Vec::new();
    for fault in faults {
        if !distinct.contains(fault) {
            distinct.push(fault.clone());
        }
    }
    distinct.sort_by_key(ScheduledFault::due);
    distinct
}

/// A fault that may begin within some milliseconds, and then lasts this long.
pub(crate) fn waiting(fault: Fault, start: Range<u64>, lasts_ms: u64) -> ScheduledFault {
    let mut scheduled = between(fault, start.start, start.end);
    if !scheduled.fault.is_instantaneous() {
        scheduled.end = End::For(Duration::from_millis(lasts_ms));
    }
    scheduled
}

/// [`ScheduledFault::within`], for times in milliseconds.
pub(crate) fn between(fault: Fault, at_ms: u64, until_ms: u64) -> ScheduledFault {
    ScheduledFault::within(fault, Duration::from_millis(at_ms), Duration::from_millis(until_ms))
}
