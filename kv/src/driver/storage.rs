//! Checkpoints and log truncation.
//!
//! A checkpoint runs as a job (`jobs.rs`). The driver continues meanwhile, unless the applied data
//! that waits for a checkpoint has reached its memory limit.

use std::sync::Arc;
use std::time::Duration;

use kv_core::{Event, LogEpochs, Offset};
use tokio::time::Instant;

use super::Driver;
use super::jobs::JobResult;
use crate::error::NodeError;
use crate::store::StoreError;

/// Minimum time between two small checkpoints on a disk that is nearly full.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

impl Driver {
    /// Starts the next job, if there is one and no other job runs.
    pub(super) fn start_next_job(&mut self) -> Result<(), NodeError> {
        if self.jobs.is_busy || (self.reads.needs_calm() && !self.store.is_full()) {
            return Ok(());
        }

        // A full memtable holds up writes, so its checkpoint comes before all other jobs.
        let has_started = !self.store.is_full()
            && (self.load_fetched() || self.write_wanted_snapshot() || self.start_reclaim());
        if has_started {
            return Ok(());
        }

        // A checkpoint that does not fit would stop the node. The log keeps its entries meanwhile.
        let is_due = self.store.wants_checkpoint() || self.is_checkpoint_urgent();
        if is_due
            && let Some(room) = self.check_space().after_checkpoint(self.store.unwritten_bytes())
        {
            self.start_checkpoint(room)?;
        }
        Ok(())
    }

    /// Starts a checkpoint, if there is anything to write. `room` is the number of bytes that it
    /// may use beyond its rows.
    fn start_checkpoint(&mut self, room: u64) -> Result<(), NodeError> {
        self.last_checkpoint = Some(Instant::now());
        let versions = self.applied_versions();
        let Some(flush) = self.store.begin_checkpoint(versions) else { return Ok(()) };
        self.events.stored(self.store.applied(), &self.store.view()?);

        let flush = if self.wants_space() { flush.without_more_tombstones() } else { flush };
        let engine = Arc::clone(self.store.engine());
        self.jobs.start(move || {
            let position = flush.within(room).run()?;
            Ok(JobResult::Checkpoint { position, engine_bytes: engine.bytes_on_disk()? })
        });
        Ok(())
    }

    /// Whether the disk needs the space that a checkpoint frees. Each checkpoint takes some space
    /// itself, so their rate is limited.
    fn is_checkpoint_urgent(&self) -> bool {
        let last = self.last_checkpoint;
        let is_worth_it = self.store.unwritten_bytes() >= self.config.store.checkpoint_bytes / 4
            || self.space.is_worth_a_checkpoint()
            || last.is_none_or(|last| last.elapsed() >= CHECKPOINT_INTERVAL);
        self.wants_space() && self.store.has_changes() && is_worth_it
    }

    /// Returns the versions of the log up to the last applied entry.
    fn applied_versions(&self) -> LogEpochs {
        let mut versions = self.replica.log().clone();
        versions.truncate(self.store.applied().version.offset);
        versions
    }

    /// Handles the result of the job that has ended.
    pub(super) async fn on_done(
        &mut self,
        done: Result<JobResult, StoreError>,
    ) -> Result<(), NodeError> {
        self.jobs.is_busy = false;

        match done? {
            JobResult::Checkpoint { position, engine_bytes } => {
                self.engine_bytes = engine_bytes;
                self.reclaims.is_done = false;

                let version = position.names.end();
                self.keep_recent_rows();
                self.store.end_checkpoint(position);
                self.record(Event::Checkpoint(version));

                self.check_space();
                self.trim_log();
                Ok(())
            }
            JobResult::Reclaimed { replacement, engine_bytes } => {
                self.on_reclaimed(replacement, engine_bytes).await
            }
            JobResult::Written(snapshot) => self.offer_written(snapshot),
            JobResult::Loaded(loaded) => self.install(loaded).await,
            JobResult::Refused(error) => self.forget_fetched(&error),
            JobResult::NoSpace => {
                self.postpone_snapshots();
                Ok(())
            }
        }
    }

    /// Removes the log that the engine has durably applied, unless another member needs it. The log
    /// kept for other members is limited by the config.
    pub(super) fn trim_log(&mut self) {
        let durable = self.store.durable().applied().version.offset;
        let held = self.replica.min_matched().unwrap_or(Offset::ZERO);
        let mut upto = durable.min(held.max(self.retained_after(durable)));

        let transfer_timeout = self.config.timing.transfer_timeout;
        if let Some(offered) = &self.snapshots.offered
            && offered.last_asked + transfer_timeout > Instant::now()
        {
            // A follower that installs the snapshot continues with the log after it.
            upto = upto.min(offered.snapshot.at.offset);
        }

        // The target of a move, and a follower that is catching up, still read the log.
        upto = self.copies.needed_from(transfer_timeout).map_or(upto, |copied| upto.min(copied));
        if let Some(matched) = self.catching_up_from().filter(|_| self.space.allows_moves()) {
            upto = upto.min(matched);
        }

        if upto >= self.log.first() {
            self.log.trim(upto);
        }
    }

    /// Returns the lowest offset after which the log fits into the size that is kept for other
    /// members. At most `durable`.
    fn retained_after(&self, durable: Offset) -> Offset {
        let is_writer = self.replica.role_of().is_some();
        let retained_max = self.config.log_retain_bytes.min(self.space.retained_log_max(is_writer));

        // Binary search: the later the offset, the smaller the log after it.
        let mut low = self.log.first().previous().0;
        let mut high = durable.0;
        while low < high {
            let middle = low + (high - low) / 2;
            let bytes = self.log.bytes_from(Offset(middle).next());
            if bytes <= retained_max { high = middle } else { low = middle + 1 }
        }
        Offset(high)
    }
}
