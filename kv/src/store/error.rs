//! Errors of the store.

use kv_core::Offset;

use crate::engine::{EngineError, EngineKind, UnknownEngine};
use crate::fs::FsError;

/// Error of a store. The node must stop. No acknowledged write is lost, since the log has it.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Io(#[from] FsError),
    /// A copy of the store would use up the reserve. Its files are removed, and a node continues.
    #[error("the disk of {dir} has no space for another copy of the data; free some space first")]
    NoSpace { dir: String },
    /// The batch does not follow the last applied entry.
    #[error("a batch starts at offset {starts}, but the store has applied up to {applied}")]
    Gap { starts: Offset, applied: Offset },
    /// The engine holds bytes that this store never wrote.
    #[error(
        "the engine holds {what} that is malformed: its files are damaged or were not written by \
         a node; copy the data from another member: `kv repair --from PEER DIR`"
    )]
    Malformed { what: &'static str },
    /// The directory was written with another engine.
    #[error(
        "{dir} holds engine {held}, not {wanted}; start the node without naming an engine, or \
         migrate the directory: `kv data migrate --to {wanted} {dir}`"
    )]
    OtherEngine { dir: String, held: String, wanted: EngineKind },
    /// Another program, which has further engines, wrote the directory.
    #[error(
        "{dir} has an {why}; run the program that wrote it, or copy the data from another member: \
         `kv repair --from PEER --engine ENGINE {dir}`"
    )]
    UnknownEngine { dir: String, why: UnknownEngine },
    /// A file that the directory must have is missing.
    #[error(
        "{dir} lacks `{file}`: it was removed, or the directory is a partial copy; restore the \
         whole directory from a copy, or copy the data from another member: `kv repair --from \
         PEER {dir}`"
    )]
    Missing { dir: String, file: String },
    /// The file that names the engine is malformed.
    #[error(
        "the file `{file}` in {dir} is unreadable: {why}; restore the directory from a copy, or \
         copy the data from another member: `kv repair --from PEER {dir}`"
    )]
    Pointer { dir: String, file: &'static str, why: serde_json::Error },
    #[error(
        "{dir} has a store of format {format}, which is newer than this program; run the version that wrote it"
    )]
    Newer { dir: String, format: u32 },
    /// A file is damaged, or is not a snapshot.
    #[error("the snapshot {file} is damaged at byte {byte}; the node fetches it again")]
    Snapshot { file: String, byte: u64 },
}
