//! Storage engines: they hold committed data on disk, below the write-ahead log.
//!
//! An engine is an ordered map of bytes and does not know the protocol. The store (`store.rs`)
//! defines the meaning of the bytes, the batches, and the applied position of the log. It collects
//! committed entries in memory and writes them in one batch at each checkpoint. So an engine gets
//! few and large writes, and needs no log of its own.
//!
//! | Kind | Description |
//! |---|---|
//! | `memory` | a sorted map in memory, and a file of its batches that is rewritten when it has grown |
//! | `redb` (default) | a copy-on-write B-tree in one file, over our own [`FileSystem`] |
//! | `sled` | a log-structured tree with its own threads; needs a real directory, and a build with the feature `sled` |
//! | `rocksdb` | a log-structured merge tree; needs a real directory, and a build with the feature `rocksdb` |
//!
//! Another crate can add one: it implements [`Engine`], and defines an [`EngineKind`].
//! `docs/store/plug-in.md` is the guide. [`open`] puts every engine behind the checks of
//! `engine/guard.rs`, which detect damaged content and catch panics.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::fs::{Context as _, FileSystem};

pub(crate) mod changes;
mod error;
mod guard;
mod kind;
mod memory;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
#[cfg(feature = "sled")]
mod sled;

pub use error::EngineError;
pub(crate) use guard::Digest;
use guard::Guard;
pub use guard::catches_panic;
pub use kind::{EngineKind, OpenDirectory, OpenFile, UnknownEngine};

pub use crate::fs::files::UNFINISHED;

/// A durable, ordered map of bytes.
///
/// Contract, asserted for every implementation by `kv_conformance::engine::check`:
/// 1. `write` is atomic and durable: once it has returned `Ok`, the whole batch survives a crash;
///    if a crash or an error interrupts it, all of the batch is there or nothing;
/// 2. `get` and `scan` see every `write` that returned before them; other threads may call them
///    while a `write` runs, and they see all of it or nothing;
/// 3. `scan` returns pairs in the byte order of their keys, and at least one pair if there is one;
/// 4. a reopened engine has the same content as before;
/// 5. `reclaim` does not change the content, even if a crash interrupts it; readers may continue;
/// 6. if its files are damaged while it is open, a read returns the right data, or fails.
///
/// An implementation need not detect damage that its files had when it was opened: [`open`] does.
/// After an error or a panic it gets no further call, and the node stops.
pub trait Engine: Send + Sync {
    /// The value of a key. Many threads may wait for the disk in this call at once.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// The pairs whose keys are in the range, which is not empty, in order: as many as fit into
    /// `bytes_max` bytes, or the first alone if it is larger. [`Page`] collects them. More pairs
    /// may follow the last one; only an empty result marks the end.
    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError>;

    /// Applies all changes durably, or none. Their keys are distinct, and in order. Only one thread
    /// calls it at a time. It blocks until the disk is done.
    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError>;

    /// Disk space of its files in bytes.
    fn bytes_on_disk(&self) -> Result<u64, EngineError>;

    /// Gives the space of removed and replaced values back to the disk, and takes at most
    /// `room_bytes` more meanwhile. It may read all data, and never runs beside a `write`.
    fn reclaim(&self, _room_bytes: u64) -> Result<Reclaimed, EngineError> {
        Ok(Reclaimed::NeedsCopy)
    }

    /// Free space in bytes that an engine of this size needs before it can free space. Most engines
    /// write their live data again before they remove the old files. It must not block.
    fn rewrite_bytes(&self, engine_bytes: u64) -> u64 {
        engine_bytes
    }

    /// Upper estimate of the bytes of old data that a batch copies, beyond
    /// [`rewrite_bytes`](Self::rewrite_bytes). It must not block.
    fn copied_bytes(&self, _engine_bytes: u64, _batch: BatchSize) -> u64 {
        0
    }

    /// Closes an engine that has failed, for one whose `drop` could then block.
    fn abandon(self: Box<Self>) {}
}

/// Size of a batch that an engine will get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchSize {
    /// Number of its changes.
    pub pairs: u64,
    /// Size in bytes of all keys.
    pub key_bytes: u64,
    /// Size in bytes of all keys and values.
    pub bytes: u64,
}

/// Result of [`Engine::reclaim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reclaimed {
    /// The engine has freed what it can.
    InPlace,
    /// Only a copy of the content in a new engine frees space.
    NeedsCopy,
}

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// Change of one key: a new value, or its removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: Bytes,
    /// The new value; `None` removes the key.
    pub value: Option<Bytes>,
}

/// Configuration of an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineConfig {
    /// Size of its read cache in bytes. Default: 64 MiB.
    pub cache_bytes: u64,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self { cache_bytes: 64 * 1024 * 1024 }
    }
}

/// Opens the engine with this name, or creates an empty one. It reads all data, to verify it. The
/// caller must hold the lock of the data directory.
///
/// The result takes any range and any batch, of which the last change of a key counts. No key may
/// begin with two bytes of `0xFF`. After an error, each later call fails.
///
/// # Errors
/// If this build lacks the engine, the engine needs a real directory and has none, or its files are
/// unreadable or damaged.
pub fn open(
    kind: EngineKind,
    config: EngineConfig,
    file_system: &Arc<dyn FileSystem>,
    name: &str,
) -> Result<Arc<dyn Engine>, EngineError> {
    open_with(Digest::Required, kind, config, file_system, name)
}

/// Like [`open`], also for an engine that has no digest yet.
pub(crate) fn open_with(
    digest: Digest,
    kind: EngineKind,
    config: EngineConfig,
    file_system: &Arc<dyn FileSystem>,
    name: &str,
) -> Result<Arc<dyn Engine>, EngineError> {
    let [file, _] = kind.files(name);
    let guard = Guard::open(&file, digest, || kind.open(config, file_system, &file))?;
    Ok(Arc::new(guard))
}

/// Removes the files of an engine durably, even if this build lacks that engine. The engine must
/// not be open.
///
/// # Errors
/// Fails if the file system fails.
pub fn remove(
    kind: EngineKind,
    file_system: &dyn FileSystem,
    name: &str,
) -> Result<(), EngineError> {
    for file in kind.files(name) {
        match file_system.remove(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result.context("remove the engine's files")?,
        }
    }

    file_system.sync_names_now().context("sync the removal of the engine's files")?;
    Ok(())
}

/// Collects the pairs of one scan: at least one, and otherwise at most `bytes_max` bytes.
#[derive(Debug)]
pub struct Page {
    /// The pairs so far.
    pub pairs: Vec<Pair>,
    bytes_left: usize,
}

impl Page {
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { pairs: Vec::new(), bytes_left: bytes_max }
    }

    /// Adds a pair, unless the page is full. Returns whether it did.
    pub fn take(&mut self, key: &[u8], value: &[u8]) -> bool {
        let bytes = key.len() + value.len();
        if bytes > self.bytes_left && !self.pairs.is_empty() {
            return false;
        }

        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        let pair = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        self.pairs.push(pair);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::memory::MemoryFileSystem;

    fn refusal(kind: EngineKind) -> String {
        let dir: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
        let opened = open(kind, EngineConfig::default(), &dir, "data");
        opened.err().unwrap().to_string()
    }

    #[cfg(not(feature = "rocksdb"))]
    #[test]
    fn an_engine_that_this_build_lacks_says_what_to_build_with() {
        let refusal = refusal(EngineKind::ROCKSDB);
        assert!(refusal.contains("build with --features rocksdb"), "{refusal}");
    }

    #[cfg(feature = "sled")]
    #[test]
    fn an_engine_with_files_of_its_own_needs_a_real_dir() {
        let refusal = refusal(EngineKind::SLED);
        assert!(refusal.contains("sled needs a real directory"), "{refusal}");
    }

    #[test]
    fn engine_names_round_trip() {
        for &kind in EngineKind::BUILT_IN {
            assert_eq!(kind.name().parse(), Ok(kind));
        }

        let error = "rocks".parse::<EngineKind>().unwrap_err();
        assert!(error.to_string().contains("the engines are: memory, redb"));
    }
}
