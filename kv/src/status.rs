//! Status reports: a node's own state, and its view of the cluster.

mod health;
mod json;

use std::collections::{BTreeMap, BTreeSet};

use kv_core::migration::{Migration, MigrationId};
use kv_core::{Epoch, Fencing, NodeId, Offset, OwnedSlots, ShardId, Slot, SlotRange, Version};

pub use health::{Problem, ProblemKind};

/// The cluster, as one node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMap {
    /// Id of the cluster; `None` until the node has joined one.
    pub id: Option<u64>,
    /// RPC addresses of the registered nodes, and of the members that are not registered at the
    /// moment.
    pub nodes: BTreeMap<NodeId, String>,
    /// The shards.
    pub shards: BTreeMap<ShardId, ShardView>,
    /// The members that are not registered.
    pub down: BTreeSet<NodeId>,
    /// Number of nodes that must be up before the first shards are created.
    pub nodes_needed: usize,
}

/// A shard in the cluster map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardView {
    /// Epoch of the shard's record.
    pub epoch: Epoch,
    /// The writer, if there is one.
    pub writer: Option<NodeId>,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that copy the data to become voters.
    pub joining: BTreeSet<NodeId>,
    /// Write quorum, Q.
    pub write_quorum: usize,
    /// Slots that the shard owns.
    pub slots: Vec<OwnedSlots>,
    /// Migrations of slots to or from the shard.
    pub migrations: Vec<Migration>,
    /// Fencing mode of the shard.
    pub fencing: Fencing,
}

impl ClusterMap {
    /// Whether there are no shards yet, and too few nodes to create them.
    #[must_use]
    pub fn lacks_nodes(&self) -> bool {
        self.shards.is_empty() && self.nodes.len() < self.nodes_needed
    }

    /// Returns the writer of a shard, unless its role has ended with its session (R11). The record
    /// names it until an election begins.
    #[must_use]
    pub fn writer(&self, view: &ShardView) -> Option<NodeId> {
        view.writer.filter(|writer| view.fencing == Fencing::None || !self.down.contains(writer))
    }

    /// Returns the shard that owns a slot. If two shards claim it, one record is stale and the
    /// later owner wins.
    #[must_use]
    pub fn owner(&self, slot: Slot) -> Option<ShardId> {
        self.shards
            .iter()
            .filter_map(|(shard, view)| Some((OwnedSlots::since(&view.slots, slot)?, *shard)))
            .max()
            .map(|(_, shard)| shard)
    }
}

/// Status report of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Id of the node.
    pub node: NodeId,
    /// The shard that it is a member of.
    pub shard: Option<ShardId>,
    /// The epoch in which it serves as the writer, if it does.
    pub writer_of: Option<Epoch>,
    /// The highest epoch that it has promised.
    pub promised: Epoch,
    /// The last entry of the log.
    pub end: Version,
    /// Offset of the last committed entry.
    pub committed: Offset,
    /// The log as runs of equal epoch: epoch, first and last offset.
    pub runs: Vec<(Epoch, Offset, Offset)>,
    /// Digest of all stored data, if it was requested.
    pub digest: Option<u32>,
    /// Positions, sizes and queue lengths.
    pub gauges: NodeStats,
    /// Whether the node's disk may have lost data that it had synced. The node then takes no part
    /// in elections.
    pub is_repairing: bool,
    /// A state in which it cannot do its job, and which the cluster map does not show.
    /// [`Status::problem`] combines both.
    pub own_problem: Option<Problem>,
    /// Progress of the migrations whose data the node copies.
    pub imports: Vec<ImportProgress>,
    /// Slots that the record assigns to this shard, but that the committed log does not allow it to
    /// serve (R23).
    pub unserved: Vec<SlotRange>,
}

/// What a node stores in the coordination service for operators, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Report {
    /// Approximate size of its data on the disk, in bytes.
    pub data_bytes: u64,
    /// Free space that a move may use, in bytes.
    pub room_bytes: u64,
    /// Whether it has no space for a snapshot or for entries that a member needs to catch up.
    pub blocks_catch_up: bool,
    /// Problems that need an operator, as sentences.
    pub problems: Vec<String>,
}

/// Progress of a migration, as the target's writer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportProgress {
    /// The migration.
    pub migration: MigrationId,
    /// Number of its slots whose rows are copied.
    pub slots_copied: u16,
    /// Number of copied bytes.
    pub bytes: u64,
    /// Time since the copy began, in milliseconds.
    pub elapsed_ms: u64,
}

impl Status {
    /// Whether the node is a writer. A node that is cut off may not know that its role has ended,
    /// but it can keep acting as the writer only without fencing.
    #[must_use]
    pub fn is_writer(&self, map: &ClusterMap) -> bool {
        self.writer_of.zip(self.view(map)).is_some_and(|(epoch, view)| {
            view.fencing == Fencing::None
                || epoch > view.epoch
                || map.writer(view) == Some(self.node)
        })
    }

    /// Returns the number of entries that a replica lacks on its disk, as its writer knows it.
    #[must_use]
    pub fn lag(&self, replica: &ReplicaProgress) -> u64 {
        self.end.offset.0.saturating_sub(replica.matched.0)
    }
}

/// Positions, sizes and queue lengths of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// Last applied entry, which is visible to reads.
    pub applied: Offset,
    /// Last entry that the engine has durably applied.
    pub checkpoint: Offset,
    /// Progress of the replicas, if the node is a writer.
    pub followers: Vec<ReplicaProgress>,
    /// Size of the log's files in bytes.
    pub log_bytes: u64,
    /// Size of the engine's files in bytes.
    pub engine_bytes: u64,
    /// Requests that wait for the driver, and writes that wait for the log.
    pub requests_queued: u64,
    /// Requests that the driver has accepted and not answered yet.
    pub requests_in_flight: u64,
    /// Messages of other members that wait for the driver.
    pub messages_queued: u64,
}

/// Progress of a replica, as its writer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// Id of the replica.
    pub node: NodeId,
    /// Last entry that it holds durably.
    pub matched: Offset,
    /// Last entry that it has committed.
    pub committed: Offset,
}
