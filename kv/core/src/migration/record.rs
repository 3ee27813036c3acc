//! How migrations read and change the shard records (R24, R27).

use super::SlotRecord;
use crate::record::{Migration, OwnedSlots};
use crate::{Epoch, ShardRecord, Slot, SlotRange};

/// The end of a migration. One conditional set changes the records of both shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EndedMigration {
    /// The migration.
    pub migration: Migration,
    /// The first epoch in which the target owns the slots, or `None` if the migration was aborted.
    pub since: Option<Epoch>,
}

impl ShardRecord {
    /// The part of the record that concerns one slot.
    #[must_use]
    pub fn slot(&self, slot: Slot) -> SlotRecord {
        let migration = self
            .migrations
            .iter()
            .find(|migration| migration.slots.iter().any(|range| range.contains(slot)));
        let (leaving, arriving) = match migration {
            Some(migration) if migration.source == self.shard => (Some(migration.id), None),
            Some(migration) => (None, Some(migration.id)),
            None => (None, None),
        };
        SlotRecord { since: self.since(slot), leaving, arriving }
    }

    /// R24: this record, of the source or of the target, after the end of a migration. `None` if
    /// the record does not name the migration.
    #[must_use]
    pub fn after_end(&self, end: &EndedMigration) -> Option<Self> {
        let Migration { id, target, slots, .. } = &end.migration;
        let mut record = self.clone();
        record.migrations.retain(|known| known.id != *id);
        if record.migrations.len() == self.migrations.len() {
            return None;
        }
        let Some(since) = end.since else {
            return Some(record);
        };
        if self.shard == *target {
            record.epoch = since;
            let gained = slots.iter().map(|&range| OwnedSlots { range, since });
            record.slots.extend(gained);
            record.slots.sort_unstable();
        } else {
            let keep = |owned: OwnedSlots| {
                SlotRange::without(&[owned.range], slots)
                    .into_iter()
                    .map(move |range| OwnedSlots { range, ..owned })
            };
            record.slots = record.slots.into_iter().flat_map(keep).collect();
        }
        Some(record)
    }
}
