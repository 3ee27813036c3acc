//! The last `close` of a file that was truncated to nothing, at which ext4 begins to write it.
//!
//! The tracer has no table of the descriptors of regular files. So it watches one descriptor of
//! each such file, and looks in `/proc` for another when that one goes.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::libc;
use nix::unistd::Pid;

use super::Tracee;
use crate::abi::Fd;
use crate::cluster::Cluster;
use crate::files::FileInfo;
use crate::inodes::FileId;

/// A file that was truncated to nothing, and is still open for writing.
pub(super) struct EmptiedFile {
    info: FileInfo,
    /// The path of the watched descriptor, once one was looked for.
    watched: Option<PathBuf>,
}

impl Tracee {
    /// Notes that it truncates a file to nothing.
    pub(crate) fn note_emptied(&mut self, info: FileInfo) {
        if info.machine == Some(self.machine) {
            self.emptied.retain(|file| file.info.id != info.id);
            self.emptied.push(EmptiedFile { info, watched: None });
        }
    }

    /// Copies of all its descriptors of a file, which it finds in the same way.
    pub(crate) fn open_files(&self, id: FileId) -> Vec<OwnedFd> {
        let mut copies = Vec::new();
        for process in self.processes.values() {
            let entries = fs::read_dir(descriptors_of(process.pid)).into_iter().flatten().flatten();
            let of_file = entries
                .filter(|entry| {
                    fs::metadata(entry.path()).is_ok_and(|file| FileId::of(&file) == id)
                })
                .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
            copies.extend(of_file.flat_map(|fd| process.copy(fd)));
        }
        copies
    }

    /// Notes that a process closes a descriptor, or with `None` all of them.
    pub(crate) fn note_closing(&mut self, pid: Pid, fd: Option<Fd>, cluster: &Cluster) {
        if self.emptied.is_empty() {
            return;
        }
        let mut closing = descriptors_of(pid);
        closing.extend(fd.map(|fd| fd.to_string()));

        for mut file in std::mem::take(&mut self.emptied) {
            if file.watched.as_ref().is_none_or(|watched| watched.starts_with(&closing)) {
                file.watched = self.other_writer(file.info.id, &closing);
            }

            if file.watched.is_some() {
                self.emptied.push(file);
            } else if let Some(disk) = cluster.files.disk(file.info.machine) {
                let mut cache = disk.cache();
                cache.advance(cluster.now);
                cache.after_replacement(file.info.inode.serial);
            }
        }
    }

    /// The path of a descriptor that can write a file, other than the one that is closing.
    fn other_writer(&self, file: FileId, closing: &Path) -> Option<PathBuf> {
        let tables =
            self.processes.values().flat_map(|process| fs::read_dir(descriptors_of(process.pid)));
        tables.flatten().flatten().map(|entry| entry.path()).find(|path| {
            path != closing
                && path.metadata().is_ok_and(|target| FileId::of(&target) == file)
                && path.symlink_metadata().is_ok_and(|link| link.mode() & libc::S_IWUSR != 0)
        })
    }
}

fn descriptors_of(pid: Pid) -> PathBuf {
    format!("/proc/{pid}/fd").into()
}
