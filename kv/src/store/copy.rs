//! Copies of the rows of some slots, for a migration to another shard (R25).

use bytes::{Bytes, BytesMut};
use kv_core::limits::ROWS_BYTES_MAX;
use kv_core::{Entry, Operation, ShardId, SlotRange, slot_of};

use super::scan::RowRange;
use super::{StoreError, StoredValue, View, rows};

/// The next rows of some slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedRows {
    /// The rows, as a log entry has them.
    pub rows: Bytes,
    /// The last row. The next copy continues after it.
    pub last: Bytes,
    /// Whether no rows follow.
    pub is_last: bool,
}

impl View {
    /// Reads the rows of some slots, tombstones included, in the order of slots and keys. It begins
    /// after the row `after`, which is empty for the first rows. `shard` is this store's shard, to
    /// whose log the versions belong. It ends with the row that reaches `part_bytes`.
    ///
    /// # Errors
    /// Fails if the file system or the engine fails, or if the stored data is damaged.
    pub fn copy(
        &self,
        slots: &[SlotRange],
        after: &[u8],
        shard: ShardId,
        part_bytes: usize,
    ) -> Result<CopiedRows, StoreError> {
        let mut copied = BytesMut::new();
        // `last` is never empty, because an empty `after` would start the copy again.
        let mut last = rows::first_row(0).max(Bytes::copy_from_slice(after));
        let mut slots = slots.to_vec();
        slots.sort_unstable();

        for range in slots {
            let end = rows::first_row(range.end());
            let mut from = rows::first_row(range.start()).max(rows::after(&last));
            while from < end {
                let RowRange { rows: found, upto } = self.next_rows(&from, &end, part_bytes)?;
                from = upto;

                for (row, found) in found {
                    let Some(found) = found else { continue };
                    // A row that has moved before keeps the shard whose log has its version (R30).
                    let shard = found.shard.or(Some(shard));

                    let bytes_before = copied.len();
                    rows::encode_copied(&row, &StoredValue { shard, ..found }, &mut copied);
                    if copied.len() > ROWS_BYTES_MAX {
                        // No log accepts such an entry. The row fits into the next part by itself.
                        copied.truncate(bytes_before);
                        return Ok(CopiedRows { rows: copied.freeze(), last, is_last: false });
                    }

                    last = row;
                    if copied.len() >= part_bytes {
                        return Ok(CopiedRows { rows: copied.freeze(), last, is_last: false });
                    }
                }
            }
        }
        Ok(CopiedRows { rows: copied.freeze(), last, is_last: true })
    }
}

/// The writes to some slots among the entries of a shard's log, as a log entry of another shard has
/// them.
#[must_use]
pub fn copied_entries(entries: &[Entry], slots: &[SlotRange], shard: ShardId) -> Bytes {
    let mut copied = BytesMut::new();
    for entry in entries {
        let (key, value) = match &entry.operation {
            Operation::Set { key, value } => (key, Some(value.clone())),
            Operation::Delete { key } => (key, None),
            Operation::EpochStart | Operation::Slots(_) => continue,
        };

        if slots.iter().any(|range| range.contains(slot_of(key))) {
            let found = StoredValue { version: entry.version, shard: Some(shard), value };
            rows::encode_copied(&rows::row_key(key), &found, &mut copied);
        }
    }
    copied.freeze()
}
