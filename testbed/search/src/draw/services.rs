//! Drawn faults of services.
//!
//! They are drawn like those of nodes, from what the service tolerates and from its own calls, and
//! are then redirected to it.

use rand::Rng as _;
use rand::rngs::StdRng;
use testbed::spec::scenario::{Fault, FaultKind, Group, Scenario, ScheduledFault, Target};

use super::style::Style;
use crate::repertoire::Repertoire;
use crate::victims;

/// The styles that take turns at a service. It has no failovers, so no ambush can wait for one.
const STYLES: [Style; 5] =
    [Style::Crashes, Style::Storm, Style::Mixed, Style::Crashes, Style::Races];

/// What some faults of a seed aim at.
pub(super) struct Aim {
    /// All nodes, or a service.
    pub(super) target: Target,
    pub(super) style: Style,
    /// Whether the seed has a second aim, which gets half of its faults.
    pub(super) is_shared: bool,
}

/// The one or two aims of a seed. Consecutive seeds take turns: the nodes, a service, and both.
pub(super) fn aims(scenario: &Scenario, repertoire: &Repertoire, seed: u64) -> Vec<Aim> {
    let can_fail = |target: &Target| !repertoire.kinds_at(scenario, *target).is_empty();
    let services: Vec<Target> = victims::services(scenario).filter(can_fail).collect();

    let at_nodes =
        |is_shared| Aim { target: Target::ALL, style: Style::of(seed, scenario), is_shared };
    let at_service = |is_shared| {
        // Each service has a style before any has the next.
        let round = (seed / 3) as usize;
        let style = STYLES[round / services.len() % STYLES.len()];
        Aim { target: services[round % services.len()], style, is_shared }
    };

    match seed % 3 {
        _ if services.is_empty() => vec![at_nodes(false)],
        // A system may need its services to replace a node, so they stay up for a loss.
        _ if matches!(Style::of(seed, scenario), Style::Loss(_)) && can_fail(&Target::ALL) => {
            vec![at_nodes(false)]
        }
        0 if can_fail(&Target::ALL) => vec![at_nodes(false)],
        2 if repertoire.limits.faults > 1 => vec![at_service(true), at_nodes(true)],
        _ => vec![at_service(false)],
    }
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
