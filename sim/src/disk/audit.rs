//! Checks of how a node uses its disk. Without them, a missing fsync would show only if the power
//! failed within a few milliseconds, and a leaked file only when the disk was full.

use std::collections::BTreeSet;

use super::part::{ENGINE, SNAPSHOT, is_log_segment};
use super::{SimDisk, State};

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
    pub(crate) fn check_synced(&self, prefix: &str) -> Result<(), String> {
        let state = self.state();
        let mut files = state.names.list().into_iter().filter(|(name, _)| name.starts_with(prefix));
        files.try_for_each(|(name, inode)| {
            let is_synced = state.names.is_durable(&name) && state.inodes[inode].is_synced();
            if is_synced || state.has_ignored_syncs() {
                return Ok(());
            }
            Err(format!("treats `{name}` as durable although it is not synced"))
        })
    }

    /// Checks that there is one engine, and at most one offered and one fetched snapshot. No job
    /// may be running.
    pub(crate) fn check_no_old_files(&self) -> Result<(), String> {
        let files = self.state().names.list();
        let limits = [(ENGINE, 1), (SNAPSHOT, 2)];
        limits.into_iter().try_for_each(|(kind, max)| {
            let stems = files.iter().filter_map(|(name, _)| name.split('.').next());
            let of_kind = stems.filter(|stem| stem.starts_with(kind) && *stem != kind);
            let kept: BTreeSet<&str> = of_kind.collect();
            if kept.len() <= max { Ok(()) } else { Err(format!("keeps old files: {kept:?}")) }
        })
    }

    /// Checks the writes to the log so far.
    pub(crate) fn check_log_writes(&self) -> Result<(), String> {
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
        let mut pairs = old.zip(bytes);
        if let Some(at) = pairs.position(|(old, new)| *old != 0 && old != new) {
            let byte = position + at;
            self.wrong_write = Some(format!("overwrote old records at byte {byte} of `{name}`"));
        } else if !self.names.is_durable(name) {
            self.wrong_write =
                Some(format!("wrote to `{name}` before its directory entry was synced"));
        }
    }

    fn has_ignored_syncs(&self) -> bool {
        self.counters.syncs_ignored > 0
    }
}
