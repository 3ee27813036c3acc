//! The disk as programs use it: their changes, and the faults that they trigger.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::SeedableRng as _;
use rand_chacha::ChaCha12Rng;
use rustix::fs::{SeekFrom, seek};

use super::change::{Cause, Change, Edit, PAGE, WHOLE_FILE, tears, whole_pages};
use super::crash::Survival;
use super::journal::Journal;
use super::loss::Spared;
use super::names::{Entry, NameChange, NameLog, RemovedFile};
use super::outside::Outside;
use super::shadow::{ChangedPage, Shadow};
use super::sync::{BackgroundSync, SyncKind, Transfer};
use super::undo::UndoLog;
use crate::inodes::{Inodes, Serial};
use crate::sys::path_of;

/// Maximum bytes of the undo logs. Beyond that the oldest files are written back, as they are under
/// Linux's `dirty_background_bytes`.
pub(super) const MEMORY_MAX: usize = 128 << 20;
const HERMETIC_MEMORY_MAX: usize = 512 << 20;

/// Maximum bytes of a write that can be lost. Each of its pages needs an entry in a log.
const WRITE_MAX: u64 = 256 << 20;

/// Time for which a torn write waits for the best victim: a write across sectors, to a file that
/// its program syncs. After that any write will do.
const TEAR_TIMEOUT: Duration = Duration::from_secs(1);

/// Config of a disk.
#[derive(Clone, Debug, Default)]
pub struct DiskConfig {
    /// The real directory: that of the tracer, or one below it.
    pub directory: PathBuf,
    /// Seed of the durations of syncs, and of what survives a power loss.
    pub seed: u64,
    /// Whether creations, renames and removals are durable only after a sync of their directory.
    pub needs_directory_syncs: bool,
    /// Whether the size of every append can reach the disk before its data.
    pub appends_leave_zeros: bool,
    /// What survives a power loss. By default that is nothing, or is drawn after a torn write.
    pub survival: Option<Survival>,
    /// Files that no fault affects, relative to the directory.
    pub exempt: BTreeSet<PathBuf>,
    /// Whether only a sync makes a change durable. There is then no write-back, and a power loss
    /// fails if the disk could not follow a change.
    pub is_hermetic: bool,
}

/// A change that has become durable without a sync.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Unfollowed {
    #[error("too many bytes were changed without a sync; sync more often")]
    TooManyBytes,
    #[error("too many files were created or removed without a sync of their directory")]
    TooManyNames,
    #[error("a file was changed while it was unreadable, or a write to a mapped file has failed")]
    Content,
    #[error("an unreadable file was removed, or a file was moved in from elsewhere")]
    Name,
}

/// A way in which a disk fails when a program uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFailure {
    /// The next sync of a changed file fails with `EIO`. Its data stays readable in the cache, but
    /// no later sync writes it.
    FailedSync,
    /// Whatever needs a new page fails with `ENOSPC`.
    Full,
    /// Syncs report success, and nothing becomes durable.
    IgnoredSyncs,
    /// The disk stops in the middle of a write. No sync ends until the power is lost.
    TornWrite,
}

/// A failure that is not repaired yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct ArmedFailure {
    since: Duration,
    /// Whether a torn write takes the next change, without waiting for a better one.
    pub(super) is_urgent: bool,
    /// The sequence number of the last change when a program triggered the failure.
    pub(super) triggered_at: Option<u64>,
}

/// A sync that has failed with `EIO`.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailedSync {
    pub(super) file: Serial,
    pub(super) ended: Duration,
    /// Whether it has covered stores to a mapping, which it cannot lose.
    pub(super) has_spared_stores: bool,
}

/// A file of the disk that a program has open.
#[derive(Clone, Copy)]
pub(crate) struct OpenFile<'a> {
    pub(crate) serial: Serial,
    pub(crate) descriptor: BorrowedFd<'a>,
    pub(crate) size: u64,
}

impl OpenFile<'_> {
    /// Opens the file for reading. The program's descriptor may be write-only, or use `O_DIRECT`.
    pub(super) fn reopen(&self) -> Option<File> {
        File::open(path_of(&self.descriptor)).ok()
    }

    fn read(&self, range: Range<u64>) -> Option<Vec<u8>> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        if !bytes.is_empty() {
            self.reopen()?.read_exact_at(&mut bytes, range.start).ok()?;
        }
        Some(bytes)
    }
}

/// State of a disk.
#[derive(Debug)]
pub(crate) struct Cache {
    pub(crate) config: DiskConfig,
    /// The directory of the run. A file may have hard links anywhere in it.
    pub(crate) run_directory: PathBuf,
    pub(crate) inodes: Inodes,
    pub(super) is_tracking: bool,
    pub(super) delay: Duration,
    pub(super) delayed_until: Duration,
    pub(super) armed: BTreeMap<DiskFailure, ArmedFailure>,
    pub(super) rng: ChaCha12Rng,
    pub(super) logs: BTreeMap<Serial, UndoLog>,
    pub(super) names: NameLog,
    /// Bytes of the changes in `logs`.
    pub(super) memory: usize,
    /// Copies of the files that programs may change through a mapping, until the power is lost.
    pub(super) shadows: BTreeMap<Serial, Shadow>,
    pub(crate) outside: Outside,
    pub(crate) journal: Journal,
    pub(super) transfers: Vec<Transfer>,
    /// Files that a program has synced at least once.
    pub(super) synced: BTreeSet<Serial>,
    /// The offset up to which `fallocate` has reserved space for a file.
    reserved: BTreeMap<Serial, u64>,
    /// Number of changes of contents and names so far.
    pub(super) changes: u64,
    /// Number of events so far: changes, other entries of the journal, transfers and syncs.
    pub(super) sequence: u64,
    pub(super) background: Vec<BackgroundSync>,
    /// The last sync that has failed.
    pub(super) failed_sync: Option<FailedSync>,
    /// The first change that has become durable only because the disk could not follow it.
    pub(super) unfollowed: Option<Unfollowed>,
    /// The files that were written back for such a reason and not synced since, with that time.
    pub(super) written_early: BTreeMap<Serial, Duration>,
    /// The same for the names.
    pub(super) names_written_early: Option<Duration>,
    /// Those of them that a power loss has met.
    pub(super) spared: BTreeSet<Spared>,
    pub(super) now: Duration,
}

impl Cache {
    pub(super) fn new(config: DiskConfig) -> Self {
        Self {
            rng: ChaCha12Rng::seed_from_u64(config.seed),
            run_directory: config.directory.clone(),
            config,
            inodes: Inodes::default(),
            is_tracking: false,
            delay: Duration::ZERO,
            delayed_until: Duration::ZERO,
            armed: BTreeMap::new(),
            logs: BTreeMap::new(),
            names: NameLog::default(),
            memory: 0,
            shadows: BTreeMap::new(),
            outside: Outside::default(),
            journal: Journal::default(),
            transfers: Vec::new(),
            synced: BTreeSet::new(),
            reserved: BTreeMap::new(),
            changes: 0,
            sequence: 0,
            background: Vec::new(),
            failed_sync: None,
            unfollowed: None,
            written_early: BTreeMap::new(),
            names_written_early: None,
            spared: BTreeSet::new(),
            now: Duration::ZERO,
        }
    }

    pub(super) fn arm(&mut self, failure: DiskFailure, now: Duration) {
        self.advance(now);
        self.armed.entry(failure).or_insert(ArmedFailure {
            since: now,
            is_urgent: false,
            triggered_at: None,
        });
    }

    pub(crate) fn is_armed(&self, failure: DiskFailure) -> bool {
        self.armed.contains_key(&failure)
    }

    pub(super) fn has_failed(&self, failure: DiskFailure) -> bool {
        self.armed.get(&failure).is_some_and(|armed| armed.triggered_at.is_some())
    }

    /// Whether a sync has failed since that was armed.
    pub(crate) fn has_failed_sync(&self) -> bool {
        self.has_failed(DiskFailure::FailedSync)
    }

    /// Triggers a failure. Returns `false` if it is not armed.
    pub(crate) fn trigger(&mut self, failure: DiskFailure) -> bool {
        let Some(armed) = self.armed.get_mut(&failure) else { return false };
        armed.triggered_at.get_or_insert(self.sequence);
        true
    }

    /// Whether no sync can end.
    pub(crate) fn is_stalled(&self) -> bool {
        self.has_failed(DiskFailure::TornWrite)
    }

    /// The end of the part of a range for which there is space.
    pub(crate) fn space_for(&mut self, file: OpenFile<'_>, range: Range<u64>) -> u64 {
        if !self.is_armed(DiskFailure::Full) {
            return range.end;
        }

        // Reserved space looks like a hole, and so does all beyond the end of the file.
        let start = range.start.max(self.reserved.get(&file.serial).copied().unwrap_or(0));
        let hole = file.reopen().and_then(|file| seek(file, SeekFrom::Hole(start)).ok());
        let allocated = hole.unwrap_or(file.size).next_multiple_of(PAGE).max(start);
        if allocated < range.end {
            self.trigger(DiskFailure::Full);
        }
        allocated.min(range.end)
    }

    /// Notes that space is reserved for a range of a file.
    pub(crate) fn reserve(&mut self, file: Serial, range: Range<u64>) {
        let reserved = self.reserved.entry(file).or_default();
        *reserved = range.end.max(*reserved);

        self.journal.reserve(file, &range);
        self.after_metadata_change(file, SyncKind::Data);
    }

    /// Prepares for a write.
    pub(crate) fn before_write(&mut self, file: OpenFile<'_>, range: Range<u64>) {
        self.before_overwrite(file, range, Cause::Call);
    }

    /// Prepares for the punching of a hole, which has no data to wait for.
    pub(crate) fn before_hole(&mut self, file: OpenFile<'_>, range: Range<u64>) {
        if !range.is_empty() {
            self.before_overwrite(file, range.clone(), Cause::Hole);
            self.send_to_drive(file.serial, &range);
        }
    }

    fn before_overwrite(&mut self, file: OpenFile<'_>, mut range: Range<u64>, cause: Cause) {
        let is_best_victim = !tears(&range).is_empty() && self.synced.contains(&file.serial);
        if range.is_empty() {
            return;
        }

        // Until the next comparison, stores to these pages count as a part of this write.
        if self.shadows.contains_key(&file.serial) {
            let pages = whole_pages(&range);
            range = pages.start..pages.end.min(file.size).max(range.end);
        }
        if self.record(file, Edit::Write(range), cause) {
            self.offer_for_tearing(is_best_victim);
        }
    }

    /// Lets an armed torn write take the last change, unless it waits for a better one.
    pub(super) fn offer_for_tearing(&mut self, is_best_victim: bool) {
        if let Some(armed) = self.armed.get(&DiskFailure::TornWrite)
            && (is_best_victim || armed.is_urgent || self.now >= armed.since + TEAR_TIMEOUT)
        {
            self.trigger(DiskFailure::TornWrite);
        }
    }

    /// Prepares for a change of the size.
    pub(crate) fn before_resize(&mut self, file: OpenFile<'_>, size: u64) {
        // The times change, even if the size stays.
        self.after_metadata_change(file.serial, SyncKind::Full);
        if size < file.size {
            self.reserved.entry(file.serial).and_modify(|reserved| *reserved = size.min(*reserved));
        }

        let is_urgent = self.armed.get(&DiskFailure::TornWrite).is_some_and(|torn| torn.is_urgent);
        if size != file.size && self.record(file, Edit::Resize(size), Cause::Call) && is_urgent {
            self.trigger(DiskFailure::TornWrite);
        }
    }

    /// Saves what a change will destroy. Returns `false` if the change is durable at once.
    fn record(&mut self, file: OpenFile<'_>, edit: Edit, cause: Cause) -> bool {
        if !self.is_tracking {
            return false;
        }

        let destroyed = edit.destroys(file.size);
        self.find_stores(file.serial, &destroyed);
        if let Some(shadow) = self.shadows.get_mut(&file.serial) {
            shadow.expect(&edit, file.size);
        }

        let is_huge = matches!(&edit, Edit::Write(range) if range.end - range.start > WRITE_MAX);
        let fits = !is_huge && destroyed.end - destroyed.start < self.memory_max() as u64;
        let old_bytes = if fits { file.read(destroyed) } else { None };
        let Some(old_bytes) = old_bytes else {
            let why = if fits { Unfollowed::Content } else { Unfollowed::TooManyBytes };
            self.note_written_early(file.serial, why);
            self.commit_journal(self.sequence);
            self.drop_log(file.serial);
            return false;
        };

        self.log(file.serial, edit, cause, file.size, old_bytes);
        true
    }

    /// Adds a change to the log of a file.
    fn log(&mut self, file: Serial, edit: Edit, cause: Cause, old_size: u64, old_bytes: Vec<u8>) {
        self.note_failed_change(file, old_size);

        // The disk has missed a change, so the earlier ones cannot be undone any more.
        if self.logs.get(&file).is_some_and(|log| !log.explains(old_size)) {
            self.note_written_early(file, Unfollowed::Content);
            self.drop_log(file);
        }

        self.changes += 1;
        self.sequence += 1;
        let change = Change {
            sequence: self.sequence,
            time: self.now,
            edit,
            cause,
            is_durable: false,
            allocates: false,
            sent_at: None,
            size_journaled_at: None,
            old_size,
            old_bytes,
        };

        // Every change moves the times of its file.
        let mut needed_by = SyncKind::Full;
        let log = self.logs.entry(file).or_default();
        for mut part in change.into_pages() {
            part.allocates = self.journal.allocate(file, &part);
            self.memory += part.memory();
            if log.record(part) {
                needed_by = SyncKind::Data;
            }
        }
        self.journal.enter_for(file, needed_by, self.sequence, self.now);
        self.limit_memory();
    }

    fn memory_max(&self) -> usize {
        if self.config.is_hermetic { HERMETIC_MEMORY_MAX } else { MEMORY_MAX }
    }

    /// Makes the logs fit into their memory. The last resort is to write back the oldest files.
    fn limit_memory(&mut self) {
        if self.memory <= self.memory_max() {
            return;
        }
        if !self.config.is_hermetic {
            self.memory -= self.logs.values_mut().map(UndoLog::merge_overwrites).sum::<usize>();
        }

        // Without some room, each further write would go through all logs again.
        while self.memory > self.memory_max() / 8 * 7 {
            let ages =
                self.logs.iter().filter_map(|(file, log)| Some((log.oldest()?.sequence, *file)));
            let Some((first, file)) = ages.min() else { return };
            self.note_written_early(file, Unfollowed::TooManyBytes);
            self.commit_where(u64::MAX, |oldest| oldest.sequence == first);
        }
    }

    /// Notes that changes of a file become durable only because the disk cannot follow them.
    pub(super) fn note_written_early(&mut self, file: Serial, why: Unfollowed) {
        self.note_unfollowed(why);
        self.written_early.insert(file, self.now);
    }

    /// Notes that a program can change a file through a mapping.
    pub(crate) fn map(&mut self, file: OpenFile<'_>) {
        if !self.is_tracking {
            return;
        }

        if self.shadows.contains_key(&file.serial) {
            self.find_stores(file.serial, &(0..0)); // This only brings the copy up to date.
            return;
        }

        if let Some(reader) = file.reopen() {
            self.shadows.insert(file.serial, Shadow::new(reader));
        } else {
            self.note_written_early(file.serial, Unfollowed::Content);
        }
    }

    /// Opens the mapped file that has this real inode number.
    pub(crate) fn mapped_file(&self, inode: u64) -> Option<File> {
        let mut files = self.shadows.values().map(|shadow| &shadow.file);
        files.find(|file| file.metadata().is_ok_and(|found| found.ino() == inode))?.try_clone().ok()
    }

    /// Logs the pages of a range that have changed through a mapping.
    pub(super) fn find_stores(&mut self, file: Serial, range: &Range<u64>) {
        let Some(mut shadow) = self.shadows.remove(&file) else { return };
        match shadow.catch_up() {
            Some(size) => shadow.compare(range, |ChangedPage { range, old_bytes }| {
                self.log(file, Edit::Write(range), Cause::Stores, size, old_bytes);
            }),
            None => {
                self.note_unfollowed(Unfollowed::Content);
                self.drop_log(file);
            }
        }
        self.shadows.insert(file, shadow);
    }

    /// Logs the stores to all files, and drops the copies of files that have no name any more.
    pub(super) fn find_all_stores(&mut self) {
        for file in Vec::from_iter(self.shadows.keys().copied()) {
            self.find_stores(file, &WHOLE_FILE);
        }

        // Such a file can still get a name, or get its old one back at a power loss.
        if !self.config.is_hermetic {
            let has_name = |file: &File| file.metadata().is_ok_and(|file| file.nlink() > 0);
            self.shadows.retain(|_, shadow| has_name(&shadow.file));
        }
    }

    /// Saves what is about to be removed, if its removal can be lost.
    pub(crate) fn before_removal(&self, path: &Path) -> Option<RemovedFile> {
        if !self.is_tracking {
            return None;
        }
        RemovedFile::save(&self.config.directory.join(path))
    }

    /// Notes that the entries of some directories have changed.
    pub(crate) fn after_name_change(&mut self, directories: Vec<Serial>, change: NameChange) {
        if !self.is_tracking {
            return;
        }

        self.changes += 1;
        self.sequence += 1;
        self.journal.enter(self.sequence, self.now);
        self.names.push(Entry { sequence: self.sequence, time: self.now, directories, change });

        if let Some(last) = self.names.trim(self.limit_factor()) {
            self.note_unfollowed(Unfollowed::TooManyNames);
            self.commit_journal(last);
            self.names_written_early = Some(self.now);
        }
    }
}
