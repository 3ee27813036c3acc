//! The cluster state that placement decisions are based on.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::domains::Domain;
use super::{Change, Desired, Domains, names};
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
            let has_migration = |record: &ShardRecord| record.migrations.contains(migration);
            let shards = [migration.source, migration.target];
            shards.iter().all(|shard| self.shards.get(shard).is_some_and(has_migration))
        })
    }

    pub(super) fn is_running(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.session.is_some())
    }

    /// Those of `nodes` that are not running.
    pub(super) fn down_among(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        nodes.iter().copied().filter(|node| !self.is_running(*node)).collect()
    }

    /// The writer of a shard, if it still runs under the session that the record names.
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
        self.nodes
            .iter()
            .map(|(id, node)| (*id, node))
            .filter(|(id, node)| node.session.is_some() && self.shard_with(*id).is_none())
    }

    /// The nodes that can get any role: they run, are not drained, and belong to no shard.
    pub(super) fn idle(&self) -> BTreeSet<NodeId> {
        self.without_role()
            .filter(|(id, node)| node.home.is_none() && !self.desired.drained.contains(id))
            .map(|(id, _)| id)
            .collect()
    }

    /// The slots that a shard owns now.
    pub(super) fn slots(&self, shard: ShardId) -> Vec<SlotRange> {
        self.shards.get(&shard).map(ShardRecord::ranges).unwrap_or_default()
    }

    /// Whether a change is in effect according to the shard records.
    pub(super) fn is_in_effect(&self, change: &Change) -> bool {
        let record = self.shards.get(&change.shard());
        match change {
            Change::Members(_, members) => {
                record.is_some_and(|record| record.membership() == *members)
            }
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

/// Choices and warnings that depend on failure domains.
impl Cluster {
    /// The idle node that shares its domain with the fewest members that stay in the shard.
    pub(super) fn replacement_for(&self, leaving: NodeId) -> Option<NodeId> {
        let shard = self.shard_with(leaving)?;
        let mut staying = self.shards[&shard].voters.clone();
        staying.remove(&leaving);

        let groups = self.domains.group(&staying);
        let members_in_domain =
            |node: &NodeId| groups.get(&self.domains.of(*node)).map(BTreeSet::len);
        self.idle().into_iter().min_by_key(members_in_domain)
    }

    /// A warning for each shard that the failure of one domain would stop.
    #[must_use]
    pub fn domain_warnings(&self) -> Vec<String> {
        let warnings = self.shards.values().filter_map(|record| {
            let needed = record.write_quorum.max(record.election_quorum);
            self.domain_warning(record.shard, &record.voters, needed)
        });
        warnings.collect()
    }

    /// The warning that a shard will have after a change.
    pub(super) fn domain_warning_after(&self, change: &Change) -> Option<String> {
        let (Change::Members(shard, members) | Change::AddShard(shard, members)) = change else {
            return None;
        };

        let needed = members.write_quorum.max(members.least_election_quorum());
        self.domain_warning(*shard, &members.voters, needed)
    }

    /// A warning if the failure of one domain would leave a shard with fewer than `needed` voters.
    fn domain_warning(
        &self,
        shard: ShardId,
        voters: &BTreeSet<NodeId>,
        needed: usize,
    ) -> Option<String> {
        let largest = self.domains.group(voters).into_iter().max_by_key(|(_, group)| group.len());
        let (Domain::Named(domain), group) = largest? else { return None };

        // If one member is too many to lose, the quorum is the cause, and has its own warning.
        let stops_shard = group.len() > 1 && voters.len() - group.len() < needed;
        if !stops_shard || !self.has_nodes_outside(domain) {
            return None;
        }

        Some(format!(
            "shard {shard} stops if the failure domain {domain} fails, which has {} of its {} \
             members ({}); start a node in another domain, and run `kv admin replace`",
            group.len(),
            voters.len(),
            names(&group)
        ))
    }

    /// Whether the cluster has a node in another domain. False for a cluster on one machine.
    /// Nodes that have left the cluster do not count.
    fn has_nodes_outside(&self, domain: &str) -> bool {
        let mut outside = self.domains.0.iter().filter(|(_, other)| *other != domain);
        outside.any(|(node, _)| self.is_running(*node) || self.shard_with(*node).is_some())
    }
}
