//! Decides when the engine gives the space of deleted values back to the disk.
//!
//! That job reads all data, and checkpoints wait for it. So it runs only when the disk is nearly
//! full, and after that for as long as the data keeps shrinking.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Driver;
use super::jobs::JobResult;
use crate::error::NodeError;
use crate::store::Replacement;

/// The pause after a job is this many times its duration, and at least [`PAUSE_MIN`].
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The state of the jobs that free space.
#[derive(Default)]
pub(super) struct Reclaims {
    running: Option<ReclaimJob>,
    /// Whether the engine is unchanged since the last job.
    pub(super) is_done: bool,
    pause_until: Option<Instant>,
    /// Size in bytes of the engine after the last job.
    left_bytes: Option<u64>,
    /// Whether the last job left less than the one before, so that clients are probably deleting.
    is_shrinking: bool,
}

struct ReclaimJob {
    since: Instant,
    /// Free bytes of the disk at that time.
    free: u64,
}

impl Reclaims {
    /// The space that the running job uses temporarily, if the disk has `free` bytes left.
    pub(super) fn taken_bytes(&self, free: u64) -> u64 {
        self.running.as_ref().map_or(0, |running| running.free.saturating_sub(free))
    }
}

impl Driver {
    /// Whether the disk is nearly full, or clients are still deleting after it was.
    pub(super) fn wants_space(&self) -> bool {
        !self.space.allows_moves() || self.reclaims.is_shrinking
    }

    /// Starts to free space, if that is due. Returns whether it did.
    pub(super) fn start_reclaim(&mut self) -> bool {
        let is_wanted = self.space.stays_low() || self.reclaims.is_shrinking;
        let is_paused = self.reclaims.pause_until.is_some_and(|until| Instant::now() < until);
        let is_urgent = self.space.is_critical() || self.falls_behind();
        if self.reclaims.is_done || !is_wanted || (is_paused && !is_urgent) {
            return false;
        }

        let file_system = Arc::clone(&self.jobs.file_system);
        let Some(disk) = file_system.disk_space() else {
            self.reclaims.is_shrinking = false;
            return false;
        };
        self.reclaims.running = Some(ReclaimJob { since: Instant::now(), free: disk.free });

        let reserve = self.space.kept_by_reclaim();
        let reclaim = self.store.begin_reclaim();
        self.jobs.start(move || {
            let (replacement, engine_bytes) = reclaim.run(&file_system, reserve)?;
            Ok(JobResult::Reclaimed { replacement, engine_bytes })
        });
        true
    }

    /// Switches to the smaller engine, if the job has made one, and pauses before the next job.
    pub(super) async fn on_reclaimed(
        &mut self,
        replacement: Option<Replacement>,
        engine_bytes: u64,
    ) -> Result<(), NodeError> {
        if let Some(replacement) = replacement {
            self.store.replace_engine(&self.jobs.file_system, replacement).await?;
        }

        let took = self.reclaims.running.take().expect("the job was started").since.elapsed();
        self.reclaims = Reclaims {
            running: None,
            is_done: true,
            pause_until: Some(Instant::now() + PAUSE_MIN.max(PAUSE_FACTOR * took)),
            left_bytes: Some(engine_bytes),
            is_shrinking: engine_bytes < self.reclaims.left_bytes.unwrap_or(self.engine_bytes),
        };

        self.engine_bytes = engine_bytes;
        self.check_space();
        Ok(())
    }
}
