//! The cluster state that placement decisions are based on.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Change, Desired, Domains};
use crate::migration::{Migration, MigrationId};
use crate::{NodeId, SessionId, ShardId, ShardRecord, SlotRange};

/// A cluster as stored in the coordination service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The desired state.
    pub desired: Desired,
    /// The records of the shards.
    pub shards: BTreeMap<ShardId, ShardRecord>,
    /// The nodes that have ever been registered.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The failure domain in which each node ran last.
    pub domains: Domains,
    /// The accepted losses of each shard, oldest first.
    pub losses: BTreeMap<ShardId, Vec<LossRecord>>,
}

/// A node, with the disk that it used last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// The session under which the node is registered, if it is running.
    pub session: Option<SessionId>,
    /// The shard that its disk belongs to. The node cannot join another one.
    pub home: Option<ShardId>,
    /// Whether its disk may lack data that it had synced (R40).
    pub is_repairing: bool,
    /// Number of the shard's accepted losses that the disk has survived.
    pub losses: u64,
}

/// A loss of data that an operator has accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LossRecord {
    /// Unix time in seconds, according to the operator's clock.
    pub at: u64,
    /// The nodes whose data was abandoned.
    pub lost: BTreeSet<NodeId>,
    /// The nodes whose data is valid from then on.
    pub kept: BTreeSet<NodeId>,
}

impl Cluster {
    /// The running migrations.
    #[must_use]
    pub fn migrations(&self) -> BTreeMap<MigrationId, &Migration> {
        let migrations = self.shards.values().flat_map(|record| &record.migrations);
        migrations.map(|migration| (migration.id, migration)).collect()
    }

    /// Whether each migration appears in the records of both its shards. False if a migration began
    /// or ended between the reads of the two records.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        self.migrations().into_values().all(|migration| {
            let is_named = |record: &ShardRecord| record.migrations.contains(migration);
            let shards = [migration.source, migration.target];
            shards.iter().all(|shard| self.shards.get(shard).is_some_and(is_named))
        })
    }

    pub(super) fn is_running(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.session.is_some())
    }

    /// The writer of a shard, if its session lives.
    pub(super) fn writer(&self, shard: ShardId) -> Option<NodeId> {
        let writer = self.shards.get(&shard)?.writer?;
        let session = self.nodes.get(&writer.node)?.session?;
        (session == writer.session).then_some(writer.node)
    }

    /// The shard that has a node as a member.
    pub(super) fn shard_with(&self, node: NodeId) -> Option<ShardId> {
        let record = self.shards.values().find(|record| record.has_member(node))?;
        Some(record.shard)
    }

    /// The running nodes that are members of no shard.
    pub(super) fn without_role(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        let running = self.nodes.iter().filter(|(_, node)| node.session.is_some());
        running.map(|(id, node)| (*id, node)).filter(|(id, _)| self.shard_with(*id).is_none())
    }

    /// The nodes that can get any role: they run, are not drained, and belong to no shard.
    pub(super) fn idle(&self) -> BTreeSet<NodeId> {
        let blank = self.without_role().filter(|(_, node)| node.home.is_none());
        blank.map(|(id, _)| id).filter(|id| !self.desired.drained.contains(id)).collect()
    }

    /// The slots that a shard owns now.
    pub(super) fn slots(&self, shard: ShardId) -> Vec<SlotRange> {
        self.shards.get(&shard).map(ShardRecord::ranges).unwrap_or_default()
    }

    /// Whether the records show a change.
    pub(super) fn shows(&self, change: &Change) -> bool {
        let record = self.shards.get(&change.shard());
        match change {
            Change::Members(_, members) => record.is_some_and(|it| it.membership() == *members),
            Change::AddShard(..) => record.is_some(),
            Change::MoveSlots(to, slots) => SlotRange::without(slots, &self.slots(*to)).is_empty(),
            Change::RemoveShard(_) => record.is_none(),
        }
    }

    /// Number of the accepted losses of a shard.
    pub(super) fn loss_count(&self, shard: ShardId) -> u64 {
        self.losses.get(&shard).map_or(0, |losses| losses.len() as u64)
    }
}
