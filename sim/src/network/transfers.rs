//! Tells new data from repeated data on links with a bandwidth.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use kv::message::{CopyPosition, CopyReply, PeerMessage};
use kv_core::migration::MigrationId;
use kv_core::{Body, Message, NodeId, Version};
use tokio::time::Instant;

/// The entries, snapshots and moved rows that were sent, by their receiver.
#[derive(Clone, Default)]
pub struct Transfers(BTreeMap<NodeId, Received>);

#[derive(Clone, Default)]
struct Received {
    /// All bytes of snapshots and moves.
    bytes: u64,
    /// Size of the largest snapshot.
    snapshot_bytes: u64,
    /// The different parts of moves, and their total size.
    parts: Vec<(MigrationId, CopyPosition)>,
    part_bytes: u64,
    entries: BTreeSet<Version>,
    /// The periods in which a link carried data that it had not carried before.
    useful: Vec<Range<Instant>>,
}

impl Received {
    /// Counts the data of a message. Returns whether any of it is new.
    fn count(&mut self, message: &PeerMessage) -> bool {
        match message {
            PeerMessage::Protocol(Message { body: Body::Prepare { entries, .. }, .. }) => {
                let known = self.entries.len();
                self.entries.extend(entries.iter().map(|entry| entry.version));
                self.entries.len() > known
            }
            PeerMessage::SnapshotChunk { chunk, .. } => {
                let known = self.snapshot_bytes;
                self.bytes += chunk.bytes.len() as u64;
                self.snapshot_bytes = known.max(chunk.position + chunk.bytes.len() as u64);
                self.snapshot_bytes > known
            }
            PeerMessage::CopyReply {
                reply: CopyReply { migration, from, copied: Some(copied), .. },
                ..
            } => {
                let bytes = copied.entry.rows.len() as u64;
                self.bytes += bytes;

                let part = (*migration, from.clone());
                let is_new = bytes > 0 && !self.parts.contains(&part);
                if is_new {
                    self.parts.push(part);
                    self.part_bytes += bytes;
                }
                is_new
            }
            _ => false,
        }
    }
}

impl Transfers {
    /// Counts a message that occupies its link for some period.
    pub(super) fn count(&mut self, to: NodeId, message: &PeerMessage, period: Range<Instant>) {
        let received = self.0.entry(to).or_default();
        if received.count(message) {
            received.useful.push(period);
        }
    }

    /// The number of copies of a snapshot or a move that each receiver was sent.
    pub fn copies(&self) -> impl Iterator<Item = (NodeId, f64)> {
        self.0.iter().map(|(node, received)| {
            let one_copy = (received.snapshot_bytes + received.part_bytes).max(1);
            (*node, received.bytes as f64 / one_copy as f64)
        })
    }

    /// The time for which the busiest receiver got new data within a period.
    pub fn useful_time(&self, within: &Range<Instant>) -> Duration {
        let overlap = |period: &Range<Instant>| {
            period.end.min(within.end).saturating_duration_since(period.start.max(within.start))
        };
        let times = self.0.values().map(|received| received.useful.iter().map(overlap).sum());
        times.max().unwrap_or_default()
    }
}
