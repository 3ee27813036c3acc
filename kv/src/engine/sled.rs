//! sled: a log-structured tree with its own threads, in its own directory.
//!
//! A batch of sled is atomic on disk, but blocks all readers, and a large one does so for seconds.
//! So a large batch is first saved in a file of ours, and then applied in pieces. After a crash it
//! is applied again. Readers see the whole batch from the start, as a layer above the tree.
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
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::RwLock;
use sled::{Batch, Config, Db};

use super::{BatchSize, Change, Engine, EngineConfig, EngineError, Page, Pair, Reclaimed, changes};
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
/// Segments that are filled to close an earlier one. sled closes a segment when the header of a
/// later one says that it is durable, and its garbage collector has advanced twice since then.
const PADDING_SEGMENTS: usize = 6;

/// Names in sled's directory. A blob is named after its position in the log, and never changes.
const LOG: &str = "db";
const CONFIG: &str = "conf";
const BLOBS: &str = "blobs";
/// The batch that is being applied in pieces, with its checksum, and its name until it is durable.
const SAVED: &str = "batch";
const SAVING: &str = "batch.new";

/// Size in bytes from which a piece of a batch is complete.
const PIECE_BYTES: usize = 256 * 1024;

struct SledEngine {
    database: Db,
    /// The batch that is being applied, in the order of its keys. Readers hold the lock.
    pending: RwLock<Arc<[Change]>>,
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
        pending: RwLock::default(),
        dir: dir.to_owned(),
        synced_blobs: AtomicU64::new(0),
    };

    // After a kill, sled may have recovered a batch that is not durable yet.
    engine.make_durable()?;
    sync(&dir.join(CONFIG)).and_then(|()| sync(dir))?;

    if let Some(batch) = engine.saved_batch()? {
        engine.apply(&pieces(&batch))?;
    }
    Ok(Box::new(engine))
}

impl From<sled::Error> for EngineError {
    fn from(error: sled::Error) -> Self {
        Self::library(error)
    }
}

impl SledEngine {
    /// Makes a batch durable outside of the tree.
    fn save_batch(&self, batch: &[Change]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for Change { key, value } in batch {
            changes::encode(key, value.as_ref(), &mut bytes);
        }
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());

        fs::write(self.dir.join(SAVING), bytes)?;
        sync(&self.dir.join(SAVING))?;
        fs::rename(self.dir.join(SAVING), self.dir.join(SAVED))?;
        sync(&self.dir)
    }

    /// The batch that a crash has interrupted, if there is one.
    fn saved_batch(&self) -> Result<Option<Vec<Change>>, EngineError> {
        let _ = fs::remove_file(self.dir.join(SAVING)); // It is there only after a crash.
        let bytes = match fs::read(self.dir.join(SAVED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => Bytes::from(bytes?),
        };

        let intact = bytes.split_last_chunk().and_then(|(content, checksum)| {
            let is_intact = crc32fast::hash(content) == u32::from_le_bytes(*checksum);
            changes::decode(bytes.slice_ref(content)).filter(|_| is_intact)
        });
        intact.map(Some).ok_or_else(|| EngineError::damaged(SAVED, "its checksum is wrong"))
    }

    /// Changes the tree durably, and removes the saved batch if there were several pieces.
    fn apply(&self, pieces: &[&[Change]]) -> Result<(), EngineError> {
        for piece in pieces {
            let mut batch = Batch::default();
            for Change { key, value } in *piece {
                match value {
                    Some(value) => batch.insert(&key[..], &value[..]),
                    None => batch.remove(&key[..]),
                }
            }
            self.database.apply_batch(batch)?;
        }

        let blobs_before = self.synced_blobs.load(Ordering::Relaxed);
        self.make_durable()?;

        // If this file came back, it would undo later batches.
        if pieces.len() > 1 {
            fs::remove_file(self.dir.join(SAVED))?;
            sync(&self.dir)?;
        }

        if self.synced_blobs.load(Ordering::Relaxed) > blobs_before {
            self.release_blobs()?;
        }
        Ok(())
    }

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

        for _ in 0..PADDING_SEGMENTS {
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

/// Splits a batch into pieces of about [`PIECE_BYTES`].
fn pieces(batch: &[Change]) -> Vec<&[Change]> {
    let mut bytes = 0;
    let ends_piece = |change: &Change| {
        bytes += changes::encoded_len(&change.key, change.value.as_ref());
        let is_full = bytes >= PIECE_BYTES;
        if is_full {
            bytes = 0;
        }
        is_full
    };
    batch.split_inclusive(ends_piece).collect()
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
        let pending = self.pending.read();
        if let Ok(index) = pending.binary_search_by(|change| change.key[..].cmp(key)) {
            return Ok(pending[index].value.clone());
        }

        let value = self.database.get(key)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        let pending = self.pending.read();
        let position = |key: &[u8]| pending.partition_point(|change| change.key < key);
        let mut newer = pending[position(keys.start)..position(keys.end)].iter().peekable();

        let mut page = Page::new(bytes_max);
        let mut take = |key: &[u8], value: Option<&[u8]>| value.is_none_or(|it| page.take(key, it));

        // Both are sorted, so one pass merges them.
        for pair in self.database.range(keys) {
            let (key, value) = pair?;
            let mut is_replaced = false;
            while let Some(change) = newer.next_if(|change| change.key <= key[..]) {
                is_replaced = change.key == key[..];
                if !take(&change.key, change.value.as_deref()) {
                    return Ok(page.pairs);
                }
            }
            if !is_replaced && !take(&key, Some(&value)) {
                return Ok(page.pairs);
            }
        }

        newer.all(|change| take(&change.key, change.value.as_deref()));
        Ok(page.pairs)
    }

    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError> {
        let batch = Arc::<[Change]>::from(changes);
        let pieces = pieces(&batch);
        if pieces.len() > 1 {
            self.save_batch(&batch)?;
        }

        *self.pending.write() = Arc::clone(&batch);
        self.apply(&pieces)?;
        *self.pending.write() = Arc::default();
        Ok(())
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.database.size_on_disk()?)
    }

    /// Any thread that was inside sled during the last write may have kept its replaced blobs. They
    /// can take the space that the copy needs, and a full disk has no next write to remove them.
    fn reclaim(&self, room_bytes: u64) -> Result<Reclaimed, EngineError> {
        let has_blobs = self.synced_blobs.load(Ordering::Relaxed) > 0;
        if has_blobs && room_bytes >= (PADDING_SEGMENTS * SEGMENT_BYTES) as u64 {
            self.release_blobs()?;
        }
        Ok(Reclaimed::NeedsCopy)
    }

    /// sled copies a page when it merges its changes and when it splits it, and frees the copies
    /// only after the batch. The batch itself is saved, too. In a large engine all that fits into
    /// `rewrite_bytes`.
    fn copied_bytes(&self, engine_bytes: u64, batch: BatchSize) -> u64 {
        (3 * batch.bytes).saturating_sub(engine_bytes)
    }

    fn abandon(self: Box<Self>) {
        thread::spawn(move || drop(self));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: replaced blobs took the space for a copy, and the disk stayed full.
    #[test]
    fn reclaim_removes_the_blobs_that_a_busy_thread_has_kept() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), None, EngineConfig::default()).unwrap();
        let change = |round| Change { key: "key".into(), value: Some(vec![round; 100_000].into()) };

        // This is what a thread holds while it is inside sled.
        let busy = crossbeam_epoch::pin();
        for round in 0..30 {
            engine.write(vec![change(round)]).unwrap();
        }
        drop(busy);

        // The threads of other tests can hold back the same collector for a moment.
        let blobs = || fs::read_dir(dir.path().join(BLOBS)).unwrap().count();
        let kept = blobs();
        let is_freed = |_| engine.reclaim(u64::MAX).is_ok() && blobs() < kept / 2;
        assert!((0..100).any(is_freed), "{} of {kept} blobs are left", blobs());
    }
}
