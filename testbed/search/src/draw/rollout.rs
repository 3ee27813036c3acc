//! Rollouts: the hosts that an upgrade changes restart one after the other.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use testbed::spec::scenario::{Fault, ROLLBACK, Scenario, ScheduledFault, Target, Upgrade};
use testbed::units::millis;

use crate::repertoire::Repertoire;

/// Whether a seed has a rollout.
pub(super) fn is_due(scenario: &Scenario, repertoire: &Repertoire, rng: &mut StdRng) -> bool {
    let is_needed = scenario.upgrade().is_required() || repertoire.kinds(scenario).is_empty();
    let is_spared: bool = rng.random();
    !repertoire.changes(scenario).is_empty() && (is_needed || !is_spared)
}

/// Adds a rollout to the other faults of a seed.
pub(super) fn draw(
    scenario: &Scenario,
    repertoire: &Repertoire,
    faults: &mut Vec<ScheduledFault>,
    rng: &mut StdRng,
) {
    let changes = repertoire.changes(scenario);

    // Some rollouts stop halfway, so that both versions meet the remaining faults.
    let mut hosts = scenario.upgrade().hosts();
    hosts.shuffle(rng);
    if rng.random_ratio(1, 3) {
        hosts.truncate(rng.random_range(1..=hosts.len()));
    }
    let steps = Upgrade::steps(&hosts, changes.contains(&ROLLBACK) && rng.random());

    // Each step has a slot of its own, and is over before that ends.
    let room = scenario
        .workload
        .duration
        .saturating_sub(repertoire.limits.quiet_period + Upgrade::LEAD_IN);
    let slot_ms = millis(room) / steps.len() as u64;
    for (number, (host, change)) in (0..).zip(steps) {
        let offset_ms = number * slot_ms + rng.random_range(0..=slot_ms / 2);
        let at = Upgrade::LEAD_IN + Duration::from_millis(offset_ms);
        let downtime = Duration::from_millis(1 + rng.random_range(0..=slot_ms / 4));

        let fault = shutdown(scenario, repertoire, host.into(), rng);
        let scheduled = ScheduledFault::within(fault, at, at + downtime);
        faults.push(ScheduledFault { change: Some(change), ..scheduled });
    }
}

/// Ends the old version: gracefully, or by a crash from which the new one has to recover.
fn shutdown(
    scenario: &Scenario,
    repertoire: &Repertoire,
    target: Target,
    rng: &mut StdRng,
) -> Fault {
    let allowed = repertoire.kinds_at(scenario, target);
    let ways = [Fault::Stop, Fault::Stop, Fault::Kill, Fault::Restart, Fault::PowerLoss];

    let mut faults = Vec::from(ways.map(|way| way(target.into())));
    faults.retain(|fault| allowed.contains(&fault.kind()));
    faults.choose(rng).cloned().unwrap_or(Fault::Stop(target.into()))
}
