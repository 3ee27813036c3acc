//! A directory in memory, for tests and for trying out a cluster.
//!
//! It never fails, and its content is lost with the last handle. The simulator has a disk with
//! faults.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::{DiskSpace, File, FileSystem};

/// A directory in memory. Clones share its content.
#[derive(Clone, Debug, Default)]
pub struct MemoryFileSystem {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<String, Arc<MemoryFile>>,
    locked: bool,
    space: Option<DiskSpace>,
}

impl MemoryFileSystem {
    /// Sets the disk space to report.
    pub fn set_disk_space(&self, space: DiskSpace) {
        self.state.lock().space = Some(space);
    }
}

/// The sorted names in a directory, given the sorted names of all files. For `""`: the files and
/// directories at the top level.
pub fn names_in<'a>(dir: &str, files: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut names: Vec<String> = files
        .filter_map(|file| match (dir, file.split_once('/')) {
            ("", Some((top, _))) => Some(top.to_owned()),
            ("", None) => Some(file.clone()),
            (_, Some((top, name))) if top == dir => Some(name.to_owned()),
            _ => None,
        })
        .collect();
    names.sort();
    names.dedup();
    names
}

/// Whether `file` has this name, or is in the directory with this name.
#[must_use]
pub fn is_at(file: &str, name: &str) -> bool {
    file == name || file.split_once('/').is_some_and(|(top, _)| top == name)
}

fn absent(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{name}: no such file"))
}

#[async_trait]
impl FileSystem for MemoryFileSystem {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut state = self.state.lock();
        let file = state.files.entry(name.to_owned()).or_default();
        Ok(Arc::clone(file) as Arc<dyn File>)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(names_in(dir, self.state.lock().files.keys()))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        let file = state.files.remove(from).ok_or_else(|| absent(from))?;
        state.files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let files = &mut self.state.lock().files;
        let before = files.len();
        files.retain(|file, _| !is_at(file, name));
        if files.len() < before { Ok(()) } else { Err(absent(name)) }
    }

    async fn sync_names(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_names_now(&self) -> io::Result<()> {
        Ok(())
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        self.state.lock().space
    }

    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        let mut state = self.state.lock();
        if state.locked {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        state.locked = true;
        Ok(Box::new(Guard(Arc::clone(&self.state))))
    }

    fn describe(&self) -> String {
        "a directory in memory".to_owned()
    }

    fn real_dir(&self, _: &str) -> io::Result<PathBuf> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

struct Guard(Arc<Mutex<State>>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.lock().locked = false;
    }
}

#[derive(Debug, Default)]
struct MemoryFile {
    bytes: Mutex<Vec<u8>>,
}

#[async_trait]
impl File for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes.lock().len() as u64)
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.bytes.lock();
        let from = index(position)?.min(bytes.len());
        let count = buffer.len().min(bytes.len() - from);
        buffer[..count].copy_from_slice(&bytes[from..from + count]);
        Ok(count)
    }

    fn write_at(&self, position: u64, new: &[u8]) -> io::Result<()> {
        let mut bytes = self.bytes.lock();
        let from = index(position)?;
        if bytes.len() < from + new.len() {
            bytes.resize(from + new.len(), 0);
        }
        bytes[from..from + new.len()].copy_from_slice(new);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.bytes.lock().resize(index(len)?, 0);
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_now(&self) -> io::Result<()> {
        Ok(())
    }
}

fn index(position: u64) -> io::Result<usize> {
    usize::try_from(position).map_err(io::Error::other)
}
