//! Chooses the slots to move so that all shards own about the same number. No slot moves
//! unnecessarily.

use std::collections::BTreeMap;

use super::Change;
use crate::{ShardId, SlotRange};

/// The slots of each shard.
pub(super) type Owners = BTreeMap<ShardId, Vec<SlotRange>>;

/// Moves slots from the shards with the most to the `takers` with the fewest, until no taker has
/// two less than any shard.
pub(super) fn even_out(owners: &Owners, takers: &[ShardId]) -> Vec<Change> {
    let mut goals = counts(owners);
    loop {
        let taker = takers.iter().map(|shard| (goals[shard], *shard)).min();
        let giver = goals.iter().map(|(shard, count)| (*count, *shard)).max();
        match taker.zip(giver) {
            Some(((fewest, taker), (most, giver))) if most > fewest + 1 => {
                goals.extend([(taker, fewest + 1), (giver, most - 1)]);
            }
            _ => return moves(owners, &goals),
        }
    }
}

/// Gives all slots of one shard to the others, each to the one that has the fewest.
pub(super) fn empty(owners: &Owners, shard: ShardId) -> Vec<Change> {
    let mut goals = counts(owners);
    for _ in 0..goals.remove(&shard).unwrap_or(0) {
        if let Some(fewest) = goals.values_mut().min_by_key(|count| **count) {
            *fewest += 1;
        }
    }
    goals.insert(shard, 0);
    moves(owners, &goals)
}

fn counts(owners: &Owners) -> BTreeMap<ShardId, u16> {
    owners.iter().map(|(shard, slots)| (*shard, SlotRange::count(slots))).collect()
}

/// The moves after which each shard has its goal number of slots.
fn moves(owners: &Owners, goals: &BTreeMap<ShardId, u16>) -> Vec<Change> {
    let surplus = |(shard, slots): (&ShardId, &Vec<SlotRange>)| {
        last_slots(slots, SlotRange::count(slots).saturating_sub(goals[shard]))
    };
    let mut spare = SlotRange::joined(owners.iter().flat_map(surplus).collect());
    let mut changes = Vec::new();
    for (to, owned) in owners.iter().rev() {
        let slots = last_slots(&spare, goals[to].saturating_sub(SlotRange::count(owned)));
        if !slots.is_empty() {
            spare = SlotRange::without(&spare, &slots);
            changes.push(Change::MoveSlots(*to, slots));
        }
    }
    changes.reverse();
    changes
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
