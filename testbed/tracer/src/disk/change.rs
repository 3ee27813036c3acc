//! One change of a file, with what is needed to undo it.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

/// Bytes that a disk writes atomically.
pub(super) const SECTOR: u64 = 512;
/// Bytes that Linux allocates and writes back together.
pub(crate) const PAGE: u64 = 4096;
/// All offsets that a file can have.
pub(crate) const WHOLE_FILE: Range<u64> = 0..1 << 63;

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

    /// The size that it gives to a file of this size.
    pub(super) fn new_size(&self, size: u64) -> u64 {
        match self {
            Self::Write(range) => size.max(range.end),
            Self::Resize(new_size) => *new_size,
        }
    }
}

/// How a change has come about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A system call has asked for it.
    Call,
    /// Stores to a mapping have changed the page. Their order is unknown.
    Stores,
    /// The file has grown for the write that follows.
    Growth,
    /// `fallocate` has punched a hole, which reads like a write of zeros.
    Hole,
}

/// The sequence numbers up to which the journal is committed, and the drive is flushed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) committed: u64,
    pub(super) flushed: u64,
}

impl Progress {
    /// Whether the size that a change gives to its file is on the disk.
    pub(super) fn covers_size(self, change: &Change) -> bool {
        change.size_journaled_at.is_some_and(|entry| entry <= self.committed)
    }

    /// Whether the page that a change has dirtied is on the disk, with the block that it allocates.
    pub(super) fn covers_data(self, change: &Change) -> bool {
        let last = if change.allocates { self.committed } else { self.flushed };
        change.sent_at.is_some_and(|sent| sent <= last)
    }

    /// Whether all of a change is on the disk, provided that the earlier ones of its page are.
    pub(super) fn covers(self, change: &Change) -> bool {
        (change.written().is_none() || self.covers_data(change))
            && (!change.changes_size() || self.covers_size(change))
    }
}

/// An edit, with what is needed to undo it. In a log, no write spans two pages.
#[derive(Debug)]
pub(super) struct Change {
    /// Position among all events of the disk. The parts of one write have the same.
    pub(super) sequence: u64,
    pub(super) time: Duration,
    pub(super) edit: Edit,
    pub(super) cause: Cause,
    /// Whether it is known to be on the disk, although earlier changes may not be.
    pub(super) is_durable: bool,
    /// Whether it is the first write to a page that has no block.
    pub(super) allocates: bool,
    /// The sequence number at which its data has reached the drive.
    pub(super) sent_at: Option<u64>,
    /// The sequence number at which its new size has entered the journal.
    pub(super) size_journaled_at: Option<u64>,
    pub(super) old_size: u64,
    /// The content of [`Edit::destroys`]. What is missing at the end was zeros.
    pub(super) old_bytes: Vec<u8>,
}

impl Change {
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.old_bytes.len()
    }

    pub(super) fn new_size(&self) -> u64 {
        self.edit.new_size(self.old_size)
    }

    pub(super) fn changes_size(&self) -> bool {
        self.new_size() != self.old_size
    }

    /// The range of a write.
    pub(super) fn written(&self) -> Option<&Range<u64>> {
        match &self.edit {
            Edit::Write(range) => Some(range),
            Edit::Resize(_) => None,
        }
    }

    /// Whether it is a truncation or an allocation, which enters the journal at once.
    pub(super) fn is_journaled(&self) -> bool {
        self.written().is_none() && self.cause == Cause::Call
    }

    /// Whether it changes metadata that is needed to read the file.
    pub(super) fn needs_journal(&self) -> bool {
        self.allocates || self.changes_size()
    }

    /// Whether it has a new size that is not in the journal yet.
    pub(super) fn is_size_delayed(&self) -> bool {
        self.changes_size() && self.size_journaled_at.is_none()
    }

    pub(super) fn is_hole(&self) -> bool {
        self.cause == Cause::Hole
    }

    /// The number of the page of a write.
    pub(super) fn page(&self) -> Option<u64> {
        Some(self.written()?.start / PAGE)
    }

    /// The number of the page that it makes dirty. A truncation clears the rest of its last page.
    pub(super) fn dirtied_page(&self) -> Option<u64> {
        let size = self.new_size();
        let cuts_page = size < self.old_size && !size.is_multiple_of(PAGE);
        if cuts_page { Some(size / PAGE) } else { self.page() }
    }

    /// Lets the undoing of a truncation leave zeros in the rest of its last page.
    pub(super) fn forget_rest_of_page(&mut self) {
        let size = self.new_size();
        let rest = self.old_bytes.len().min((size.next_multiple_of(PAGE) - size) as usize);
        self.old_bytes[..rest].fill(0);
    }

    /// Ends a write at an offset within it, and returns the rest.
    pub(super) fn split_off(&mut self, offset: u64) -> Option<Self> {
        let range = self.written().filter(|range| range.start < offset && offset < range.end)?;
        let Range { start, end } = *range;

        let saved = self.old_bytes.len().min((offset - start) as usize);
        let old_bytes = self.old_bytes.split_off(saved);
        self.edit = Edit::Write(start..offset);
        Some(Self { edit: Edit::Write(offset..end), old_size: self.new_size(), old_bytes, ..*self })
    }

    /// Splits a write into one change for each of its pages.
    pub(super) fn into_pages(mut self) -> impl Iterator<Item = Self> {
        let pages = self.written().map(pages).unwrap_or_default();
        let rest: Vec<_> = pages.rev().filter_map(|page| self.split_off(page * PAGE)).collect();
        self.old_bytes.shrink_to_fit();
        [self].into_iter().chain(rest.into_iter().rev())
    }

    /// Turns an append into a write over zeros, and returns the growth that precedes that.
    pub(super) fn take_growth(&mut self) -> Option<Self> {
        let end = self.written().filter(|_| self.changes_size())?.end;
        Some(self.take_growth_to(end))
    }

    /// Takes the growth up to a size out of an append.
    pub(super) fn take_growth_to(&mut self, size: u64) -> Self {
        let growth =
            Self { edit: Edit::Resize(size), cause: Cause::Growth, old_bytes: Vec::new(), ..*self };
        self.old_size = size;
        growth
    }

    /// The destroyed bytes within a range, and their offset.
    pub(super) fn old_bytes_in(&self, range: &Range<u64>) -> Option<(u64, Vec<u8>)> {
        let destroyed = self.edit.destroys(self.old_size);
        let part = overlap(&destroyed, range)?;
        let index = |offset: u64| self.old_bytes.len().min((offset - destroyed.start) as usize);

        let mut bytes = self.old_bytes[index(part.start)..index(part.end)].to_vec();
        bytes.resize((part.end - part.start) as usize, 0);
        Some((part.start, bytes))
    }

    /// Undoes the change, but restores no byte from the offset `end` on.
    pub(super) fn undo(&self, file: &File, end: u64) -> io::Result<()> {
        if self.changes_size() {
            file.set_len(self.old_size)?;
        }
        let Some((offset, bytes)) = self.old_bytes_in(&(0..end)) else { return Ok(()) };
        file.write_all_at(&bytes, offset)
    }
}

pub(super) fn overlap(one: &Range<u64>, other: &Range<u64>) -> Option<Range<u64>> {
    let common = one.start.max(other.start)..one.end.min(other.end);
    (!common.is_empty()).then_some(common)
}

/// The numbers of the pages that a range touches.
pub(super) fn pages(range: &Range<u64>) -> Range<u64> {
    range.start / PAGE..range.end.div_ceil(PAGE)
}

/// The bytes of the pages that a range touches.
pub(super) fn whole_pages(range: &Range<u64>) -> Range<u64> {
    let pages = pages(range);
    pages.start * PAGE..pages.end.saturating_mul(PAGE)
}

/// The numbers of the sectors that begin within a write, after its first byte.
pub(super) fn tears(write: &Range<u64>) -> Range<u64> {
    write.start / SECTOR + 1..write.end.div_ceil(SECTOR)
}
