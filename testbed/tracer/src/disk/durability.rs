//! What makes changes durable: syncs, and the passing of time.

use std::ops::Range;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use rand::RngExt as _;
use rustix::fs::{FileType, fstat};

use super::cache::{Cache, DiskFailure, FailedSync, OpenFile, Unfollowed};
use super::change::{Change, WHOLE_FILE};
use super::journal::COMMIT_INTERVAL;
use super::names::NameLog;
use super::sync::{BackgroundSync, PendingSync, SyncKind, SyncResult};
use super::undo::{DURABLE_MAX, UndoLog};
use crate::inodes::Serial;

/// Duration of a sync. If it took no time, no fault could fall between an early acknowledgement and
/// its sync.
const SYNC_MICROSECONDS: Range<u64> = 100..2000;

/// Linux's `dirty_writeback_centisecs` and `dirty_expire_centisecs`: every 5 s it writes the files
/// that have been dirty for 30 s.
const WRITE_BACK_INTERVAL_SECONDS: u64 = 5;
const DIRTY_EXPIRE: Duration = Duration::from_secs(30);

impl Cache {
    /// Sets the time, and catches up on commits and write-back, which therefore need no timer.
    pub(crate) fn advance(&mut self, now: Duration) {
        let round = |time: Duration| time.as_secs() - time.as_secs() % WRITE_BACK_INTERVAL_SECONDS;
        let is_due = round(now) > round(self.now);
        if is_due {
            // Stores begin to age when they are found, so that must be within their round.
            self.offer_stores(false, Self::find_all_stores);
        }

        self.now = self.now.max(now);
        self.end_background_syncs();
        if !self.is_stalled() {
            self.end_transfers(|transfer| transfer.end <= now);
        }
        if self.is_frozen() || self.config.is_hermetic {
            return;
        }

        if self.has_journal() {
            self.names_written_early.take_if(|time| *time + COMMIT_INTERVAL <= now);
        }
        if self.journal.is_due(now) {
            self.commit_journal(self.sequence);
        }
        if !is_due {
            return;
        }

        self.expire(|time| time + DIRTY_EXPIRE <= Duration::from_secs(round(now)));
    }

    /// Writes all changes back as if they were old.
    pub(super) fn expire_all(&mut self) {
        if !self.config.is_hermetic {
            self.find_all_stores();
            self.expire(|_| true);
            self.commit_journal(self.sequence);
        }
    }

    fn expire(&mut self, has_expired: impl Fn(Duration) -> bool) {
        self.commit_where(u64::MAX, |oldest| has_expired(oldest.time));
        self.names.commit(|entry| has_expired(entry.time));
        self.written_early.retain(|_, time| !has_expired(*time));
        self.names_written_early.take_if(|time| has_expired(*time));
    }

    /// Looks for stores, and offers the last of them to a torn write.
    fn offer_stores(&mut self, is_best_victim: bool, find: impl FnOnce(&mut Self)) {
        let known = self.sequence;
        find(self);
        if self.sequence > known {
            self.offer_for_tearing(is_best_victim);
        }
    }

    /// Makes a file durable as it is, for a change that cannot be followed.
    pub(crate) fn give_up_content(&mut self, file: Serial) {
        if self.is_tracking {
            self.note_written_early(file, Unfollowed::Content);
        }
        self.write_back(file);
    }

    /// The same for a change from another machine, which bypasses the cache.
    pub(crate) fn write_back(&mut self, file: Serial) {
        self.drop_log(file);
        if let Some(shadow) = self.shadows.get_mut(&file) {
            shadow.invalidate();
        }
    }

    /// Makes the logged changes of a file durable.
    pub(super) fn drop_log(&mut self, file: Serial) {
        if let Some(mut log) = self.logs.remove(&file) {
            if log.needs_journal() {
                self.commit_journal(self.sequence);
            }
            self.memory -= log.commit(u64::MAX);
        }
    }

    /// Makes all names durable as they are, for a change that cannot be followed.
    pub(crate) fn give_up_names(&mut self) {
        self.write_back_names();
        self.names_written_early = self.is_tracking.then_some(self.now);
    }

    /// The same for a change from another machine.
    pub(crate) fn write_back_names(&mut self) {
        if self.is_tracking {
            self.note_unfollowed(Unfollowed::Name);
        }
        self.commit_names();
    }

    fn commit_names(&mut self) {
        self.names_written_early = None;
        self.names = NameLog::default();
        self.commit_journal(self.sequence);
    }

    /// Makes everything durable. The programs must be dead, so their mappings have ended.
    pub(super) fn write_back_all(&mut self) {
        self.find_all_stores();
        self.shadows.clear();
        self.commit_where(u64::MAX, |_| true);
        self.written_early.clear();
        self.commit_names();
    }

    /// Makes changes up to a sequence number durable, in the files whose oldest one is selected.
    pub(super) fn commit_where(&mut self, last: u64, is_selected: impl Fn(&Change) -> bool) {
        let mut needs_journal = false;
        self.logs.retain(|_, log| {
            if log.oldest().is_some_and(&is_selected) {
                needs_journal |= log.needs_journal();
                self.memory -= log.commit(last);
            }
            !log.is_empty()
        });

        // A size or a block cannot be durable without the earlier entries of the journal.
        if needs_journal {
            self.commit_journal(last.min(self.sequence));
        }
    }

    /// Whether the disk has stopped making anything durable by itself.
    fn is_frozen(&self) -> bool {
        self.is_stalled() || self.is_armed(DiskFailure::IgnoredSyncs)
    }

    /// Whether a sync of one file can save the metadata of others. The strict model promises that
    /// no more than `fsync(2)` does.
    pub(super) fn has_journal(&self) -> bool {
        !self.config.needs_directory_syncs
    }

    /// Notes that a call has changed the metadata of a file. `needed_by` is the weakest sync that
    /// waits for that.
    pub(crate) fn after_metadata_change(&mut self, file: Serial, needed_by: SyncKind) {
        if self.is_tracking {
            self.sequence += 1;
            self.journal.enter_for(file, needed_by, self.sequence, self.now);
        }
    }

    /// Commits the journal up to a sequence number. That flushes the drive, too.
    pub(super) fn commit_journal(&mut self, last: u64) {
        if !self.has_journal() || self.is_armed(DiskFailure::IgnoredSyncs) {
            return;
        }

        self.journal.commit(last, self.now);
        self.names.commit_until(last);
        self.flush_drive(last);
    }

    /// Begins the sync of a part of a file, or with `None` that of the whole disk. It covers only
    /// what has happened until now.
    pub(crate) fn begin_sync(
        &mut self,
        file: Option<Serial>,
        range: Range<u64>,
        kind: SyncKind,
    ) -> PendingSync {
        self.offer_stores(true, |cache| match file {
            Some(file) => cache.find_stores(file, &range),
            None => cache.find_all_stores(),
        });

        let duration = Duration::from_micros(self.rng.random_range(SYNC_MICROSECONDS)) + self.delay;
        if !self.delay.is_zero() {
            self.delayed_until = self.delayed_until.max(self.now + duration);
        }

        self.sequence += 1;
        PendingSync { last: self.sequence, range, kind, began: self.now, duration }
    }

    /// Lets a sync end by itself when its time has come, unless the power is lost before.
    pub(crate) fn end_in_background(
        &mut self,
        sync: PendingSync,
        file: OpenFile<'_>,
    ) -> SyncResult {
        // A copy of the program's descriptor would keep its locks.
        let other = self.background.iter().find(|other| other.serial == file.serial);
        let shared = other.map(|other| other.file.clone());
        let Some(reopened) = shared.or_else(|| file.reopen().map(Arc::new)) else {
            return SyncResult::new(self.end_sync(sync, Some(file)).into());
        };

        let result = SyncResult::default();
        let serial = file.serial;
        self.background.push(BackgroundSync {
            sync,
            serial,
            file: reopened,
            result: result.clone(),
        });
        result
    }

    fn end_background_syncs(&mut self) {
        if self.background.is_empty() || self.is_stalled() {
            return;
        }

        // No program could react to the failure of an abandoned sync.
        let may_fail = self.is_armed(DiskFailure::FailedSync);
        let is_due = |sync: &mut BackgroundSync| {
            sync.end() <= self.now && !(may_fail && sync.is_abandoned())
        };
        let due = Vec::from_iter(self.background.extract_if(.., is_due));

        for BackgroundSync { sync, serial, file, result } in due {
            let size = file.metadata().map_or(0, |metadata| metadata.len());
            let file = OpenFile { serial, descriptor: file.as_fd(), size };
            result.get_or_init(|| self.end_sync(sync, Some(file)));
        }
    }

    /// Ends the sync of a file or a directory, or with `None` that of the whole disk.
    pub(crate) fn end_sync(
        &mut self,
        PendingSync { last, range, kind, began, .. }: PendingSync,
        file: Option<OpenFile<'_>>,
    ) -> Result<(), Errno> {
        if self.trigger(DiskFailure::IgnoredSyncs) {
            return Ok(());
        }
        if self.config.is_hermetic {
            self.inodes.sync_times(file.map(|file| file.serial));
        }

        let Some(file) = file else {
            self.commit_where(last, |_| true);
            self.names.commit_until(last);
            self.commit_journal(last);
            self.written_early.retain(|_, time| *time > began);
            self.names_written_early.take_if(|time| *time <= began);
            return Ok(());
        };

        self.synced.insert(file.serial);
        if !self.has_journal() {
            self.names
                .commit(|entry| entry.sequence <= last && entry.directories.contains(&file.serial));
        }

        // An armed failure strikes once, and only a sync that has something to write.
        let oldest = self.logs.get(&file.serial).and_then(UndoLog::oldest);
        let is_dirty = oldest.is_some_and(|change| change.sequence <= last);
        let fails = is_dirty
            && !self.has_failed(DiskFailure::FailedSync)
            && self.trigger(DiskFailure::FailedSync);
        let has_spared_stores = fails && self.logs[&file.serial].has_stores();

        if !fails {
            self.transfer(file.serial, &range, last);
        }
        if let Some(log) = self.logs.get_mut(&file.serial) {
            if fails
                && let Some(reader) = file.reopen()
                && let Ok(freed) = log.fail(last, self.journal.progress, &reader)
            {
                self.memory -= freed;
            } else {
                self.memory -= log.commit_range(last, &range);
                if log.durable_changes() > DURABLE_MAX {
                    self.memory -= log.commit(last);
                    self.written_early.insert(file.serial, self.now);
                }
            }
        }

        // ext4 commits for every directory, but for a file only if it has metadata to save.
        if self.journal.is_needed_by(file.serial, kind) || is_directory(file) {
            self.commit_journal(last);
            self.names_written_early.take_if(|time| *time <= began);
        }
        if fails {
            self.failed_sync =
                Some(FailedSync { file: file.serial, ended: self.now, has_spared_stores });
            return Err(Errno::EIO);
        }

        // A sync that was under way has waited for the same pages.
        if let Some(failed) = self.failed_sync
            && failed.file == file.serial
            && began < failed.ended
        {
            return Err(Errno::EIO);
        }

        self.flush_drive(last);
        self.end_transfers(|transfer| transfer.sequence <= last);
        if range == WHOLE_FILE {
            self.written_early.retain(|other, time| *other != file.serial || *time > began);
        }
        Ok(())
    }
}

fn is_directory(file: OpenFile<'_>) -> bool {
    fstat(file.descriptor).is_ok_and(|status| FileType::from_raw_mode(status.st_mode).is_dir())
}
