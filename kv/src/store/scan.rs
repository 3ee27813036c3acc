//! Reads of ranges of rows, at a bounded cost: the pages of scans, and the parts of copies.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::{Slot, Version};

use super::{StoreError, StoredValue, View, memtable, rows};
use crate::scan::Scan;

/// A page ends after this many bytes of rows were read, whether it returns them or not.
const PAGE_BYTES: usize = 256 * 1024;
/// A page ends after this many slots. Each costs a search in the engine.
pub(crate) const PAGE_SLOTS: usize = 256;
/// Size in bytes of one read of the engine for a page.
const READ_BYTES: usize = 32 * 1024;

/// A page of a scan, as the store reads it.
pub(crate) struct StoredPage {
    pub(crate) rows: Vec<LiveRow>,
    /// Where the next page begins. `None` after the last one.
    pub(crate) next: Option<Place>,
}

/// A key that has a value.
pub(crate) struct LiveRow {
    pub(crate) key: Bytes,
    pub(crate) version: Version,
    pub(crate) value: Bytes,
}

/// A position in the order of slots and keys.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) slot: Slot,
    /// The last key of the slot that was read; empty at its start.
    pub(crate) after: Bytes,
}

/// All rows in a range of the engine's keys.
pub(super) struct RowRange {
    /// A row of a cleared slot that the engine still has is `None`.
    pub(super) rows: BTreeMap<Bytes, Option<StoredValue>>,
    /// The end of the range, exclusive.
    pub(super) upto: Bytes,
}

impl View {
    /// Reads one page of a scan, from slots for which `is_served` holds.
    pub(crate) fn scan(
        &self,
        scan: &Scan,
        is_served: impl Fn(Slot) -> bool,
    ) -> Result<StoredPage, StoreError> {
        let mut page = Vec::new();
        let mut bytes = 0;
        let slots = (scan.slot().number()..).map_while(Slot::new);
        for (index, slot) in slots.enumerate() {
            if index == PAGE_SLOTS || !is_served(slot) {
                let next = Some(Place { slot, after: Bytes::new() });
                return Ok(StoredPage { rows: page, next });
            }

            // Only the first slot continues after the key in the cursor.
            let (mut from, end) = rows::with_prefix(slot, &scan.prefix);
            if index == 0 && !scan.after().is_empty() {
                from = from.max(rows::after(&rows::row_key(scan.after())));
            }

            while from < end {
                let range = self.next_rows(&from, &end, READ_BYTES)?;
                from = range.upto;

                for (row, found) in range.rows {
                    let key = row.slice_ref(rows::user_key(&row));
                    bytes += found.as_ref().map_or(row.len(), |found| size(&row, found));
                    if let Some(StoredValue { version, value: Some(value), .. }) = found {
                        page.push(LiveRow { key: key.clone(), version, value });
                    }

                    if bytes >= PAGE_BYTES || page.len() >= scan.limit as usize {
                        let next = Some(Place { slot, after: key });
                        return Ok(StoredPage { rows: page, next });
                    }
                }
            }
        }
        Ok(StoredPage { rows: page, next: None })
    }

    /// Reads about `bytes_max` bytes of rows from `from` on, and none from `end` on.
    pub(super) fn next_rows(
        &self,
        from: &Bytes,
        end: &Bytes,
        bytes_max: usize,
    ) -> Result<RowRange, StoreError> {
        let stored = self.engine.scan(from..end, bytes_max)?;
        let mut upto = stored.last().map_or_else(|| end.clone(), |(row, _)| rows::after(row));

        let mut found = BTreeMap::new();
        for (row, value) in stored {
            let value = rows::decode_row(&row, value)?;
            let is_stale = memtable::is_in(&self.stale, &row);
            found.insert(row, (!is_stale).then_some(value));
        }

        // The memtables go on top, the older one first. Each may end the range earlier.
        for table in self.frozen.iter().chain([&self.active]) {
            for (_, value) in found.iter_mut().filter(|(row, _)| table.hides(row)) {
                *value = None;
            }

            let mut bytes = 0;
            for (row, recent) in table.range(from.clone()..upto.clone()) {
                found.insert(row.clone(), Some(recent.clone()));
                bytes += size(row, recent);
                if bytes >= bytes_max {
                    upto = rows::after(row);
                    break;
                }
            }
        }

        found.split_off(&upto);
        Ok(RowRange { rows: found, upto })
    }
}

/// Size of a row in bytes, with its version.
fn size(row: &[u8], found: &StoredValue) -> usize {
    row.len() + size_of::<Version>() + found.value.as_ref().map_or(0, Bytes::len)
}
