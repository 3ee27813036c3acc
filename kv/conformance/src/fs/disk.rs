//! Model of a disk: the files in the page cache, the files that are durable, and the operations
//! between the two.
//!
//! A [`Disk`] is a plain value. A test replays recorded operations on it, and derives the results
//! of a power loss at each moment (`disk/power_loss.rs`).

mod power_loss;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

/// Number of a file. It stays the same when the file is renamed or removed.
pub type FileId = usize;

/// Operation on a disk. Positions and lengths are in bytes.
#[derive(Clone, Debug)]
pub enum Operation {
    Write { file: FileId, position: usize, bytes: Arc<[u8]> },
    SetLen { file: FileId, len: usize },
    Sync(FileId),
    Create { name: String, file: FileId },
    Rename { from: String, to: String, file: FileId },
    Remove(String),
    SyncNames,
}

impl Operation {
    /// The file whose content this operation changes.
    fn changed_file(&self) -> Option<FileId> {
        match self {
            Self::Write { file, .. } | Self::SetLen { file, .. } => Some(*file),
            _ => None,
        }
    }
}

/// Names and contents of all files, either in the page cache or on the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) names: BTreeMap<String, FileId>,
    /// Content of each file, by its number.
    pub(super) contents: Vec<Vec<u8>>,
}

impl Files {
    fn apply(&mut self, operation: &Operation) {
        match operation {
            Operation::Write { file, position, bytes } => {
                let end = position + bytes.len();
                self.grow(*file, end);
                self.contents[*file][*position..end].copy_from_slice(bytes);
            }
            Operation::SetLen { file, len } => self.contents[*file].resize(*len, 0),
            Operation::Create { name, file } => {
                self.names.insert(name.clone(), *file);
            }
            Operation::Rename { from, to, file } => {
                self.names.remove(from);
                self.names.insert(to.clone(), *file);
            }
            Operation::Remove(name) => {
                self.names.remove(name);
            }
            Operation::Sync(_) | Operation::SyncNames => {}
        }
    }

    /// Extends a file with zeros if it is shorter than `len`.
    fn grow(&mut self, file: FileId, len: usize) {
        let content = &mut self.contents[file];
        content.resize(len.max(content.len()), 0);
    }
}

/// A disk with its page cache.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// Files that readers see.
    pub(super) cached: Files,
    /// Files that survive every power loss.
    durable: Files,
    /// Changes that are not synced yet, oldest first.
    pending: Vec<Operation>,
}

impl Disk {
    /// Changes the page cache or, for a sync, makes the changes that it covers durable.
    pub fn perform(&mut self, operation: &Operation) {
        match operation {
            Operation::Sync(file) => self.sync(Some(*file)),
            Operation::SyncNames => self.sync(None),
            change => {
                // The content of a file can be synced before its name.
                if let Operation::Create { .. } = change {
                    self.cached.contents.push(Vec::new());
                    self.durable.contents.push(Vec::new());
                }

                self.cached.apply(change);
                self.pending.push(change.clone());
            }
        }
    }

    /// Makes the pending changes of a file durable, or those of the names if there is no file.
    fn sync(&mut self, file: Option<FileId>) {
        for change in self.pending.extract_if(.., |change| change.changed_file() == file) {
            self.durable.apply(&change);
        }
    }

    /// Applies a failed sync of that file after which the kernel treats its pages as written.
    pub fn drop_pages(&mut self, file: FileId) {
        self.pending.retain(|change| change.changed_file() != Some(file));
    }

    /// Makes the content of the page cache durable.
    pub fn settle(&mut self) {
        self.durable = self.cached.clone();
        self.pending.clear();
    }

    /// Whether a power loss may lose data.
    pub fn is_dirty(&self) -> bool {
        self.cached != self.durable
    }

    /// Hash of all names and the content of their files.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (name, file) in &self.cached.names {
            (name, &self.cached.contents[*file]).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Last name with this prefix.
    pub fn last_name(&self, prefix: &str) -> Option<&String> {
        self.cached.names.keys().rfind(|name| name.starts_with(prefix))
    }

    /// Content of a file in the page cache.
    ///
    /// # Panics
    /// If no file has this name.
    pub fn content(&self, name: &str) -> &[u8] {
        &self.cached.contents[self.cached.names[name]]
    }

    /// Like [`content`](Self::content), for a test that damages the file.
    pub fn content_mut(&mut self, name: &str) -> &mut [u8] {
        &mut self.cached.contents[self.cached.names[name]]
    }
}
