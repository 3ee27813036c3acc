//! sled: a log-structured tree with its own threads, in its own directory.
//!
//! A batch of sled is atomic on disk. It is not atomic for readers: a scan reads pair by pair, and
//! may see only the later part of a batch. So our own lock covers both operations. The flush runs
//! outside of the lock.
//!
//! The flush of sled 0.34 does not survive a power loss. It never syncs the files of large pages,
//! its blobs, and on Linux it writes its log with `sync_file_range`, which flushes neither metadata
//! nor the cache of the drive. So this engine syncs sled's files itself.
//!
//! After a disk error, closing sled may block permanently on data that it could not write. So a
//! separate thread closes an engine that has failed.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::RwLock;
use sled::{Batch, Config, Db};

use super::{Change, Engine, EngineConfig, EngineError, Page, Pair};
use crate::fs::DiskSpace;

/// Timeout for the end of an earlier instance's threads.
const CLOSING_MAX: Duration = Duration::from_secs(5);
/// Size in bytes of the segments that sled writes and frees. A segment is freed at the earliest
/// when half of it is stale, so small segments waste less space. With sled's default of 512 KiB,
/// half a million random overwrites took 1.5 to 1.9 times as much disk space (values of 1000 to 100
/// bytes).
const SEGMENT_BYTES: usize = 64 * 1024;

/// A tree with one value that is never read, and too small for a blob.
const PADDING_TREE: &str = "padding";
const PADDING_BYTES: usize = SEGMENT_BYTES / 8;

/// Names in sled's directory. A blob is named after its position in the log, and never changes.
const LOG: &str = "db";
const CONFIG: &str = "conf";
const BLOBS: &str = "blobs";

struct SledEngine {
    database: Db,
    /// Held by readers, and by the writer while it changes the tree.
    batch: RwLock<()>,
    dir: PathBuf,
    /// The blobs before this position are durable.
    synced_blobs: AtomicU64,
}

pub(super) fn open(
    dir: &Path,
    _: Option<DiskSpace>,
    config: EngineConfig,
) -> Result<Box<dyn Engine>, EngineError> {
    let sled_config = Config::new()
        .path(dir)
        .cache_capacity(config.cache_bytes)
        .segment_size(SEGMENT_BYTES)
        // Each write flushes explicitly.
        .flush_every_ms(None);

    let engine = SledEngine {
        database: open_when_closed(&sled_config)?,
        batch: RwLock::new(()),
        dir: dir.to_owned(),
        synced_blobs: AtomicU64::new(0),
    };

    // After a kill, sled may have recovered a batch that is not durable yet.
    engine.make_durable()?;
    sync(&dir.join(CONFIG)).and_then(|()| sync(dir))?;
    Ok(Box::new(engine))
}

impl From<sled::Error> for EngineError {
    fn from(error: sled::Error) -> Self {
        Self::library(error)
    }
}

impl SledEngine {
    /// Syncs the blobs, flushes, and syncs the log. The blobs go first: the flush completes the
    /// batch that refers to them, and removes the blobs that they replace.
    fn make_durable(&self) -> Result<(), sled::Error> {
        self.sync_new_blobs()?;
        self.database.flush()?;
        Ok(sync(&self.dir.join(LOG))?)
    }

    /// Fills the current segment of the log. sled removes a replaced blob only after that, and one
    /// segment can refer to thousands of them.
    fn release_blobs(&self) -> Result<(), sled::Error> {
        let padding = self.database.open_tree(PADDING_TREE)?;

        // A segment is closed when the header of a later one says that it is durable.
        for _ in 0..3 {
            for round in 0..SEGMENT_BYTES / PADDING_BYTES {
                // sled skips a write that changes nothing.
                padding.insert([0], vec![round as u8; PADDING_BYTES])?;
            }
            self.make_durable()?;
        }
        Ok(())
    }

    fn sync_new_blobs(&self) -> io::Result<()> {
        let blobs = self.dir.join(BLOBS);
        let start = self.synced_blobs.load(Ordering::Relaxed);
        let mut end = start;

        for blob in fs::read_dir(&blobs)? {
            let name = blob?.file_name();
            let position = name.to_str().and_then(|name| name.parse::<u64>().ok());
            let Some(position) = position.filter(|position| *position >= start) else { continue };

            match sync(&blobs.join(name)) {
                // A thread of sled has removed it meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                synced => synced?,
            }
            end = end.max(position + 1);
        }

        if end > start {
            sync(&blobs)?;
            self.synced_blobs.store(end, Ordering::Relaxed);
        }
        Ok(())
    }
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Opens the database. If this process has just closed it, sled's threads may still hold the file's
/// lock; then this function retries. No other process can hold it, since the data directory is
/// locked.
#[allow(
    clippy::disallowed_methods,
    reason = "sled has threads of its own: it is not for the simulator"
)]
fn open_when_closed(config: &Config) -> Result<Db, sled::Error> {
    let started = Instant::now();
    loop {
        match config.open() {
            // sled has no error code for this, only a message.
            Err(sled::Error::Io(error))
                if error.to_string().contains("could not acquire lock")
                    && started.elapsed() < CLOSING_MAX =>
            {
                std::thread::sleep(Duration::from_millis(10));
            }
            opened => return opened,
        }
    }
}

impl Engine for SledEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.database.get(key)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        let _batch = self.batch.read();
        let mut page = Page::new(bytes_max);
        for pair in self.database.range(keys) {
            let (key, value) = pair?;
            if !page.take(&key, &value) {
                break;
            }
        }
        Ok(page.pairs)
    }

    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        for Change { key, value } in changes {
            match value {
                Some(value) => batch.insert(&key[..], &value[..]),
                None => batch.remove(&key[..]),
            }
        }

        let exclusive = self.batch.write();
        self.database.apply_batch(batch)?;
        drop(exclusive);

        let blobs_before = self.synced_blobs.load(Ordering::Relaxed);
        self.make_durable()?;
        if self.synced_blobs.load(Ordering::Relaxed) > blobs_before {
            self.release_blobs()?;
        }
        Ok(())
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.database.size_on_disk()?)
    }

    /// sled copies a page when it merges its changes and when it splits it, and frees the copies
    /// only after the batch. In a large engine they fit into `rewrite_bytes`.
    fn copied_bytes(&self, engine_bytes: u64, _: u64, batch_bytes: u64) -> u64 {
        (2 * batch_bytes).saturating_sub(engine_bytes)
    }

    fn abandon(self: Box<Self>) {
        thread::spawn(move || drop(self));
    }
}
