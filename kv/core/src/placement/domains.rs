//! Failure domains: nodes that may fail together, such as those of one host or one rack.
//!
//! Each choice of members spreads a shard over as many domains as possible. Among equally good
//! choices, lower ids go first.

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;

/// The failure domain of each node. A node that is not listed shares its domain with no other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Domains(pub BTreeMap<NodeId, String>);

/// The failure domain of one node. A node without a named domain is alone in its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Domain<'a> {
    Named(&'a str),
    Unknown(NodeId),
}

impl Domains {
    pub(super) fn of(&self, node: NodeId) -> Domain<'_> {
        self.0.get(&node).map_or(Domain::Unknown(node), |name| Domain::Named(name))
    }

    /// Groups nodes by their domain.
    pub(super) fn group(&self, nodes: &BTreeSet<NodeId>) -> BTreeMap<Domain<'_>, BTreeSet<NodeId>> {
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
        let chosen = self.choose(nodes, count * size);
        let groups = self.group(&chosen);

        // Consecutive ids are easiest to remember, so they stay together if that costs nothing.
        let in_order = Vec::from_iter(chosen);
        let consecutive: Vec<BTreeSet<NodeId>> =
            in_order.chunks(size).map(|set| set.iter().copied().collect()).collect();
        let is_spread_evenly = |group: &BTreeSet<NodeId>| {
            let fair_share = group.len() / count..=group.len().div_ceil(count);
            consecutive.iter().all(|set| fair_share.contains(&set.intersection(group).count()))
        };
        if groups.values().all(is_spread_evenly) {
            return consecutive;
        }

        // Round-robin gives each shard an equal share of each domain.
        let mut sets = vec![BTreeSet::new(); count];
        for (turn, node) in groups.into_values().flatten().enumerate() {
            sets[turn % count].insert(node);
        }
        sets.sort();
        sets
    }

    /// Chooses `count` nodes: the first of each domain, then the second of each, and so on.
    fn choose(&self, nodes: &BTreeSet<NodeId>, count: usize) -> BTreeSet<NodeId> {
        let groups = self.group(nodes).into_values();
        let by_rank: BTreeSet<(usize, NodeId)> =
            groups.flat_map(|group| group.into_iter().enumerate()).collect();
        by_rank.into_iter().take(count).map(|(_, node)| node).collect()
    }
}
