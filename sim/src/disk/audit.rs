//! Checks of how a node uses its disk. Without them, a missing fsync would show only if the power
//! failed within a few milliseconds, and a leaked file only when the disk was full.

use std::collections::BTreeSet;

use super::part::{ENGINE, SNAPSHOT, is_log_segment};
use super::{SimDisk, State};

/// A wrong use of a disk. The text continues a sentence that begins with the name of the process.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DiskViolation {
    #[error("treats `{0}` as durable although it is not synced")]
    NotSynced(String),
    #[error("keeps old files: {0:?}")]
    OldFiles(BTreeSet<String>),
    #[error("overwrote old records at byte {byte} of `{file}`")]
    OverwrittenRecords { file: String, byte: usize },
    #[error("wrote to `{0}` before its directory entry was synced")]
    NameNotSynced(String),
}

impl SimDisk {
    /// Notes that a restore of the records has treated this disk as an older copy (R32).
    pub fn distrust(&self) {
        self.state().replacements += 1;
    }

    /// Number of the faults so far that may have destroyed synced data.
    pub(crate) fn damage(&self) -> u64 {
        let state = self.state();
        let counters = &state.counters;
        state.replacements + counters.syncs_failed + counters.syncs_ignored + counters.bits_flipped
    }

    /// Checks that no power loss could change the files whose names begin with the prefix.
    pub(crate) fn check_synced(&self, prefix: &str) -> Result<(), DiskViolation> {
        let state = self.state();
        if state.has_ignored_syncs() {
            return Ok(()); // The node cannot know that its syncs had no effect.
        }

        for (name, inode) in state.names.list() {
            let is_synced = || state.names.is_durable(&name) && state.inodes[inode].is_synced();
            if name.starts_with(prefix) && !is_synced() {
                return Err(DiskViolation::NotSynced(name));
            }
        }
        Ok(())
    }

    /// Checks that there is one engine, and at most one offered and one fetched snapshot. No job
    /// may be running.
    pub(crate) fn check_no_old_files(&self) -> Result<(), DiskViolation> {
        let files = self.state().names.list();
        for (kind, max) in [(ENGINE, 1), (SNAPSHOT, 2)] {
            let kept: BTreeSet<&str> = files
                .iter()
                .filter_map(|(name, _)| name.split('.').next())
                .filter(|stem| stem.starts_with(kind) && stem.contains(char::is_numeric))
                .collect();
            if kept.len() > max {
                return Err(DiskViolation::OldFiles(kept.into_iter().map(str::to_owned).collect()));
            }
        }
        Ok(())
    }

    /// Checks the writes to the log so far.
    pub(crate) fn check_log_writes(&self) -> Result<(), DiskViolation> {
        self.state().wrong_write.clone().map_or(Ok(()), Err)
    }
}

impl State {
    /// Checks a write before it is performed. A file of the log needs a durable name first. Its
    /// records replace only zeros: recovery relies on them to distinguish a torn write from damage
    /// (`kv/src/wal/torn_tail.rs`).
    pub(super) fn audit_write(&mut self, name: &str, inode: usize, position: usize, bytes: &[u8]) {
        if self.wrong_write.is_some() || !is_log_segment(name) || self.has_ignored_syncs() {
            return;
        }

        let old = self.inodes[inode].content().iter().skip(position);
        if let Some(at) = old.zip(bytes).position(|(old, new)| *old != 0 && old != new) {
            let byte = position + at;
            self.wrong_write =
                Some(DiskViolation::OverwrittenRecords { file: name.to_owned(), byte });
        } else if !self.names.is_durable(name) {
            self.wrong_write = Some(DiskViolation::NameNotSynced(name.to_owned()));
        }
    }

    fn has_ignored_syncs(&self) -> bool {
        self.counters.syncs_ignored > 0
    }
}
