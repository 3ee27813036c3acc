//! The faults of `nemesis`, which come and go during the whole run.
//!
//! Each type has its own schedule. A fault lasts between zero and twice the interval, and so does
//! the time until the next. The first comes early, so that a short run has one, too. A fault
//! that finds no target in its own period is skipped. The nodes and each service take turns.

use std::time::Duration;

use clap::ValueEnum as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::seed::stream;
use testbed::spec::scenario::{
    DiskFault, End, Fault, FaultKind, GeneratedFaults, LinkConditions, Periodic, PeriodicFault,
    Scenario, ScheduledFault, Target,
};
use testbed::units::{Bandwidth, millis};

use super::{Generator, members, services};
use crate::victims;

/// Minimum time in milliseconds for which a fault lasts, and between two.
const SHORTEST_MS: u64 = 50;

/// Maximum drift of a clock. Whoever asks for this fault wants more than leases allow for.
const DRIFT_PPM_MAX: i64 = 500_000;

/// Limits of a link, around what a workload of small values needs.
const BANDWIDTHS: [Bandwidth; 3] = [Bandwidth(100_000), Bandwidth(250_000), Bandwidth(1_000_000)];

/// Adds the faults of a seed to a scenario.
pub(crate) fn draw(periodic: &Periodic, mut scenario: Scenario, seed: u64) -> Scenario {
    let mut types = periodic.faults.clone();
    types.retain(|recurring| affects(*recurring, &scenario));
    types.sort();
    types.dedup();

    // One fault sets all conditions of a link.
    let is_network = |recurring: &PeriodicFault| recurring.kind() == FaultKind::Network;
    let of_links = types.iter().copied().find(is_network);
    types.retain(|recurring| !is_network(recurring) || Some(*recurring) == of_links);

    let mut faults = Vec::new();
    for recurring in types {
        faults.extend(schedule(periodic, recurring, &scenario, &mut stream_of(recurring, seed)));
    }
    faults.sort_by_key(ScheduledFault::due);
    members::aim(&mut faults, &scenario, seed);

    scenario.generated = GeneratedFaults::after(&scenario);
    scenario.faults.extend(faults);
    scenario
}

/// Whether a type of fault has an effect on the cluster of a scenario.
#[must_use]
pub fn affects(recurring: PeriodicFault, scenario: &Scenario) -> bool {
    !targets(recurring, scenario).is_empty()
}

/// What a type of fault can hit: all nodes as one target, and services.
fn targets(recurring: PeriodicFault, scenario: &Scenario) -> Vec<Target> {
    let kind = recurring.kind();
    let name = recurring.disk_fault().map_or(kind.to_string(), DiskFault::full_name);
    let can_hit = |target: &Target| match kind {
        FaultKind::Partition | FaultKind::Network if target.is_node() => scenario.cluster.nodes > 1,
        FaultKind::Action(name) => victims::has_action_at(scenario, &name, *target),
        _ => !scenario.variant().rules_out(&name, *target),
    };
    victims::all(scenario).filter(can_hit).collect()
}

/// The random stream of a type's schedule.
fn stream_of(recurring: PeriodicFault, seed: u64) -> StdRng {
    match PeriodicFault::value_variants().iter().position(|common| *common == recurring) {
        Some(position) => stream(seed, "nemesis", position as u64),
        None => stream(seed, &format!("nemesis {}", recurring.name()), 0),
    }
}

/// Draws all faults of one type. Times are in milliseconds.
fn schedule(
    periodic: &Periodic,
    recurring: PeriodicFault,
    scenario: &Scenario,
    rng: &mut StdRng,
) -> Vec<ScheduledFault> {
    let interval = millis(periodic.interval.0);
    let end = millis(scenario.workload.duration);

    // A node that is down for most of a run shows little.
    let longest = match recurring.kind() {
        FaultKind::Kill | FaultKind::Pause | FaultKind::PowerLoss | FaultKind::Disk => end / 3,
        _ => end,
    };

    // The first fault may be the only one, so it comes early and is not brief.
    let first_by = interval.min(end / 4);
    let mut at = rng.random_range(first_by / 2..=first_by);
    let mut shortest = interval / 2;

    let targets = targets(recurring, scenario);
    let first_turn = if targets.len() > 1 { rng.random_range(0..targets.len()) } else { 0 };

    let mut faults = Vec::new();
    while at + SHORTEST_MS < end {
        let fault = fault(periodic, recurring, Generator::new(scenario, Duration::ZERO, rng));
        let lasts = rng.random_range(shortest..=2 * interval).min(longest).max(SHORTEST_MS);
        let gap = rng.random_range(0..=2 * interval).max(SHORTEST_MS);

        // An instantaneous fault may wait for its target until the next one is due.
        let next = if fault.is_instantaneous() { at + gap } else { at + lasts + gap };
        let until = if fault.is_instantaneous() { next } else { at + lasts };
        let mut scheduled = ScheduledFault::within(
            fault,
            Duration::from_millis(at),
            Duration::from_millis(until.min(end)),
        );
        if until >= end {
            scheduled.end = End::WithTheWorkload;
        }

        let target = targets[(first_turn + faults.len()) % targets.len()];
        if !target.is_node() {
            services::redirect(&mut scheduled, target, scenario, rng);
        }
        faults.push(scheduled);

        at = next;
        shortest = 0;
    }
    faults
}

/// The generator's fault, narrowed to what the name of the type promises.
fn fault(periodic: &Periodic, recurring: PeriodicFault, mut generator: Generator<'_>) -> Fault {
    let node = generator.one_node();

    match recurring {
        PeriodicFault::Partition => loop {
            let fault = generator.partition();
            if !matches!(fault, Fault::OneWay { .. } | Fault::Bridge(_)) {
                break fault;
            }
        },
        PeriodicFault::OneWay => generator.one_way(node),
        PeriodicFault::Loss
        | PeriodicFault::Duplicate
        | PeriodicFault::Reorder
        | PeriodicFault::Bandwidth
        | PeriodicFault::Network => {
            let has_all = periodic.faults.contains(&PeriodicFault::Network);
            let mut share = |recurring| {
                let percent = generator.rng.random_range(10..=30);
                if has_all || periodic.faults.contains(&recurring) {
                    f64::from(percent) / 100.0
                } else {
                    0.0
                }
            };
            let conditions = LinkConditions {
                loss: share(PeriodicFault::Loss),
                duplicate: share(PeriodicFault::Duplicate),
                reorder: share(PeriodicFault::Reorder),
                bandwidth: periodic
                    .faults
                    .contains(&PeriodicFault::Bandwidth)
                    .then(|| generator.one_of(&BANDWIDTHS)),
                ..LinkConditions::default()
            };
            Fault::Network { conditions, from: None, to: None }
        }
        PeriodicFault::Restart | PeriodicFault::PowerLoss => generator.fault(recurring.kind()),
        _ => {
            generator.disk_faults = recurring.disk_fault().into_iter().collect();
            generator.drift_ppm_max = DRIFT_PPM_MAX;
            generator.fault(recurring.kind()).map(|_| node.clone())
        }
    }
}
