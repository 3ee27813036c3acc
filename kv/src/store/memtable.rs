//! The memtable: rows applied since a checkpoint, in memory, in the order of the engine's keys.

use std::collections::BTreeMap;
use std::ops::{Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use itertools::Itertools as _;
use kv_core::{Slot, SlotRange};

use super::{StoredValue, rows};

/// Overhead in bytes of a row in memory, without its key and value. It is an estimate: a part of a
/// tree node, two allocations with their counts, and the encoded row during a checkpoint.
const ROW_OVERHEAD_BYTES: u64 = 400;
/// Size in bytes of an entry in the log, without its key and value.
const RECORD_OVERHEAD_BYTES: u64 = 32;

/// Rows applied since a checkpoint.
#[derive(Clone, Debug, Default)]
pub(super) struct MemTable {
    /// The rows by slot. A search then compares few keys, each of which costs a cache miss. A
    /// clone shares the slots until they change.
    slots: BTreeMap<u16, Arc<SlotRows>>,
    /// The slots whose older rows, here and in the engine, were removed.
    cleared: Vec<SlotRange>,
    log_bytes: u64,
    memory_bytes: u64,
    row_count: u64,
    key_bytes: u64,
}

/// The rows of a slot. Tombstones are kept apart, so that a scan need not step over them.
#[derive(Clone, Debug, Default)]
struct SlotRows {
    values: BTreeMap<Bytes, StoredValue>,
    tombstones: BTreeMap<Bytes, StoredValue>,
}

impl SlotRows {
    /// Returns the row that it replaces.
    fn insert(&mut self, row: Bytes, found: StoredValue) -> Option<StoredValue> {
        let Self { values, tombstones } = self;
        let (own, other) =
            if found.value.is_some() { (values, tombstones) } else { (tombstones, values) };
        let replaced = other.remove(&row);
        own.insert(row, found).or(replaced)
    }

    fn range<R: RangeBounds<Bytes> + Clone>(
        &self,
        keys: R,
    ) -> impl Iterator<Item = (&Bytes, &StoredValue)> + use<'_, R> {
        self.values
            .range(keys.clone())
            .merge_by(self.tombstones.range(keys), |one, other| one.0 <= other.0)
    }
}

impl MemTable {
    pub(super) fn get(&self, row: &[u8]) -> Option<&StoredValue> {
        let slot = self.slots.get(&rows::slot(row))?;
        slot.values.get(row).or_else(|| slot.tombstones.get(row))
    }

    /// The rows of a slot that have a value, if there are any.
    pub(super) fn values(&self, slot: Slot) -> Option<&BTreeMap<Bytes, StoredValue>> {
        Some(&self.slots.get(&slot.number())?.values).filter(|values| !values.is_empty())
    }

    /// Removes all rows of some slots.
    pub(super) fn clear(&mut self, slots: &[SlotRange]) {
        self.log_bytes += RECORD_OVERHEAD_BYTES;
        self.cleared = SlotRange::joined([&self.cleared[..], slots].concat());

        for range in slots {
            let removed_bytes: u64 = self
                .slots
                .extract_if(range.start()..range.end(), |_, _| true)
                .map(|(_, rows)| {
                    rows.range(..)
                        .map(|(row, found)| ROW_OVERHEAD_BYTES + size(row, found))
                        .sum::<u64>()
                })
                .sum();
            self.memory_bytes -= removed_bytes;
        }
    }

    /// The slots whose rows in older tables and in the engine do not exist any more.
    pub(super) fn cleared(&self) -> &[SlotRange] {
        &self.cleared
    }

    /// Whether a row of an older table or of the engine does not exist any more.
    pub(super) fn hides(&self, row: &[u8]) -> bool {
        is_in(&self.cleared, row)
    }

    pub(super) fn set(&mut self, row: Bytes, found: StoredValue) {
        let bytes = size(&row, &found);
        self.log_bytes += RECORD_OVERHEAD_BYTES + bytes;
        self.memory_bytes += ROW_OVERHEAD_BYTES + bytes;

        // A row that is replaced frees its memory, but its entry stays in the log.
        let key_bytes = row.len();
        let slot = Arc::make_mut(self.slots.entry(rows::slot(&row)).or_default());
        if let Some(before) = slot.insert(row, found) {
            self.memory_bytes -= ROW_OVERHEAD_BYTES + key_bytes as u64 + value_bytes(&before);
        } else {
            self.row_count += 1;
            self.key_bytes += key_bytes as u64;
        }
    }

    /// Number of different rows that were set, including those of slots that were cleared since.
    pub(super) fn row_count(&self) -> u64 {
        self.row_count
    }

    /// Size in bytes of the keys of those rows.
    pub(super) fn key_bytes(&self) -> u64 {
        self.key_bytes
    }

    /// Size in bytes of the log that was applied to it.
    pub(super) fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// Approximate memory in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// All rows, in order.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Bytes, &StoredValue)> {
        self.slots.values().flat_map(|rows| rows.range(..))
    }

    /// The rows in a range that is not reversed, in order.
    pub(super) fn range(&self, keys: Range<Bytes>) -> impl Iterator<Item = (&Bytes, &StoredValue)> {
        self.slots
            .range(rows::slot(&keys.start)..=rows::slot(&keys.end))
            .flat_map(move |(_, rows)| rows.range(keys.clone()))
    }
}

/// Whether a row belongs to one of these slots.
pub(super) fn is_in(slots: &[SlotRange], row: &[u8]) -> bool {
    let slot = rows::slot(row);
    slots.iter().any(|range| (range.start()..range.end()).contains(&slot))
}

fn size(row: &Bytes, found: &StoredValue) -> u64 {
    row.len() as u64 + value_bytes(found)
}

fn value_bytes(found: &StoredValue) -> u64 {
    found.value.as_ref().map_or(0, Bytes::len) as u64
}
