//! Rollouts: the hosts that an upgrade changes restart one after the other.

use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::spec::scenario::change::{Change, ROLLBACK, UPGRADE};
use crate::spec::scenario::{
    End, Endpoint, Fault, Random, Scenario, ScheduledFault, Start, Target,
};
use crate::units::millis;

/// Time before the first restart, in which the old version writes some data.
const LEAD_IN: Duration = Duration::from_secs(3);

/// Time for which a host of `rolling` is down, unless it takes longer to stop.
pub(in crate::spec::scenario) const DOWNTIME: Duration = Duration::from_secs(1);

/// Default time between two restarts. A host may take ten seconds to stop, and must then start.
const INTERVAL: Duration = Duration::from_secs(15);

/// The faults of `rolling`.
pub(in crate::spec::scenario) struct Rolling {
    pub(in crate::spec::scenario) faults: Vec<ScheduledFault>,
    /// The time at which the last host has had its interval.
    pub(in crate::spec::scenario) end: Duration,
}

impl Rolling {
    pub(in crate::spec::scenario) fn of(
        scenario: &Scenario,
        interval: Option<Duration>,
        rolls_back: bool,
    ) -> Self {
        let interval = interval.unwrap_or(INTERVAL + scenario.variant().settle.0);
        let mut rolling = Self { faults: Vec::new(), end: LEAD_IN };

        for (host, change) in steps(&scenario.upgrade().hosts(), rolls_back) {
            rolling.faults.push(ScheduledFault {
                start: Start::At(rolling.end),
                point: None,
                start_by: None,
                fault: Fault::Stop(Target::from(host).into()),
                change: Some(change),
                end: End::Until(rolling.end + DOWNTIME),
            });
            rolling.end += interval;
        }
        rolling
    }
}

/// The upgrades of these hosts, and then perhaps their rollbacks in the opposite order.
fn steps(hosts: &[Endpoint], rolls_back: bool) -> Vec<(Endpoint, Change)> {
    let mut steps: Vec<_> = hosts.iter().map(|host| (*host, Change::Upgrade)).collect();
    if rolls_back {
        steps.extend(hosts.iter().rev().map(|host| (*host, Change::Rollback)));
    }
    steps
}

impl Scenario {
    /// The names of the changes that `random` may draw.
    pub(crate) fn drawn_changes(&self, limits: &Random) -> Vec<&'static str> {
        let is_listed = |name| Some(limits.kinds.as_ref()?.iter().any(|kind| kind == name));
        let is_wanted = self.upgrade().is_required()
            || is_listed(UPGRADE) != Some(false)
            || is_listed(ROLLBACK) == Some(true);
        let hosts = self.upgrade().hosts();
        if hosts.is_empty() || !is_wanted || limits.without_upgrades {
            return Vec::new();
        }

        // Many systems cannot read what a newer version has written.
        let tolerates = |host: &Endpoint| self.variant().tolerates(ROLLBACK, (*host).into());
        if is_listed(ROLLBACK).unwrap_or_else(|| hosts.iter().all(tolerates)) {
            vec![UPGRADE, ROLLBACK]
        } else {
            vec![UPGRADE]
        }
    }
}

/// Adds a rollout to the other faults of a seed.
pub(in crate::spec::scenario) fn draw(
    scenario: &Scenario,
    limits: &Random,
    faults: &mut Vec<ScheduledFault>,
    rng: &mut StdRng,
) {
    let changes = scenario.drawn_changes(limits);
    let is_needed = scenario.upgrade().is_required() || faults.is_empty();
    let is_spared = faults.iter().any(ScheduledFault::is_loss) || rng.random();
    if changes.is_empty() || (is_spared && !is_needed) {
        return;
    }

    // A lost node may have had the only copy of what was written while another one was down.
    faults.retain(|scheduled| !scheduled.is_loss());

    // Some rollouts stop halfway, so that both versions meet the remaining faults.
    let mut hosts = scenario.upgrade().hosts();
    hosts.shuffle(rng);
    if rng.random_ratio(1, 3) {
        hosts.truncate(rng.random_range(1..=hosts.len()));
    }
    let steps = steps(&hosts, changes.contains(&ROLLBACK) && rng.random());

    // Each step has a slot of its own, and is over before that ends.
    let room = scenario.workload.duration.saturating_sub(limits.quiet_period + LEAD_IN);
    let slot_ms = millis(room) / steps.len() as u64;
    for (number, (host, change)) in (0..).zip(steps) {
        let offset_ms = number * slot_ms + rng.random_range(0..=slot_ms / 2);
        let at = LEAD_IN + Duration::from_millis(offset_ms);
        let downtime = Duration::from_millis(1 + rng.random_range(0..=slot_ms / 4));

        let fault = shutdown(scenario, limits, host.into(), rng);
        let scheduled = ScheduledFault::within(fault, at, at + downtime);
        faults.push(ScheduledFault { change: Some(change), ..scheduled });
    }
}

/// Ends the old version: gracefully, or by a crash from which the new one has to recover.
fn shutdown(scenario: &Scenario, limits: &Random, target: Target, rng: &mut StdRng) -> Fault {
    let allowed = scenario.kinds_at(limits, target);
    let ways = [Fault::Stop, Fault::Stop, Fault::Kill, Fault::Restart, Fault::PowerLoss];

    let mut faults = Vec::from(ways.map(|way| way(target.into())));
    faults.retain(|fault| allowed.contains(&fault.kind()));
    faults.choose(rng).cloned().unwrap_or(Fault::Stop(target.into()))
}
