//! R32: the owners of the slots after the coordination service has lost the shard records.
//!
//! At most one shard has a slot as `Owned` in its log, and that shard stays the owner. During a
//! migration there may be none. In that case the source owns the slot if it has not dropped it yet,
//! and the target otherwise.

use super::{SlotState, SlotTable};
use crate::migration::MigrationId;
use crate::{Epoch, OwnedSlots, SLOT_COUNT, ShardRecord, Slot, SlotRange};

/// Returns the owner of a slot and the epoch in which its ownership began, or `None` if no shard
/// has all of the slot's data. Each shard is passed with its new epoch and the slot's state
/// according to its log.
#[must_use]
pub fn owner_by_logs<S>(
    shards: impl IntoIterator<Item = (S, Epoch, SlotState)>,
) -> Option<(S, Epoch)> {
    let claims = shards.into_iter().filter_map(|(shard, epoch, state)| {
        let (claim, since) = match state {
            SlotState::Owned { since } => ((true, since.0, true), since),
            SlotState::Frozen { migration, since, .. } => ((false, migration.0, true), since),
            SlotState::Imported { migration, .. } => ((false, migration.0, false), epoch),
            SlotState::Absent | SlotState::Importing { .. } => return None,
        };
        Some((claim, shard, since))
    });
    let owner = claims.max_by_key(|(claim, ..)| *claim)?;
    Some((owner.1, owner.2))
}

/// Assigns each slot to its owner according to the logs, removes the migrations, and sets the new
/// epoch.
///
/// Each record must be the newest known one of its shard, and each log must come from a member that
/// could win an election. Returns the slots for which no log has all data; these stay with the
/// owner in the records.
#[must_use]
pub fn restore_slots(shards: &mut [(ShardRecord, SlotTable)], epoch: Epoch) -> Vec<SlotRange> {
    let mut restored: Vec<Vec<OwnedSlots>> = vec![Vec::new(); shards.len()];
    let mut missing = Vec::new();
    for slot in (0..SLOT_COUNT).filter_map(Slot::new) {
        let state = |(record, log): &(ShardRecord, SlotTable)| {
            match (log.state(slot, record), record.since(slot)) {
                // The record shows the flip, which an operator may have been told.
                (SlotState::Imported { frozen_in, .. }, Some(since)) if since > frozen_in => {
                    SlotState::Owned { since }
                }
                // R35: the log may lack the entry by which the slot came or went.
                (state, Some(since))
                    if since == record.loss_epoch && state.since() < Some(since) =>
                {
                    SlotState::Owned { since }
                }
                (state, _) if state.since().is_some_and(|since| since < record.loss_epoch) => {
                    SlotState::Absent
                }
                (state, _) => state,
            }
        };
        let by_logs = owner_by_logs((0..).zip(&*shards).map(|(at, it)| (at, epoch, state(it))));
        let range = SlotRange::of(slot);
        if by_logs.is_none() {
            missing.push(range);
        }
        let recorded = (0..).zip(&*shards).filter_map(|(at, it)| Some((at, it.0.since(slot)?)));
        let Some((index, since)) = by_logs.or(recorded.max_by_key(|(_, since)| *since)) else {
            continue;
        };
        let slots: &mut Vec<OwnedSlots> = &mut restored[index];
        match slots.last_mut() {
            Some(last) if last.since == since && last.range.end() == range.start() => {
                last.range = SlotRange::joined(vec![last.range, range])[0];
            }
            _ => slots.push(OwnedSlots { range, since }),
        }
    }
    for ((record, _), slots) in shards.iter_mut().zip(restored) {
        (record.epoch, record.slots) = (epoch, slots);
        record.migrations.clear();
    }
    SlotRange::joined(missing)
}

/// The highest migration ID in any record or log.
#[must_use]
pub fn last_migration(shards: &[(ShardRecord, SlotTable)]) -> MigrationId {
    let known = shards.iter().flat_map(|(record, log)| {
        let recorded = record.migrations.iter().map(|migration| migration.id);
        recorded.chain(log.migrations())
    });
    known.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Membership, NodeId, ShardId};

    const SINCE: Epoch = Epoch(3);

    fn frozen(migration: u64) -> SlotState {
        SlotState::Frozen { migration: MigrationId(migration), since: SINCE, frozen_in: Epoch(5) }
    }

    fn imported(migration: u64) -> SlotState {
        SlotState::Imported { migration: MigrationId(migration), frozen_in: Epoch(5) }
    }

    fn owner(states: &[SlotState]) -> Option<(usize, Epoch)> {
        let states = states.iter().enumerate();
        owner_by_logs(states.map(|(shard, state)| (shard, Epoch(9), *state)))
    }

    #[test]
    fn r32_owner_wins_and_then_the_last_migration_and_its_source() {
        let owned = SlotState::Owned { since: SINCE };
        let importing = SlotState::importing(MigrationId(7), crate::Offset(1));
        assert_eq!(owner(&[frozen(6), owned, importing]), Some((1, SINCE)));
        assert_eq!(owner(&[frozen(6), importing]), Some((0, SINCE)));
        assert_eq!(owner(&[imported(6), frozen(6)]), Some((1, SINCE)));
        assert_eq!(owner(&[frozen(5), frozen(6), imported(6)]), Some((1, SINCE)));
        assert_eq!(owner(&[frozen(5), imported(6)]), Some((1, Epoch(9))));
        assert_eq!(owner(&[importing, SlotState::Absent]), None);
    }

    #[test]
    fn after_an_accepted_loss_only_the_slots_of_that_epoch_count_as_complete() {
        let range = |start, end| SlotRange::new(start, end).unwrap();
        let members = Membership { voters: [NodeId(1)].into(), write_quorum: 1 };
        let mut record = ShardRecord::new(ShardId(0), members, None);
        record.loss_epoch = Epoch(5);
        record.slots = vec![
            OwnedSlots { range: range(0, 100), since: record.loss_epoch },
            OwnedSlots { range: range(100, 200), since: OwnedSlots::FIRST },
        ];

        let mut shards = [(record, SlotTable::default())];
        assert_eq!(restore_slots(&mut shards, Epoch(9)), [range(100, SLOT_COUNT)]);
        assert_eq!(SlotRange::joined(shards[0].0.ranges()), [range(0, 200)]);
    }
}
