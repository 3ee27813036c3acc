//! Opens a log after a crash or disk fault: accepts intact records, cuts a torn tail, and rejects
//! damage.
//!
//! Records are replayed in order, each at the position for which it was written. An entry is
//! accepted only if it follows the one before it (R21). `torn_tail.rs` classifies the bytes from
//! the first record on that is not accepted:
//!
//! | The bytes there | Action |
//! |---|---|
//! | are zeros, to the end of the file | the log continues there |
//! | were never written completely | they are **cut**; the node never acknowledged them |
//! | had been synced | an **error** that names file and byte ([`WalError::Damaged`]); nothing is changed |
//! | may have been synced | they are **backed up** in `damaged/`; the log continues before them in another file, whose header marks it for **repair** until [`Wal::finish_repair`](super::Wal::finish_repair) |
//!
//! **A file that has a successor** was durable to its end before that one was created, so any error
//! in it is damage. The successor's header has the end of the file and the state of the log there.
//! It shows that nothing is missing at the end.
//!
//! **Leading files may have been dropped**; after a restart of the log, all earlier files. The
//! header of the first remaining file has the state of the log before it. The engine must hold all
//! dropped entries. If the first entry in the files does not follow the checkpoint, that is an
//! error ([`WalError::MissingEntries`]).
//!
//! **A checkpoint that the log does not contain** is a snapshot that was installed just before a
//! crash, or has entries that a damaged tail has lost. All entries that the engine applied are
//! committed, so the log is restarted at the checkpoint. The promise stays.
//!
//! **Before the log is used**, bytes that are not known to be durable are written again and synced.
//! A killed process may leave bytes that are only in the page cache. After a failed sync the kernel
//! may treat unwritten pages as clean (Rebello et al., "Can Applications Recover from fsync
//! Failures?", ATC 2020). If recovery is interrupted after any step, the next one has the same
//! result.

use std::io;

use bytes::Bytes;
use kv_core::migration::SlotEntry;
use kv_core::{Epoch, LogEpochs, Offset, Version};

use super::index::OffsetIndex;
use super::log_state::LogState;
use super::record::{Record, Refusal, decode_change};
use super::scan::{ScanResult, Scanner};
use super::segment::{self, Kind, LogFiles, Segment, named};
use super::torn_tail::{Tail, classify_tail};
use super::{LogPosition, WalError};
use crate::fs::files::copy;
use crate::fs::{Context as _, File, FileSystem};

const CHUNK_BYTES: usize = 1024 * 1024;
/// Directory with backups of damaged bytes.
const DAMAGED_DIR: &str = "damaged";

/// The result of replaying the files of a log.
pub(super) struct ReplayedLog {
    pub(super) log_state: LogState,
    /// The first entry that the files hold; the offset after the last entry if there is none.
    pub(super) first: Offset,
    pub(super) index: OffsetIndex,
    /// The entries in the files that change slots, without their rows.
    pub(super) slots: Vec<(Version, SlotEntry)>,
    /// The end of the last record of the last file.
    pub(super) end: u64,
    pub(super) tail: Tail,
    /// The end of the intact records as they were found. `end` may be in a later file.
    pub(super) found_end: LogPosition,
    /// All bytes before this one in the last file are known to be durable.
    synced: u64,
}

/// Opens the files of a log, or creates one, and repairs its tail. All of it is durable afterwards.
pub(super) async fn recover(
    file_system: &dyn FileSystem,
    checkpoint: &LogEpochs,
) -> Result<(ReplayedLog, Vec<Segment>), WalError> {
    // Nothing on the disk changes until the log is known to be usable.
    let mut files = segment::find(file_system)?;
    let mut state = replay(&files, &mut |_, _, _| {})?;
    let is_restarted = state.must_restart(checkpoint)?;
    if files.segments.is_empty() && checkpoint.end().offset > Offset::ZERO {
        let file = segment::name_of(segment::FIRST);
        return Err(WalError::Missing { file });
    }

    tidy(file_system, &files).await?;
    let Some(last) = files.segments.last().cloned() else {
        let first = segment::begin_first(file_system).await?;
        state.on_file(&first);
        return Ok((state, vec![first]));
    };

    state.repair_tail(file_system, &last).await?;

    // A restart needs a new file, and so does a damaged tail, which must not be overwritten.
    let previous_end = state.end;
    let kind = match state.tail {
        _ if is_restarted => Kind::Restart,
        Tail::MaybeSynced => Kind::Next { previous_end },
        Tail::Unwritten | Tail::Torn => return Ok((state, files.segments)),
    };
    if is_restarted {
        state.log_state.versions = checkpoint.clone();
        state.first = checkpoint.end().offset.next();
        state.index = OffsetIndex::default();
        state.slots.clear();
    }

    let sequence = last.header.sequence + 1;
    let next = segment::begin(file_system, sequence, kind, &state.log_state)
        .await
        .context("start a new log segment")?;
    state.on_file(&next);

    // The old files go only now that the new one is durable: its header has the promise.
    if is_restarted {
        let old: Vec<_> = files.segments.drain(..).map(|segment| segment.name).collect();
        segment::remove(file_system, &old).await.context("remove old log segments")?;
    }

    files.segments.push(next);
    Ok((state, files.segments))
}

/// Makes the names of the files durable, and removes unfinished and outdated files.
async fn tidy(file_system: &dyn FileSystem, files: &LogFiles) -> Result<(), WalError> {
    for file in &files.unfinished {
        file_system.remove(file).context("remove incomplete log segments")?;
    }

    // If a process was killed between a rename and the sync of the names, the new name is not
    // durable yet.
    file_system.sync_names().await.context("sync the log directory")?;

    segment::remove(file_system, &files.outdated).await.context("remove old log segments")?;
    Ok(())
}

/// Callback for the start of each file and for each accepted record: the file, the first byte and
/// the content.
pub type Visit<'a> = dyn FnMut(&str, u64, Part<'_>) + 'a;

/// A part of a log file, as a [`Visit`] sees it.
#[derive(Clone, Debug)]
pub enum Part<'a> {
    /// The start of the file, with the state of the log before it.
    Start {
        /// Whether the log was restarted there, so that older files are ignored.
        is_restart: bool,
        /// The last entry before this file.
        end: Version,
        /// The highest promised epoch before this file.
        promised: Epoch,
        /// Start of a tail that was found damaged before: file and byte.
        suspect: Option<(String, u64)>,
    },
    Record(&'a Record<'a>),
}

/// Replays the files of a log, and changes nothing.
pub(super) fn replay(files: &LogFiles, visit: &mut Visit<'_>) -> Result<ReplayedLog, WalError> {
    let mut state = ReplayedLog {
        log_state: files.log_state.clone(),
        first: files.log_state.versions.end().offset.next(),
        index: OffsetIndex::default(),
        slots: Vec::new(),
        end: 0,
        tail: Tail::Unwritten,
        found_end: LogPosition::default(),
        synced: 0,
    };

    let segments = &files.segments;
    for (segment, next) in segments.iter().zip(segments.iter().skip(1)) {
        state.replay_sealed(segment, next, visit)?;
    }

    if let Some(last) = segments.last() {
        state.replay_last(last, visit)?;
        state.found_end = LogPosition { file: last.header.sequence, byte: state.end };
    }
    Ok(state)
}

impl ReplayedLog {
    /// Replays a file that has a successor, so all of it had been synced.
    fn replay_sealed(
        &mut self,
        segment: &Segment,
        next: &Segment,
        visit: &mut Visit<'_>,
    ) -> Result<(), WalError> {
        let end = next.header.previous_end;
        let refusal = self.replay(segment, end, visit).context("read the log")?;
        let len = segment.file.len().context("read the log")?;

        // Only a tail that was found damaged may follow the end.
        let is_end = self.end == end && (len == end || next.header.follows_damage());
        match refusal {
            None if is_end && next.header.agrees(&self.log_state) => {}
            refusal => {
                return Err(WalError::Damaged {
                    file: segment.name.clone(),
                    byte: self.end,
                    why: refusal.unwrap_or(Refusal::Short),
                });
            }
        }

        if next.header.follows_damage() {
            self.log_state.suspect = next.header.suspect;
        }
        Ok(())
    }

    /// Replays the last file, which a crash may have torn.
    fn replay_last(&mut self, segment: &Segment, visit: &mut Visit<'_>) -> Result<(), WalError> {
        let Some(why) = self.replay(segment, u64::MAX, visit).context("read the log")? else {
            return Ok(());
        };

        let byte = self.end;
        let tail = classify_tail(segment.file.as_ref(), byte).context("read the log")?;
        self.tail = tail.ok_or(WalError::Damaged { file: segment.name.clone(), byte, why })?;
        Ok(())
    }

    /// Reads records up to `end`, or until one is not accepted. Returns the reason in that case.
    fn replay(
        &mut self,
        segment: &Segment,
        end: u64,
        visit: &mut Visit<'_>,
    ) -> io::Result<Option<Refusal>> {
        self.on_file(segment);
        let start = Part::Start {
            is_restart: segment.header.is_restart,
            end: self.log_state.versions.end(),
            promised: self.log_state.promised,
            suspect: self.log_state.suspect.map(named),
        };
        visit(&segment.name, 0, start);

        let mut scanner = Scanner::new(segment.file.as_ref(), self.end, CHUNK_BYTES)?;
        while self.end < end {
            match scanner.next()? {
                ScanResult::Record { record, end } if self.accept(segment, &record) => {
                    visit(&segment.name, self.end, Part::Record(&record));
                    self.end = end;
                }
                ScanResult::Record { .. } => return Ok(Some(Refusal::Order)),
                ScanResult::Refused(refusal) => return Ok(Some(refusal)),
                ScanResult::End => return Ok(None),
            }
        }
        Ok(None)
    }

    /// Continues at the start of a file.
    fn on_file(&mut self, segment: &Segment) {
        self.index.on_file(segment.header.sequence);
        self.end = segment.header.records_from();
        self.synced = self.end;
    }

    /// Applies the next record if it follows the records before it. Returns whether it did.
    fn accept(&mut self, segment: &Segment, record: &Record<'_>) -> bool {
        let position = LogPosition { file: segment.header.sequence, byte: self.end };

        // The synced end never goes back, and never lies beyond the mark that records it.
        if let Record::SyncMark(synced) = *record {
            let is_valid = (self.synced..=self.end).contains(&synced);
            self.synced = if is_valid { synced } else { self.synced };
            return is_valid;
        }

        if !self.log_state.apply(record, position) {
            return false;
        }

        if let Some(version) = record.entry_version() {
            self.index.on_entry(version.offset, position.byte);
            if let Record::Slots { change, .. } = record {
                let change = decode_change(change, Bytes::new());
                self.slots.extend(change.map(|change| (version, change)));
            }
        }

        if let Record::Truncate(end) = *record {
            self.index.on_truncate(end.offset);
            self.slots.retain(|(version, _)| version.offset <= end.offset);
            self.first = self.first.min(end.offset.next());
        }
        true
    }

    /// Whether the log must be restarted at a checkpoint.
    fn must_restart(&self, checkpoint: &LogEpochs) -> Result<bool, WalError> {
        let applied = checkpoint.end();
        if applied.offset.next() < self.first {
            return Err(WalError::MissingEntries {
                from: applied.offset.next(),
                upto: self.first.previous(),
            });
        }

        Ok(!self.log_state.versions.holds(applied))
    }

    /// Repairs the end of the last file, and makes all bytes before it durable.
    async fn repair_tail(
        &mut self,
        file_system: &dyn FileSystem,
        last: &Segment,
    ) -> Result<(), WalError> {
        let file = last.file.as_ref();
        match self.tail {
            Tail::Unwritten => {}
            Tail::Torn => file.set_len(self.end).context("cut the log")?,
            Tail::MaybeSynced => {
                back_up(file_system, file, self.found_end)
                    .await
                    .context("back up the damaged end of the log")?;
                self.log_state.suspect = Some(self.found_end);
            }
        }

        // A sync alone would skip pages that a failed sync has left marked as clean.
        copy(file, self.synced..self.end, file, self.synced).context("write the log")?;
        Ok(file.sync().await.context("sync the log")?)
    }
}

/// Backs up the bytes of a file from `start` on.
async fn back_up(
    file_system: &dyn FileSystem,
    file: &dyn File,
    start: LogPosition,
) -> io::Result<()> {
    let name = format!("{DAMAGED_DIR}/{:010}-{}", start.file, start.byte);
    let end = file.len()?;
    let write = |target: &dyn File| copy(file, start.byte..end, target, 0);
    segment::write_whole(file_system, &name, write).await
}
