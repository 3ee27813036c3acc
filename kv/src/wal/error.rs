//! Errors of the log.

use kv_core::Offset;

use super::record::Refusal;
use crate::fs::FsError;

/// Error that makes the log unusable.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The file system failed. The node must stop; the log may be reopened.
    #[error(transparent)]
    Io(#[from] FsError),
    /// Bytes that had been synced are damaged.
    #[error(
        "{file} is damaged at byte {byte}, in a part that had been synced: {why}. Entries that \
         other members rely on may be lost; copy them from another member: `kv repair --from PEER \
         DIR`"
    )]
    Damaged {
        file: String,
        /// Start of the first invalid record.
        byte: u64,
        why: Refusal,
    },
    #[error(
        "{file} is damaged at byte 0: it does not begin with the header of a log file; copy the \
         log from another member: `kv repair --from PEER DIR`"
    )]
    Header { file: String },
    /// Another version of this program wrote the file.
    #[error(
        "{file} has format {version}, which this program cannot read; run the version that wrote it"
    )]
    Version { file: String, version: u8 },
    /// A file between two others is missing.
    #[error(
        "{file} is missing, and the log cannot be read without it; restore the whole directory \
         from a copy, or copy the log from another member: `kv repair --from PEER DIR`"
    )]
    Missing { file: String },
    /// The log has dropped entries that the engine does not hold.
    #[error(
        "the entries {} to {} are missing: the engine ends before them, and the log begins after \
         them; restore the whole directory from a copy, or copy them from another member: `kv \
         repair --from PEER DIR`", .from.0, .upto.0
    )]
    MissingEntries { from: Offset, upto: Offset },
    #[error(
        "{dir} has no log in `wal/`; check the path, restore the whole data directory, or copy the \
         data from another member: `kv repair --from PEER {dir}`"
    )]
    NoLog { dir: String },
    #[error(
        "{file} is not a log file of this version; move it away, or run the version that wrote it"
    )]
    UnknownFile { file: String },
}
