//! Errors of the engines.

use super::EngineKind;
use crate::fs::FsError;

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// An earlier call failed. The engine must be reopened.
    #[error("an earlier error has stopped the engine: {first}; restart the node")]
    Poisoned {
        /// Error of that call, since this one may be reported first.
        first: String,
    },
    #[error(transparent)]
    Io(#[from] FsError),
    #[error(
        "the engine's file {file} is damaged: {found}; copy the data from another member: `kv \
         repair --from PEER DIR`"
    )]
    Damaged {
        file: String,
        /// Description of the damage, and its position if that is known.
        found: String,
    },
    #[error(
        "the engine's file {file} has format {format}, but this program reads formats up to {known}; run the version that wrote it"
    )]
    Newer { file: String, format: u64, known: u64 },
    #[error("this program was built without the engine {engine}; build with --features {engine}")]
    NotBuilt { engine: EngineKind },
    /// The engine does its own I/O, and the file system is not a directory of the operating system.
    #[error("the engine {engine} needs a real directory on disk; choose another engine")]
    NeedsDir { engine: EngineKind },
    #[error("redb failed with the file {file}: {source}")]
    Redb { file: String, source: Box<redb::Error> },
    #[cfg(feature = "sled")]
    #[error("sled failed: {0}")]
    Sled(#[from] sled::Error),
    #[cfg(feature = "rocksdb")]
    #[error("rocksdb failed: {0}")]
    Rocksdb(#[from] rocksdb::Error),
}
