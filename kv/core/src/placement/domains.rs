//! Failure domains: nodes that may fail together, such as those of one host or one rack.
//!
//! Each choice of members spreads a shard over as many domains as possible. Among equally good
//! choices, lower ids go first.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, Cluster, names};
use crate::{NodeId, ShardId};

/// The failure domain of each node. A node that is not listed shares its domain with no other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Domains(pub BTreeMap<NodeId, String>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Domain<'a> {
    Named(&'a str),
    Unknown(NodeId),
}

impl Domains {
    fn of(&self, node: NodeId) -> Domain<'_> {
        self.0.get(&node).map_or(Domain::Unknown(node), |name| Domain::Named(name))
    }

    fn group(&self, nodes: &BTreeSet<NodeId>) -> BTreeMap<Domain<'_>, BTreeSet<NodeId>> {
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for &node in nodes {
            groups.entry(self.of(node)).or_default().insert(node);
        }
        groups
    }

    /// Chooses the members of `count` shards of `size` nodes each. There must be enough `nodes`.
    pub(super) fn member_sets(
        &self,
        nodes: &BTreeSet<NodeId>,
        count: usize,
        size: usize,
    ) -> Vec<BTreeSet<NodeId>> {
        // The first node of each domain is chosen, then the second of each, and so on.
        let groups = self.group(nodes).into_values();
        let ranked: BTreeSet<_> = groups.flat_map(|group| group.into_iter().enumerate()).collect();
        let chosen = ranked.into_iter().take(count * size).map(|(_, node)| node).collect();
        let groups = self.group(&chosen);

        // Consecutive ids are easiest to remember, so they stay together if that costs nothing.
        let in_order = Vec::from_iter(chosen);
        let consecutive: Vec<BTreeSet<NodeId>> =
            in_order.chunks(size).map(|set| set.iter().copied().collect()).collect();
        let is_even = |group: &BTreeSet<NodeId>| {
            let share = group.len() / count..=group.len().div_ceil(count);
            consecutive.iter().all(|set| share.contains(&set.intersection(group).count()))
        };
        if groups.values().all(is_even) {
            return consecutive;
        }

        // Taking turns gives each shard an equal share of each domain.
        let mut sets = vec![BTreeSet::new(); count];
        for (turn, node) in groups.into_values().flatten().enumerate() {
            sets[turn % count].insert(node);
        }
        sets.sort();
        sets
    }
}

impl Cluster {
    /// The idle node that shares its domain with the fewest members that stay in the shard.
    pub(super) fn replacement_for(&self, leaving: NodeId) -> Option<NodeId> {
        let mut staying = self.shards[&self.shard_with(leaving)?].voters.clone();
        staying.remove(&leaving);

        let groups = self.domains.group(&staying);
        let neighbours = |node: &NodeId| groups.get(&self.domains.of(*node)).map(BTreeSet::len);
        self.idle().into_iter().min_by_key(neighbours)
    }

    /// A warning for each shard that the failure of one domain would stop.
    #[must_use]
    pub fn domain_warnings(&self) -> Vec<String> {
        let warnings = self.shards.values().filter_map(|record| {
            let needed = record.write_quorum.max(record.election_quorum);
            self.domain_warning(record.shard, &record.voters, needed)
        });
        warnings.collect()
    }

    /// The warning that a shard will have after a change.
    pub(super) fn domain_warning_after(&self, change: &Change) -> Option<String> {
        let (Change::Members(shard, members) | Change::AddShard(shard, members)) = change else {
            return None;
        };
        let needed = members.write_quorum.max(members.least_election_quorum());
        self.domain_warning(*shard, &members.voters, needed)
    }

    fn domain_warning(
        &self,
        shard: ShardId,
        voters: &BTreeSet<NodeId>,
        needed: usize,
    ) -> Option<String> {
        let largest = self.domains.group(voters).into_iter().max_by_key(|(_, group)| group.len());
        let (Domain::Named(domain), group) = largest? else { return None };

        // If one member is too many to lose, the quorum is the cause, and has its own warning.
        let stops = group.len() > 1 && voters.len() - group.len() < needed;
        (stops && self.has_nodes_outside(domain)).then(|| {
            format!(
                "shard {shard} stops if the failure domain {domain} fails, which has {} of its {} \
                 members ({}); start a node in another domain, and run `kv admin replace`",
                group.len(),
                voters.len(),
                names(&group)
            )
        })
    }

    /// False for a cluster on one machine. Nodes that have left the cluster do not count.
    fn has_nodes_outside(&self, domain: &str) -> bool {
        let mut outside = self.domains.0.iter().filter(|(_, other)| *other != domain);
        outside.any(|(node, _)| self.is_running(*node) || self.shard_with(*node).is_some())
    }
}
