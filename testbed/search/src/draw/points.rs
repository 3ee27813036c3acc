//! The generator of faults at points, for commands, the steps of applications, and crash points.
//!
//! These three differ in the points that they choose. What a fault at a point hits, whether the
//! system tolerates that, and how the fault waits for its point is decided here.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::spec::scenario::{
    ConnectionFault, DiskFault, End, Fault, FaultKind, Group, PartId, Pick, Point, Scenario,
    ScheduledFault, Start, Target,
};

use super::generator::timing::{between, waiting};
use super::{members, services};
use crate::repertoire::Repertoire;
use crate::victims;

/// A fault whose victim follows from its point.
#[derive(Clone, Copy)]
pub(crate) enum PointFault {
    /// Resets or holds the connection of the message.
    Connection(ConnectionFault),
    /// Cuts the sender of the message off from its receiver.
    Cut,
    /// Kills the caller.
    Kill,
    /// Cuts the power of the caller and its replicas, which would hide what it loses.
    PowerLoss,
    /// Cuts the power of the caller in the middle of a write.
    TornWrite,
}

/// A fault, with the call that it waits for.
#[derive(Clone)]
pub(crate) struct Strike {
    pub(crate) fault: Fault,
    /// Without one, it fires as soon as it may.
    pub(crate) point: Option<Point>,
}

impl Strike {
    /// A fault of any kind for the nodes or for a service. Its point may count the calls of others.
    pub(super) fn at_victim(
        fault: Fault,
        victim: Target,
        point: Option<Point>,
        scenario: &Scenario,
        rng: &mut StdRng,
    ) -> Self {
        let fault = if victim.is_node() {
            let has_caller = point.as_ref().is_some_and(|point| point.node == victim.into());
            at_nodes(fault, has_caller, scenario, rng)
        } else {
            at_service(fault, victim, scenario, rng)
        };
        Self { fault, point }
    }

    /// Lets it fire within these milliseconds.
    pub(super) fn within(self, window: Range<u64>, lasts_ms: u64) -> ScheduledFault {
        ScheduledFault { point: self.point, ..waiting(self.fault, window, lasts_ms) }
    }

    /// Lets it fire between a start and the end of a workload, and last until that end.
    pub(crate) fn until_the_end(self, start: Start, duration: Duration) -> ScheduledFault {
        ScheduledFault {
            start,
            point: self.point,
            start_by: Some(duration),
            fault: self.fault,
            change: None,
            end: End::WithTheWorkload,
        }
    }
}

/// Makes the faults at points that a scenario allows.
pub(crate) struct PointGenerator {
    /// The names of the faults that the nodes and each service may get.
    allowed: BTreeMap<Target, Vec<String>>,
}

impl PointGenerator {
    pub(crate) fn new(scenario: &Scenario, repertoire: &Repertoire) -> Self {
        let names = |victim| (victim, repertoire.names_at(scenario, victim));
        Self { allowed: victims::all(scenario).map(names).collect() }
    }

    /// The fault at a point, if its victims may get it.
    pub(crate) fn strike(&self, fault: PointFault, point: Point) -> Option<Strike> {
        let watched = point.targets().next()?;
        let peers = watched.service().map_or(Target::ALL, Target::whole_service);
        let is_any_node = watched.is_node() && !watched.is_single();
        let caller = Group::from(if is_any_node { Target::Caller } else { watched });

        let owners = match fault {
            PointFault::Connection(_) | PointFault::Cut => self.owners_of_link(&point),
            PointFault::Kill | PointFault::PowerLoss | PointFault::TornWrite => vec![peers],
        };
        let fault = match fault {
            PointFault::Connection(fault) => Fault::Connections(None, fault),
            PointFault::Cut => Fault::Isolate { group: caller, from: point.to.clone() },
            PointFault::Kill => Fault::Kill(caller),
            PointFault::PowerLoss => Fault::PowerLoss(peers.into()),
            PointFault::TornWrite => Fault::Disk { node: caller, fault: DiskFault::TornTail },
        };

        let is_allowed = owners.into_iter().all(|owner| self.allows(&fault.name(), owner));
        is_allowed.then_some(Strike { fault, point: Some(point) })
    }

    /// Whether the nodes, or a service, may get the fault of this name.
    pub(crate) fn allows(&self, name: &str, victim: Target) -> bool {
        self.allowed.get(&victim).is_some_and(|names| names.iter().any(|allowed| allowed == name))
    }

    /// Those who must tolerate a fault of a message. The link of a node with a service is the
    /// service's.
    fn owners_of_link(&self, point: &Point) -> Vec<Target> {
        let is_service = |end: &Target| !end.is_node() && self.allowed.contains_key(end);
        let services: Vec<_> = point.targets().filter(is_service).collect();
        if services.is_empty() { vec![Target::ALL] } else { services }
    }
}

/// Aims a fault at nodes that are known at once. A command could be over before a probe has found
/// a role. Links to the command fail, too: only that loses a reply.
fn at_nodes(fault: Fault, has_caller: bool, scenario: &Scenario, rng: &mut StdRng) -> Fault {
    let node = Group::from(if has_caller { Target::Caller } else { Target::ANY });
    let has_peers =
        scenario.cluster.nodes > 1 && !victims::is_application(scenario) && rng.random_bool(0.5);
    let peers = Group::from(if has_peers { Target::ALL } else { Target::Clients });

    match fault {
        Fault::Network { conditions, .. } => {
            Fault::Network { conditions, from: Some(node), to: Some(peers) }
        }
        Fault::OneWay { .. } => Fault::OneWay { from: node, to: Some(peers) },
        _ if fault.kind() == FaultKind::Partition => {
            Fault::Isolate { group: node, from: Some(peers) }
        }
        // Replicas hide what one node loses, unless they fail with it.
        _ if fault.cuts_power() && rng.random_bool(0.5) => fault.map(|_| Target::ALL.into()),
        _ => fault.map(|_| node.clone()),
    }
}

/// The same for a service, or for some of its members.
fn at_service(fault: Fault, service: Target, scenario: &Scenario, rng: &mut StdRng) -> Fault {
    let mut narrowed = between(fault, 0, 1);
    services::redirect(&mut narrowed, service, scenario, rng);
    members::aim(std::slice::from_mut(&mut narrowed), scenario, rng.random());

    let without_role = |target| match target {
        Target::Of(_, pick)
            if pick.is_role()
                && let Some(service) = target.service() =>
        {
            Target::Of(PartId::Service(service), Pick::Any)
        }
        other => other,
    };
    narrowed.fault.map(|group| Group(group.0.into_iter().map(without_role).collect()))
}
