//! Resolution of a fault to single endpoints and links, once its targets are known.

use std::collections::BTreeSet;

use super::targets::ResolvedTargets;
use crate::cluster::{Endpoint, ResolvedFault};
use crate::spec::scenario::{Action, DiskFault, Fault, Group, LinkConditions, PartId};

/// One direction of a link: its sender and its receiver.
type Link = (Endpoint, Endpoint);

/// What the nemesis does for a fault.
#[derive(Debug)]
pub(super) enum Injection {
    /// Injects these faults, and heals them at the end.
    Hold(Vec<ResolvedFault>),
    /// Injects these faults, which need no healing.
    Inject(Vec<ResolvedFault>),
    /// Kills these processes, and starts them again.
    Restart(Vec<Endpoint>),
    /// Breaks the disks of these hosts.
    BreakDisks(DiskFault, Vec<Endpoint>),
    /// Lets the backend perform these actions.
    Perform(Vec<Action<Endpoint>>),
}

impl Injection {
    /// Whether it affects nothing.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Hold(faults) | Self::Inject(faults) => faults.is_empty(),
            Self::Restart(processes) => processes.is_empty(),
            Self::BreakDisks(_, hosts) => hosts.is_empty(),
            Self::Perform(actions) => actions.is_empty(),
        }
    }
}

/// Resolves a fault to single endpoints. A partition becomes one-way cuts of single links.
pub(super) fn resolve(fault: &Fault, targets: &ResolvedTargets) -> Injection {
    let endpoints = |group: &Group| targets.endpoints(group);
    let hosts = |group: &Group| endpoints(group).into_iter();
    let cuts = |links: Vec<Link>| {
        links.into_iter().map(|(from, to)| ResolvedFault::Cut { from, to }).collect()
    };

    Injection::Hold(match fault {
        Fault::Isolate { group, from } => {
            let inside = endpoints(group);
            cuts(both_ways(&inside, &others(from.as_ref(), targets, &inside)))
        }
        Fault::Split(groups) => cuts(split(&groups.iter().map(endpoints).collect::<Vec<_>>())),
        Fault::OneWay { from, to } => cuts(one_way_partition(from, to.as_ref(), targets)),
        Fault::Bridge(group) => cuts(bridge(&endpoints(group), targets)),
        Fault::Ring(group) => cuts(ring(&endpoints(group), targets)),
        Fault::Network { conditions, from, to } => {
            network(*conditions, from.as_ref(), to.as_ref(), targets)
        }
        Fault::Connections(_, change) => {
            let hit = |&connection| ResolvedFault::Connection(connection, *change);
            let faults = targets.connections.iter().map(hit).collect();
            if fault.is_instantaneous() {
                return Injection::Inject(faults);
            }
            faults
        }

        Fault::Kill(group) => hosts(group).map(ResolvedFault::Kill).collect(),
        Fault::Pause(group) => hosts(group).map(ResolvedFault::Pause).collect(),
        Fault::Stop(group) => hosts(group).map(ResolvedFault::Stop).collect(),
        Fault::PowerLoss(group) => hosts(group).map(ResolvedFault::PowerLoss).collect(),
        Fault::Machine(group, fault) => {
            let of_host = |host| {
                let pause = fault.pauses().then_some(ResolvedFault::Pause(host));
                pause.into_iter().chain([ResolvedFault::Machine(host, *fault)])
            };
            hosts(group).flat_map(of_host).collect()
        }

        Fault::Restart(group) => return Injection::Restart(hosts(group).collect()),
        Fault::Disk { node, fault } => return Injection::BreakDisks(*fault, hosts(node).collect()),
        Fault::Action(action) => return Injection::Perform(actions(action, targets)),
    })
}

/// Sets the conditions of the links between two groups. Each is all nodes by default.
fn network(
    conditions: LinkConditions,
    from: Option<&Group>,
    to: Option<&Group>,
    targets: &ResolvedTargets,
) -> Vec<ResolvedFault> {
    let side = |group: Option<&Group>| match group {
        Some(group) => targets.endpoints(group),
        None => targets.nodes.iter().copied().collect(),
    };

    let links = one_way(&side(from), &side(to));
    links.into_iter().map(|(from, to)| ResolvedFault::Network { from, to, conditions }).collect()
}

/// One action for each endpoint of the target, or a single one if there is no target.
fn actions(action: &Action, targets: &ResolvedTargets) -> Vec<Action<Endpoint>> {
    let Action { name, rule, target, argument } = action;
    let at =
        |target| Action { name: *name, rule: rule.clone(), target, argument: argument.clone() };

    match target {
        Some(group) => targets.endpoints(group).into_iter().map(Some).map(at).collect(),
        None => vec![at(None)],
    }
}

/// The links that `one_way` cuts. An endpoint in both groups normally counts as a sender.
fn one_way_partition(from: &Group, to: Option<&Group>, targets: &ResolvedTargets) -> Vec<Link> {
    let senders = targets.endpoints(from);

    // In a cut such as from `all` to `leader`, that rule would leave no receiver.
    if let Some(receivers) = to.map(|to| targets.endpoints(to))
        && receivers.is_subset(&senders)
    {
        return one_way(&senders.difference(&receivers).copied().collect(), &receivers);
    }
    one_way(&senders, &others(to, targets, &senders))
}

/// Endpoints of the named group without those in `but`. If no group is named: every node and
/// service, but not the clients. As in Jepsen, a partition separates the nodes of the
/// system, and clients reach every node. A scenario that cuts off clients names `clients`.
fn others(
    named: Option<&Group>,
    targets: &ResolvedTargets,
    but: &BTreeSet<Endpoint>,
) -> BTreeSet<Endpoint> {
    let endpoints: BTreeSet<Endpoint> = match named {
        Some(group) => targets.endpoints(group),
        None => targets.nodes.iter().chain(&targets.services).copied().collect(),
    };
    endpoints.difference(but).copied().collect()
}

/// The links from each sender to each receiver.
fn one_way(from: &BTreeSet<Endpoint>, to: &BTreeSet<Endpoint>) -> Vec<Link> {
    from.iter()
        .flat_map(|from| to.iter().map(move |to| (*from, *to)))
        .filter(|(from, to)| from != to)
        .collect()
}

fn both_ways(a: &BTreeSet<Endpoint>, b: &BTreeSet<Endpoint>) -> Vec<Link> {
    let mut links = one_way(a, b);
    links.extend(one_way(b, a));
    links
}

/// All links between different groups.
fn split(groups: &[BTreeSet<Endpoint>]) -> Vec<Link> {
    let mut links = Vec::new();
    for (index, group) in groups.iter().enumerate() {
        for other in &groups[index + 1..] {
            links.extend(both_ways(group, other));
        }
    }
    links
}

/// Splits the members outside of the bridge into two sides, shard by shard. Returns the links
/// between the sides.
fn bridge(bridge: &BTreeSet<Endpoint>, targets: &ResolvedTargets) -> Vec<Link> {
    // A member of a replicated service is a bridge between its peers.
    let services: BTreeSet<_> = bridge.iter().filter_map(|host| host.service()).collect();
    let mut divided: Vec<_> =
        services.iter().map(|name| &targets.parts[&PartId::Service(*name)]).collect();
    divided.retain(|members| members.len() > 1);
    if divided.is_empty() {
        divided.extend(targets.shards());
    }

    let mut sides = [BTreeSet::new(), BTreeSet::new()];
    for members in divided {
        let others = members.iter().filter(|member| !bridge.contains(*member));
        for (index, member) in others.enumerate() {
            sides[index % 2].insert(*member);
        }
    }
    split(&sides)
}

/// Arranges the nodes in a ring. Returns the links between nodes that are not neighbours.
fn ring(nodes: &BTreeSet<Endpoint>, targets: &ResolvedTargets) -> Vec<Link> {
    // The ring has the order of `targets.nodes`, which is drawn from the seed.
    let ring: Vec<Endpoint> =
        targets.nodes.iter().copied().filter(|node| nodes.contains(node)).collect();

    let mut links = Vec::new();
    for (index, node) in ring.iter().enumerate() {
        for (distance, other) in ring[index..].iter().enumerate() {
            // The first node and the last are neighbours, too.
            if distance > 1 && distance + 1 < ring.len() {
                links.extend([(*node, *other), (*other, *node)]);
            }
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nemesis::targets::tests::{scenario, targets};

    /// Cuts in a cluster of two shards: n1 to n3 with the writer n1, and n4 to n6 with the writer
    /// n4.
    fn cuts(partition: &str) -> Vec<String> {
        let text = format!("name = \"x\"\n[[fault]]\nat = \"1s\"\npartition = {{ {partition} }}\n");
        let scenario = scenario(&text);
        let cut = |fault| match fault {
            ResolvedFault::Cut { from, to } => format!("{from}>{to}"),
            other => panic!("{other:?} is no cut"),
        };

        let Injection::Hold(faults) = resolve(&scenario.faults[0].fault, &targets(&scenario))
        else {
            panic!("a partition lasts");
        };
        let mut cuts: Vec<String> = faults.into_iter().map(cut).collect();
        cuts.sort_unstable();
        cuts
    }

    #[test]
    fn isolation_cuts_both_ways_from_the_whole_store_or_from_the_named() {
        assert_eq!(
            cuts("isolate = \"writer(0)\", from = \"coordination\""),
            ["coordination>n1", "n1>coordination"]
        );
        assert_eq!(
            cuts("isolate = \"writer(0)\", from = [\"shard(0)\", \"clients\"]"),
            ["clients>n1", "n1>clients", "n1>n2", "n1>n3", "n2>n1", "n3>n1"]
        );
        assert_eq!(cuts("isolate = \"writer(0)\"").len(), 2 * 6);
        assert_eq!(cuts("isolate = [\"writer(0)\", \"writer(1)\"]").len(), 2 * 2 * 5);
    }

    #[test]
    fn a_one_way_cut_leaves_the_other_way() {
        assert_eq!(
            cuts("one_way = { from = \"writer(1)\", to = [\"replica(1, 0)\", \"replica(1, 1)\"] }"),
            ["n4>n5", "n4>n6"]
        );
        assert_eq!(cuts("one_way = { from = \"clients\" }").len(), 7);
    }

    #[test]
    fn a_split_cuts_the_groups_from_each_other_only() {
        assert_eq!(
            cuts("split = [\"writer(0)\", [\"replica(0, 0)\", \"clients\"]]"),
            ["clients>n1", "n1>clients", "n1>n2", "n2>n1"]
        );
        let majority = cuts("split = [\"majority(0)\", \"minority(0)\"]");
        assert_eq!(majority.len(), 2 * 2, "two and one of three: {majority:?}");
    }

    #[test]
    fn a_bridge_is_all_that_joins_the_halves_of_its_shard() {
        let cuts = cuts("bridge = \"replica(0, 0)\"");
        assert!(cuts.iter().all(|cut| !cut.contains("n2")), "{cuts:?}");
        assert!(cuts.contains(&"n1>n3".to_owned()) && cuts.contains(&"n3>n1".to_owned()));
    }

    #[test]
    fn in_a_ring_each_reaches_two_others_and_all_are_joined() {
        let cuts = cuts("ring = \"all\"");
        assert_eq!(cuts.len(), 6 * 3);

        let mut reached = BTreeSet::from([1]);
        let mut last = 1;
        while let Some(next) = (1..=6)
            .find(|node| !reached.contains(node) && !cuts.contains(&format!("n{last}>n{node}")))
        {
            assert!(!cuts.contains(&format!("n{next}>n{last}")), "both ways");
            reached.insert(next);
            last = next;
        }
        assert_eq!(reached.len(), 6, "one ring: {cuts:?}");
        assert!(!cuts.contains(&format!("n{last}>n1")), "it is closed: {cuts:?}");
    }
}
