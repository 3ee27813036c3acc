//! Reads of ranges of rows, at a bounded cost: the pages of scans, and the parts of copies.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::{Slot, SlotRange, Version};

use super::barren::SlotSet;
use super::memtable::MemTable;
use super::{StoreError, StoredValue, View, memtable, rows};
use crate::scan::{JOINED_BYTES, Scan};

/// A page ends after this many bytes of rows were read, whether it returns them or not.
const PAGE_BYTES: usize = 256 * 1024;
/// Size in bytes of one read of the engine for a page.
const READ_BYTES: usize = 32 * 1024;

/// A page of a scan, as the store reads it.
pub(crate) struct StoredPage {
    pub(crate) rows: Vec<LiveRow>,
    /// Where the next page begins. `None` after the last one.
    pub(crate) next: Option<Place>,
    /// All rows of later slots.
    pub(crate) ahead: Vec<(SlotRange, Vec<LiveRow>)>,
}

/// A page that is being read.
struct Reader<'a> {
    view: &'a View,
    scan: &'a Scan,
    barren: SlotSet,
    /// Size of the rows that were read, whether the page has them or not.
    bytes: usize,
    row_count: usize,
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

impl Reader<'_> {
    /// Reads consecutive slots, after a key of the first one. Returns the rows, and the place at
    /// which the page is full, if it is.
    fn read(
        &mut self,
        slots: SlotRange,
        mut after: &[u8],
    ) -> Result<(Vec<LiveRow>, Option<Place>), StoreError> {
        let mut page = Vec::new();
        for slot in (slots.start()..slots.end()).filter_map(Slot::new) {
            if let Some(key) = self.read_slot(slot, std::mem::take(&mut after), &mut page)? {
                return Ok((page, Some(Place { slot, after: key })));
            }
        }
        Ok((page, None))
    }

    /// Adds the rows of a slot to a page. Returns the last key that was read if the page is full.
    fn read_slot(
        &mut self,
        slot: Slot,
        after: &[u8],
        page: &mut Vec<LiveRow>,
    ) -> Result<Option<Bytes>, StoreError> {
        let is_barren = self.barren.contains(slot);
        if is_barren && self.view.memtables().all(|table| table.values(slot).is_none()) {
            return Ok(None);
        }

        let (mut from, end) = rows::with_prefix(slot, &self.scan.prefix);
        if !after.is_empty() {
            from = from.max(rows::after(&rows::row_key(after)));
        }

        let rows_before = self.row_count;
        while from < end {
            let range = if is_barren {
                self.view.next_recent_values(slot, &from, &end)
            } else {
                self.view.next_rows(&from, &end, READ_BYTES)?
            };
            from = range.upto;

            for (row, found) in range.rows {
                let key = row.slice_ref(rows::user_key(&row));
                self.bytes += found.as_ref().map_or(row.len(), |found| size(&row, found));
                if let Some(StoredValue { version, value: Some(value), .. }) = found {
                    page.push(LiveRow { key: key.clone(), version, value });
                    self.row_count += 1;
                }

                if self.bytes >= PAGE_BYTES || self.row_count >= self.scan.limit as usize {
                    return Ok(Some(key));
                }
            }
        }

        if after.is_empty() && self.row_count == rows_before {
            self.barren.insert(slot);
        }
        Ok(None)
    }

    /// Reads later ranges of slots, as long as all of them promise to fit into the page. Otherwise
    /// the scan would not reach them within this call, and they would be read for nothing.
    fn read_ahead(
        &mut self,
        first: SlotRange,
        later: &[SlotRange],
    ) -> Result<Vec<(SlotRange, Vec<LiveRow>)>, StoreError> {
        let mut read = usize::from(SlotRange::count(&[first]));
        let all = read + usize::from(SlotRange::count(later));

        let mut ahead = Vec::new();
        for &slots in later {
            if self.bytes * all / read > JOINED_BYTES {
                break;
            }
            let (rows, None) = self.read(slots, &[])? else { break };
            ahead.push((slots, rows));
            read += usize::from(SlotRange::count(&[slots]));
        }
        Ok(ahead)
    }
}

impl View {
    /// Reads one page of a scan. It ends before the first slot that is not `served`.
    pub(crate) fn scan(&self, scan: &Scan, served: &[SlotRange]) -> Result<StoredPage, StoreError> {
        let start = scan.slot();
        let remaining = SlotRange::without(served, SlotRange::new(0, start.number()).as_slice());
        let Some((&first, later)) =
            remaining.split_first().filter(|(first, _)| first.contains(start))
        else {
            let next = Some(Place { slot: start, after: Bytes::copy_from_slice(scan.after()) });
            return Ok(StoredPage { rows: Vec::new(), next, ahead: Vec::new() });
        };

        let barren = self.barren.under(&scan.prefix, self.applied);
        let mut reader = Reader { view: self, scan, barren, bytes: 0, row_count: 0 };
        let (rows, full_at) = reader.read(first, scan.after())?;
        let ahead = if scan.reads_ahead && full_at.is_none() {
            reader.read_ahead(first, later)?
        } else {
            Vec::new()
        };
        self.barren.note(&scan.prefix, self.applied, reader.barren);

        let next = full_at
            .or_else(|| Slot::new(first.end()).map(|slot| Place { slot, after: Bytes::new() }));
        Ok(StoredPage { rows, next, ahead })
    }

    /// The memtables, the older one first.
    fn memtables(&self) -> impl Iterator<Item = &MemTable> {
        self.frozen.iter().chain([&self.active]).map(|table| &**table)
    }

    /// Like [`Self::next_rows`], in a slot where no value of the engine counts. It skips the
    /// tombstones.
    fn next_recent_values(&self, slot: Slot, from: &Bytes, end: &Bytes) -> RowRange {
        let mut upto = end.clone();
        let mut found: BTreeMap<Bytes, _> = BTreeMap::new();
        for table in self.memtables() {
            // A later memtable may have replaced, deleted or cleared a row.
            for (row, value) in &mut found {
                if table.hides(row) || table.get(row).is_some() {
                    *value = None;
                }
            }

            let values = table.values(slot).map(|values| values.range(from.clone()..upto.clone()));
            put_on_top(values.into_iter().flatten(), READ_BYTES, &mut found, &mut upto);
        }

        found.split_off(&upto);
        RowRange { rows: found, upto }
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

            put_on_top(table.range(from.clone()..upto.clone()), bytes_max, &mut found, &mut upto);
        }

        found.split_off(&upto);
        Ok(RowRange { rows: found, upto })
    }
}

/// Adds rows of a memtable to older ones. After `bytes_max` bytes, it ends the range early.
fn put_on_top<'a>(
    recent: impl Iterator<Item = (&'a Bytes, &'a StoredValue)>,
    bytes_max: usize,
    found: &mut BTreeMap<Bytes, Option<StoredValue>>,
    upto: &mut Bytes,
) {
    let mut bytes = 0;
    for (row, recent) in recent {
        found.insert(row.clone(), Some(recent.clone()));
        bytes += size(row, recent);
        if bytes >= bytes_max {
            *upto = rows::after(row);
            break;
        }
    }
}

/// Size of a row in bytes, with its version.
fn size(row: &[u8], found: &StoredValue) -> usize {
    row.len() + size_of::<Version>() + found.value.as_ref().map_or(0, Bytes::len)
}
