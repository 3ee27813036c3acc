//! Free space on the node's disk.
//!
//! A client must not be able to fill the disk: the node could then neither restart nor delete
//! anything. So the writer refuses further values while the free space, beyond what the next
//! checkpoint needs, is less than the reserve. A replica accepts no further entries while less than
//! half of the reserve is free: it falls behind instead of stopping. Both continue as soon as there
//! is space again.

use kv_core::{Body, Message};

use super::Driver;
use crate::message::PeerMessage;

/// The reserve is at most this fraction (1/8) of a disk.
const RESERVE_PART: u64 = 8;

/// An engine's files may grow by this many times the bytes that a checkpoint writes.
const ENGINE_FACTOR: u64 = 3;

/// State of the disk's free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Space {
    /// No space for any entry.
    Full,
    /// No space for further values.
    Short,
    /// Space for values, but not for long.
    Low,
    Enough,
}

impl Driver {
    /// Checks the free space. Unless it is `Enough`, the next checkpoint is due at once, and no log
    /// is kept for other members.
    pub(super) fn check_space(&mut self) -> Space {
        self.space = match self.jobs.file_system.disk_space() {
            None => Space::Enough,
            Some(disk) => {
                let reserve = self.config.store.reserve_bytes;
                let reserve = reserve.min(disk.total / RESERVE_PART);
                let unwritten = self.store.unwritten_bytes() * ENGINE_FACTOR;
                let needed = unwritten + self.config.wal.preallocate_bytes;
                match disk.free {
                    free if free < reserve / 2 => Space::Full,
                    free if free < reserve + needed => Space::Short,
                    free if free < 2 * reserve + needed => Space::Low,
                    _ => Space::Enough,
                }
            }
        };
        self.space
    }

    /// Whether a message carries data that the disk has no space for. The writer sends it again.
    pub(super) fn has_no_space_for(&mut self, message: &PeerMessage) -> bool {
        let brings_data = match message {
            PeerMessage::Protocol(Message { body: Body::Prepare { entries, .. }, .. }) => {
                !entries.is_empty()
            }
            PeerMessage::SnapshotChunk { .. } => true,
            _ => false,
        };
        brings_data && self.check_space() == Space::Full
    }
}
