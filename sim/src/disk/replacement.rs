//! Replacement of a node's disk by an empty one, or by one with a copy of its earlier files.

use std::collections::BTreeMap;

use super::inode::Inode;
use super::names::Names;
use super::{SimDisk, State};

/// Files of a disk at one moment, as readers saw them. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskCopy {
    files: BTreeMap<String, Vec<u8>>,
}

impl SimDisk {
    /// Copies the current content of every file, synced or not.
    pub fn copy(&self) -> DiskCopy {
        let state = self.state();
        let files = state
            .names
            .list()
            .into_iter()
            .map(|(name, inode)| (name, state.inodes[inode].content().to_vec()))
            .collect();
        DiskCopy { files }
    }

    /// Replaces the disk by one with these files, all of them synced. The node must be down.
    /// Injected faults persist: a full disk has no space beyond these files.
    pub fn replace(&self, copy: &DiskCopy) {
        let mut state = self.state();
        state.end_incarnation();
        state.replacements += 1;
        state.free_nothing(|state| state.set_files(copy));
        state.is_off = false;
        state.torn = None;
    }
}

impl State {
    fn set_files(&mut self, copy: &DiskCopy) {
        self.inodes = copy.files.values().cloned().map(Inode::synced).collect();
        self.names = Names::synced(copy.files.keys().cloned().zip(0..));
    }
}
