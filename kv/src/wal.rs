//! The write-ahead log. A node writes every entry and every promise (R3) to it before any other
//! node can depend on them.
//!
//! The log has two halves, so that the node's driver never waits for the disk:
//!
//! ```text
//!              append, truncate, promise                 write, one sync for all
//!   driver ────────► Wal ──── queue of commands ────► WalWriter ────────► files
//!     ▲               │ tail in memory                    │
//!     │               └── read: from the tail, ◄──────────┤ index: offset → position
//!     │                   older ones from the files       │
//!     └───────────────────── Synced(commands) ◄───────────┘
//! ```
//!
//! [`Wal`] applies each change in memory at once. [`WalWriter`] drains the queue, writes all of it,
//! syncs once (group commit) and reports the number of commands that became durable. A crash loses
//! what is only in the queue; no other node depends on it yet.
//!
//! Files only grow: a truncation is a record like any other, and so is a promise. Synced bytes are
//! never overwritten, except for preallocated zeros, and old bytes never follow new ones. So a
//! reader needs no lock, and one sync covers entries and promises in the order in which they were
//! issued. When a file is full, the log continues in another one (`segment.rs`).
//!
//! ```text
//!              dropped   │          there           │ not written yet
//!   versions  ●●●●●●●●●●●│●●●●●●●●●●●●●●●●●●●●●●●●●●│●●●●●●●●●●●●●●●●      all of them are known, from the first on
//!   bytes                │●●●●●●●●●●●●●●●●●●●●●●●●●●│●●●● (in memory)
//!                        └ first                                └ end
//! ```
//!
//! The log need not keep entries up to the **checkpoint**, which the engine holds durably. Leading
//! segments that the checkpoint covers may be dropped ([`Wal::trim`]). After a snapshot that is
//! ahead of the log has been installed, the log restarts after it ([`Wal::restart`]). The versions
//! of dropped entries are kept, because the protocol compares logs by version.
//!
//! Recovery (`recovery.rs`) accepts records by R21 (`kv_core::follows`). `torn_tail.rs`
//! distinguishes a torn tail from damage.
//!
//! After a failed write or sync the writer stops permanently, and the log must be reopened.

use std::collections::VecDeque;
use std::sync::Arc;

use kv_core::migration::SlotEntry;
use kv_core::{Entry, Epoch, LogEpochs, Offset, Version};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::fs::{Context as _, FileSystem};

mod error;
mod index;
pub mod inspection;
mod log_state;
mod progress;
mod read;
pub mod record;
mod recovery;
pub mod repair;
mod scan;
mod segment;
mod torn_tail;
pub mod whitening;
mod writer;

pub use error::WalError;
pub(crate) use log_state::{RUN_BYTES, decode_runs, encode_runs};
pub use progress::DurableLog;
pub(crate) use read::operation_bytes;
pub use writer::{Synced, WalWriter};

use progress::Progress;
use read::{ReadBatch, entry_bytes, read_files};
use segment::named;
use torn_tail::Tail;

/// Maximum size in bytes of written entries that are also cached in memory.
const TAIL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Configuration of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalConfig {
    /// Segment size in bytes at which the next batch starts a new segment. Default: 64 MiB.
    pub segment_bytes: u64,
    /// Number of zero bytes that a small batch preallocates behind it; 0 disables this. Default: 1
    /// MiB. Syncs of the batches that follow do not change the file's length, so they do not wait
    /// for the file system's journal.
    pub preallocate_bytes: u64,
}

impl Default for WalConfig {
    fn default() -> Self {
        Self { segment_bytes: 64 * 1024 * 1024, preallocate_bytes: 1024 * 1024 }
    }
}

/// A position in the files of a log. It only grows: a truncation is a record like any other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogPosition {
    /// Sequence number of the file.
    pub file: u64,
    /// Position in that file, in bytes.
    pub byte: u64,
}

/// Content of the log when it was opened. All of it is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The highest promised epoch; zero before the first promise.
    pub promised: Epoch,
    /// The versions of all entries, from the first one on.
    pub log: LogEpochs,
    /// The first entry that the files hold; the offset after the last entry if there is none.
    pub first: Offset,
    /// The entries in the files that change slots, without their rows.
    pub slots: Vec<(Version, SlotEntry)>,
    /// The end of the intact records, before recovery changed anything.
    pub found_end: LogPosition,
    /// Start of a torn tail that recovery cut off: file and byte. It was never synced.
    pub cut: Option<(String, u64)>,
    /// Start of a damaged tail that may have been synced: file and byte. It was found now or in an
    /// earlier incarnation. The member must not count in any quorum until it has restored all that
    /// it may have lost, promises included; then [`Wal::finish_repair`] clears this.
    pub suspect: Option<(String, u64)>,
}

/// Opens the log of a data directory, or creates one. `checkpoint` has the versions of all entries
/// that the engine holds durably; it is empty if the engine holds nothing. If the log does not
/// contain the last of them, it is restarted there.
///
/// The writer does nothing until its [`run`](WalWriter::run) is polled.
///
/// # Errors
/// If the file system fails, the log is damaged before its tail, or entries are missing between the
/// checkpoint and the log. The node must not serve then.
pub async fn open(
    file_system: &Arc<dyn FileSystem>,
    config: WalConfig,
    checkpoint: &LogEpochs,
) -> Result<(Wal, WalWriter, Recovered), WalError> {
    let (state, segments) = recovery::recover(file_system.as_ref(), checkpoint).await?;
    let last = segments.last().expect("a log has a file").clone();

    let recovered = Recovered {
        promised: state.log_state.promised,
        log: state.log_state.versions.clone(),
        first: state.first,
        slots: state.slots,
        found_end: state.found_end,
        cut: (state.tail == Tail::Torn).then(|| named(state.found_end)),
        suspect: state.log_state.suspect.map(named),
    };

    let shared = DurableLog::default();
    let (sender, commands) = mpsc::unbounded_channel();
    let log = Wal {
        shared: shared.clone(),
        commands: sender,
        commands_issued: 0,
        restarted_by: 0,
        promised: recovered.promised,
        epochs: recovered.log.clone(),
        first: recovered.first,
        tail: VecDeque::new(),
        tail_bytes: 0,
    };

    *shared.progress() = Progress {
        index: state.index,
        segments,
        end: state.end,
        last: recovered.log.end().offset,
        commands_written: 0,
        synced: LogPosition { file: last.header.sequence, byte: state.end },
        is_suspect: recovered.suspect.is_some(),
    };

    let file_system = Arc::clone(file_system);
    let writer =
        WalWriter::new(file_system, config, shared, commands, last, state.end, state.log_state)?;
    Ok((log, writer, recovered))
}

/// Whether a data directory has a log.
pub(crate) fn exists(file_system: &dyn FileSystem) -> Result<bool, WalError> {
    let names = file_system.list(segment::DIR).context("find the log")?;
    Ok(names.iter().any(|name| segment::sequence_of(name).is_some()))
}

/// Creates an empty log.
pub(crate) async fn create(file_system: &dyn FileSystem) -> Result<(), WalError> {
    segment::begin_first(file_system).await.map(drop)
}

/// A change that [`Wal`] queues for the [`WalWriter`].
#[derive(Debug)]
enum Command {
    Append(Vec<Entry>),
    Truncate(Version),
    Promise(Epoch),
    Restart(LogEpochs),
    /// Marks the log as one that may lack synced data. The sender is notified once the mark is
    /// durable.
    DataLost(oneshot::Sender<()>),
    RepairFinished,
    /// Removes files that the log has dropped.
    Remove(Vec<String>),
}

/// The driver's half of the log: cheap, synchronous, and ahead of the disk.
pub struct Wal {
    shared: DurableLog,
    commands: mpsc::UnboundedSender<Command>,
    /// Number of issued commands that [`Synced`] counts.
    commands_issued: u64,
    /// Number of the command that restarted the log last.
    restarted_by: u64,
    promised: Epoch,
    /// The versions of all entries, including dropped and unwritten ones.
    epochs: LogEpochs,
    /// The first entry that can be read.
    first: Offset,
    /// The last entries, including all that the writer has not written yet.
    tail: VecDeque<CachedEntry>,
    tail_bytes: usize,
}

/// An entry that is held in memory.
struct CachedEntry {
    entry: Entry,
    /// The number of the command that appends it.
    command: u64,
}

impl Wal {
    /// Appends entries. [`Synced`] counts this as one command.
    ///
    /// # Panics
    /// If `entries` is empty, or an entry does not follow the one before it.
    pub fn append(&mut self, entries: Vec<Entry>) {
        assert!(!entries.is_empty(), "an append has entries");

        let command = self.commands_issued + 1;
        for entry in &entries {
            self.epochs.append(entry.version);
            self.tail_bytes += entry_bytes(entry);
            self.tail.push_back(CachedEntry { entry: entry.clone(), command });
        }

        self.issue(Command::Append(entries));
        self.evict();
    }

    /// Removes every entry above `after`. [`Synced`] counts this as one command.
    ///
    /// # Panics
    /// If the log ends before `after`.
    pub fn truncate(&mut self, after: Offset) {
        assert!(after <= self.end().offset, "a log is truncated within its length");

        self.epochs.truncate(after);
        self.first = self.first.min(after.next());
        while let Some(last) = self.tail.pop_back_if(|last| last.entry.version.offset > after) {
            self.tail_bytes -= entry_bytes(&last.entry);
        }

        self.issue(Command::Truncate(self.epochs.end()));
    }

    /// Records the promise of an epoch (R3). [`Synced`] counts this as one command.
    ///
    /// # Panics
    /// If a higher epoch was promised before.
    pub fn promise(&mut self, epoch: Epoch) {
        assert!(epoch >= self.promised, "R3: promises never decrease");
        self.promised = epoch;
        self.issue(Command::Promise(epoch));
    }

    /// Replaces the log by entries with these versions, without their bytes: an installed snapshot
    /// holds them durably. The promise stays. [`Synced`] counts this as one command; when it is
    /// durable, all older files are removed.
    pub fn restart(&mut self, versions: LogEpochs) {
        self.epochs = versions;
        self.first = self.end().offset.next();
        self.tail.clear();
        self.tail_bytes = 0;

        self.issue(Command::Restart(self.epochs.clone()));
        self.restarted_by = self.commands_issued;
    }

    /// Drops leading files that have no entry above `upto`; the engine holds their entries durably.
    /// If there is no such file, nothing happens. The dropped entries cannot be read any more, and
    /// the files are removed later. [`Synced`] does not count this.
    pub fn trim(&mut self, upto: Offset) {
        let mut progress = self.shared.progress();
        if progress.commands_written < self.restarted_by {
            return; // The restart removes all written files.
        }
        let Some((files, first)) = progress.drop_upto(upto) else {
            return;
        };
        drop(progress);

        assert!(first <= upto.next().max(self.first), "a trim keeps all entries above `upto`");
        self.first = self.first.max(first.min(self.end().offset.next()));
        let _ = self.commands.send(Command::Remove(files));
    }

    /// Marks the log as one that may lack data that an earlier disk had synced. `marked` is
    /// notified once the mark is durable. [`Synced`] does not count this.
    pub fn mark_data_lost(&mut self, marked: oneshot::Sender<()>) {
        let _ = self.commands.send(Command::DataLost(marked));
    }

    /// Durable state of the log, for a comparison with what is recorded elsewhere.
    #[must_use]
    pub fn durable(&self) -> DurableLog {
        self.shared.clone()
    }

    /// Records that the repair has finished: the log has regained everything that it may have lost.
    /// [`Synced`] does not count this. If a crash loses the record, the node repeats the repair.
    pub fn finish_repair(&mut self) {
        let _ = self.commands.send(Command::RepairFinished);
    }

    /// The first entry that can be read; the offset after the last entry if there is none.
    #[must_use]
    pub fn first(&self) -> Offset {
        self.first
    }

    /// The last entry, whether durable or not; `Version::ZERO` for an empty log.
    #[must_use]
    pub fn end(&self) -> Version {
        self.epochs.end()
    }

    /// The epoch of the entry at `offset`, if the log has one. Offset 0, before the first entry,
    /// has epoch 0.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<Epoch> {
        self.epochs.version_at(offset).map(|version| version.epoch)
    }

    /// The size of the log's files in bytes, without preallocated zeros.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.shared.progress().bytes()
    }

    /// Approximate size in bytes of the files from the entry at `offset` on: the cost of keeping it
    /// and all later ones.
    #[must_use]
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        self.shared.progress().bytes_from(offset)
    }

    /// Size in bytes of the recent entries above an offset. These include all that are not written
    /// yet.
    pub(crate) fn recent_bytes_after(&self, offset: Offset) -> u64 {
        self.tail
            .iter()
            .rev()
            .take_while(|cached| cached.entry.version.offset > offset)
            .map(|cached| entry_bytes(&cached.entry) as u64)
            .sum()
    }

    /// The entries from `first` to `last`, or to the end of the log. They have at most `bytes_max`
    /// bytes, where each counts slightly more than its key and value. If there is an entry, at
    /// least one is returned.
    ///
    /// # Errors
    /// Fails if a segment is unreadable or damaged.
    ///
    /// # Panics
    /// If `first` is before [`Wal::first`] or zero.
    pub fn read(
        &self,
        first: Offset,
        last: Offset,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, WalError> {
        assert!(first > Offset::ZERO, "the first entry has offset one");
        assert!(first >= self.first, "dropped entries cannot be read");

        let last = last.min(self.end().offset);
        let tail_first =
            self.tail.front().map_or(self.end().offset.next(), |front| front.entry.version.offset);

        // Only entries before the tail come from the files, which may lag behind it.
        let mut batch = ReadBatch::new(bytes_max);
        if first < tail_first {
            let last_in_file = last.min(tail_first.previous());
            read_files(&self.shared, first, last_in_file, &mut batch)?;
        }

        let skipped = usize::try_from(first.0.saturating_sub(tail_first.0)).unwrap_or(usize::MAX);
        for cached in self.tail.iter().skip(skipped) {
            if batch.is_full || cached.entry.version.offset > last {
                break;
            }
            batch.push(cached.entry.clone());
        }
        Ok(batch.entries)
    }

    /// Queues a command that [`Synced`] counts.
    fn issue(&mut self, command: Command) {
        self.commands_issued += 1;
        // A writer that has stopped has reported its error; nothing becomes durable any more.
        let _ = self.commands.send(command);
    }

    /// Evicts the oldest written entries from memory if the tail is too large.
    fn evict(&mut self) {
        if self.tail_bytes <= TAIL_BYTES_MAX {
            return;
        }

        // An entry that is not written yet can be read only from the tail, so it must stay.
        let written = self.shared.progress().commands_written;
        while self.tail_bytes > TAIL_BYTES_MAX
            && let Some(first) = self.tail.pop_front_if(|first| first.command <= written)
        {
            self.tail_bytes -= entry_bytes(&first.entry);
        }
    }
}
