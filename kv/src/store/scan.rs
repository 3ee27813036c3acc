//! Reads of ranges of rows, at a bounded cost: the pages of scans, and the parts of copies.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::{Slot, Version};

use super::{Store, StoreError, StoredValue, memtable, rows};
use crate::scan::Scan;

/// A page ends after this many bytes of rows were read, whether it returns them or not.
const PAGE_BYTES: usize = 256 * 1024;
/// A page ends after this many slots. Each costs a search in the engine.
const PAGE_SLOTS: usize = 256;
/// Size in bytes of one read of the engine for a page.
const READ_BYTES: usize = 32 * 1024;

/// A key with the version and the value that it has.
type Found = (Bytes, Version, Bytes);
/// A slot, and the last key of it that was read; empty at its start.
type Place = (Slot, Bytes);

impl Store {
    /// Reads one page of a scan, from slots for which `is_served` holds. Returns its keys, and the
    /// place at which the next page begins, unless this one is the last.
    pub fn scan(
        &self,
        scan: &Scan,
        is_served: impl Fn(Slot) -> bool,
    ) -> Result<(Vec<Found>, Option<Place>), StoreError> {
        self.refuse_if_poisoned()?;
        let (mut page, mut bytes) = (Vec::new(), 0);
        let slots = (scan.slot().number()..).map_while(Slot::new);
        for (index, slot) in slots.enumerate() {
            if index == PAGE_SLOTS || !is_served(slot) {
                return Ok((page, Some((slot, Bytes::new()))));
            }
            let (mut from, end) = rows::with_prefix(slot, &scan.prefix);
            if index == 0 && !scan.after().is_empty() {
                from = from.max(rows::after(&rows::row_key(scan.after())));
            }
            while from < end {
                let (found, upto) = self.next_rows(&from, &end, READ_BYTES)?;
                from = upto;
                for (row, found) in found {
                    let key = row.slice_ref(rows::user_key(&row));
                    bytes += found.as_ref().map_or(row.len(), |found| size(&row, found));
                    if let Some(StoredValue { version, value: Some(value), .. }) = found {
                        page.push((key.clone(), version, value));
                    }
                    if bytes >= PAGE_BYTES || page.len() >= scan.limit as usize {
                        return Ok((page, Some((slot, key))));
                    }
                }
            }
        }
        Ok((page, None))
    }

    /// About `bytes_max` bytes of rows from `from` on, and the key up to which there are no others.
    /// A row of a cleared slot that the engine still has is `None`.
    pub(super) fn next_rows(
        &self,
        from: &Bytes,
        end: &Bytes,
        bytes_max: usize,
    ) -> Result<(BTreeMap<Bytes, Option<StoredValue>>, Bytes), StoreError> {
        let stored = self.engine.scan(from..end, bytes_max)?;
        let mut upto = stored.last().map_or_else(|| end.clone(), |(row, _)| rows::after(row));
        let mut found = BTreeMap::new();
        for (row, value) in stored {
            let value = rows::decode_row(&row, value)?;
            let is_stale = memtable::is_in(&self.durable.stale, &row);
            found.insert(row, (!is_stale).then_some(value));
        }
        for table in self.frozen.iter().chain([&self.active]) {
            found.iter_mut().filter(|(row, _)| table.hides(row)).for_each(|(_, it)| *it = None);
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
        Ok((found, upto))
    }
}

/// Size of a row in bytes, with its version.
fn size(row: &[u8], found: &StoredValue) -> usize {
    row.len() + size_of::<Version>() + found.value.as_ref().map_or(0, Bytes::len)
}
