//! The part of the shard records that describes migrations (R24, R27).

use serde::{Deserialize, Serialize};

use super::MigrationId;
use crate::record::OwnedSlots;
use crate::{Epoch, ShardId, ShardRecord, SlotRange};

/// A migration, as stored in the records of both shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Migration {
    /// ID of the migration.
    pub id: MigrationId,
    /// The shard that the slots move from.
    pub source: ShardId,
    /// The shard that the slots move to.
    pub target: ShardId,
    /// The slots.
    pub slots: Vec<SlotRange>,
    /// The epoch in which the source got the slots.
    pub since: Epoch,
}

/// The end of a migration. One conditional set changes the records of both shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EndedMigration {
    /// The migration.
    pub migration: Migration,
    /// The first epoch in which the target owns the slots, or `None` if the migration was aborted.
    pub since: Option<Epoch>,
}

impl ShardRecord {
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
