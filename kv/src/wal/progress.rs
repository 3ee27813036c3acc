//! The writer's progress, shared by both halves of the log: up to where the files are written,
//! though not necessarily synced.

use std::sync::Arc;

use kv_core::Offset;
use parking_lot::{Mutex, MutexGuard};

use super::LogPosition;
use super::index::{IndexRange, OffsetIndex};
use super::segment::Segment;

/// Durable state of a running log, kept up to date.
#[derive(Clone, Default)]
pub struct DurableLog(Arc<Mutex<Progress>>);

impl DurableLog {
    /// Locks the progress. It changes only after a completed write, in one step.
    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.lock()
    }

    /// The position up to which the log is synced.
    #[must_use]
    pub fn end(&self) -> LogPosition {
        self.progress().synced
    }

    /// Whether the log is marked as one that may lack synced data.
    #[must_use]
    pub fn may_lack_data(&self) -> bool {
        self.progress().is_suspect
    }
}

/// State of the log files as written.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) index: OffsetIndex,
    /// The files, oldest first.
    pub(super) segments: Vec<Segment>,
    /// End of the records in the last file.
    pub(super) end: u64,
    /// The last entry that was written.
    pub(super) last: Offset,
    pub(super) commands_written: u64,
    /// End of the durable records.
    pub(super) synced: LogPosition,
    /// Whether the log is marked as one that may lack synced data.
    pub(super) is_suspect: bool,
}

impl Progress {
    /// The indexed range that contains a written entry, and its file.
    pub(super) fn range(&self, wanted: Offset) -> (IndexRange, Segment) {
        let range = self.index.range(wanted);
        let segment = self
            .segments
            .iter()
            .find(|segment| segment.header.sequence == range.position.file)
            .expect("an indexed entry is in a file of the log");
        (range, segment.clone())
    }

    /// The size of all files in bytes, without preallocated zeros in the last one.
    pub(super) fn bytes(&self) -> u64 {
        let full = self.segments.split_last().map_or(&[][..], |(_, full)| full);
        let sizes = full.iter().map(|segment| segment.file.len().unwrap_or(0));
        sizes.sum::<u64>() + self.end
    }

    /// Continues the log in another file.
    pub(super) fn on_file(&mut self, segment: Segment) {
        self.index.on_file(segment.header.sequence);
        self.end = segment.header.records_from();
        self.segments.push(segment);
    }

    /// Drops the leading files that have no entry above `upto`. Returns their names, and the first
    /// entry that remains.
    pub(super) fn drop_upto(&mut self, upto: Offset) -> Option<(Vec<String>, Offset)> {
        // Entries above `upto` in an earlier file had been truncated by then.
        let kept = self.segments.iter().rposition(|segment| segment.header.end <= upto)?;
        let names: Vec<_> = self.segments.drain(..kept).map(|segment| segment.name).collect();

        let first = self.index.drop_before(self.segments[0].header.sequence);
        let first = first.unwrap_or(self.last.next());
        (!names.is_empty()).then_some((names, first))
    }

    /// Size in bytes of the files from an entry on. Slightly too large, since not every entry is
    /// indexed.
    pub(super) fn bytes_from(&self, offset: Offset) -> u64 {
        if offset > self.last {
            return 0;
        }

        // The end of each file's records is in the header of its successor.
        let ends =
            self.segments.iter().skip(1).map(|next| next.header.previous_end).chain([self.end]);

        let position = self.index.position(offset);
        let bytes = self.segments.iter().zip(ends).map(|(segment, end)| {
            let header = &segment.header;
            match position {
                Some(position) if header.sequence < position.file => 0,
                Some(position) if header.sequence == position.file => end - position.byte,
                _ => end,
            }
        });
        bytes.sum()
    }
}
