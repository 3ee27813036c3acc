//! The journal of the file system, as ext4 keeps it by default.
//!
//! Names, sizes and the blocks of files are metadata. A change of metadata enters the journal, and
//! a commit makes all entries durable, of whichever file. Data takes [another way](super::drive).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::change::{Change, Edit, PAGE, Progress, overlap, pages};
use super::sync::SyncKind;
use crate::inodes::Serial;

/// ext4's `commit=5`: the age of the oldest entry at which the journal commits by itself.
pub(super) const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// The metadata of all files. The entries themselves are in the undo logs.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    pub(super) progress: Progress,
    /// The time of the oldest entry that is not committed.
    opened: Option<Duration>,
    /// The sequence number of the newest entry.
    newest: u64,
    files: BTreeMap<Serial, FileMetadata>,
}

/// What the journal knows of one file.
#[derive(Debug, Default)]
struct FileMetadata {
    /// The sequence number of the entry that `fsync` waits for: its last one.
    for_fsync: u64,
    /// The same for `fdatasync`, which does not wait for times and names.
    for_fdatasync: u64,
    /// Whether a program has opened it with `O_SYNC`. A descriptor does not tell that from
    /// `O_DSYNC`.
    has_full_syncs: bool,
    /// The number of pages that it had before its first change, and still has.
    old_pages: Option<u64>,
    /// The pages that were written since.
    written_pages: BTreeSet<u64>,
    /// The pages that `fallocate` has reserved.
    reserved_pages: Vec<Range<u64>>,
}

impl FileMetadata {
    /// Frees the blocks of some pages.
    fn free(&mut self, pages: Range<u64>) {
        self.written_pages.extract_if(pages.clone(), |_| true).for_each(drop);

        for reserved in std::mem::take(&mut self.reserved_pages) {
            self.reserved_pages.extend(overlap(&reserved, &(0..pages.start)));
            self.reserved_pages.extend(overlap(&reserved, &(pages.end..u64::MAX)));
        }
    }
}

impl Journal {
    /// Adds an entry.
    pub(super) fn enter(&mut self, sequence: u64, now: Duration) {
        self.opened.get_or_insert(now);
        self.newest = self.newest.max(sequence);
    }

    /// Adds an entry for a file. `needed_by` is the weakest sync that waits for it.
    pub(super) fn enter_for(
        &mut self,
        file: Serial,
        needed_by: SyncKind,
        sequence: u64,
        now: Duration,
    ) {
        self.enter(sequence, now);

        let metadata = self.files.entry(file).or_default();
        metadata.for_fsync = metadata.for_fsync.max(sequence);
        if needed_by == SyncKind::Data {
            metadata.for_fdatasync = metadata.for_fdatasync.max(sequence);
        }
    }

    /// Whether the sync of a regular file needs a commit.
    pub(super) fn is_needed_by(&self, file: Serial, kind: SyncKind) -> bool {
        self.files.get(&file).is_some_and(|metadata| {
            let entry = match kind {
                SyncKind::Data => metadata.for_fdatasync,
                SyncKind::Full => metadata.for_fsync,
            };
            entry > self.progress.committed
        })
    }

    /// Notes that a program has opened a file with `O_SYNC`.
    pub(crate) fn sync_writes_fully(&mut self, file: Serial) {
        self.files.entry(file).or_default().has_full_syncs = true;
    }

    /// The kind of sync that the synchronous descriptors of a file make.
    pub(crate) fn sync_of_writes(&self, file: Serial) -> SyncKind {
        let is_full = self.files.get(&file).is_some_and(|file| file.has_full_syncs);
        if is_full { SyncKind::Full } else { SyncKind::Data }
    }

    /// Commits the entries up to a sequence number. Later ones begin to age now.
    pub(super) fn commit(&mut self, last: u64, now: Duration) {
        if last > self.progress.committed {
            self.progress.committed = last;
            self.opened = Some(now);
        }
        if self.newest <= self.progress.committed {
            self.opened = None;
        }
    }

    /// Whether it commits by itself at this time.
    pub(super) fn is_due(&self, now: Duration) -> bool {
        self.opened.is_some_and(|opened| opened + COMMIT_INTERVAL <= now)
    }

    /// Notes that space is reserved for a range of a file.
    pub(super) fn reserve(&mut self, file: Serial, range: &Range<u64>) {
        let reserved = &mut self.files.entry(file).or_default().reserved_pages;
        let pages = pages(range);
        match reserved.last_mut() {
            Some(last) if (last.start..=last.end).contains(&pages.start) => {
                last.end = last.end.max(pages.end);
            }
            _ => reserved.push(pages),
        }
    }

    pub(super) fn is_reserved(&self, file: Serial, page: u64) -> bool {
        let metadata = self.files.get(&file);
        metadata.is_some_and(|file| file.reserved_pages.iter().any(|pages| pages.contains(&page)))
    }

    /// Follows the blocks of a file through a change. Returns whether it needs a new one.
    pub(super) fn allocate(&mut self, file: Serial, change: &Change) -> bool {
        let metadata = self.files.entry(file).or_default();
        let old_pages = metadata.old_pages.get_or_insert(change.old_size.div_ceil(PAGE));

        match &change.edit {
            Edit::Resize(size) if *size > change.old_size => false,
            Edit::Resize(size) => {
                *old_pages = size.div_ceil(PAGE).min(*old_pages);
                metadata.free(size.div_ceil(PAGE)..u64::MAX);
                false
            }
            // A hole enters the journal like a block, and the next write has to fill it.
            Edit::Write(range) if change.is_hole() => {
                metadata.free(pages(range));
                true
            }
            Edit::Write(range) => {
                // The real file system could tell zeros from a hole, but each host's differently.
                let old = &change.old_bytes;
                let may_be_hole = || !old.is_empty() && old.iter().all(|byte| *byte == 0);
                let page = range.start / PAGE;
                metadata.written_pages.insert(page) && (page >= *old_pages || may_be_hole())
            }
        }
    }
}
