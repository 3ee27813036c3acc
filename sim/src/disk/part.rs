//! Layout of a node's data directory, for faults that target certain files.

use std::ops::Range;

use super::inode::len_without_zeros;
use super::{Flip, SimDisk, State};

/// Prefix of the log's file names. A number follows; the file with the highest one is the last.
pub const LOG: &str = "wal";
/// Prefix of the storage engine's file names.
pub const ENGINE: &str = "engine";
/// Prefix of the file names of received snapshots.
pub const SNAPSHOT: &str = "snapshot";

/// Number of bytes at the end of the log that belong to its last record, if the log has any.
const TAIL_BYTES: usize = 16;
/// A log file with no more bytes than this has no records yet.
const EMPTY_SEGMENT_BYTES: usize = 160;

/// Role of files in a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRole {
    /// Any log file except the last one.
    SealedSegment,
    /// End of the synced part of the log.
    LogTail,
    Engine,
}

/// A range of durable bytes in a file.
struct Region {
    file: String,
    inode: usize,
    bytes: Range<usize>,
}

impl SimDisk {
    /// Whether there are durable bytes with that role.
    pub fn has(&self, role: FileRole) -> bool {
        !self.state().regions(role).is_empty()
    }

    /// Flips a random bit among the durable bytes with that role; `None` if there are none.
    pub fn flip_bit_of(&self, role: FileRole) -> Option<Flip> {
        let mut state = self.state();
        let mut regions = state.regions(role);
        if regions.is_empty() {
            return None;
        }

        let chosen = rand::RngExt::random_range(&mut state.rng, 0..regions.len());
        let Region { file, inode, bytes } = regions.swap_remove(chosen);
        state.flip(file, inode, bytes)
    }
}

impl State {
    /// Files with that role, and the range of their bytes that belongs to it.
    fn regions(&self, role: FileRole) -> Vec<Region> {
        let mut regions: Vec<Region> = self
            .names
            .list()
            .into_iter()
            .filter(|(name, _)| match role {
                FileRole::Engine => name.starts_with(ENGINE),
                FileRole::SealedSegment | FileRole::LogTail => is_log_segment(name),
            })
            .map(|(file, inode)| Region {
                file,
                inode,
                bytes: 0..self.inodes[inode].durable().len(),
            })
            .collect();

        match role {
            FileRole::Engine => {}
            FileRole::SealedSegment => drop(regions.pop()),
            FileRole::LogTail => {
                regions = regions.pop().into_iter().collect();
                for Region { inode, bytes, .. } in &mut regions {
                    // Space that is allocated and not written yet contains zeros.
                    let end = len_without_zeros(self.inodes[*inode].durable());
                    *bytes = if end > EMPTY_SEGMENT_BYTES { end - TAIL_BYTES..end } else { 0..0 };
                }
            }
        }

        regions.retain(|region| !region.bytes.is_empty());
        regions
    }

    pub(super) fn flip(&mut self, file: String, inode: usize, among: Range<usize>) -> Option<Flip> {
        let byte = self.inodes[inode].flip_bit(&mut self.rng, among)?;
        self.counters.bits_flipped += 1;
        Some(Flip { file, byte })
    }
}

/// Whether the name is that of a log file in use, not of one that is being created or was backed
/// up.
pub(super) fn is_log_segment(name: &str) -> bool {
    let number = name.strip_prefix(LOG).and_then(|rest| rest.get(1..));
    number.is_some_and(|number| {
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}
