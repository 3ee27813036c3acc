//! A file system over a [`Disk`] that records each operation, so that a test can replay them and
//! crash after any one.

use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::Poll;

use async_trait::async_trait;
use kv::fs::memory::{is_at, names_in};
use kv::fs::{File, FileSystem};
use parking_lot::Mutex;

use super::disk::{Disk, FileId, Operation};

/// Planted bug: an operation that the log might omit. The file system omits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOut {
    /// Sync of a file.
    Sync,
    /// Sync of the names after a file was created.
    SyncOfNewNames,
    /// Sync of the names after a file was removed, before the next one is.
    SyncOfRemovals,
    /// Rewrite of the tail during recovery. Recovery does it since the tail may be in the page
    /// cache only.
    Rewrite,
    /// Truncation of a torn tail.
    Cut,
}

/// File system that records each operation. Clones share the same recording.
#[derive(Clone, Default)]
pub struct Recorder {
    recording: Arc<Mutex<Recording>>,
    dir_lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Recording {
    disk: Disk,
    operations: Vec<Operation>,
    left_out: Option<LeftOut>,
}

impl Recorder {
    /// Starts a recording on a disk, with or without a planted bug.
    pub fn new(disk: Disk, left_out: Option<LeftOut>) -> Self {
        let recording = Recording { disk, operations: Vec::new(), left_out };
        Self { recording: Arc::new(Mutex::new(recording)), dir_lock: Arc::default() }
    }

    /// The operations so far, in order.
    pub fn operations(&self) -> Vec<Operation> {
        self.recording.lock().operations.clone()
    }

    /// Number of operations so far.
    pub fn count(&self) -> usize {
        self.recording.lock().operations.len()
    }

    /// A copy of the disk as it is now.
    pub fn disk(&self) -> Disk {
        self.recording.lock().disk.clone()
    }
}

impl Recording {
    fn perform(&mut self, operation: Operation) {
        if !self.is_left_out(&operation) {
            self.disk.perform(&operation);
            self.operations.push(operation);
        }
    }

    fn is_left_out(&self, operation: &Operation) -> bool {
        let is_removal = matches!(self.operations.last(), Some(Operation::Remove(_)));
        match (self.left_out, operation) {
            (Some(LeftOut::Sync), Operation::Sync(_)) => true,
            (Some(LeftOut::SyncOfNewNames), Operation::SyncNames) => !is_removal,
            (Some(LeftOut::SyncOfRemovals), Operation::SyncNames) => is_removal,
            (Some(LeftOut::Rewrite), Operation::Write { file, position, bytes }) => {
                let content = &self.disk.cached.contents[*file];
                content.get(*position..position + bytes.len()) == Some(bytes)
            }
            (Some(LeftOut::Cut), Operation::SetLen { len, .. }) => *len > 0,
            _ => false,
        }
    }
}

/// Yields once, so that a crash or a check of the reports may happen in between.
async fn give_way() {
    let mut is_ready = false;
    poll_fn(|context| {
        if is_ready {
            return Poll::Ready(());
        }
        is_ready = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[async_trait]
impl FileSystem for Recorder {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut recording = self.recording.lock();
        let file = recording.disk.cached.names.get(name).copied().unwrap_or_else(|| {
            let file = recording.disk.cached.contents.len();
            recording.perform(Operation::Create { name: name.to_owned(), file });
            file
        });
        Ok(Arc::new(Handle { recording: Arc::clone(&self.recording), file }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(names_in(dir, self.recording.lock().disk.cached.names.keys()))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut recording = self.recording.lock();
        let file = recording.disk.cached.names.get(from).copied().ok_or(io::ErrorKind::NotFound)?;
        recording.perform(Operation::Rename { from: from.to_owned(), to: to.to_owned(), file });
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut recording = self.recording.lock();
        let names = recording.disk.cached.names.keys();
        let removed: Vec<_> = names.filter(|file| is_at(file, name)).cloned().collect();
        if removed.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }

        for file in removed {
            recording.perform(Operation::Remove(file));
        }
        Ok(())
    }

    async fn sync_names(&self) -> io::Result<()> {
        give_way().await;
        self.sync_names_now()
    }

    fn sync_names_now(&self) -> io::Result<()> {
        self.recording.lock().perform(Operation::SyncNames);
        Ok(())
    }

    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        let guard = Arc::clone(&self.dir_lock).try_lock_owned();
        Ok(Box::new(guard.map_err(|_| io::ErrorKind::WouldBlock)?))
    }

    fn describe(&self) -> String {
        "a recorded directory".to_owned()
    }

    fn real_dir(&self, _: &str) -> io::Result<PathBuf> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

struct Handle {
    recording: Arc<Mutex<Recording>>,
    file: FileId,
}

#[async_trait]
impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        Ok(self.recording.lock().disk.cached.contents[self.file].len() as u64)
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let recording = self.recording.lock();
        let content = &recording.disk.cached.contents[self.file];
        let from = (position as usize).min(content.len());
        let count = buffer.len().min(content.len() - from);
        buffer[..count].copy_from_slice(&content[from..from + count]);
        Ok(count)
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        if !bytes.is_empty() {
            let write = Operation::Write {
                file: self.file,
                position: position as usize,
                bytes: bytes.into(),
            };
            self.recording.lock().perform(write);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.recording.lock().perform(Operation::SetLen { file: self.file, len: len as usize });
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        give_way().await;
        self.sync_now()
    }

    fn sync_now(&self) -> io::Result<()> {
        self.recording.lock().perform(Operation::Sync(self.file));
        Ok(())
    }
}
