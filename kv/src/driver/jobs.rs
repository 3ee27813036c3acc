//! Background work on the engine's disk.
//!
//! Writes to that disk are slow, so each runs as a *job* on a separate thread, one at a time: a
//! checkpoint, a snapshot to offer, the loading of a fetched snapshot, or the freeing of space.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::blocking::blocking;
use crate::data_dir::DirLock;
use crate::fs::FileSystem;
use crate::store::{Position, Replacement, StoreError, snapshot};

/// Result of a job.
pub(crate) enum JobResult {
    /// A checkpoint is durable. `engine_bytes` is the size of the engine's files after it.
    Checkpoint { position: Position, engine_bytes: u64 },
    /// The engine has freed space, or a smaller one is ready. `engine_bytes` is the size that
    /// remains.
    Reclaimed { replacement: Option<Replacement>, engine_bytes: u64 },
    /// A snapshot is ready to be offered.
    Written(snapshot::Snapshot),
    /// A snapshot is loaded, next to the engine that serves requests.
    Loaded(LoadedSnapshot),
    /// The fetched file is not a valid snapshot.
    Refused(StoreError),
    /// The disk has no space to write or to load a snapshot.
    NoSpace,
}

/// A snapshot that was loaded into a separate engine.
pub(crate) struct LoadedSnapshot {
    pub(crate) snapshot: snapshot::Snapshot,
    pub(crate) engine: snapshot::Loaded,
}

/// The running job, and the resources that jobs need.
pub(super) struct Jobs {
    pub(super) file_system: Arc<dyn FileSystem>,
    pub(super) dir_lock: Arc<DirLock>,
    done: mpsc::UnboundedSender<Result<JobResult, StoreError>>,
    pub(super) is_busy: bool,
}

impl Jobs {
    pub(super) fn new(
        file_system: Arc<dyn FileSystem>,
        dir_lock: Arc<DirLock>,
        done: mpsc::UnboundedSender<Result<JobResult, StoreError>>,
    ) -> Self {
        Self { file_system, dir_lock, done, is_busy: false }
    }

    /// Starts a job. No other job may be running.
    pub(super) fn start(
        &mut self,
        job: impl FnOnce() -> Result<JobResult, StoreError> + Send + 'static,
    ) {
        assert!(!self.is_busy, "one job at a time");
        self.is_busy = true;

        let done = self.done.clone();
        let dir_lock = Arc::clone(&self.dir_lock);
        let file_system = Arc::clone(&self.file_system);
        tokio::spawn(async move {
            file_system.spend_job_time().await;
            let (result, _) = on_disk(&file_system, dir_lock, job).await;
            file_system.spend_job_time().await;

            let _ = done.send(result); // The driver may have ended.
        });
    }
}

/// Runs work on another thread, and measures it. The data directory stays locked meanwhile, even if
/// the node ends.
pub(super) async fn on_disk<T: Send + 'static>(
    file_system: &Arc<dyn FileSystem>,
    dir_lock: Arc<DirLock>,
    work: impl FnOnce() -> T + Send + 'static,
) -> (T, Duration) {
    let file_system = Arc::clone(file_system);
    let (result, took, simulated) = blocking(move || {
        let started = Instant::now();
        let result = work();
        drop(dir_lock);
        (result, started.elapsed(), file_system.take_read_time())
    })
    .await;

    if !simulated.is_zero() {
        tokio::time::sleep(simulated).await;
    }
    (result, took + simulated)
}
