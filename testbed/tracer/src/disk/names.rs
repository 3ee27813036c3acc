//! The undo log of creations, renames and removals, and of the attributes that programs set.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{AtFlags, CWD, FileType, Mode, RenameFlags, linkat, mknodat, renameat_with};

use super::confined::resolve;
use super::loss::{Loss, LossKind};
use crate::inodes::{FileId, Inodes, Serial, Times};
use crate::sys::path_of;

/// Maximum number of changes, and of removed files, each of which needs a descriptor. Beyond that,
/// the oldest changes become durable, as when a journal is full.
pub(super) const CHANGES_MAX: usize = 8192;
pub(super) const REMOVED_FILES_MAX: usize = 256;

/// What is needed to bring back something that was removed.
#[derive(Debug)]
pub(crate) enum RemovedFile {
    File(File),
    Directory(Permissions),
    Symlink(PathBuf),
    /// A socket or a FIFO, with its type and its permissions.
    Special {
        mode: u32,
    },
}

impl RemovedFile {
    /// Saves what is at a path. `None` if there is nothing, or an unreadable file.
    pub(super) fn save(path: &Path) -> Option<Self> {
        let metadata = fs::symlink_metadata(path).ok()?;
        if metadata.is_file() {
            File::open(path).ok().map(Self::File)
        } else if metadata.is_dir() {
            Some(Self::Directory(metadata.permissions()))
        } else if metadata.file_type().is_socket() || metadata.file_type().is_fifo() {
            Some(Self::Special { mode: metadata.mode() })
        } else {
            fs::read_link(path).ok().map(Self::Symlink)
        }
    }

    fn restore(self, path: &Path) -> io::Result<()> {
        match self {
            Self::File(file) => {
                // Only a file that still has a name can get another one.
                match linkat(CWD, path_of(&file), CWD, path, AtFlags::SYMLINK_FOLLOW) {
                    Ok(()) => Ok(()),
                    Err(_) => fs::copy(path_of(&file), path).map(drop),
                }
            }
            Self::Directory(permissions) => {
                fs::create_dir(path)?;
                fs::set_permissions(path, permissions)
            }
            Self::Symlink(target) => std::os::unix::fs::symlink(target, path),
            Self::Special { mode } => {
                Ok(mknodat(CWD, path, FileType::from_raw_mode(mode), Mode::from_raw_mode(mode), 0)?)
            }
        }
    }
}

/// A change of a directory, or of the attributes of a file in one. Paths are relative to the disk's
/// directory.
#[derive(Debug)]
pub(crate) enum NameChange {
    Create {
        path: PathBuf,
    },
    Remove {
        path: PathBuf,
        removed: RemovedFile,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
        replaced: Option<RemovedFile>,
    },
    Exchange {
        one: PathBuf,
        other: PathBuf,
    },
    /// It has the permissions and the times from before the change.
    Attributes {
        path: PathBuf,
        permissions: Permissions,
        times: Times,
    },
}

impl NameChange {
    fn paths(&self) -> Vec<&Path> {
        match self {
            Self::Create { path } | Self::Remove { path, .. } | Self::Attributes { path, .. } => {
                vec![path]
            }
            Self::Exchange { one, other } => vec![one, other],
            Self::Rename { from, to, .. } => vec![from, to],
        }
    }

    fn removed_file(&self) -> Option<(&Path, &File)> {
        match self {
            Self::Remove { path, removed: RemovedFile::File(file) }
            | Self::Rename { to: path, replaced: Some(RemovedFile::File(file)), .. } => {
                Some((path, file))
            }
            _ => None,
        }
    }
}

/// A change of a directory that is not durable yet.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) sequence: u64,
    pub(super) time: Duration,
    /// The directories whose sync makes the change durable. For attributes, that is the file.
    pub(super) directories: Vec<Serial>,
    pub(super) change: NameChange,
}

impl Entry {
    /// Undoes the change, unless somebody else has used its names since.
    fn undo(self, root: &Path, inodes: &mut Inodes) -> io::Result<Option<Loss>> {
        // No program runs now, and no step below follows a link in the last part of a path.
        for parent in self.change.paths().into_iter().filter_map(Path::parent) {
            if let Err(error) = resolve(root, parent)
                && error.kind() == io::ErrorKind::CrossesDevices
            {
                return Err(error);
            }
        }

        let metadata = |path: &Path| fs::symlink_metadata(root.join(path)).ok();
        let is_free =
            |path: &Path| metadata(path).is_none() && path.parent().and_then(metadata).is_some();

        Ok(match self.change {
            NameChange::Create { path } => {
                let Some(created) = metadata(&path) else { return Ok(None) };
                let remove = if created.is_dir() { fs::remove_dir } else { fs::remove_file };
                let is_removed = remove(root.join(&path)).is_ok();
                inodes.forget(FileId::of(&created));
                is_removed.then(|| Loss::new(path, LossKind::Creation, self.time))
            }
            NameChange::Remove { path, removed } if is_free(&path) => {
                removed.restore(&root.join(&path))?;
                Some(Loss::new(path, LossKind::Removal, self.time))
            }
            NameChange::Rename { from, to, replaced }
                if is_free(&from) && metadata(&to).is_some() =>
            {
                fs::rename(root.join(&to), root.join(&from))?;
                if let Some(replaced) = replaced {
                    replaced.restore(&root.join(&to))?;
                }
                Some(Loss::new(from, LossKind::Rename(to), self.time))
            }
            NameChange::Exchange { one, other }
                if metadata(&one).is_some() && metadata(&other).is_some() =>
            {
                renameat_with(CWD, root.join(&one), CWD, root.join(&other), RenameFlags::EXCHANGE)?;
                Some(Loss::new(one, LossKind::Exchange(other), self.time))
            }
            NameChange::Attributes { path, permissions, times } => {
                let Some(file) = metadata(&path) else { return Ok(None) };
                if !file.is_symlink() {
                    fs::set_permissions(root.join(&path), permissions)?;
                }
                if let Some(inode) = inodes.get_mut(FileId::of(&file)) {
                    inode.times = times;
                }
                Some(Loss::new(path, LossKind::Attributes, self.time))
            }
            NameChange::Remove { .. } | NameChange::Rename { .. } | NameChange::Exchange { .. } => {
                None
            }
        })
    }
}

/// The changes of directories that are not durable, oldest first.
#[derive(Debug, Default)]
pub(super) struct NameLog(VecDeque<Entry>);

impl NameLog {
    pub(super) fn push(&mut self, entry: Entry) {
        self.0.push_back(entry);
    }

    /// Makes the oldest changes durable, until the log is within a multiple of its limits. Returns
    /// the sequence number of the last of them.
    pub(super) fn trim(&mut self, factor: usize) -> Option<u64> {
        // Only the newest change can have added a file.
        let has_new_file = self.0.back().is_some_and(|entry| entry.change.removed_file().is_some());

        let mut last = None;
        while self.0.len() > CHANGES_MAX * factor
            || (has_new_file && self.removed_files().count() > REMOVED_FILES_MAX * factor)
        {
            last = self.0.pop_front().map(|entry| entry.sequence);
        }
        last
    }

    /// The sequence numbers of the changes.
    pub(super) fn sequences(&self) -> Vec<u64> {
        self.0.iter().map(|entry| entry.sequence).collect()
    }

    /// Makes the changes up to a sequence number durable.
    pub(super) fn commit_until(&mut self, last: u64) {
        self.0.drain(..self.0.partition_point(|entry| entry.sequence <= last));
    }

    /// The files that may come back, with their last paths.
    pub(super) fn removed_files(&self) -> impl Iterator<Item = (&Path, &File)> {
        self.0.iter().filter_map(|entry| entry.change.removed_file())
    }

    /// Makes some changes durable, and with them the earlier ones that they build on: those of the
    /// same path, or of one above or below it. So the rest can always be undone.
    pub(super) fn commit(&mut self, is_covered: impl Fn(&Entry) -> bool) {
        let mut durable = BTreeSet::<PathBuf>::new();
        for index in (0..self.0.len()).rev() {
            let is_needed = |path: &&Path| {
                // What is below a path follows it directly in the set.
                let next = durable.range(path.to_path_buf()..).next();
                next.is_some_and(|next| next.starts_with(path))
                    || path.ancestors().any(|above| durable.contains(above))
            };

            let paths = self.0[index].change.paths();
            if is_covered(&self.0[index]) || paths.iter().any(is_needed) {
                // Attributes belong to the file, whichever name it has.
                if !matches!(self.0[index].change, NameChange::Attributes { .. }) {
                    durable.extend(paths.into_iter().map(Path::to_owned));
                }
                self.0.remove(index);
            }
        }
    }

    /// Undoes all changes.
    pub(super) fn undo(self, root: &Path, inodes: &mut Inodes) -> io::Result<Vec<Loss>> {
        let mut losses = Vec::new();
        for entry in self.0.into_iter().rev() {
            losses.extend(entry.undo(root, inodes)?);
        }
        Ok(losses)
    }
}
