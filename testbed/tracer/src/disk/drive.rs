//! The way of data to the disk: a transfer brings pages into the volatile cache of the drive, and
//! the next sync of any file flushes that.
//!
//! A page without a block needs the [journal](super::journal), too. The new size of its file enters
//! the journal when the transfer begins, and the block when it ends (ext4's `delalloc` and
//! `dioread_nolock`). So a commit between the two leaves zeros.

use std::ops::Range;
use std::time::Duration;

use super::cache::Cache;
use super::change::{WHOLE_FILE, overlap, whole_pages};
use super::sync::{SyncKind, Transfer};
use crate::inodes::Serial;

/// Duration of a transfer for which no program waits.
const TRANSFER_TIME: Duration = Duration::from_millis(2);

impl Cache {
    /// Begins to transfer the pages of a range, without waiting.
    pub(crate) fn start_transfer(&mut self, file: Serial, range: &Range<u64>) {
        self.find_stores(file, range);
        self.sequence += 1;
        let transfer = self.begin_transfer(file, range, self.sequence);
        self.transfers.push(transfer);
    }

    /// Ends the transfers that are under way within a range.
    pub(crate) fn wait_for_transfers(&mut self, file: Serial, range: &Range<u64>) {
        let pages = whole_pages(range);
        self.end_transfers(|transfer| {
            transfer.file == file && overlap(&transfer.range, &pages).is_some()
        });
    }

    /// Brings the pages of a range into the drive at once.
    pub(crate) fn send_to_drive(&mut self, file: Serial, range: &Range<u64>) {
        self.sequence += 1;
        self.transfer(file, range, self.sequence);
    }

    /// Notes that a file has replaced older content: it was renamed over another one, or closed
    /// after a truncation to nothing. ext4 then begins to write it (`auto_da_alloc`), if it has
    /// pages for which no space was reserved.
    pub(crate) fn after_replacement(&mut self, file: Serial) {
        if !self.has_journal() || self.config.appends_leave_zeros || self.config.is_hermetic {
            return;
        }

        self.find_stores(file, &WHOLE_FILE);
        let Some(log) = self.logs.get(&file) else { return };
        if log.pages_without_block().any(|page| !self.journal.is_reserved(file, page)) {
            self.start_transfer(file, &WHOLE_FILE);
        }
    }

    /// Makes a whole transfer, as if at a sequence number.
    pub(super) fn transfer(&mut self, file: Serial, range: &Range<u64>, sequence: u64) {
        let transfer = self.begin_transfer(file, range, sequence);
        self.end_transfer(&transfer, sequence);
    }

    fn begin_transfer(&mut self, file: Serial, range: &Range<u64>, sequence: u64) -> Transfer {
        let range = whole_pages(range);
        if self.has_journal()
            && let Some(log) = self.logs.get_mut(&file)
            && let Some(size) = log.size_needed_by(&range, sequence)
        {
            self.memory += log.journal_size(size, sequence);
            self.journal.enter_for(file, SyncKind::Data, sequence, self.now);
        }
        Transfer { file, range, sequence, end: self.now + TRANSFER_TIME }
    }

    pub(super) fn end_transfers(&mut self, has_ended: impl FnMut(&mut Transfer) -> bool) {
        for transfer in Vec::from_iter(self.transfers.extract_if(.., has_ended)) {
            self.sequence += 1;
            self.end_transfer(&transfer, self.sequence);
        }
    }

    fn end_transfer(&mut self, transfer: &Transfer, sequence: u64) {
        let Some(log) = self.logs.get_mut(&transfer.file) else { return };
        if log.send(&transfer.range, transfer.sequence, sequence) {
            let time = transfer.end.min(self.now);
            self.journal.enter_for(transfer.file, SyncKind::Data, sequence, time);
        }
    }

    /// Flushes what has reached the drive up to a sequence number. A flush does not cover what
    /// arrives while it is under way.
    pub(super) fn flush_drive(&mut self, last: u64) {
        let progress = &mut self.journal.progress;
        progress.flushed = progress.flushed.max(last);

        self.logs.retain(|_, log| {
            self.memory -= log.commit_while(|change| progress.covers(change));
            !log.is_empty()
        });
    }
}
