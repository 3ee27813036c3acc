//! Sparse index of the entries' positions in the files: one entry for each 64 KiB is indexed, and
//! the others follow it.
//!
//! Invariant: if the entry at `o + 1` is not indexed, it follows the entry at `o` in the same file,
//! with no other entry in between. So the first entry after a truncation and the first one of a
//! file are always indexed.

use std::collections::BTreeMap;

use kv_core::Offset;

use super::LogPosition;

/// Minimum distance of two indexed entries in a file, in bytes.
const STEP_BYTES: u64 = 64 * 1024;

/// A sparse map from offsets to positions.
#[derive(Debug, Default)]
pub(super) struct OffsetIndex {
    positions: BTreeMap<Offset, LogPosition>,
    /// The file that is being written or replayed.
    file: u64,
    /// From this position on, the next entry is indexed.
    next_from: u64,
}

/// The range from an indexed entry to the next one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct IndexRange {
    /// The indexed entry.
    pub(super) first: Offset,
    /// The position of that entry.
    pub(super) position: LogPosition,
    /// The next indexed entry.
    pub(super) next: Option<Offset>,
}

impl OffsetIndex {
    /// Starts a file: the entries that are added next are in it.
    pub(super) fn on_file(&mut self, file: u64) {
        self.file = file;
        self.next_from = 0;
    }

    pub(super) fn on_entry(&mut self, offset: Offset, byte: u64) {
        if byte >= self.next_from {
            let file = self.file;
            self.positions.insert(offset, LogPosition { file, byte });
            self.next_from = byte + STEP_BYTES;
        }
    }

    pub(super) fn on_truncate(&mut self, after: Offset) {
        self.positions.split_off(&after.next());
        self.next_from = 0;
    }

    /// Removes the entries of the files before this one. Returns the first entry that remains.
    pub(super) fn drop_before(&mut self, file: u64) -> Option<Offset> {
        self.positions.retain(|_, position| position.file >= file);
        self.positions.keys().next().copied()
    }

    /// Position of the last indexed entry up to `offset`; `None` if there is none.
    pub(super) fn position(&self, offset: Offset) -> Option<LogPosition> {
        self.positions.range(..=offset).next_back().map(|(_, &position)| position)
    }

    /// The indexed range that contains a written entry.
    pub(super) fn range(&self, wanted: Offset) -> IndexRange {
        let (&first, &position) = self
            .positions
            .range(..=wanted)
            .next_back()
            .expect("the first entry of a log is indexed");
        let next = self.positions.range(wanted.next()..).next().map(|(&offset, _)| offset);
        IndexRange { first, position, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(file: u64, byte: u64) -> LogPosition {
        LogPosition { file, byte }
    }

    fn start(range: &IndexRange) -> (Offset, LogPosition) {
        (range.first, range.position)
    }

    #[test]
    fn the_first_entry_of_a_file_is_indexed() {
        let mut index = OffsetIndex::default();
        index.on_file(1);
        index.on_entry(Offset(1), 100);
        index.on_entry(Offset(2), 200);
        index.on_file(2);
        index.on_entry(Offset(3), 100);
        index.on_entry(Offset(4), 200);

        let first = index.range(Offset(2));
        assert_eq!(start(&first), (Offset(1), at(1, 100)));
        assert_eq!(first.next, Some(Offset(3)));
        assert_eq!(start(&index.range(Offset(4))), (Offset(3), at(2, 100)));
    }

    #[test]
    fn entries_of_dropped_files_are_forgotten() {
        let mut index = OffsetIndex::default();
        for offset in 1..=6 {
            if offset % 2 == 1 {
                index.on_file(offset);
            }
            index.on_entry(Offset(offset), 100 * offset);
        }

        assert_eq!(index.drop_before(3), Some(Offset(3)));
        assert_eq!(index.position(Offset(2)), None);
        assert_eq!(index.position(Offset(4)), Some(at(3, 300)));
        assert_eq!(index.drop_before(3), Some(Offset(3)));

        // The file after the last one has no entry yet.
        assert_eq!(index.drop_before(7), None);
        assert_eq!(index.position(Offset(6)), None);
    }

    #[test]
    fn the_first_entry_after_a_truncation_is_indexed() {
        let mut index = OffsetIndex::default();
        for offset in 1..=10 {
            index.on_entry(Offset(offset), offset * 100);
        }
        let whole = IndexRange { first: Offset(1), position: at(0, 100), next: None };
        assert_eq!(index.range(Offset(7)), whole);

        index.on_truncate(Offset(4));
        for offset in 5..=8 {
            index.on_entry(Offset(offset), offset * 100 + 1000);
        }
        let old = index.range(Offset(4));
        let new = index.range(Offset(5));
        assert_eq!(start(&old), (Offset(1), at(0, 100)));
        assert_eq!(old.next, Some(Offset(5)));
        assert_eq!((start(&new), new.next), ((Offset(5), at(0, 1500)), None));

        index.on_truncate(Offset(4));
        assert_eq!(index.range(Offset(4)), whole);
    }

    #[test]
    fn entries_far_apart_are_indexed() {
        let mut index = OffsetIndex::default();
        for offset in 1..=300 {
            index.on_entry(Offset(offset), offset * 1024);
        }

        let range = index.range(Offset(200));
        assert_eq!(start(&range), (Offset(193), at(0, 193 * 1024)));
        assert_eq!(range.next, Some(Offset(257)));
    }
}
