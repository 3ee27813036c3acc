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

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use strum::{Display, EnumString, IntoStaticStr, VariantArray};

use crate::fs::files::{UNFINISHED, exists};
use crate::fs::{Context as _, FileSystem};

pub(crate) mod changes;
mod error;
mod memory;
mod poison;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
#[cfg(feature = "sled")]
mod sled;

pub use error::EngineError;

/// A durable, ordered map of bytes.
///
/// Contract, asserted for every implementation by `kv_conformance::engine::check`:
/// 1. `write` is atomic and durable: once it has returned `Ok`, the whole batch survives a crash;
///    if a crash interrupts it, all of the batch is there or nothing; within a batch, the last
///    change of a key counts;
/// 2. `get` and `scan` see every `write` that returned before them; other threads may call them
///    while a `write` runs, and they see all of it or nothing;
/// 3. `scan` returns pairs in the byte order of their keys, and at least one pair if there is one;
///    an empty or reversed range has none;
/// 4. after any `Err` the engine is poisoned: each later call fails until the engine is reopened;
/// 5. a reopened engine has the same content as before;
/// 6. `reclaim` does not change the content, even if a crash interrupts it; readers may continue.
pub trait Engine: Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    /// The pairs whose keys are in the range, in order: as many as fit into `bytes_max` bytes, or
    /// the first alone if it is larger. More pairs may follow the last one; only an empty result
    /// marks the end.
    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError>;
    /// Applies all changes durably, or none. Only one thread may call it at a time. It blocks until
    /// the disk is done.
    ///
    /// # Errors
    /// If the disk or the library fails. The engine is poisoned then.
    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError>;
    /// Gives the space of removed and replaced values back to the disk, and takes at most
    /// `room_bytes` more meanwhile. It may read all data, and must not run beside a `write`.
    ///
    /// # Errors
    /// If the disk or the library fails. The engine is poisoned then.
    fn reclaim(&self, room_bytes: u64) -> Result<Reclaimed, EngineError>;
    /// Disk space of its files in bytes.
    fn bytes_on_disk(&self) -> Result<u64, EngineError>;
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

/// An implementation of [`Engine`].
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Display,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "lowercase")]
#[strum(parse_err_ty = UnknownEngine, parse_err_fn = UnknownEngine::new)]
pub enum EngineKind {
    /// A sorted map in memory, with its batches in a file.
    Memory,
    /// A copy-on-write B-tree. The default.
    #[default]
    Redb,
    /// A log-structured tree; only in a build with the feature `sled`.
    Sled,
    /// A log-structured merge tree; only in a build with the feature `rocksdb`.
    Rocksdb,
}

impl EngineKind {
    /// All kinds, including those that this build lacks.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The name, as in a config file.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Free space in bytes that an engine of this size needs before it can free space: most engines
    /// write their live data again before they remove the old files.
    pub(crate) fn rewrite_bytes(self, engine_bytes: u64) -> u64 {
        /// RocksDB merges at most about 25 files of 64 MiB at a time.
        const COMPACTION_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;

        match self {
            Self::Redb => 0,
            Self::Memory | Self::Sled => engine_bytes,
            Self::Rocksdb => engine_bytes.min(COMPACTION_BYTES_MAX),
        }
    }
}

/// Parse error: unknown name of an engine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown engine \"{0}\"; the engines are: memory, redb, sled, rocksdb")]
pub struct UnknownEngine(String);

impl UnknownEngine {
    fn new(name: &str) -> Self {
        Self(name.to_owned())
    }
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

/// Opens the engine with this name, or creates an empty one. The caller must hold the lock of the
/// data directory.
///
/// # Errors
/// If this build lacks the engine, the engine needs a real directory and has none, or its files
/// cannot be read.
pub fn open(
    kind: EngineKind,
    config: EngineConfig,
    file_system: &Arc<dyn FileSystem>,
    name: &str,
) -> Result<Arc<dyn Engine>, EngineError> {
    let file = file_name(kind, name);
    Ok(match kind {
        EngineKind::Memory => Arc::new(memory::MemoryEngine::open(file_system, &file)?),
        EngineKind::Redb => Arc::new(redb::RedbEngine::open(config, file_system, &file)?),
        #[cfg(feature = "sled")]
        EngineKind::Sled => {
            let dir = real_dir(kind, file_system.as_ref(), &file)?;
            Arc::new(sled::SledEngine::open(config, &dir)?)
        }
        #[cfg(feature = "rocksdb")]
        EngineKind::Rocksdb => {
            let dir = real_dir(kind, file_system.as_ref(), &file)?;
            Arc::new(rocksdb::RocksdbEngine::open(config, &dir, file_system.disk_space())?)
        }
        #[cfg(not(feature = "sled"))]
        EngineKind::Sled => return Err(EngineError::NotBuilt { engine: kind }),
        #[cfg(not(feature = "rocksdb"))]
        EngineKind::Rocksdb => return Err(EngineError::NotBuilt { engine: kind }),
    })
}

/// The files and directories of the engine with this name. Some of them may be missing.
#[must_use]
pub fn files(kind: EngineKind, name: &str) -> [String; 2] {
    let file = file_name(kind, name);
    let unfinished = format!("{file}{UNFINISHED}");
    [file, unfinished]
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
    for file in files(kind, name) {
        match file_system.remove(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result.context("remove the engine's files")?,
        }
    }

    file_system.sync_names_now().context("sync the removal of the engine's files")?;
    Ok(())
}

/// Whether there is an engine with this name. [`open`] would create a missing one.
///
/// # Errors
/// Fails if the file system fails.
pub fn is_there(
    kind: EngineKind,
    file_system: &dyn FileSystem,
    name: &str,
) -> Result<bool, EngineError> {
    let file = file_name(kind, name);
    // The directory of a library may exist without a database in it.
    let file = match kind {
        EngineKind::Memory | EngineKind::Redb => file,
        EngineKind::Sled => format!("{file}/db"),
        EngineKind::Rocksdb => format!("{file}/CURRENT"),
    };
    Ok(exists(file_system, &file).context("find the engine's files")?)
}

fn file_name(kind: EngineKind, name: &str) -> String {
    format!("{name}.{kind}")
}

/// Durably creates the directory of an engine that opens its own files.
#[cfg(any(feature = "sled", feature = "rocksdb"))]
fn real_dir(
    kind: EngineKind,
    file_system: &dyn FileSystem,
    file: &str,
) -> Result<std::path::PathBuf, EngineError> {
    let dir = match file_system.real_dir(file) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            return Err(EngineError::NeedsDir { engine: kind });
        }
        dir => dir.context("create the engine's directory")?,
    };

    file_system.sync_names_now().context("sync the parent of the engine's directory")?;
    Ok(dir)
}

/// Collects the pairs of one scan: at least one, and otherwise at most `bytes_max` bytes.
struct Page {
    pairs: Vec<Pair>,
    bytes_left: usize,
}

impl Page {
    fn new(bytes_max: usize) -> Self {
        Self { pairs: Vec::new(), bytes_left: bytes_max }
    }

    /// Adds a pair, unless the page is full. Returns whether it did.
    fn take(&mut self, key: &[u8], value: &[u8]) -> bool {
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
        let refusal = refusal(EngineKind::Rocksdb);
        assert!(refusal.contains("build with --features rocksdb"), "{refusal}");
    }

    #[cfg(feature = "sled")]
    #[test]
    fn an_engine_with_files_of_its_own_needs_a_real_dir() {
        let refusal = refusal(EngineKind::Sled);
        assert!(refusal.contains("sled needs a real directory"), "{refusal}");
    }

    #[test]
    fn engine_names_round_trip() {
        for &kind in EngineKind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
        }

        let error = "rocks".parse::<EngineKind>().unwrap_err();
        assert!(error.to_string().contains("the engines are: memory, redb"));
    }
}
