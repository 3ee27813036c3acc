//! Syncs and transfers between their beginning and their end.

use std::fs::File;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nix::errno::Errno;

use crate::inodes::Serial;

/// How much of the metadata of a file a sync covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncKind {
    /// What is needed to read the data, as `fdatasync` does.
    Data,
    /// Also its times and its number of names, as `fsync` does.
    Full,
}

/// A sync that has begun.
#[derive(Clone, Debug)]
pub(crate) struct PendingSync {
    pub(super) began: Duration,
    /// The sequence number of the last change that it covers.
    pub(super) last: u64,
    /// The part of the file that it covers.
    pub(super) range: Range<u64>,
    pub(super) kind: SyncKind,
    pub(crate) duration: Duration,
}

/// The result of a sync in the background, once it has ended.
pub(crate) type SyncResult = Arc<OnceLock<Result<(), Errno>>>;

/// A sync that the disk ends by itself, even if its program is paused or dead.
#[derive(Debug)]
pub(super) struct BackgroundSync {
    pub(super) sync: PendingSync,
    pub(super) serial: Serial,
    /// The syncs of a file share this, since there may be thousands.
    pub(super) file: Arc<File>,
    pub(super) result: SyncResult,
}

impl BackgroundSync {
    pub(super) fn end(&self) -> Duration {
        self.sync.began + self.sync.duration
    }

    /// Whether no program is left that could learn the result.
    pub(super) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.result) == 1
    }
}

/// Pages on their way to the drive.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    pub(super) file: Serial,
    /// The bytes of whole pages.
    pub(super) range: Range<u64>,
    /// The sequence number of its beginning. It carries the changes before that.
    pub(super) sequence: u64,
    pub(super) end: Duration,
}
