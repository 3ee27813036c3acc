//! Checks of a node's use of its disk. Without them, such a mistake shows only if the power fails within a few milliseconds.

use super::part::{ENGINE, is_of_the_log};
use super::{SimDisk, State};

impl SimDisk {
    /// A file of the engine whose name or content a power loss could undo now. `None` if the disk has ignored a sync.
    pub fn unsynced_engine_file(&self) -> Option<String> {
        let state = self.state();
        if state.counters.syncs_lied > 0 {
            return None;
        }
        let mut files = state.names.list().into_iter();
        let unsynced = files.find(|(name, inode)| {
            name.starts_with(ENGINE)
                && !(state.names.is_durable(name) && state.inodes[*inode].is_synced())
        });
        unsynced.map(|(name, _)| name)
    }

    /// File and byte of the first write that has changed bytes of the log other than zeros. Recovery relies on zeros to distinguish a torn write
    /// from damage (`kv/src/wal/torn_tail.rs`).
    pub fn overwritten_log(&self) -> Option<(String, usize)> {
        self.state().overwritten_log.clone()
    }
}

impl State {
    /// Checks a write before it is performed.
    pub(super) fn audit_write(&mut self, name: &str, inode: usize, position: usize, bytes: &[u8]) {
        if self.overwritten_log.is_some() || !is_of_the_log(name) {
            return;
        }
        let old = self.inodes[inode].content().iter().skip(position);
        let mut pairs = old.zip(bytes);
        let changed = pairs.position(|(old, new)| *old != 0 && old != new);
        self.overwritten_log = changed.map(|at| (name.to_owned(), position + at));
    }
}
