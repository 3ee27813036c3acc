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
}

/// An edit, with what is needed to undo it. In a log, no write spans two pages.
#[derive(Debug)]
pub(super) struct Change {
    /// Position among all changes of the disk. The parts of one write have the same.
    pub(super) sequence: u64,
    pub(super) time: Duration,
    pub(super) edit: Edit,
    pub(super) cause: Cause,
    /// Whether it is known to be on the disk, although earlier changes may not be.
    pub(super) is_durable: bool,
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
        let growth =
            Self { edit: Edit::Resize(end), cause: Cause::Growth, old_bytes: Vec::new(), ..*self };
        self.old_size = end;
        Some(growth)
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
