//! The shards of nodes on pipes, which the course calls groups: their members, the leaders that
//! have reported, and the nodes that have been retired.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use testbed::cluster::Shard;

/// Groups of equal size, each of consecutive nodes. They are numbered from 0.
pub(super) struct Groups {
    groups: Vec<Group>,
    /// The nodes that say that they lead, each with the term that it has named.
    claims: BTreeMap<u64, Option<u64>>,
    /// The time at which a node has last begun to lead.
    elected_at: Duration,
    /// The retired nodes, each with the node that has taken over its clients.
    successors: BTreeMap<u64, u64>,
}

struct Group {
    members: Vec<u64>,
    /// The node that has last reported to lead, unless it has stepped down since.
    leader: Option<u64>,
    highest_term: u64,
}

impl Groups {
    /// Divides nodes into groups. Their number must be a multiple of `count`.
    pub(super) fn new(nodes: RangeInclusive<u64>, count: usize) -> Self {
        let nodes: Vec<u64> = nodes.collect();
        let group = |ids: &[u64]| Group { members: ids.to_vec(), leader: None, highest_term: 0 };
        Self {
            groups: nodes.chunks(nodes.len() / count).map(group).collect(),
            claims: BTreeMap::new(),
            elected_at: Duration::ZERO,
            successors: BTreeMap::new(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.groups.len()
    }

    pub(super) fn members(&self, group: usize) -> &[u64] {
        &self.groups[group].members
    }

    pub(super) fn group_of(&self, node: u64) -> usize {
        let has_node = |group: &Group| group.members.contains(&node);
        self.groups.iter().position(has_node).expect("each node is in a group")
    }

    /// The groups as the targets of faults see them.
    pub(super) fn shards(&self) -> BTreeMap<u16, Shard> {
        let shard = |number: u16| {
            let group = self.of_shard(number)?;
            let members = group.members.iter().copied().collect();
            Some((number, Shard { leader: group.leader, members }))
        };
        (0..self.count() as u16).filter_map(shard).collect()
    }

    /// The group with the number of a shard. The next one stands in for a retired one.
    fn of_shard(&self, shard: u16) -> Option<&Group> {
        let has_nodes = |group: &&Group| group.members.iter().any(|id| !self.is_retired(*id));
        self.groups.iter().skip(shard.into()).find(has_nodes)
    }

    /// The leader of a shard, if that exists and has one.
    pub(super) fn leader(&self, shard: u16) -> Option<u64> {
        self.of_shard(shard)?.leader
    }

    /// The time at which a node has last begun to lead.
    pub(super) fn elected_at(&self) -> Duration {
        self.elected_at
    }

    /// Takes the report of a node that it leads. Returns whether that is news.
    pub(super) fn claim(&mut self, node: u64, term: Option<u64>, now: Duration) -> bool {
        let group = self.group_of(node);
        let group = &mut self.groups[group];

        // A deposed leader may not know of its successor yet.
        if term.is_none_or(|term| term >= group.highest_term) {
            group.leader = Some(node);
            group.highest_term = term.unwrap_or(group.highest_term);
        }

        let is_news = self.claims.insert(node, term) != Some(term);
        if is_news {
            self.elected_at = now;
        }
        is_news
    }

    /// Withdraws the claim of a node. Returns whether it had one.
    pub(super) fn step_down(&mut self, node: u64) -> bool {
        let group = self.group_of(node);
        self.groups[group].leader.take_if(|leader| *leader == node);
        self.claims.remove(&node).is_some()
    }

    /// Records that a node is gone for good, and that its clients ask another one.
    pub(super) fn retire(&mut self, node: u64, successor: u64) {
        self.successors.insert(node, successor);
    }

    pub(super) fn is_retired(&self, node: u64) -> bool {
        self.successors.contains_key(&node)
    }

    /// The node that has taken over the clients of a retired one.
    pub(super) fn successor(&self, node: u64) -> Option<u64> {
        self.successors.get(&node).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    #[test]
    fn each_group_has_its_own_leader_and_terms() {
        let mut groups = Groups::new(1..=6, 3);
        groups.claim(2, Some(7), NOW);
        groups.claim(5, Some(1), NOW);
        assert_eq!([0, 1, 2, 3].map(|group| groups.leader(group)), [Some(2), None, Some(5), None]);
    }

    #[test]
    fn a_deposed_leader_does_not_displace_its_successor() {
        let mut groups = Groups::new(1..=3, 1);
        groups.claim(2, Some(2), NOW);
        groups.claim(1, Some(1), NOW);
        assert_eq!(groups.leader(0), Some(2));

        groups.step_down(1);
        assert_eq!(groups.leader(0), Some(2));
    }

    #[test]
    fn a_repeated_report_is_no_election() {
        let mut groups = Groups::new(1..=3, 1);
        assert!(groups.claim(1, Some(1), NOW));
        assert!(!groups.claim(1, Some(1), 2 * NOW));
        assert_eq!(groups.elected_at(), NOW);
        assert!(groups.claim(1, Some(2), 3 * NOW));
    }

    #[test]
    fn the_next_group_comes_first_once_a_whole_group_is_retired() {
        let mut groups = Groups::new(0..=3, 2);
        groups.claim(1, None, NOW);
        groups.claim(3, None, NOW);
        groups.retire(0, 2);
        assert_eq!(groups.leader(0), Some(1));

        groups.retire(1, 3);
        assert_eq!(groups.leader(0), Some(3));
    }
}
