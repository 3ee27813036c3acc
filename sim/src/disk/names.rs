//! The directory: its entries as readers see them, as they are on disk, and the unsynced changes.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::StdRng;

/// Mapping from names to inodes.
#[derive(Debug, Default)]
pub(super) struct Names {
    visible: BTreeMap<String, usize>,
    durable: BTreeMap<String, usize>,
    pending: Vec<Change>,
    /// Number of changes before the first of `pending`.
    settled: u64,
}

#[derive(Clone, Debug)]
enum Change {
    Create(String, usize),
    Rename(String, String),
    Remove(String),
}

impl Change {
    fn perform(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Create(name, inode) => {
                names.insert(name.clone(), *inode);
            }
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            Self::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

impl Names {
    /// Creates a directory with these names, all of them synced.
    pub(super) fn synced(names: impl Iterator<Item = (String, usize)>) -> Self {
        let visible: BTreeMap<String, usize> = names.collect();
        Self { durable: visible.clone(), visible, ..Self::default() }
    }

    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.visible.get(name).copied()
    }

    /// Whether the name refers to the same file after any power loss.
    pub(super) fn is_durable(&self, name: &str) -> bool {
        self.durable.get(name) == self.visible.get(name)
    }

    /// All names, sorted.
    pub(super) fn list(&self) -> Vec<(String, usize)> {
        self.visible.iter().map(|(name, inode)| (name.clone(), *inode)).collect()
    }

    /// Whether a name refers to the inode.
    pub(super) fn has(&self, inode: usize) -> bool {
        self.visible.values().any(|named| *named == inode)
    }

    pub(super) fn create(&mut self, name: &str, inode: usize) {
        self.change(Change::Create(name.to_owned(), inode));
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) {
        self.change(Change::Rename(from.to_owned(), to.to_owned()));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.change(Change::Remove(name.to_owned()));
    }

    fn change(&mut self, change: Change) {
        change.perform(&mut self.visible);
        self.pending.push(change);
    }

    /// Number of the last change. A sync that begins now covers all changes up to it.
    pub(super) fn changes(&self) -> u64 {
        self.settled + self.pending.len() as u64
    }

    /// Completes a sync that began at that number of changes.
    pub(super) fn settle(&mut self, changes: u64) {
        let count = self.pending.len().min(changes.saturating_sub(self.settled) as usize);
        for change in self.pending.drain(..count) {
            change.perform(&mut self.durable);
        }
        self.settled += count as u64;
    }

    /// Whether any change up to that number is not durable yet.
    pub(super) fn is_dirty(&self, changes: u64) -> bool {
        !self.pending.is_empty() && changes > self.settled
    }

    /// Applies a power loss: a random prefix of the changes survives, or none on a strict disk.
    /// Returns the number of lost changes.
    pub(super) fn lose(&mut self, rng: &mut StdRng, is_strict: bool) -> u64 {
        let mut pending = std::mem::take(&mut self.pending);
        let count = pending.len() as u64;
        if is_strict {
            pending.clear();
        }

        let survivors = rng.random_range(0..=pending.len());
        for change in &pending[..survivors] {
            change.perform(&mut self.durable);
        }

        self.settled += count;
        self.visible.clone_from(&self.durable);
        count - survivors as u64
    }
}
