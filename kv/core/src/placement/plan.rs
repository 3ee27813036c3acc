//! The plan for a cluster that has changed: nodes have come or gone, or an operator drains nodes
//! and removes shards.
//!
//! The plan is a list of changes in the order in which they are made. After each change the rest of
//! the plan is still right, so the plan can be computed again at any time. No change takes a slot
//! from a shard that may keep it.

use std::collections::{BTreeMap, BTreeSet};

use crate::{NodeId, SLOT_COUNT, ShardId, SlotRange};

/// The cluster, as far as the plan depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// N, the number of members of a shard.
    pub replication_factor: usize,
    /// The shards.
    pub shards: BTreeMap<ShardId, Shard>,
    /// Registered nodes that are members of no shard.
    pub idle: BTreeSet<NodeId>,
    /// Nodes that get no role and leave their shards: an operator drains them, or they have been
    /// missing for too long.
    pub excluded: BTreeSet<NodeId>,
    /// Shards that an operator removes.
    pub removed: BTreeSet<ShardId>,
}

/// A shard, as far as the plan depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// The members.
    pub voters: BTreeSet<NodeId>,
    /// The slots that the shard owns.
    pub slots: Vec<SlotRange>,
}

/// One change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a member to a shard that has fewer than N.
    AddMember {
        /// The shard.
        shard: ShardId,
        /// An idle node.
        node: NodeId,
    },
    /// Replaces a member.
    ReplaceMember {
        /// The shard.
        shard: ShardId,
        /// The member that leaves.
        node: NodeId,
        /// An idle node.
        with: NodeId,
    },
    /// Creates a shard without slots.
    AddShard {
        /// The shard.
        shard: ShardId,
        /// N idle nodes.
        voters: BTreeSet<NodeId>,
    },
    /// Moves slots to another shard.
    MoveSlots {
        /// The shard that owns them.
        from: ShardId,
        /// The shard that will own them.
        to: ShardId,
        /// The slots.
        slots: Vec<SlotRange>,
    },
    /// Removes a shard that has no slots. Its members become idle.
    RemoveShard(ShardId),
}

/// Computes the plan. It is empty if nothing has to change.
///
/// A shard keeps its members and its slots as far as possible. The slots are spread evenly over the
/// shards that stay, and only the shards with too few get any. The last shard cannot be removed.
#[must_use]
pub fn plan(cluster: &Cluster) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut cluster = cluster.clone();
    for change in members(&cluster) {
        cluster.apply(&change);
        changes.push(change);
    }
    for change in new_shards(&cluster) {
        cluster.apply(&change);
        changes.push(change);
    }
    for change in moves(&cluster) {
        cluster.apply(&change);
        changes.push(change);
    }
    let is_done = |(shard, content): (&ShardId, &Shard)| {
        (cluster.leaves(*shard) && content.slots.is_empty()).then_some(Change::RemoveShard(*shard))
    };
    changes.extend(cluster.shards.iter().filter_map(is_done));
    changes
}

impl Cluster {
    /// Whether a shard is removed. One shard stays in any case.
    fn leaves(&self, shard: ShardId) -> bool {
        let stays = |other: &&ShardId| !self.removed.contains(other);
        self.removed.contains(&shard) && self.shards.keys().any(|other| stays(&other))
    }

    /// Idle nodes that may get a role, in the order of their ids.
    fn free(&self) -> Vec<NodeId> {
        self.idle.difference(&self.excluded).copied().collect()
    }

    /// Makes a change.
    fn apply(&mut self, change: &Change) {
        match change {
            Change::AddMember { shard, node } => {
                self.idle.remove(node);
                self.shards.entry(*shard).or_default().voters.insert(*node);
            }
            Change::ReplaceMember { shard, node, with } => {
                let voters = &mut self.shards.entry(*shard).or_default().voters;
                voters.remove(node);
                voters.insert(*with);
                self.idle.remove(with);
                self.idle.insert(*node);
            }
            Change::AddShard { shard, voters } => {
                self.idle.retain(|node| !voters.contains(node));
                let slots = Vec::new();
                let voters = voters.clone();
                self.shards.insert(*shard, Shard { voters, slots });
            }
            Change::MoveSlots { from, to, slots } => {
                let source = self.shards.entry(*from).or_default();
                source.slots = SlotRange::without(&source.slots, slots);
                let target = self.shards.entry(*to).or_default();
                target.slots = SlotRange::joined([&target.slots[..], slots].concat());
            }
            Change::RemoveShard(shard) => {
                let removed = self.shards.remove(shard).unwrap_or_default();
                self.idle.extend(removed.voters);
            }
        }
    }
}

/// Idle nodes take the places of excluded members, and the free places.
fn members(cluster: &Cluster) -> Vec<Change> {
    let mut free = cluster.free().into_iter();
    let mut changes = Vec::new();
    let staying = cluster.shards.iter().filter(|(shard, _)| !cluster.leaves(**shard));
    for (shard, content) in staying.clone() {
        let shard = *shard;
        let leaving = content.voters.intersection(&cluster.excluded);
        let replaced = leaving.zip(free.by_ref());
        changes.extend(replaced.map(|(node, with)| Change::ReplaceMember {
            shard,
            node: *node,
            with,
        }));
    }
    for (shard, content) in staying {
        let shard = *shard;
        let missing = cluster.replication_factor.saturating_sub(content.voters.len());
        let added = free.by_ref().take(missing);
        changes.extend(added.map(|node| Change::AddMember { shard, node }));
    }
    changes
}

/// Every N nodes that are still idle make a new shard. There are no more shards than slots.
fn new_shards(cluster: &Cluster) -> Vec<Change> {
    let free = cluster.free();
    let last = cluster.shards.keys().next_back();
    let first = last.map_or(0, |last| last.0 + 1);
    let room = usize::from(SLOT_COUNT).saturating_sub(cluster.shards.len());
    let sets = free.chunks_exact(cluster.replication_factor.max(1));
    let shards = (first..).map(ShardId).zip(sets.take(room));
    let shard = |(shard, voters): (ShardId, &[NodeId])| Change::AddShard {
        shard,
        voters: voters.iter().copied().collect(),
    };
    shards.map(shard).collect()
}

/// Moves slots from the shards with too many to those with too few.
fn moves(cluster: &Cluster) -> Vec<Change> {
    let goals = goals(cluster);
    let mut surplus: Vec<(ShardId, Vec<SlotRange>)> = Vec::new();
    for (shard, content) in &cluster.shards {
        let spare = SlotRange::count(&content.slots).saturating_sub(goals[shard]);
        surplus.push((*shard, last_slots(&content.slots, spare)));
    }
    let mut changes = Vec::new();
    for (to, content) in &cluster.shards {
        let mut missing = goals[to].saturating_sub(SlotRange::count(&content.slots));
        for (from, spare) in &mut surplus {
            let slots = last_slots(spare, missing);
            if !slots.is_empty() {
                missing -= SlotRange::count(&slots);
                *spare = SlotRange::without(spare, &slots);
                let (from, to) = (*from, *to);
                changes.push(Change::MoveSlots { from, to, slots });
            }
        }
    }
    changes
}

/// Number of slots that each shard has in the end. The shards with the most slots get those that
/// remain of an even division.
fn goals(cluster: &Cluster) -> BTreeMap<ShardId, u16> {
    let owned: u16 = cluster.shards.values().map(|shard| SlotRange::count(&shard.slots)).sum();
    let mut staying: Vec<(ShardId, u16)> = Vec::new();
    let mut goals = BTreeMap::new();
    for (shard, content) in &cluster.shards {
        goals.insert(*shard, 0);
        if !cluster.leaves(*shard) {
            staying.push((*shard, SlotRange::count(&content.slots)));
        }
    }
    staying.sort_by_key(|(shard, slots)| (std::cmp::Reverse(*slots), *shard));
    let shards = u16::try_from(staying.len()).unwrap_or(u16::MAX).max(1);
    for (place, (shard, _)) in (0..).zip(staying) {
        goals.insert(shard, owned / shards + u16::from(place < owned % shards));
    }
    goals
}

/// The last `count` slots of some ranges, or all of them.
fn last_slots(slots: &[SlotRange], mut count: u16) -> Vec<SlotRange> {
    let mut last = Vec::new();
    for range in slots.iter().rev() {
        let start = range.end() - count.min(range.end() - range.start());
        last.extend(SlotRange::new(start, range.end()));
        count -= range.end() - start;
    }
    last.reverse();
    last
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    /// Shards of three members with these slots. The nodes are numbered from 1.
    fn cluster(slots: &[(u16, u16)], idle: std::ops::Range<u64>) -> Cluster {
        let shard = |(number, (start, end)): (u64, &(u16, u16))| {
            let content = Shard {
                voters: (3 * number + 1..3 * number + 4).map(NodeId).collect(),
                slots: SlotRange::new(*start, *end).into_iter().collect(),
            };
            (ShardId(number), content)
        };
        Cluster {
            replication_factor: 3,
            shards: (0..).zip(slots).map(shard).collect(),
            idle: idle.map(NodeId).collect(),
            ..Cluster::default()
        }
    }

    fn moved(plan: &[Change]) -> Vec<(u64, u64, String)> {
        let moved = plan.iter().filter_map(|change| match change {
            Change::MoveSlots { from, to, slots } => {
                let slots: Vec<String> = slots.iter().map(SlotRange::to_string).collect();
                Some((from.0, to.0, slots.join(" ")))
            }
            _ => None,
        });
        moved.collect()
    }

    #[test]
    fn balanced_cluster_without_idle_nodes_stays_as_it_is() {
        assert_eq!(plan(&cluster(&[(0, 512), (512, 1024)], 0..0)), []);
        assert_eq!(plan(&cluster(&[(0, 1024)], 7..9)), [], "two nodes are no shard");
    }

    #[test]
    fn whole_replica_set_makes_a_shard_that_gets_its_share() {
        let plan = plan(&cluster(&[(0, 512), (512, 1024)], 7..10));
        let voters = [7, 8, 9].map(NodeId).into();
        let shard = ShardId(2);
        assert_eq!(plan[0], Change::AddShard { shard, voters });
        let expected = [(0, 2, "342..512"), (1, 2, "853..1024")];
        assert_eq!(moved(&plan), expected.map(|(from, to, slots)| (from, to, slots.to_owned())));
    }

    #[test]
    fn removed_shard_gives_up_its_slots_first() {
        let mut cluster = cluster(&[(0, 512), (512, 1024)], 0..0);
        cluster.removed.insert(ShardId(1));
        let plan = plan(&cluster);
        assert_eq!(moved(&plan), [(1, 0, "512..1024".to_owned())]);
        assert_eq!(plan.last(), Some(&Change::RemoveShard(ShardId(1))));
    }

    #[test]
    fn last_shard_is_not_removed() {
        let mut cluster = cluster(&[(0, 1024)], 0..0);
        cluster.removed.insert(ShardId(0));
        assert_eq!(plan(&cluster), []);
    }

    #[test]
    fn excluded_members_are_replaced_before_free_places_are_filled() {
        let mut cluster = cluster(&[(0, 512), (512, 1024)], 7..8);
        cluster.excluded.insert(NodeId(5));
        cluster.shards.entry(ShardId(0)).or_default().voters.remove(&NodeId(3));
        let (shard, node, with) = (ShardId(1), NodeId(5), NodeId(7));
        assert_eq!(plan(&cluster), [Change::ReplaceMember { shard, node, with }]);
    }

    /// Clusters in which every slot has one owner.
    fn any_cluster() -> impl Strategy<Value = Cluster> {
        let owners = vec(0_u64..6, 1..20);
        let parts = (owners, 1_usize..4, 0_u64..14);
        let lists = (btree_set(0_u64..40, 0..5), btree_set(0_u64..6, 0..3));
        (parts, lists).prop_map(|((owners, n, idle), (excluded, removed))| {
            let pieces = SlotRange::partition(u16::try_from(owners.len()).unwrap()).unwrap();
            let mut shards: BTreeMap<ShardId, Shard> = BTreeMap::new();
            for (owner, piece) in owners.iter().zip(pieces) {
                let shard = shards.entry(ShardId(*owner)).or_default();
                shard.slots = SlotRange::joined([&shard.slots[..], &[piece]].concat());
                shard.voters = (0..n as u64).map(|place| NodeId(owner * 4 + place)).collect();
            }
            Cluster {
                replication_factor: n,
                shards,
                idle: (30..30 + idle).map(NodeId).collect(),
                excluded: excluded.into_iter().map(NodeId).collect(),
                removed: removed.into_iter().map(ShardId).collect(),
            }
        })
    }

    proptest! {
        #[test]
        fn plan_is_complete_balanced_and_moves_no_more_than_it_must(before in any_cluster()) {
            let plan = plan(&before);
            prop_assert_eq!(&plan, &super::plan(&before), "the same cluster has the same plan");
            let mut after = before.clone();
            for change in &plan {
                after.apply(change);
                let owned: u16 = after.shards.values().map(|shard| SlotRange::count(&shard.slots)).sum();
                prop_assert_eq!(owned, SLOT_COUNT, "every slot has an owner after {:?}", change);
                let mut slots: Vec<SlotRange> =
                    after.shards.values().flat_map(|shard| shard.slots.clone()).collect();
                slots.sort_unstable();
                prop_assert!(slots.is_sorted_by(|one, next| one.end() <= next.start()));
            }
            let sizes = after.shards.values().map(|shard| SlotRange::count(&shard.slots));
            let (least, most) = (sizes.clone().min().unwrap(), sizes.max().unwrap());
            prop_assert!(most - least <= 1, "{after:?}");
            for change in &plan {
                if let Change::MoveSlots { from, to, .. } = change {
                    let size = |shard| before.shards.get(shard).map_or(0, |it| SlotRange::count(&it.slots));
                    let now = |shard| after.shards.get(shard).map_or(0, |it: &Shard| SlotRange::count(&it.slots));
                    prop_assert!(size(from) > now(from) && size(to) < now(to), "{change:?}");
                }
            }
            let members: Vec<NodeId> =
                after.shards.values().flat_map(|shard| shard.voters.clone()).collect();
            let distinct: BTreeSet<NodeId> = members.iter().copied().collect();
            prop_assert_eq!(members.len(), distinct.len(), "a node has one shard");
        }
    }
}
