//! The undo log of one file: its changes that are not durable, with the bytes that they destroyed.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use super::change::{Cause, Change, Edit, PAGE, Progress, overlap, whole_pages};
use super::loss::{Loss, LossKind, joined};

/// Maximum number of pages of a file that failed syncs leave unwritten. Further ones are written.
const UNWRITTEN_MAX: usize = 1024;

/// Maximum number of durable changes that wait in a log behind an unsynced one. Each sync of a
/// range goes through them. Beyond that, the file is written back.
pub(super) const DURABLE_MAX: usize = 8192;

/// A page whose write-back has failed. Linux marks it clean, so no later sync writes it.
#[derive(Debug)]
struct UnwrittenPage {
    on_disk: Vec<u8>,
    /// The bytes that programs had written to it.
    written: Range<u64>,
    time: Duration,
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
    /// The pages that have data but no block yet, with the sequence number of their first write.
    without_block: BTreeMap<u64, u64>,
    /// The sequence number up to which no change is left to send. It only shortens searches.
    sent_until: u64,
}

impl UndoLog {
    pub(super) fn push(&mut self, change: Change) {
        self.changes.push_back(change);
    }

    /// Adds a change that a program makes now. Returns whether a size has entered the journal.
    pub(super) fn record(&mut self, change: Change) -> bool {
        let sequence = change.sequence;
        let size = change.new_size();
        match change.page() {
            Some(page) if change.allocates => _ = self.without_block.insert(page, sequence),
            Some(_) => {}
            None => _ = self.without_block.split_off(&size.div_ceil(PAGE)),
        }

        // Only the lack of a block holds a size back. So that of an append within the last block
        // is ahead of its data.
        let is_delayed = change.page().is_some_and(|page| self.without_block.contains_key(&page));
        let is_journaled = change.changes_size() && !is_delayed;
        self.push(change);
        if is_journaled {
            self.journal_size(u64::MAX, sequence);
        }
        is_journaled
    }

    /// The pages that have data, but no block yet.
    pub(super) fn pages_without_block(&self) -> impl Iterator<Item = u64> {
        self.without_block.keys().copied()
    }

    /// The indexes of the changes up to a sequence number that may not be in the drive.
    fn unsent(&self, last: u64) -> Range<usize> {
        let after = |sequence| self.changes.partition_point(|change| change.sequence <= sequence);
        after(self.sent_until.min(last))..after(last)
    }

    /// The changes up to a sequence number whose pages are dirty, with their indexes.
    fn dirty(&self, last: u64) -> impl Iterator<Item = (usize, &Change)> {
        // A truncation drops the pages that it cuts off.
        let mut end = u64::MAX;
        let changes = self.unsent(last).rev().map(|index| (index, &self.changes[index]));
        changes.filter(move |(_, change)| {
            end = end.min(change.new_size());
            change.sent_at.is_none() && change.dirtied_page().is_some_and(|page| page * PAGE < end)
        })
    }

    /// The size up to which the journal must follow the file, if the dirty pages of a range are to
    /// be read after a power loss. `None` if they need no metadata.
    pub(super) fn size_needed_by(&self, range: &Range<u64>, last: u64) -> Option<u64> {
        self.dirty(last)
            .filter(|(_, change)| change.allocates || change.is_size_delayed())
            .filter_map(|(_, change)| change.page())
            .filter(|page| range.contains(&(page * PAGE)))
            .map(|page| (page + 1) * PAGE)
            .max()
    }

    /// Enters the sizes into the journal that the file has had before a sequence number, up to a
    /// limit at the end of a page. Returns the memory that this takes.
    pub(super) fn journal_size(&mut self, limit: u64, sequence: u64) -> usize {
        let mut memory = 0;
        for index in self.unsent(sequence).rev() {
            let change = &mut self.changes[index];
            if change.size_journaled_at.is_some_and(|entry| entry <= sequence) {
                break;
            }
            if !change.changes_size() || change.old_size >= limit {
                continue;
            }

            // The limit may be in the hole that a write beyond the end has left.
            if change.new_size() > limit {
                let growth = change.take_growth_to(limit);
                memory += growth.memory();
                self.changes.insert(index, growth);
            }
            self.changes[index].size_journaled_at = Some(sequence);
        }
        memory
    }

    /// Notes that the pages of a range reach the drive at `sequence`, with their changes up to
    /// `last`. Returns whether any has got a block.
    pub(super) fn send(&mut self, range: &Range<u64>, last: u64, sequence: u64) -> bool {
        let mut has_allocated = false;
        let mut is_complete = true;
        for index in Vec::from_iter(self.dirty(last).map(|(index, _)| index)) {
            let change = &mut self.changes[index];
            if change.dirtied_page().is_some_and(|page| range.contains(&(page * PAGE))) {
                change.sent_at = Some(sequence);
                has_allocated |= change.allocates;
                note_written(&mut self.without_block, change);
            } else {
                is_complete = false;
            }
        }

        if is_complete {
            self.sent_until = self.sent_until.max(last);
        }
        has_allocated
    }

    /// Merges repeated writes of the same dirty bytes into the first, so that they survive or are
    /// lost together. Returns the memory that this frees.
    pub(super) fn merge_overwrites(&mut self) -> usize {
        let mut freed = 0;
        let mut last_writes = BTreeMap::<u64, Range<u64>>::new();
        self.changes.retain(|change| {
            let Some(write) = change.written().filter(|_| change.sent_at.is_none()) else {
                last_writes.clear();
                return true;
            };

            let page = write.start / PAGE;
            let is_repeated = last_writes
                .get(&page)
                .is_some_and(|last| last.start <= write.start && write.end <= last.end);
            if is_repeated {
                freed += change.memory();
            } else {
                last_writes.insert(page, write.clone());
            }
            !is_repeated
        });
        freed
    }

    /// Whether a change of the log cannot be durable without the journal.
    pub(super) fn needs_journal(&self) -> bool {
        self.changes.iter().any(Change::needs_journal)
    }

    /// Takes all changes out, oldest first.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Change> {
        self.changes.drain(..)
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

    /// Adds the change of the size that leads to a file of this size, if the log needs one. Returns
    /// the memory that it takes.
    pub(super) fn lead_to(&mut self, size: u64) -> usize {
        let Some(last) = self.changes.back().filter(|last| last.new_size() != size) else {
            return 0;
        };

        let correction = Change {
            edit: Edit::Resize(size),
            is_durable: false,
            old_size: last.new_size(),
            old_bytes: Vec::new(),
            ..*last
        };
        let memory = correction.memory();
        self.changes.push_back(correction);
        memory
    }

    /// Makes the changes up to a sequence number durable. Returns the memory that this frees.
    pub(super) fn commit(&mut self, last: u64) -> usize {
        self.commit_while(|change| change.sequence <= last)
    }

    /// Like [`commit`](Self::commit), but only for the size and for the pages of a range.
    pub(super) fn commit_range(&mut self, last: u64, range: &Range<u64>) -> usize {
        let pages = whole_pages(range);
        for change in self.changes.iter_mut().take_while(|change| change.sequence <= last) {
            change.is_durable |= change.written().is_none_or(|write| pages.contains(&write.start));
        }
        self.commit_while(|change| change.is_durable)
    }

    /// The number of durable changes that wait behind an unsynced one.
    pub(super) fn durable_changes(&self) -> usize {
        self.changes.iter().filter(|change| change.is_durable).count()
    }

    /// Makes the oldest changes durable while they are covered. Returns the freed memory.
    pub(super) fn commit_while(&mut self, is_covered: impl Fn(&Change) -> bool) -> usize {
        let mut freed = 0;
        while let Some(change) = self.changes.pop_front_if(|change| is_covered(change)) {
            freed += change.memory();
            self.size_on_disk = None;
            note_written(&mut self.without_block, &change);

            // A page that is dirty again is written whole.
            let dirtied = match change.edit {
                Edit::Write(range) => range,
                Edit::Resize(size) => size..u64::MAX,
            };
            self.unwritten.retain(|start, _| overlap(&(*start..start + PAGE), &dirtied).is_none());
        }
        freed
    }

    pub(super) fn has_stores(&self) -> bool {
        self.changes.iter().any(|change| change.cause == Cause::Stores)
    }

    /// Like [`commit`](Self::commit), but the pages of these changes never reach the disk.
    pub(super) fn fail(&mut self, last: u64, progress: Progress, file: &File) -> io::Result<usize> {
        // Sizes are metadata, which is still written. Stores are spared, since a program that
        // repeats them makes their page dirty again, and no comparison would show that.
        let is_written = |change: &&Change| {
            change.written().is_none()
                || change.is_durable
                || progress.covers(change)
                || change.cause == Cause::Stores
        };
        let covered = self.changes.iter().take_while(|change| change.sequence <= last);
        let written = covered.filter(is_written).last();
        let mut freed = self.commit(written.map_or(0, |change| change.sequence));

        while let Some(change) = self.changes.front().filter(|change| change.sequence <= last) {
            let Some(written) = change.written().cloned() else { break };
            let page = whole_pages(&written);
            if let Some(known) = self.unwritten.get_mut(&page.start) {
                known.written.start = known.written.start.min(written.start);
                known.written.end = known.written.end.max(written.end);
            } else if self.unwritten.len() < UNWRITTEN_MAX {
                let on_disk = self.before_changes(file, &page)?;
                let unwritten = UnwrittenPage { on_disk, written, time: change.time };
                self.unwritten.insert(page.start, unwritten);
            }

            self.size_on_disk.get_or_insert(change.old_size);
            note_written(&mut self.without_block, change);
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
                content[(offset - page.start) as usize..][..bytes.len()].copy_from_slice(&bytes);
            }
        }
        Ok(content)
    }

    /// Undoes all changes that are not marked as durable. No durable one may need them.
    pub(super) fn undo(mut self, file: &File, name: &Path) -> io::Result<Vec<Loss>> {
        let mut losses = Vec::new();

        // What a later truncation has cut off for good must not come back.
        let mut end = u64::MAX;
        for change in self.changes.iter().rev() {
            if change.is_durable {
                if let Edit::Resize(size) = change.edit {
                    end = end.min(size);
                }
                continue;
            }

            change.undo(file, end)?;
            let what = match &change.edit {
                Edit::Write(range) => LossKind::Bytes(range.clone()),
                Edit::Resize(_) if change.cause == Cause::Growth => continue,
                Edit::Resize(size) => LossKind::Resize(*size),
            };
            losses.push(Loss::new(name, what, change.time));
        }

        self.changes.retain(|change| change.is_durable);
        self.commit(u64::MAX);
        losses.extend(self.undo_failed_syncs(file, name)?);
        Ok(joined(losses))
    }

    fn undo_failed_syncs(self, file: &File, name: &Path) -> io::Result<Vec<Loss>> {
        let mut losses = Vec::new();
        if self.unwritten.is_empty() {
            return Ok(losses);
        }

        let size = self.size_on_disk.unwrap_or(file.metadata()?.len());
        for (start, page) in self.unwritten {
            file.write_all_at(&page.on_disk, start)?;
            losses.push(Loss::new(name, LossKind::Bytes(page.written), page.time));
        }
        file.set_len(size)?;
        Ok(losses)
    }
}

/// Takes the page of a change out of [`UndoLog::without_block`], if that change has put it there.
fn note_written(without_block: &mut BTreeMap<u64, u64>, change: &Change) {
    if let Some(page) = change.page()
        && without_block.get(&page) == Some(&change.sequence)
    {
        without_block.remove(&page);
    }
}
