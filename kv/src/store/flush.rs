//! The write of one checkpoint: rows, tombstones and the position, in one batch.
//!
//! The number of tombstones is limited, and does not grow on a full disk. The newest are kept. A
//! tombstone is removed together with its row, unless the row was written again since. Tombstones
//! that came from another shard count as the oldest, because their offsets mean nothing here.
//!
//! The rows of a slot that has moved away are *stale*. Removing all of them in one batch could
//! block the log's disk for seconds, so each checkpoint removes some, and the position lists the
//! remaining slots.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::{Offset, Slot, SlotRange};

use super::memtable::{MemTable, is_in};
use super::rows::{
    self, Position, TOMBSTONES, TOMBSTONES_END, decode_tombstone, encode_row, tombstone_key,
};
use super::{SCAN_BYTES, StoreError};
use crate::engine::{Change, Engine};

/// Size in bytes of the stale rows that one checkpoint removes, apart from those of slots that have
/// new rows.
pub(super) const STALE_BYTES: usize = 2 * 1024 * 1024;

/// Number of tombstones that even a full disk keeps.
const TOMBSTONES_MIN: u64 = 256;

/// A running checkpoint.
pub struct Flush {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) changes: Arc<MemTable>,
    pub(super) position: Position,
    pub(super) tombstones_max: u64,
    pub(super) stale_bytes: usize,
}

impl Flush {
    /// Removes fewer stale rows if the disk has only this many bytes for that. An engine writes
    /// their removal before it frees their space.
    pub(crate) fn within(self, room_bytes: u64) -> Self {
        let fitting = usize::try_from(room_bytes / super::ENGINE_FACTOR).unwrap_or(usize::MAX);
        Self { stale_bytes: fitting.clamp(1, STALE_BYTES), ..self }
    }

    /// Removes an old tombstone for each new one. A tombstone has its key twice, so deletes could
    /// otherwise take more space than they free.
    pub(crate) fn without_more_tombstones(self) -> Self {
        let present = self.position.tombstones.max(TOMBSTONES_MIN);
        Self { tombstones_max: self.tombstones_max.min(present), ..self }
    }

    /// Writes the checkpoint. Blocks until the engine's disk is done.
    ///
    /// # Errors
    /// If the engine fails. The node must stop then.
    pub fn run(self) -> Result<Position, StoreError> {
        let mut position = self.position.clone();
        let rows: Vec<_> = self.changes.rows().collect();

        // The changes of the tombstone index: `Some` adds an entry, and `None` removes one.
        let mut tombstones = BTreeMap::new();
        for (row, found) in rows.iter().filter(|(_, found)| found.value.is_none()) {
            tombstones.insert(tombstone_key(index_offset(found), row), Some(Bytes::new()));
            position.tombstones += 1;
        }

        // The order matters, because the engine applies the later of two changes of a key.
        let mut changes = Vec::with_capacity(rows.len() + tombstones.len() + 1);
        self.remove_cleared(&mut changes, &mut tombstones, &mut position)?;
        for (row, found) in rows {
            changes.push(Change { key: row.clone(), value: Some(encode_row(found)) });
        }
        self.remove_excess_tombstones(&mut changes, &mut tombstones, &mut position)?;
        changes.extend(tombstones.into_iter().map(|(key, value)| Change { key, value }));

        // The position is in the same atomic batch, so it always matches the rows.
        changes.push(Change {
            key: Bytes::from_static(rows::POSITION),
            value: Some(position.encode()),
        });
        self.engine.write(changes)?;
        Ok(position)
    }

    /// Removes the oldest tombstones, until at most `tombstones_max` are left.
    fn remove_excess_tombstones(
        &self,
        changes: &mut Vec<Change>,
        tombstones: &mut BTreeMap<Bytes, Option<Bytes>>,
        position: &mut Position,
    ) -> Result<(), StoreError> {
        while position.tombstones > self.tombstones_max {
            let oldest = self.oldest(tombstones, position.tombstones - self.tombstones_max)?;
            if oldest.is_empty() {
                break; // The count was too high; there are no further tombstones.
            }

            for key in oldest {
                let (offset, row) = decode_tombstone(&key)?;
                if self.is_deleted_at(&row, offset)? {
                    changes.push(Change { key: row, value: None });
                }

                tombstones.insert(key, None);
                position.tombstones -= 1;
            }
        }
        Ok(())
    }

    /// Removes stale rows from the engine, and their tombstones from the index: all of a slot that
    /// gets new rows, and some of the others. The engine applies the later of two changes of a key,
    /// so new rows are not affected.
    fn remove_cleared(
        &self,
        changes: &mut Vec<Change>,
        tombstones: &mut BTreeMap<Bytes, Option<Bytes>>,
        position: &mut Position,
    ) -> Result<(), StoreError> {
        let stale = SlotRange::joined([&position.stale[..], self.changes.cleared()].concat());
        let slots = stale.iter().flat_map(|range| range.start()..range.end());

        let mut left = Vec::new();
        let mut bytes = 0;
        for slot in slots.filter_map(Slot::new) {
            let (mut from, end) = rows::with_prefix(slot, &[]);
            let is_rewritten = self.changes.range(from.clone()..end.clone()).next().is_some();

            loop {
                if bytes >= self.stale_bytes && !is_rewritten {
                    left.push(SlotRange::of(slot));
                    break;
                }

                let stored = self.engine.scan(&from..&end, SCAN_BYTES.min(self.stale_bytes))?;
                let Some((last, _)) = stored.last() else {
                    break;
                };
                from = rows::after(last);

                for (row, value) in stored {
                    bytes += row.len() + value.len();
                    let found = rows::decode_row(&row, value)?;
                    if found.value.is_none() {
                        // Version 0.2 indexed moved tombstones by their own offsets, too.
                        for offset in [index_offset(&found), found.version.offset] {
                            tombstones.entry(tombstone_key(offset, &row)).or_insert(None);
                        }
                        position.tombstones = position.tombstones.saturating_sub(1);
                    }
                    changes.push(Change { key: row, value: None });
                }
            }
        }

        position.stale = SlotRange::joined(left);
        Ok(())
    }

    /// The oldest `count` tombstones that are not removed yet, in the engine or new.
    fn oldest(
        &self,
        tombstones: &BTreeMap<Bytes, Option<Bytes>>,
        count: u64,
    ) -> Result<Vec<Bytes>, StoreError> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut oldest = Vec::new();
        for stored in rows::scan(self.engine.as_ref(), TOMBSTONES..TOMBSTONES_END) {
            let keys = stored?.into_iter().map(|(key, _)| key);
            oldest.extend(keys.filter(|key| !tombstones.contains_key(key)));
            if oldest.len() >= count {
                break;
            }
        }

        let new = tombstones.iter().filter(|(_, value)| value.is_some());
        oldest.extend(new.map(|(key, _)| key.clone()).take(count));
        oldest.sort_unstable();
        oldest.truncate(count);
        Ok(oldest)
    }

    /// Whether a row is still the tombstone that the index has at `offset`.
    fn is_deleted_at(&self, row: &Bytes, offset: Offset) -> Result<bool, StoreError> {
        let found = match self.changes.get(row) {
            Some(found) => Some(found.clone()),
            None if self.changes.hides(row) || is_in(&self.position.stale, row) => None,
            None => rows::read(self.engine.as_ref(), row)?,
        };

        Ok(found.is_some_and(|found| {
            found.value.is_none() && [index_offset(&found), found.version.offset].contains(&offset)
        }))
    }
}

/// The offset under which a tombstone is indexed. One from another shard counts as the oldest.
fn index_offset(tombstone: &super::StoredValue) -> Offset {
    if tombstone.shard.is_some() { Offset::ZERO } else { tombstone.version.offset }
}
