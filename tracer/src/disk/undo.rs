//! The undo log of one file: its changes that are not durable, with the bytes that they destroyed.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use rand::Rng;

use super::loss::{Loss, LossKind, joined};

/// Bytes that a disk writes atomically.
pub(super) const SECTOR: u64 = 512;
/// Bytes that Linux allocates and writes back together.
pub(crate) const PAGE: u64 = 4096;

/// Maximum number of pages of a file that failed syncs leave unwritten. Further ones are written.
const UNWRITTEN_MAX: usize = 1024;

/// What a change does.
#[derive(Clone, Debug)]
pub(super) enum Edit {
    Write(Range<u64>),
    Resize(u64),
}

impl Edit {
    /// The bytes that it destroys in a file of this size.
    pub(super) fn destroys(&self, size: u64) -> Range<u64> {
        match self {
            Self::Write(range) => range.start.min(size)..range.end.min(size),
            Self::Resize(new_size) => size.min(*new_size)..size,
        }
    }
}

/// An edit, with what is needed to undo it.
#[derive(Debug)]
pub(super) struct Change {
    /// Position among all changes of the disk.
    pub(super) sequence: u64,
    pub(super) time: Duration,
    pub(super) edit: Edit,
    pub(super) old_size: u64,
    /// The content of [`Edit::destroys`].
    pub(super) old_bytes: Vec<u8>,
}

impl Change {
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.old_bytes.len()
    }

    fn new_size(&self) -> u64 {
        match &self.edit {
            Edit::Write(range) => self.old_size.max(range.end),
            Edit::Resize(size) => *size,
        }
    }

    /// The destroyed bytes within a range, and their offset.
    fn old_bytes_in(&self, range: &Range<u64>) -> Option<(u64, &[u8])> {
        let saved = self.edit.destroys(self.old_size);
        let part = overlap(&saved, range)?;
        let indexes = (part.start - saved.start) as usize..(part.end - saved.start) as usize;
        Some((part.start, &self.old_bytes[indexes]))
    }

    /// Writes the destroyed bytes within a range back to the file.
    fn restore(&self, file: &File, range: &Range<u64>) -> io::Result<()> {
        let Some((offset, bytes)) = self.old_bytes_in(range) else { return Ok(()) };
        file.write_all_at(bytes, offset)
    }
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> Option<Range<u64>> {
    let common = one.start.max(other.start)..one.end.min(other.end);
    (!common.is_empty()).then_some(common)
}

/// The pages that a range touches.
fn pages(range: &Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
    (range.start / PAGE..range.end.div_ceil(PAGE)).map(|page| page * PAGE..(page + 1) * PAGE)
}

/// The numbers of the sectors that begin within a write, after its first byte.
pub(super) fn tears(write: &Range<u64>) -> Range<u64> {
    write.start / SECTOR + 1..write.end.div_ceil(SECTOR)
}

/// A page whose write-back has failed. Linux marks it clean, so no later sync writes it.
#[derive(Debug)]
struct UnwrittenPage {
    on_disk: Vec<u8>,
    /// The bytes that programs had written to it.
    written: Range<u64>,
    time: Duration,
}

/// How much of a log survives a power loss.
#[derive(Clone, Copy, Debug)]
pub(super) enum Survival {
    Nothing,
    /// A part that is drawn. If the file has the change of this sequence number, that one is torn.
    Torn(u64),
}

/// All that a file has in the cache, but not on the disk.
#[derive(Debug, Default)]
pub(super) struct UndoLog {
    /// Oldest first.
    changes: VecDeque<Change>,
    /// By their offsets.
    unwritten: BTreeMap<u64, UnwrittenPage>,
    /// The durable size, if a sync has failed and nothing was written back since.
    size_on_disk: Option<u64>,
}

impl UndoLog {
    pub(super) fn push(&mut self, change: Change) {
        self.changes.push_back(change);
    }

    pub(super) fn oldest(&self) -> Option<&Change> {
        self.changes.front()
    }

    /// Whether the disk has the same content as the cache.
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.unwritten.is_empty()
    }

    /// Whether the log leads to a file of this size. If not, somebody else has changed the file.
    pub(super) fn explains(&self, size: u64) -> bool {
        self.changes.back().is_none_or(|last| last.new_size() == size)
    }

    /// Makes the changes up to a sequence number durable. Returns the memory that this frees.
    pub(super) fn commit(&mut self, last: u64) -> usize {
        let mut freed = 0;
        while let Some(change) = self.changes.pop_front_if(|change| change.sequence <= last) {
            freed += change.memory();
            self.size_on_disk = None;

            // A page that is dirty again is written whole.
            let dirtied = match change.edit {
                Edit::Write(range) => range,
                Edit::Resize(size) => size..u64::MAX,
            };
            self.unwritten.retain(|start, _| overlap(&(*start..start + PAGE), &dirtied).is_none());
        }
        freed
    }

    /// Like [`commit`](Self::commit), but the pages of these changes never reach the disk.
    pub(super) fn fail(&mut self, last: u64, file: &File) -> io::Result<usize> {
        // Sizes are metadata, which is still written. So is all that came before them.
        let covered = self.changes.iter().take_while(|change| change.sequence <= last);
        let resize = covered.filter(|change| matches!(change.edit, Edit::Resize(_))).last();
        let mut freed = self.commit(resize.map_or(0, |change| change.sequence));

        while let Some(change) = self.changes.front().filter(|change| change.sequence <= last) {
            let Edit::Write(range) = &change.edit else { break };
            for page in pages(range) {
                let written = overlap(range, &page).expect("the write touches the page");
                if let Some(known) = self.unwritten.get_mut(&page.start) {
                    known.written.start = known.written.start.min(written.start);
                    known.written.end = known.written.end.max(written.end);
                } else if self.unwritten.len() < UNWRITTEN_MAX {
                    let on_disk = self.before_changes(file, &page)?;
                    let unwritten = UnwrittenPage { on_disk, written, time: change.time };
                    self.unwritten.insert(page.start, unwritten);
                }
            }

            self.size_on_disk.get_or_insert(change.old_size);
            freed += change.memory();
            self.changes.pop_front();
        }
        Ok(freed)
    }

    /// The content of a page without the changes of the log.
    fn before_changes(&self, file: &File, page: &Range<u64>) -> io::Result<Vec<u8>> {
        let mut content = vec![0; PAGE as usize];
        file.read_at(&mut content, page.start)?;

        for change in self.changes.iter().rev() {
            let old_end = change.old_size.saturating_sub(page.start).min(PAGE);
            content[old_end as usize..].fill(0);
            if let Some((offset, bytes)) = change.old_bytes_in(page) {
                content[(offset - page.start) as usize..][..bytes.len()].copy_from_slice(bytes);
            }
        }
        Ok(content)
    }

    /// Gives the file the content that the disk has after a power loss.
    pub(super) fn undo(
        mut self,
        file: &File,
        name: &Path,
        survival: Survival,
        rng: &mut impl Rng,
    ) -> io::Result<Vec<Loss>> {
        let mut rollback = Rollback { file, name, losses: Vec::new() };
        match survival {
            Survival::Nothing => self.undo_from(0, &mut rollback)?,
            Survival::Torn(sequence) => {
                let torn = self.changes.iter().position(|change| change.sequence == sequence);
                let torn = torn.unwrap_or_else(|| rng.random_range(0..=self.changes.len()));
                self.undo_from(torn + 1, &mut rollback)?;
                self.tear(torn, &mut rollback, rng)?;
                if rng.random() {
                    self.undo_some_pages(&mut rollback, rng)?;
                }
            }
        }

        // What was not undone has reached the disk.
        self.commit(u64::MAX);
        self.undo_failed_syncs(&mut rollback)?;
        Ok(joined(rollback.losses))
    }

    /// Undoes all changes from an index on.
    fn undo_from(&mut self, first: usize, rollback: &mut Rollback<'_>) -> io::Result<()> {
        for change in self.changes.drain(first.min(self.changes.len())..).rev() {
            if change.new_size() != change.old_size {
                rollback.file.set_len(change.old_size)?;
            }
            change.restore(rollback.file, &(0..u64::MAX))?;

            match change.edit {
                Edit::Write(range) => rollback.report(LossKind::Bytes(range), change.time),
                Edit::Resize(size) => rollback.report(LossKind::Resize(size), change.time),
            }
        }
        Ok(())
    }

    /// Undoes the last change, which has this index, from the start of one of its sectors on.
    fn tear(
        &mut self,
        index: usize,
        rollback: &mut Rollback<'_>,
        rng: &mut impl Rng,
    ) -> io::Result<()> {
        let Some(change) = self.changes.get_mut(index) else { return Ok(()) };
        let range = match &change.edit {
            Edit::Write(range) if !tears(range).is_empty() => range.clone(),
            _ => return self.undo_from(index, rollback),
        };

        let tear = rng.random_range(tears(&range)) * SECTOR;
        change.restore(rollback.file, &(tear..range.end))?;
        rollback.file.set_len(change.old_size.max(tear))?;
        rollback.report(LossKind::Bytes(tear..range.end), change.time);
        change.edit = Edit::Write(range.start..tear);
        Ok(())
    }

    /// Undoes the writes to some pages, since a disk writes pages in any order.
    ///
    /// That holds only for pages that are overwritten. A file grows after the new data is written,
    /// as on ext4 with `data=ordered`, so appended data has no gaps.
    fn undo_some_pages(&self, rollback: &mut Rollback<'_>, rng: &mut impl Rng) -> io::Result<()> {
        let since_resize = self.changes.iter().rev().map_while(|change| match &change.edit {
            Edit::Write(range) => Some((change, range)),
            Edit::Resize(_) => None,
        });
        let size = since_resize.clone().last().map_or(0, |(change, _)| change.old_size);

        // One draw decides about all writes to a page.
        let mut is_lost = BTreeMap::new();
        for (change, range) in since_resize {
            for page in pages(range).filter(|page| page.end <= size) {
                if *is_lost.entry(page.start).or_insert_with(|| rng.random()) {
                    change.restore(rollback.file, &page)?;
                    let lost = overlap(range, &page).expect("the write touches the page");
                    rollback.report(LossKind::Bytes(lost), change.time);
                }
            }
        }
        Ok(())
    }

    fn undo_failed_syncs(self, rollback: &mut Rollback<'_>) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }

        let size = self.size_on_disk.unwrap_or(rollback.file.metadata()?.len());
        for (start, page) in self.unwritten {
            rollback.file.write_all_at(&page.on_disk, start)?;
            rollback.report(LossKind::Bytes(page.written), page.time);
        }
        rollback.file.set_len(size)
    }
}

/// A file whose changes are being undone.
struct Rollback<'a> {
    file: &'a File,
    name: &'a Path,
    losses: Vec<Loss>,
}

impl Rollback<'_> {
    fn report(&mut self, what: LossKind, time: Duration) {
        self.losses.push(Loss::new(self.name, what, time));
    }
}
