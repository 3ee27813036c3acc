//! The tracer's copies of the descriptors that programs have used lately.
//!
//! To copy, examine and close a descriptor takes three calls, and most reads and writes use the
//! same few. But a copy keeps its file open, so it must go no later than the descriptor does: at a
//! `close`, `dup2` or `exec`, and at the end of the process.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use nix::unistd::Pid;
use rustix::fs::{FileType, Stat, major};

use crate::abi::Fd;

/// Maximum number of copies. They count towards the tracer's limit of open files.
const COPIES_MAX: usize = 128;

/// A copy of a descriptor.
pub(crate) struct FileCopy {
    pub(crate) copy: OwnedFd,
    /// The status when it was made. Only the type and the identity of the file are up to date.
    pub(crate) status: Stat,
}

impl FileCopy {
    pub(crate) fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.status.st_mode)
    }

    /// Whether it is a device such as `/dev/null`, which never blocks.
    pub(crate) fn is_memory_device(&self) -> bool {
        const MEMORY_MAJOR: u32 = 1;
        self.file_type() == FileType::CharacterDevice && major(self.status.st_rdev) == MEMORY_MAJOR
    }
}

/// The copies, by process and descriptor.
#[derive(Default)]
pub(crate) struct Copies(BTreeMap<(Pid, Fd), Arc<FileCopy>>);

impl Copies {
    pub(crate) fn get(&self, process: Pid, fd: Fd) -> Option<Arc<FileCopy>> {
        self.0.get(&(process, fd)).cloned()
    }

    pub(crate) fn keep(&mut self, process: Pid, fd: Fd, file: Arc<FileCopy>) {
        if self.0.len() >= COPIES_MAX {
            self.0.clear();
        }
        self.0.insert((process, fd), file);
    }

    pub(crate) fn close(&mut self, process: Pid, fd: Fd) {
        self.0.remove(&(process, fd));
    }

    pub(crate) fn close_all(&mut self, process: Pid) {
        self.0.retain(|(owner, _), _| *owner != process);
    }
}
