//! Drawn faults of services.
//!
//! They are drawn like those of nodes, from what the service tolerates and from its own calls, and
//! are then redirected to it.

use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::spec::scenario::{Fault, FaultKind, Group, Scenario, ScheduledFault, Target};

use super::deck::{Card, deal};
use crate::repertoire::Repertoire;
use crate::victims;

/// The hosts that a seed aims at: the nodes, a service, or both.
pub(super) fn aims(scenario: &Scenario, repertoire: &Repertoire, seed: u64) -> Card<Vec<Target>> {
    let can_fail = |target: &Target| !repertoire.kinds_at(scenario, *target).is_empty();
    let services: Vec<Target> = victims::services(scenario).filter(can_fail).collect();
    if services.is_empty() {
        return Card { choice: vec![Target::ALL], turn: seed };
    }

    // An application is tested by what it depends on, and a store by its own nodes.
    let (of_nodes, of_service) = if victims::is_application(scenario) { (3, 6) } else { (6, 2) };
    let has_nodes = u64::from(can_fail(&Target::ALL));
    let mut deck = vec![([Some(Target::ALL), None], has_nodes * of_nodes * services.len() as u64)];
    for service in services {
        deck.push(([Some(service), None], of_service));
        deck.push((
            [Some(service), Some(Target::ALL)],
            has_nodes * u64::from(repertoire.limits.faults > 1),
        ));
    }

    let Card { choice, turn } = deal("aim", &deck, seed);
    Card { choice: choice.into_iter().flatten().collect(), turn }
}

/// Lets a fault that was drawn for nodes hit a service, or its links. Its point counts the calls of
/// that service.
pub(super) fn redirect(
    scheduled: &mut ScheduledFault,
    service: Target,
    scenario: &Scenario,
    rng: &mut StdRng,
) {
    if let Some(point) = &mut scheduled.point {
        point.node = service.into();
    }

    // A lost request has no effect and a lost reply has, so both directions matter.
    let peers = peers(service, scenario, rng);
    let mut ends = [service.into(), peers.clone()];
    if rng.random_bool(0.5) {
        ends.reverse();
    }
    let [from, to] = ends;

    scheduled.fault = match scheduled.fault.clone() {
        Fault::Network { conditions, .. } => {
            Fault::Network { conditions, from: Some(from), to: Some(to) }
        }
        Fault::OneWay { .. } => Fault::OneWay { from, to: Some(to) },
        fault if fault.kind() == FaultKind::Partition => {
            Fault::Isolate { group: service.into(), from: Some(peers) }
        }
        fault => fault.map(|_| service.into()),
    };
}

/// The other ends of some links of a service: one node, or all that may use the service.
fn peers(service: Target, scenario: &Scenario, rng: &mut StdRng) -> Group {
    if scenario.cluster.nodes > 1 && rng.random_bool(0.5) {
        return Target::ANY.into();
    }
    let mut peers: Vec<_> = victims::all(scenario).filter(|peer| *peer != service).collect();

    // Observers share the machine of the clients, so its links fail only if the clients need them.
    let client = scenario.variant().client();
    let mut texts = client.address.iter().chain(&client.run).chain(&client.primaries);
    let is_named = texts.any(|text| scenario.variant().may_name(text, &service.to_string()));
    if is_named || scenario.command().is_some() {
        peers.push(Target::Clients);
    }
    Group(peers)
}
