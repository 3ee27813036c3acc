//! View of the disk for one incarnation of a node: the [`FileSystem`] and its files. All of them
//! fail after a crash.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kv::fs::memory::{is_at, names_in};
use kv::fs::{DiskSpace, File, FileSystem};
use parking_lot::MutexGuard;

use super::inode::len_without_zeros;
use super::power::Change;
use super::{DirtyPages, Inode, SimDisk, State};

/// Poll interval of a sync that is held.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Size of a disk that reports its space. Other programs use most of it.
const TOTAL_BYTES: u64 = 1 << 40;

/// File system of one incarnation.
#[derive(Clone, Debug)]
pub(super) struct Mount {
    pub(super) disk: SimDisk,
    pub(super) incarnation: u64,
}

impl Mount {
    /// State of the disk. Fails if this incarnation is over or the power is off.
    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.state();
        if state.incarnation != self.incarnation {
            let why = format!("{}: the node has crashed since", state.name);
            return Err(io::Error::other(why));
        }
        state.powered()?;
        Ok(state)
    }

    /// Waits for the duration of a sync.
    async fn wait(&self) -> io::Result<()> {
        let _in_use = self.state()?.in_use.clone();
        let latency = self.state()?.draw_latency();
        if latency > Duration::ZERO {
            tokio::time::sleep(latency).await;
        } else {
            tokio::task::yield_now().await;
        }

        while self.state()?.holds_syncs {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Completes a directory sync that began at that number of changes.
    fn settle_names(&self, changes: u64) -> io::Result<()> {
        let mut state = self.state()?;
        if state.ignores_syncs {
            state.counters.syncs_ignored += u64::from(state.names.is_dirty(changes));
            state.notify();
        } else {
            state.names.settle(changes);
        }
        state.after(Change::SyncNames);
        Ok(())
    }
}

fn not_found(state: &State, name: &str) -> io::Error {
    let why = format!("{}/{name}: no such file", state.name);
    io::Error::new(io::ErrorKind::NotFound, why)
}

#[async_trait]
impl FileSystem for Mount {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut state = self.state()?;
        let inode = match state.names.find(name) {
            Some(inode) => inode,
            None => {
                let inode = state.inodes.len();
                state.inodes.push(Inode::default());
                state.names.create(name, inode);
                state.after(Change::Name(name));
                inode
            }
        };

        Ok(Arc::new(Handle { mount: self.clone(), inode, name: name.to_owned() }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let names = self.state()?.names.list();
        Ok(names_in(dir, names.iter().map(|(name, _)| name)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state()?;
        if state.names.find(from).is_none() {
            return Err(not_found(&state, from));
        }
        state.names.rename(from, to);
        state.after(Change::Name(to));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state()?;
        let mut files = state.names.list();
        files.retain(|(file, _)| is_at(file, name));
        if files.is_empty() {
            return Err(not_found(&state, name));
        }

        state.free_nothing(|state| {
            files.iter().for_each(|(file, _)| state.names.remove(file));
        });
        state.after(Change::Remove(name));
        Ok(())
    }

    async fn sync_names(&self) -> io::Result<()> {
        let changes = self.state()?.names.changes();
        self.wait().await?;
        self.settle_names(changes)
    }

    async fn spend_job_time(&self) {
        let _in_use = self.state().map(|state| state.in_use.clone());
        let time = self.state().map(|mut state| state.draw_job_time());
        tokio::time::sleep(time.unwrap_or_default()).await;
    }

    fn take_read_time(&self) -> Duration {
        self.state().map_or(Duration::ZERO, |mut state| std::mem::take(&mut state.unpaid_read_time))
    }

    /// Takes no virtual time, like [`File::sync_now`].
    fn sync_names_now(&self) -> io::Result<()> {
        let changes = self.state()?.names.changes();
        self.settle_names(changes)
    }

    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        let mut state = self.state()?;
        if state.locked_by.is_some() {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        state.locks_given += 1;
        state.locked_by = Some(state.locks_given);
        Ok(Box::new(Lock { disk: self.disk.clone(), number: state.locks_given }))
    }

    fn instance(&self) -> Option<String> {
        let state = self.disk.state();
        Some(format!("{}, disk {}", state.name, state.replacements))
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        let mut state = self.disk.state();
        let free = state.reported_capacity_bytes.and_then(|_| state.free_bytes())?;

        state.counters.space_reports += 1;
        state.notify();
        Some(DiskSpace { free, total: TOTAL_BYTES })
    }

    fn describe(&self) -> String {
        self.disk.state().name.clone()
    }

    fn real_dir(&self, _: &str) -> io::Result<PathBuf> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Lock of the directory. Dropping it unlocks the directory, unless a crash has done so and a later
/// lock exists.
struct Lock {
    disk: SimDisk,
    number: u64,
}

impl Drop for Lock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.locked_by == Some(self.number) {
            state.locked_by = None;
        }
    }
}

struct Handle {
    mount: Mount,
    inode: usize,
    name: String,
}

impl Handle {
    fn error(&self, state: &State, kind: io::ErrorKind, why: &str) -> io::Error {
        io::Error::new(kind, format!("{}/{}: {why}", state.name, self.name))
    }

    fn full(&self, state: &State) -> io::Error {
        let why = "no space left on the disk";
        self.error(state, io::ErrorKind::StorageFull, why)
    }
}

fn index(position: u64) -> io::Result<usize> {
    usize::try_from(position).map_err(io::Error::other)
}

#[async_trait]
impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        Ok(self.mount.state()?.inodes[self.inode].len())
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let state = &mut *self.mount.state()?;
        if self.name.starts_with("engine-") {
            state.unpaid_read_time += state.read_time;
        }
        Ok(state.inodes[self.inode].read(index(position)?, buffer))
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.mount.state()?;

        // A full disk takes the part of a write that fits, and then fails it.
        let len = state.inodes[self.inode].len();
        let mut fitting = bytes.len();
        if let Some(free) = state.free_bytes()
            && position + bytes.len() as u64 > len
        {
            let end_max = len + free;
            fitting = fitting.min(index(end_max.saturating_sub(position))?);
        }

        if fitting > 0 {
            state.audit_write(&self.name, self.inode, index(position)?, &bytes[..fitting]);
            state.inodes[self.inode].write(index(position)?, &bytes[..fitting]);
            let bytes = len_without_zeros(&bytes[..fitting]);
            state.after(Change::Write { name: &self.name, inode: self.inode, bytes });
        }

        if fitting < bytes.len() {
            state.counters.writes_refused += 1;
            state.notify();
            return Err(self.full(&state));
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.mount.state()?;
        let grown = len.saturating_sub(state.inodes[self.inode].len());
        if state.free_bytes().is_some_and(|free| grown > free) {
            state.counters.writes_refused += 1;
            state.notify();
            return Err(self.full(&state));
        }

        let len = index(len)?;
        if grown == 0 {
            state.free_nothing(|state| state.inodes[self.inode].set_len(len));
        } else {
            state.inodes[self.inode].set_len(len);
        }
        state.after(Change::File(&self.name));
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        let operations = self.mount.state()?.inodes[self.inode].operations();
        self.mount.wait().await?;
        self.settle(operations)
    }

    /// Takes no virtual time, because a blocked caller stops the clock.
    fn sync_now(&self) -> io::Result<()> {
        let operations = self.mount.state()?.inodes[self.inode].operations();
        self.settle(operations)
    }
}

impl Handle {
    /// Ends a sync that began at that number of operations.
    fn settle(&self, operations: u64) -> io::Result<()> {
        let mut state = self.mount.state()?;
        if let Some(pages) = state.next_sync_fails.take() {
            state.counters.syncs_failed += 1;
            state.notify();
            if pages == DirtyPages::Dropped {
                state.inodes[self.inode].drop_pages(operations);
            }
            return Err(self.error(&state, io::ErrorKind::Other, "input/output error"));
        }

        state.counters.syncs += 1;
        if state.ignores_syncs {
            let is_dirty = state.inodes[self.inode].promise(operations);
            state.counters.syncs_ignored += u64::from(is_dirty);
            state.notify();
        } else {
            state.inodes[self.inode].settle(operations);
        }

        state.after(Change::File(&self.name));
        Ok(())
    }
}
