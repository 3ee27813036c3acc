//! Resolution of a fault's targets to endpoints, at the moment when the fault fires.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::cluster::{Connection, Endpoint, Reached, ResolvedPoint, Roles, Shard};
use crate::seed::stream;
use crate::spec::scenario::{Fault, Group, PartId, Pick, Point, Scenario, Target};
use crate::wording::Wording;

/// Endpoints that the targets of one fault stand for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResolvedTargets {
    endpoints: BTreeMap<Target, BTreeSet<Endpoint>>,
    /// The targets that only the point of the fault names, once it has been reached.
    watched: BTreeMap<Target, BTreeSet<Endpoint>>,
    /// All nodes, in an order drawn from the seed.
    pub(super) nodes: Vec<Endpoint>,
    /// The hosts of all services.
    pub(super) services: Vec<Endpoint>,
    /// The connections that a fault of connections hits.
    pub(super) connections: Vec<Connection>,
    /// The receiver of the message at the point.
    receiver: Option<Endpoint>,
    /// The hosts of each shard, kind and service, in an order drawn from the seed.
    pub(super) parts: BTreeMap<PartId, Vec<Endpoint>>,
}

impl ResolvedTargets {
    /// Resolves the targets of a fault now. Returns `None` if a role is vacant, such as the writer
    /// during an election.
    pub(super) fn find(
        wanted: &[Target],
        scenario: &Scenario,
        roles: &Roles,
        seed: u64,
        fault_index: usize,
    ) -> Option<Self> {
        let mut rng = stream(seed, "roles", fault_index as u64);
        let mut targets = Self {
            nodes: scenario.topology().nodes().map(Endpoint::Node).collect(),
            services: scenario.topology().services().collect(),
            ..Self::default()
        };

        for (shard, Shard { members, .. }) in &roles.shards {
            // The order is drawn from the seed: the first half and one more are the majority.
            let mut members: Vec<Endpoint> = members.iter().copied().map(Endpoint::Node).collect();
            members.shuffle(&mut rng);
            targets.parts.insert(PartId::Shard(*shard), members);
        }

        for mut part in scenario.topology().parts() {
            part.hosts.shuffle(&mut stream(
                seed,
                &format!("roles {}", part.name),
                fault_index as u64,
            ));
            targets.parts.insert(part.id(), part.hosts);
        }

        // A target that is named twice is drawn once, so that both mean the same nodes.
        for &target in wanted {
            if !targets.endpoints.contains_key(&target) {
                let endpoints = targets.resolve(target, roles, &mut rng)?;
                targets.endpoints.insert(target, endpoints);
            }
        }

        targets.nodes.shuffle(&mut rng);
        Some(targets)
    }

    /// The endpoints of one target, or `None` if it is vacant.
    fn resolve(
        &self,
        target: Target,
        roles: &Roles,
        rng: &mut StdRng,
    ) -> Option<BTreeSet<Endpoint>> {
        let all = |nodes: &[Endpoint]| nodes.iter().copied().collect();

        Some(match target.in_full() {
            Target::ALL => all(&self.nodes),
            Target::ANY => {
                let number = rng.random_range(1..=self.nodes.len() as u64);
                [self.nodes[number as usize - 1]].into()
            }
            Target::Of(_, pick) if pick.is_role() => self.holders(target, roles)?,
            Target::Of(part, pick) => all(picked(self.parts.get(&part)?, pick)?),
            Target::Caller => BTreeSet::new(), // It is known only at the point.
            Target::Node(id) => [Endpoint::Node(id.into())].into(),
            Target::Idle(count) => {
                let mut idle = self.nodes.clone();
                idle.retain(|node| !self.shards().any(|members| members.contains(node)));
                idle.shuffle(rng);
                all(idle.get(..usize::from(count))?)
            }
            Target::Clients => [Endpoint::Clients].into(),
        })
    }

    /// The hosts that have the role of a target, or `None` if it is vacant.
    fn holders(&self, target: Target, roles: &Roles) -> Option<BTreeSet<Endpoint>> {
        let numbers = match target.in_full() {
            Target::Of(PartId::Shard(shard), pick @ (Pick::Leader | Pick::Follower(_))) => {
                [roles.shards.get(&shard)?.holder(pick)?].into()
            }
            _ => roles.named.get(&target)?.clone(),
        };
        let Some(service) = target.service() else {
            return Some(numbers.into_iter().map(Endpoint::Node).collect());
        };

        let hosts = self.parts.get(&PartId::Service(service))?.iter().copied();
        let holders: BTreeSet<_> = hosts.filter(|host| numbers.contains(&host.number())).collect();
        (!holders.is_empty()).then_some(holders)
    }

    /// The members of each shard.
    pub(super) fn shards(&self) -> impl Iterator<Item = &Vec<Endpoint>> {
        self.parts
            .iter()
            .filter(|(part, _)| matches!(part, PartId::Shard(_)))
            .map(|(_, members)| members)
    }

    /// Resolves the point of a fault.
    pub(super) fn point(&self, point: &Point, fault: &Fault) -> ResolvedPoint {
        let receivers = match &point.to {
            Some(to) => Some(self.endpoints(to)),
            None if point.needs_connection() || fault.hits_one_connection() => {
                let hosts = self.nodes.iter().chain(&self.services).copied();
                Some(hosts.chain([Endpoint::Clients]).collect())
            }
            None => None,
        };
        ResolvedPoint { point: point.clone(), callers: self.endpoints(&point.node), receivers }
    }

    /// Notes which host has reached the point of a fault, and sets aside the hosts that were only
    /// watched.
    pub(super) fn set_caller(&mut self, reached: Reached, fault: &Fault) {
        self.endpoints.insert(Target::Caller, [reached.caller].into());
        self.receiver = reached.connection.map(|connection| connection.peer);

        let mut groups = fault.targets();
        if fault.hits_one_connection() {
            self.connections.extend(reached.connection);
            groups.push(Target::Caller.into());
        }
        (self.endpoints, self.watched) = std::mem::take(&mut self.endpoints)
            .into_iter()
            .partition(|(target, _)| groups.iter().any(|group| group.0.contains(target)));
    }

    /// The words for the fault, with the names of its hosts.
    pub(super) fn wording<'a>(&self, scenario: &'a Scenario) -> Wording<'a> {
        Wording::new(scenario.topology())
            .with(self.endpoints.clone())
            .with(self.watched.clone())
            .with_receiver(self.receiver)
    }

    /// Endpoints of a group.
    pub(super) fn endpoints(&self, group: &Group) -> BTreeSet<Endpoint> {
        group.0.iter().filter_map(|target| self.endpoints.get(target)).flatten().copied().collect()
    }

    /// Whether some target stands for this endpoint.
    pub(super) fn contains(&self, endpoint: Endpoint) -> bool {
        self.endpoints.values().any(|endpoints| endpoints.contains(&endpoint))
    }

    /// The resolved targets with their hosts, except the names of services and of the clients.
    pub(super) fn roles(&self) -> impl Iterator<Item = (String, &BTreeSet<Endpoint>)> {
        self.endpoints
            .iter()
            .filter(|(target, _)| {
                !matches!(target, Target::Of(PartId::Service(_), Pick::All) | Target::Clients)
            })
            .filter(|(_, hosts)| !hosts.is_empty())
            .map(|(target, hosts)| (target.to_string(), hosts))
    }
}

/// Picks from the shuffled hosts of a part. Their order says nothing about roles.
fn picked(hosts: &[Endpoint], pick: Pick) -> Option<&[Endpoint]> {
    let majority = hosts.len() / 2 + 1;
    match pick {
        Pick::All => Some(hosts),
        Pick::Any => hosts.get(..1),
        Pick::Majority => hosts.get(..majority),
        Pick::Minority => hosts.get(majority..),
        Pick::Node(number) => {
            let first = hosts.iter().map(|host| host.number()).min()?;
            let host = hosts.iter().find(|host| host.number() - first + 1 == u64::from(number));
            host.map(std::slice::from_ref)
        }
        Pick::Leader | Pick::Follower(_) | Pick::First(_) | Pick::Role(_) => None,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::spec::scenario::SystemUnderTest;
    use crate::spec::system::System;

    pub(in crate::nemesis) fn scenario(text: &str) -> Scenario {
        SystemUnderTest::new(System::find("kv").unwrap())
            .parse("x", "x.toml", text)
            .unwrap()
            .scenario
    }

    /// Resolved targets of a scenario's first fault. The writer of n1 to n3 is n1, and the writer
    /// of n4 to n6 is n4.
    pub(in crate::nemesis) fn targets(scenario: &Scenario) -> ResolvedTargets {
        let shard =
            |first: u64| Shard { leader: Some(first), members: (first..first + 3).collect() };
        let roles = Roles { shards: [(0, shard(1)), (1, shard(4))].into(), ..Roles::default() };
        ResolvedTargets::find(&wanted(scenario), scenario, &roles, 7, 0).unwrap()
    }

    #[test]
    fn roles_are_found_in_the_order_of_ids_and_chances_repeat_themselves() {
        let text = "name = \"x\"\n[[fault]]\nat = \"1s\"\n\
                    kill = [\"replica(1, 1)\", \"any\", \"any(0)\", \"majority(1)\", \"minority(1)\"]\n";
        let scenario = scenario(text);
        let found = targets(&scenario);
        assert_eq!(found, targets(&scenario));

        let nodes = |target| found.endpoints(&Group(vec![target]));
        assert_eq!(nodes(Target::shard(1, Pick::Follower(1))), [Endpoint::Node(6)].into());
        assert_eq!(nodes(Target::shard(0, Pick::Any)).len(), 1);

        let majority = nodes(Target::shard(1, Pick::Majority));
        let minority = nodes(Target::shard(1, Pick::Minority));
        assert_eq!((majority.len(), minority.len()), (2, 1));
        assert!(majority.is_disjoint(&minority));
    }

    #[test]
    fn targets_are_not_resolved_while_a_role_is_vacant() {
        let text = "name = \"x\"\n[[fault]]\nat = \"1s\"\nkill = \"writer(0)\"\n";
        let scenario = scenario(text);
        let shards = [(0, Shard { leader: None, members: (1..=3).collect() })].into();
        let roles = Roles { shards, ..Roles::default() };
        assert_eq!(ResolvedTargets::find(&wanted(&scenario), &scenario, &roles, 7, 0), None);
    }

    fn wanted(scenario: &Scenario) -> Vec<Target> {
        scenario.faults[0].fault.targets().into_iter().flat_map(|group| group.0).collect()
    }
}
