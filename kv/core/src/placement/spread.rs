//! Chooses the slots to move so that all shards own about the same number. No slot moves
//! unnecessarily.

use std::collections::BTreeMap;

use super::Change;
use crate::{ShardId, SlotRange};

/// The slots of each shard.
pub(super) type Owners = BTreeMap<ShardId, Vec<SlotRange>>;

/// A number of slots for each shard.
type Counts = BTreeMap<ShardId, u16>;

/// Moves slots from the shards with the most to the `takers` with the fewest, until no shard has
/// two more than a taker.
pub(super) fn even_out(owners: &Owners, takers: &[ShardId]) -> Vec<Change> {
    let mut goals = counts(owners);
    while let Some((fewest, taker)) = takers.iter().map(|shard| (goals[shard], *shard)).min()
        && let Some((most, giver)) = goals.iter().map(|(shard, count)| (*count, *shard)).max()
        && most > fewest + 1
    {
        goals.insert(taker, fewest + 1);
        goals.insert(giver, most - 1);
    }

    moves(owners, &goals)
}

/// Gives all slots of one shard to the others, each to the shard that has the fewest.
pub(super) fn empty(owners: &Owners, shard: ShardId) -> Vec<Change> {
    let mut goals = counts(owners);
    let to_give = goals.remove(&shard).unwrap_or(0);
    for _ in 0..to_give {
        if let Some(fewest) = goals.values_mut().min_by_key(|count| **count) {
            *fewest += 1;
        }
    }
    goals.insert(shard, 0);

    moves(owners, &goals)
}

fn counts(owners: &Owners) -> Counts {
    owners.iter().map(|(shard, slots)| (*shard, SlotRange::count(slots))).collect()
}

/// The moves after which each shard has its goal number of slots, ordered by target shard.
fn moves(owners: &Owners, goals: &Counts) -> Vec<Change> {
    // A shard above its goal gives up its last slots.
    let mut spare = Vec::new();
    for (shard, owned) in owners {
        let surplus = SlotRange::count(owned).saturating_sub(goals[shard]);
        spare.extend(last_slots(owned, surplus));
    }
    let mut spare = SlotRange::joined(spare);

    // The shards below their goals take them from the end, so the last shard gets the last slots.
    let mut changes = Vec::new();
    for (shard, owned) in owners.iter().rev() {
        let deficit = goals[shard].saturating_sub(SlotRange::count(owned));
        let slots = last_slots(&spare, deficit);
        if !slots.is_empty() {
            spare = SlotRange::without(&spare, &slots);
            changes.push(Change::MoveSlots(*shard, slots));
        }
    }

    changes.reverse();
    changes
}

/// The last `count` slots of some ranges, or all of them if there are fewer.
fn last_slots(slots: &[SlotRange], mut count: u16) -> Vec<SlotRange> {
    let mut last = Vec::new();
    for range in slots.iter().rev() {
        let taken = count.min(range.end() - range.start());
        last.extend(SlotRange::new(range.end() - taken, range.end()));
        count -= taken;
    }

    last.reverse();
    last
}
