//! A consistent view of a store, for a thread that reads much of it while writes continue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_core::{Offset, SlotRange};

use super::barren::BarrenSlots;
use super::memtable::{MemTable, is_in};
use super::{StoreError, StoredValue, rows};
use crate::engine::Engine;

/// The content of a store at one moment. The next checkpoint invalidates it, since it changes the
/// engine's content.
pub struct View {
    pub(super) engine: Arc<dyn Engine>,
    /// Rows of the running checkpoint. Its write does not change the view, since these rows already
    /// hide those in the engine.
    pub(super) frozen: Option<Arc<MemTable>>,
    pub(super) active: Arc<MemTable>,
    /// The slots whose rows in the engine do not count.
    pub(super) stale: Vec<SlotRange>,
    /// The last entry that it has.
    pub(super) applied: Offset,
    pub(super) barren: Arc<BarrenSlots>,
    /// The store's counter of changes to the engine, and its value when the view was taken.
    pub(super) changes: Arc<AtomicU64>,
    pub(super) at_change: u64,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").finish_non_exhaustive()
    }
}

impl View {
    /// The CRC-32 of all live keys, values and versions in the order of slots and keys. Stores with
    /// equal content have equal digests. Returns `None` if the engine's content has changed
    /// meanwhile.
    ///
    /// # Errors
    /// Fails if the file system or the engine fails, or if the stored data is damaged.
    pub fn digest(&self) -> Result<Option<u32>, StoreError> {
        let mut hasher = crc32fast::Hasher::new();
        let is_complete = self.for_each_row(&mut |key, found| {
            let Some(value) = &found.value else { return };

            // The lengths distinguish `ab` + `c` from `a` + `bc`.
            hasher.update(&(key.len() as u64).to_le_bytes());
            hasher.update(key);
            hasher.update(&(value.len() as u64).to_le_bytes());
            hasher.update(value);
            hasher.update(&found.version.epoch.0.to_le_bytes());
            hasher.update(&found.version.offset.0.to_le_bytes());
        })?;

        Ok(is_complete.then(|| hasher.finalize()))
    }

    /// Whether the engine still has the content of the view. If not, what was read is void.
    pub(crate) fn is_current(&self) -> bool {
        self.changes.load(Ordering::Acquire) == self.at_change
    }

    /// Reads every row, including tombstones, in the order of slots and keys. Returns `false` if
    /// the engine's content has changed meanwhile.
    pub(super) fn for_each_row(
        &self,
        read: &mut dyn FnMut(&[u8], &StoredValue),
    ) -> Result<bool, StoreError> {
        // If both memtables have a row, the later one counts.
        let memtables = || self.frozen.iter().chain([&self.active]);
        let mut recent = BTreeMap::new();
        for table in memtables() {
            recent.retain(|row: &&Bytes, _| !table.hides(row));
            recent.extend(table.rows());
        }

        // Both the engine and the memtables are sorted, so one pass merges them.
        let mut recent = recent.into_iter().peekable();
        for stored in rows::scan(self.engine.as_ref(), rows::ROWS..rows::ROWS_END) {
            let stored = stored?;
            if !self.is_current() {
                return Ok(false);
            }

            for (row, value) in stored {
                while let Some((key, found)) = recent.next_if(|(key, _)| **key < row) {
                    read(rows::user_key(key), found);
                }
                match recent.next_if(|(key, _)| **key == row) {
                    Some((key, found)) => read(rows::user_key(key), found),
                    None if is_in(&self.stale, &row) => {}
                    None if memtables().any(|table| table.hides(&row)) => {}
                    None => {
                        let found = rows::decode_row(&row, value)?;
                        read(rows::user_key(&row), &found);
                    }
                }
            }
        }

        recent.for_each(|(key, found)| read(rows::user_key(key), found));
        Ok(self.is_current())
    }
}
