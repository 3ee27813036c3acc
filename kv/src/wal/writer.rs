//! The half of the log that waits for the disk: it drains the queue, writes all commands at once,
//! and syncs once.
//!
//! Each batch begins with a mark that has the end of the synced bytes before it; recovery needs it.
//! A batch is never split: the next file is created once this one is full and durable.
//!
//! A sync that makes a new file length durable waits for the file system's journal. That costs more
//! than a small batch itself, and much more if other processes use the disk. So a small batch that
//! extends the file appends zeros, and later batches overwrite them.

use std::io;
use std::sync::Arc;

use kv_core::{LogEpochs, Offset};
use tokio::sync::{mpsc, oneshot};

use super::index::OffsetIndex;
use super::log_state::LogState;
use super::progress::DurableLog;
use super::record::Record;
use super::segment::{self, Kind, Segment};
use super::{Command, LogPosition, WalConfig, WalError, whitening};
use crate::fs::{Context as _, FileSystem};

/// Batch size in bytes at which the writer takes no further commands from the queue.
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A batch is small if it is at least this many times smaller than the preallocated zeros. For a
/// large one, writing the zeros would cost more than they save.
const SMALL_BATCH_FACTOR: u64 = 8;

/// Number of further commands that are durable now, in the order in which they were issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synced(pub usize);

/// The log task's half of the log. See [`super`].
pub struct WalWriter {
    file_system: Arc<dyn FileSystem>,
    config: WalConfig,
    shared: DurableLog,
    commands: mpsc::UnboundedReceiver<Command>,
    /// A command that runs before those in the queue.
    next: Option<Command>,
    segment: Segment,
    /// The end of its records. Between two batches, all bytes before it are durable.
    end: u64,
    /// The end of the file. The bytes from `end` on are zeros.
    allocated: u64,
    /// State of the log as written to the files.
    written: LogState,
    batch: Batch,
}

/// Encoded commands, and the resulting changes of the index.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// Number of commands that [`Synced`] counts.
    commands: usize,
    index_changes: Vec<IndexChange>,
    /// Notified once the batch is durable.
    marked: Vec<oneshot::Sender<()>>,
}

/// A change of the index. It is made once the batch is written.
enum IndexChange {
    Entry { offset: Offset, byte: u64 },
    Truncate { after: Offset },
}

impl WalWriter {
    pub(super) fn new(
        file_system: Arc<dyn FileSystem>,
        config: WalConfig,
        shared: DurableLog,
        commands: mpsc::UnboundedReceiver<Command>,
        segment: Segment,
        end: u64,
        written: LogState,
    ) -> Result<Self, WalError> {
        Ok(Self {
            file_system,
            config,
            shared,
            commands,
            next: None,
            allocated: segment.file.len().context("open the log")?,
            segment,
            end,
            written,
            batch: Batch::default(),
        })
    }

    /// Writes and syncs until the [`Wal`](super::Wal) is dropped, and reports each sync. It also
    /// reports the first failure, and then ends. A failed sync is never retried, since it may have
    /// lost the bytes.
    pub async fn run(mut self, reports: mpsc::UnboundedSender<Result<Synced, WalError>>) {
        while let Some(command) = self.next_command().await {
            let report = self.perform(command).await;
            if matches!(report, Ok(Synced(0))) {
                continue; // The driver waits for none of these commands.
            }

            let has_failed = report.is_err();
            if reports.send(report).is_err() || has_failed {
                return;
            }
        }
    }

    /// Waits for the next command. Returns `None` when the other half is gone.
    async fn next_command(&mut self) -> Option<Command> {
        match self.next.take() {
            Some(command) => Some(command),
            None => self.commands.recv().await,
        }
    }

    async fn perform(&mut self, command: Command) -> Result<Synced, WalError> {
        match command {
            Command::Restart(versions) => {
                self.restart(versions).await.context("restart the log")?;
                Ok(Synced(1))
            }
            Command::Remove(files) => {
                segment::remove(self.file_system.as_ref(), &files)
                    .await
                    .context("remove old log segments")?;
                Ok(Synced(0))
            }
            command => self.write_and_sync(command).await,
        }
    }

    /// Group commit: makes `first` and the commands queued behind it durable with one sync.
    async fn write_and_sync(&mut self, first: Command) -> Result<Synced, WalError> {
        if self.end >= self.full_from() {
            self.begin_next().await.context("start a new log segment")?;
        }
        self.fill_batch(first);

        // Whitening comes first, because the preallocated zeros must be zeros on the disk.
        whitening::apply(self.end, &mut self.batch.bytes);
        let batch_end = self.end + self.batch.bytes.len() as u64;
        self.allocate(batch_end);
        self.segment.file.write_at(self.end, &self.batch.bytes).context("write the log")?;
        self.publish(batch_end);

        // The entries can already be read, but nothing is reported as durable before this returns.
        self.segment.file.sync().await.context("sync the log")?;
        self.end = batch_end;
        self.publish_synced();
        for marked in self.batch.marked.drain(..) {
            let _ = marked.send(()); // The agent may have ended meanwhile.
        }
        Ok(Synced(self.batch.commands))
    }

    /// Encodes `first` and the commands queued behind it, up to the size of a batch.
    fn fill_batch(&mut self, first: Command) {
        self.batch.bytes.clear();
        self.batch.commands = 0;
        self.push(&Record::SyncMark(self.end));
        self.add(first);

        while self.batch.bytes.len() < BATCH_BYTES_MAX
            && let Ok(command) = self.commands.try_recv()
        {
            // These work on whole files, so they run on their own after this batch.
            if matches!(command, Command::Restart(_) | Command::Remove(_)) {
                self.next = Some(command);
                break;
            }
            self.add(command);
        }
    }

    /// File size in bytes from which on the next batch starts a new file.
    fn full_from(&self) -> u64 {
        self.segment.header.records_from() + self.config.segment_bytes
    }

    /// Appends zeros to a small batch if it extends the file.
    fn allocate(&mut self, batch_end: u64) {
        if batch_end <= self.allocated {
            return;
        }

        self.allocated = batch_end;
        let ahead = self.config.preallocate_bytes;
        if (batch_end - self.end).saturating_mul(SMALL_BATCH_FACTOR) <= ahead {
            self.allocated = (batch_end + ahead).min(self.full_from()).max(batch_end);
            let bytes = (self.allocated - self.end) as usize;
            self.batch.bytes.resize(bytes, 0);
        }
    }

    /// Continues in another file. All of this one is durable.
    async fn begin_next(&mut self) -> io::Result<()> {
        let previous_end = self.end;
        if self.allocated > self.end {
            // A full file ends with its last record, without preallocated zeros.
            self.segment.file.set_len(self.end)?;
            self.segment.file.sync().await?;
        }

        self.begin(Kind::Next { previous_end }).await?;
        self.shared.progress().on_file(self.segment.clone());
        Ok(())
    }

    /// Restarts the log with other versions in a new file, and then removes the older files.
    async fn restart(&mut self, versions: LogEpochs) -> io::Result<()> {
        self.written.versions = versions;
        self.begin(Kind::Restart).await?;

        let mut progress = self.shared.progress();
        let old = progress.segments.drain(..).map(|segment| segment.name);
        self.next = Some(Command::Remove(old.collect()));
        progress.index = OffsetIndex::default();
        progress.on_file(self.segment.clone());
        progress.last = self.written.versions.end().offset;
        progress.commands_written += 1;
        Ok(())
    }

    /// Creates the next file, and makes it the one that is written.
    async fn begin(&mut self, kind: Kind) -> io::Result<()> {
        let sequence = self.segment.header.sequence + 1;
        let file_system = self.file_system.as_ref();
        self.segment = segment::begin(file_system, sequence, kind, &self.written).await?;

        self.end = self.segment.header.records_from();
        self.allocated = self.end;
        self.publish_synced();
        Ok(())
    }

    /// Publishes that everything up to `end` is durable.
    fn publish_synced(&self) {
        let mut progress = self.shared.progress();
        progress.is_suspect = self.written.suspect.is_some();
        progress.synced = LogPosition { file: self.segment.header.sequence, byte: self.end };
    }

    /// Adds the records of a command to the batch.
    fn add(&mut self, command: Command) {
        match command {
            Command::Append(entries) => {
                for entry in &entries {
                    let byte = self.push(&Record::of(entry));
                    let offset = entry.version.offset;
                    self.batch.index_changes.push(IndexChange::Entry { offset, byte });
                }
            }
            Command::Truncate(end) => {
                self.push(&Record::Truncate(end));
                self.batch.index_changes.push(IndexChange::Truncate { after: end.offset });
            }
            Command::Promise(epoch) => {
                self.push(&Record::Promise(epoch));
            }
            Command::RepairFinished => {
                self.push(&Record::RepairFinished);
                return; // No caller waits for it.
            }
            Command::DataLost(marked) => {
                self.push(&Record::DataLost);
                self.batch.marked.push(marked);
                return; // Only its sender waits for it.
            }
            Command::Restart(_) | Command::Remove(_) => {
                unreachable!("these commands write no records")
            }
        }
        self.batch.commands += 1;
    }

    /// Adds a record to the batch. Returns its position in the file.
    fn push(&mut self, record: &Record<'_>) -> u64 {
        let file = self.segment.header.sequence;
        let byte = self.end + self.batch.bytes.len() as u64;
        let is_next = self.written.apply(record, LogPosition { file, byte });
        assert!(is_next, "R21: a record follows the one before it");

        record.encode(byte, &mut self.batch.bytes);
        byte
    }

    /// Makes the written entries visible to readers.
    fn publish(&mut self, batch_end: u64) {
        let mut progress = self.shared.progress();
        for change in self.batch.index_changes.drain(..) {
            match change {
                IndexChange::Entry { offset, byte } => progress.index.on_entry(offset, byte),
                IndexChange::Truncate { after } => progress.index.on_truncate(after),
            }
        }

        progress.end = batch_end;
        progress.last = self.written.versions.end().offset;
        progress.commands_written += self.batch.commands as u64;
    }
}
