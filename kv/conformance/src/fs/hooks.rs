//! A file system with a hook before every operation. Tests use it to count operations, to make one
//! fail, to delay a sync, or to crash between two operations.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use kv::fs::{DiskSpace, File, FileSystem};

/// Kind of an operation that changes the disk or the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Opens a file, and creates it if it is missing.
    Open,
    /// Renames or removes a file.
    Name,
    /// Makes the names durable.
    SyncNames,
    /// Writes bytes or sets the length.
    Write,
    /// Makes a file durable.
    Sync,
}

/// Code of a test that runs before operations. A closure is a hook with only `before`.
#[async_trait]
pub trait Hook: Send + Sync {
    /// Runs before each operation.
    ///
    /// # Errors
    /// The operation fails with the same error. With [`io::ErrorKind::WriteZero`], a write stores
    /// the first half of its bytes before that.
    fn before(&self, _step: Step) -> io::Result<()> {
        Ok(())
    }

    /// Delays a [`File::sync`] until it returns. Syncs that block the thread are not delayed.
    async fn delay_sync(&self) {}
}

impl<F: Fn(Step) -> io::Result<()> + Send + Sync> Hook for F {
    fn before(&self, step: Step) -> io::Result<()> {
        self(step)
    }
}

/// A file system with a hook.
#[derive(Clone)]
pub struct HookedFileSystem {
    inner: Arc<dyn FileSystem>,
    hook: Arc<dyn Hook>,
}

impl HookedFileSystem {
    /// Adds a hook to a file system.
    pub fn new(inner: Arc<dyn FileSystem>, hook: Arc<dyn Hook>) -> Self {
        Self { inner, hook }
    }
}

#[async_trait]
impl FileSystem for HookedFileSystem {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.hook.before(Step::Open)?;
        Ok(Arc::new(HookedFile { inner: self.inner.open(name)?, hook: Arc::clone(&self.hook) }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.hook.before(Step::Name)?;
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.hook.before(Step::Name)?;
        self.inner.remove(name)
    }

    async fn sync_names(&self) -> io::Result<()> {
        self.hook.before(Step::SyncNames)?;
        self.inner.sync_names().await
    }

    fn sync_names_now(&self) -> io::Result<()> {
        self.hook.before(Step::SyncNames)?;
        self.inner.sync_names_now()
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        self.inner.disk_space()
    }

    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock()
    }

    fn instance(&self) -> Option<String> {
        self.inner.instance()
    }

    fn describe(&self) -> String {
        self.inner.describe()
    }

    fn real_dir(&self, name: &str) -> io::Result<PathBuf> {
        self.inner.real_dir(name)
    }
}

struct HookedFile {
    inner: Arc<dyn File>,
    hook: Arc<dyn Hook>,
}

#[async_trait]
impl File for HookedFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read_at(position, buffer)
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let allowed = self.hook.before(Step::Write);
        if allowed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WriteZero) {
            self.inner.write_at(position, &bytes[..bytes.len() / 2])?;
        }
        allowed?;
        self.inner.write_at(position, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.hook.before(Step::Write)?;
        self.inner.set_len(len)
    }

    async fn sync(&self) -> io::Result<()> {
        self.hook.before(Step::Sync)?;
        self.hook.delay_sync().await;
        self.inner.sync().await
    }

    fn sync_now(&self) -> io::Result<()> {
        self.hook.before(Step::Sync)?;
        self.inner.sync_now()
    }
}
