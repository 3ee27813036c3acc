//! Interface to the file system: one data directory that belongs to one node.
//!
//! Writes are buffered in the page cache, and only [`File::sync`] makes them durable. After a
//! failed write or sync a file must not be used again. The kernel may have dropped the dirty pages
//! (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020), so a successful
//! retry proves nothing.
//!
//! A file's name is `name` or `directory/name`; there are no deeper levels. A directory is created
//! with its first file.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

pub(crate) mod files;
pub mod memory;
pub mod os;

/// A failed operation of the file system.
#[derive(Debug, thiserror::Error)]
#[error("cannot {doing}: {source}")]
pub struct FsError {
    /// Description of the operation, such as "sync the log".
    pub doing: &'static str,
    /// Its error, with the path of the file.
    pub source: io::Error,
}

/// Adds the operation that failed to an error.
pub(crate) trait Context<T> {
    fn context(self, doing: &'static str) -> Result<T, FsError>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, doing: &'static str) -> Result<T, FsError> {
        self.map_err(|source| FsError { doing, source })
    }
}

/// The error for a file or directory that no restart would find.
pub(crate) fn vanished() -> io::Error {
    let why = "it was deleted or moved while the node was running; put it back, or start the node \
               again, which then repairs itself or names the repair";
    io::Error::new(io::ErrorKind::NotFound, why)
}

/// The data directory of one node.
///
/// Contract, asserted for every implementation by `kv_conformance::fs::check`:
/// 1. `open` creates a missing file, empty, and its directory;
/// 2. `list` returns the sorted names in a directory: files and directories for the data directory
///    itself (`""`), and nothing for a missing directory;
/// 3. `rename` atomically replaces an existing target;
/// 4. changes of names by `open`, `rename` and `remove` survive a crash once `sync_names` or
///    `sync_names_now` has returned;
/// 5. `lock` fails with [`io::ErrorKind::WouldBlock`] while another holder has the directory's
///    lock.
#[async_trait]
pub trait FileSystem: Send + Sync {
    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// The sorted names in a directory.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file, or a directory with its content.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the names durable by syncing the directories.
    async fn sync_names(&self) -> io::Result<()>;
    /// Like [`sync_names`](Self::sync_names), but blocks the calling thread.
    fn sync_names_now(&self) -> io::Result<()>;
    /// Locks the directory until the returned guard is dropped.
    fn lock(&self) -> io::Result<Box<dyn Send + Sync>>;
    /// Takes the time of a job on this disk, such as a checkpoint. Only a simulated disk needs it:
    /// there, the work itself takes no time.
    async fn spend_job_time(&self) {}
    /// The time for which reads of the engine would have blocked their thread since the last call.
    /// The caller waits for that long. Only a simulated disk has any.
    fn take_read_time(&self) -> Duration {
        Duration::ZERO
    }
    /// Id that distinguishes this directory from every copy of it until the machine restarts.
    /// `None` if there is no such id.
    fn instance(&self) -> Option<String> {
        None
    }
    /// The space on the disk, if it is known.
    fn disk_space(&self) -> Option<DiskSpace> {
        None
    }
    /// Removes the access of other users. Returns whether they had any.
    fn make_private(&self) -> io::Result<bool> {
        Ok(false)
    }
    /// The location of the directory, for error messages.
    fn describe(&self) -> String;
    /// The path of a subdirectory, for a library that does its own I/O. Creates it if it is
    /// missing. Fails with [`io::ErrorKind::Unsupported`] if there is no real directory.
    fn real_dir(&self, name: &str) -> io::Result<PathBuf>;
}

/// The space on a disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Space that this process can still use.
    pub free: u64,
    pub total: u64,
}

impl DiskSpace {
    /// Whether the disk is nearly full.
    #[must_use]
    pub fn is_low(self) -> bool {
        const LOW_BYTES: u64 = 256 * 1024 * 1024;
        self.free < LOW_BYTES.min(self.total / 4)
    }
}

/// One open file.
///
/// Contract, asserted for every implementation by `kv_conformance::fs::check`:
/// 1. `read_at` sees every `write_at` and `set_len` that returned before it; it returns fewer bytes
///    than requested only at the end of the file;
/// 2. once `sync` or `sync_now` has returned `Ok`, all earlier writes survive a crash;
/// 3. without a sync, a crash may lose any part of the writes and tear the last one;
/// 4. `discard` changes neither the length nor any byte outside of its range.
#[async_trait]
pub trait File: Send + Sync {
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Reads from `position` into `buffer`. Returns the number of bytes read.
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `bytes` at `position`, and extends the file if needed.
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()>;
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Gives the space of a range within the file back to the disk. Its content is undefined
    /// afterwards. Fails with [`io::ErrorKind::Unsupported`] if files cannot have holes.
    ///
    /// A disk that only counts the lengths of files overwrites the range, as a hole would.
    fn discard(&self, range: Range<u64>) -> io::Result<()> {
        self.write_at(range.start, &vec![0; (range.end - range.start) as usize])
    }
    /// Makes all earlier writes durable. It may fail if the file no longer has the name by which it
    /// was opened.
    async fn sync(&self) -> io::Result<()>;
    /// Like [`sync`](Self::sync), but blocks the calling thread. The file may have been renamed
    /// within its directory.
    fn sync_now(&self) -> io::Result<()>;
}
