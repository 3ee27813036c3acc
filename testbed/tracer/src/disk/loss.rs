//! The report of what a disk has lost.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

/// A change that was undone, or several adjacent writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Path of the file, relative to the disk's directory.
    pub file: PathBuf,
    /// The change.
    pub what: LossKind,
    /// Time of the first change.
    pub first: Duration,
    /// Time of the last change.
    pub last: Duration,
}

/// Type of a lost change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// These bytes were written.
    Bytes(Range<u64>),
    /// The file was truncated or extended to this size.
    Resize(u64),
    /// The file was created.
    Creation,
    /// The file was removed.
    Removal,
    /// The file was renamed to this path.
    Rename(PathBuf),
    /// The file has swapped names with this one.
    Exchange(PathBuf),
    /// The permissions or the times of the file were set.
    Attributes,
}

/// Unsynced changes that have survived a power loss, because the disk could not follow them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Spared {
    /// Those of the content of this file.
    Content(PathBuf),
    /// Creations, renames or removals.
    Names,
}

/// Position of a flipped bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitFlip {
    /// Offset of the byte.
    pub offset: u64,
    /// Number of the bit, from 0 for the least significant one.
    pub bit: u8,
}

impl Loss {
    pub(super) fn new(file: impl Into<PathBuf>, what: LossKind, time: Duration) -> Self {
        Self { file: file.into(), what, first: time, last: time }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.file.display();
        match &self.what {
            LossKind::Bytes(range) => write!(f, "bytes {range:?} of {file}"),
            LossKind::Resize(size) => write!(f, "the resizing of {file} to {size} bytes"),
            LossKind::Creation => write!(f, "the creation of {file}"),
            LossKind::Removal => write!(f, "the removal of {file}"),
            LossKind::Rename(to) => write!(f, "the renaming of {file} to {}", to.display()),
            LossKind::Exchange(other) => {
                write!(f, "the exchange of {file} and {}", other.display())
            }
            LossKind::Attributes => write!(f, "the new permissions or times of {file}"),
        }
    }
}

/// Sorts the losses of one file, and joins ranges that touch, and equal changes.
pub(super) fn joined(mut losses: Vec<Loss>) -> Vec<Loss> {
    losses.sort_by_key(|loss| match &loss.what {
        LossKind::Bytes(range) => range.start,
        _ => u64::MAX,
    });

    losses.dedup_by(|next, kept| {
        match (&mut kept.what, &next.what) {
            (LossKind::Bytes(range), LossKind::Bytes(more)) if more.start <= range.end => {
                range.end = range.end.max(more.end);
            }
            (what, other) if what == other => {}
            _ => return false,
        }
        kept.first = kept.first.min(next.first);
        kept.last = kept.last.max(next.last);
        true
    });
    losses
}
