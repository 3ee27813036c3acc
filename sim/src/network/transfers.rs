//! Counts how often the data of snapshots and moves is sent over links with a bandwidth.

use std::collections::BTreeMap;

use kv::message::{CopyPosition, CopyReply, PeerMessage};
use kv_core::NodeId;
use kv_core::migration::MigrationId;

/// The data of snapshots and moves, by its receiver.
#[derive(Clone, Default)]
pub struct Transfers(BTreeMap<NodeId, Received>);

#[derive(Clone, Default)]
struct Received {
    /// All bytes that were sent.
    bytes: u64,
    /// Size of the largest snapshot.
    snapshot_bytes: u64,
    /// The different parts of moves, and their total size.
    parts: Vec<(MigrationId, CopyPosition)>,
    part_bytes: u64,
}

impl Transfers {
    pub(super) fn count(&mut self, to: NodeId, message: &PeerMessage) {
        match message {
            PeerMessage::SnapshotChunk { chunk, .. } => {
                let received = self.0.entry(to).or_default();
                let bytes = chunk.bytes.len() as u64;
                received.bytes += bytes;
                received.snapshot_bytes = received.snapshot_bytes.max(chunk.position + bytes);
            }
            PeerMessage::CopyReply {
                reply: CopyReply { migration, from, copied: Some(copied), .. },
                ..
            } => {
                let received = self.0.entry(to).or_default();
                let bytes = copied.entry.rows.len() as u64;
                received.bytes += bytes;

                let part = (*migration, from.clone());
                if bytes > 0 && !received.parts.contains(&part) {
                    received.parts.push(part);
                    received.part_bytes += bytes;
                }
            }
            _ => {}
        }
    }

    /// The number of copies of its data that each receiver was sent.
    pub fn copies(&self) -> impl Iterator<Item = (NodeId, f64)> {
        self.0.iter().map(|(node, received)| {
            let one_copy = (received.snapshot_bytes + received.part_bytes).max(1);
            (*node, received.bytes as f64 / one_copy as f64)
        })
    }
}
