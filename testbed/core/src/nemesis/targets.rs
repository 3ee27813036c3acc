//! Resolution of a fault's targets to endpoints, at the moment when the fault fires.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::cluster::{Connection, Endpoint, Reached, ResolvedPoint, Roles, Shard};
use crate::name::Name;
use crate::seed::stream;
use crate::spec::scenario::{Fault, Group, Pick, Point, Scenario, Target};
use crate::wording::Wording;

/// Endpoints that the targets of one fault stand for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResolvedTargets {
    endpoints: BTreeMap<Target, BTreeSet<Endpoint>>,
    /// The targets that only the point of the fault names, once it has been reached.
    watched: BTreeMap<Target, BTreeSet<Endpoint>>,
    /// Members of every shard, in an order drawn from the seed.
    pub(super) members: BTreeMap<u16, Vec<Endpoint>>,
    /// All nodes, in an order drawn from the seed.
    pub(super) nodes: Vec<Endpoint>,
    /// The hosts of all services.
    pub(super) services: Vec<Endpoint>,
    /// The connections that a fault of connections hits.
    pub(super) connections: Vec<Connection>,
    /// The receiver of the message at the point.
    receiver: Option<Endpoint>,
    /// The hosts of each kind and each service, in an order drawn from the seed.
    pub(super) parts: BTreeMap<Name, Vec<Endpoint>>,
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
            targets.members.insert(*shard, members);
        }

        for mut part in scenario.topology().parts() {
            part.hosts.shuffle(&mut stream(
                seed,
                &format!("roles {}", part.name),
                fault_index as u64,
            ));
            targets.parts.insert(part.name, part.hosts);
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
        let node = |id| BTreeSet::from([Endpoint::Node(id)]);
        let all = |nodes: &[Endpoint]| nodes.iter().copied().collect();

        Some(match target.in_full() {
            Target::Short(_) => unreachable!("it stands for another target"),
            Target::Writer(shard) => node(roles.shards.get(&shard)?.leader?),
            Target::Replica(shard, index) => {
                let Shard { leader, members } = roles.shards.get(&shard)?;
                let writer = (*leader)?;
                let mut replicas = members.iter().filter(|member| **member != writer);
                node(*replicas.nth(usize::from(index))?)
            }
            Target::Role(..) => {
                roles.named.get(&target)?.iter().copied().map(Endpoint::Node).collect()
            }
            Target::Shard(shard) => all(self.members.get(&shard)?),
            Target::Majority(shard) => {
                let members = self.members.get(&shard)?;
                all(&members[..members.len() / 2 + 1])
            }
            Target::Minority(shard) => {
                let members = self.members.get(&shard)?;
                all(&members[members.len() / 2 + 1..])
            }
            Target::AnyOf(shard) => all(self.members.get(&shard)?.get(..1)?),
            Target::Any => {
                let number = rng.random_range(1..=self.nodes.len() as u64);
                [self.nodes[number as usize - 1]].into()
            }
            Target::Caller => BTreeSet::new(), // It is known only at the point.
            Target::Node(id) => node(u64::from(id)),
            Target::Idle(count) => {
                let mut idle = self.nodes.clone();
                idle.retain(|node| !self.members.values().any(|members| members.contains(node)));
                idle.shuffle(rng);
                all(idle.get(..usize::from(count))?)
            }
            Target::All => all(&self.nodes),
            Target::Service(name) => all(self.parts.get(&name)?),
            Target::Kind(name, pick) | Target::Members(name, pick) => {
                picked(self.parts.get(&name)?, pick, roles.named.get(&target))?
            }
            Target::Clients => [Endpoint::Clients].into(),
        })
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
            .filter(|(target, _)| !matches!(target, Target::Service(_) | Target::Clients))
            .filter(|(_, hosts)| !hosts.is_empty())
            .map(|(target, hosts)| (target.to_string(), hosts))
    }
}

/// Picks from the shuffled hosts of a part. `holders` has the numbers of those with the role.
fn picked(
    hosts: &[Endpoint],
    pick: Pick,
    holders: Option<&BTreeSet<u64>>,
) -> Option<BTreeSet<Endpoint>> {
    let first = hosts.iter().map(|host| host.number()).min()?;
    let majority = hosts.len() / 2 + 1;
    let is_picked = |(place, host): &(usize, Endpoint)| match pick {
        Pick::All => true,
        Pick::Any => *place == 0,
        Pick::Majority => *place < majority,
        Pick::Minority => *place >= majority,
        Pick::Node(number) => host.number() - first + 1 == u64::from(number),
        Pick::Role(..) => holders.is_some_and(|holders| holders.contains(&host.number())),
    };

    let picked = hosts.iter().copied().enumerate().filter(is_picked).map(|(_, host)| host);
    Some(BTreeSet::from_iter(picked)).filter(|picked| !picked.is_empty())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::spec::scenario::SystemUnderTest;
    use crate::spec::system::System;

    pub(in crate::nemesis) fn scenario(text: &str) -> Scenario {
        SystemUnderTest::new(System::find("kv").unwrap()).parse("x", "x.toml", text).unwrap()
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
        assert_eq!(nodes(Target::Replica(1, 1)), [Endpoint::Node(6)].into());
        assert_eq!(nodes(Target::AnyOf(0)).len(), 1);

        let majority = nodes(Target::Majority(1));
        let minority = nodes(Target::Minority(1));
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
