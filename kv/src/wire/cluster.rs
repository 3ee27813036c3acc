//! Conversion of the cluster map and a node's status.

use kv_core::migration::{Migration, MigrationId};
use kv_core::{Epoch, Fencing, NodeId, Offset, OwnedSlots, SLOT_COUNT, ShardId, SlotRange};

use super::{WireError, epoch, in_range, offset, proto, version, version_to_proto};
use crate::status::{
    ClusterMap, ImportProgress, NodeStats, Problem, ProblemKind, ReplicaProgress, ShardView, Status,
};

/// A node's cluster map and status report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Info {
    /// The cluster as the node knows it.
    pub cluster: ClusterMap,
    /// Status report of the node. `None` if it was not available in time.
    pub status: Option<Status>,
}

/// Encodes an [`Info`].
#[must_use]
pub fn info_to_proto(info: &Info) -> proto::InfoReply {
    let map = &info.cluster;
    let nodes =
        map.nodes.iter().map(|(id, address)| proto::Node { id: id.0, address: address.clone() });
    proto::InfoReply {
        cluster: Some(proto::ClusterMap {
            id: map.id,
            nodes: nodes.collect(),
            down: map.down.iter().map(|node| node.0).collect(),
            shards: map.shards.iter().map(|(id, view)| shard_to_proto(*id, view)).collect(),
            nodes_needed: u32::try_from(map.nodes_needed).unwrap_or(u32::MAX),
        }),
        status: info.status.as_ref().map(status_to_proto),
    }
}

/// Decodes an [`Info`].
///
/// # Errors
/// Names the field that is missing or out of range.
pub fn info_from_proto(reply: proto::InfoReply) -> Result<Info, WireError> {
    let cluster = reply.cluster.ok_or(WireError::Missing("cluster"))?;
    Ok(Info {
        cluster: ClusterMap {
            id: cluster.id,
            nodes: cluster.nodes.into_iter().map(|node| (NodeId(node.id), node.address)).collect(),
            shards: cluster.shards.into_iter().map(shard_from_proto).collect::<Result<_, _>>()?,
            down: cluster.down.into_iter().map(NodeId).collect(),
            nodes_needed: cluster.nodes_needed as usize,
        },
        status: reply.status.map(status_from_proto).transpose()?,
    })
}

fn shard_to_proto(id: ShardId, view: &ShardView) -> proto::Shard {
    let fencing = match view.fencing {
        Fencing::Epoch => proto::Fencing::Epoch,
        Fencing::None => proto::Fencing::None,
    };
    let slots = view.slots.iter().map(|owned| range_to_proto(owned.range, owned.since));

    proto::Shard {
        id: id.0,
        epoch: view.epoch.0,
        writer: view.writer.map(|writer| writer.0),
        voters: view.voters.iter().map(|voter| voter.0).collect(),
        write_quorum: u32::try_from(view.write_quorum).unwrap_or(u32::MAX),
        slots: slots.collect(),
        fencing: fencing.into(),
        joining: view.joining.iter().map(|node| node.0).collect(),
        migrations: view.migrations.iter().map(migration_to_proto).collect(),
    }
}

fn shard_from_proto(shard: proto::Shard) -> Result<(ShardId, ShardView), WireError> {
    let fencing = match proto::Fencing::try_from(shard.fencing) {
        Ok(proto::Fencing::Epoch) => Fencing::Epoch,
        Ok(proto::Fencing::None) => Fencing::None,
        Ok(proto::Fencing::Unspecified) | Err(_) => return Err(WireError::Missing("fencing")),
    };

    let quorum = u64::from(shard.write_quorum);
    let quorum_max = u64::from(u16::MAX);
    let view = ShardView {
        epoch: epoch("epoch", shard.epoch)?,
        writer: shard.writer.map(NodeId),
        voters: shard.voters.into_iter().map(NodeId).collect(),
        joining: shard.joining.into_iter().map(NodeId).collect(),
        write_quorum: usize::try_from(in_range("write_quorum", quorum, 0, quorum_max)?)
            .map_err(|_| WireError::Missing("write_quorum"))?,
        slots: shard.slots.iter().map(owned_slots).collect::<Result<_, _>>()?,
        migrations: shard
            .migrations
            .into_iter()
            .map(migration_from_proto)
            .collect::<Result<_, _>>()?,
        fencing,
    };
    Ok((ShardId(shard.id), view))
}

fn owned_slots(range: &proto::SlotRange) -> Result<OwnedSlots, WireError> {
    let since = epoch("slots.since", range.since)?;
    Ok(OwnedSlots { range: slot_range(range)?, since })
}

pub(super) fn range_to_proto(range: SlotRange, since: Epoch) -> proto::SlotRange {
    proto::SlotRange {
        start: u32::from(range.start()),
        end: u32::from(range.end()),
        since: since.0,
    }
}

pub(super) fn migration_to_proto(migration: &Migration) -> proto::Migration {
    proto::Migration {
        id: migration.id.0,
        source: migration.source.0,
        target: migration.target.0,
        slots: migration.slots.iter().map(|range| range_to_proto(*range, Epoch(0))).collect(),
        since: migration.since.0,
    }
}

pub(super) fn migration_from_proto(migration: proto::Migration) -> Result<Migration, WireError> {
    Ok(Migration {
        id: MigrationId(migration.id),
        source: ShardId(migration.source),
        target: ShardId(migration.target),
        slots: migration.slots.iter().map(slot_range).collect::<Result<_, _>>()?,
        since: epoch("since", migration.since)?,
    })
}

pub(super) fn slot_range(range: &proto::SlotRange) -> Result<SlotRange, WireError> {
    let end = u64::from(range.end);
    in_range("slots.end", end, 1, u64::from(SLOT_COUNT))?;
    let start = u64::from(range.start);
    in_range("slots.start", start, 0, end - 1)?;

    u16::try_from(range.start)
        .ok()
        .zip(u16::try_from(range.end).ok())
        .and_then(|(start, end)| SlotRange::new(start, end))
        .ok_or(WireError::Missing("slots"))
}

fn status_to_proto(status: &Status) -> proto::Status {
    let runs = status.runs.iter().map(|(epoch, first, last)| proto::Run {
        epoch: epoch.0,
        first: first.0,
        last: last.0,
    });

    proto::Status {
        node: status.node.0,
        shard: status.shard.map(|shard| shard.0),
        writer_of: status.writer_of.map(|epoch| epoch.0),
        promised: status.promised.0,
        end: Some(version_to_proto(status.end)),
        committed: status.committed.0,
        runs: runs.collect(),
        digest: status.digest,
        repairing: status.is_repairing,
        own_problem: status.own_problem.as_ref().map(|problem| proto::Problem {
            kind: problem.kind.name().to_owned(),
            why: problem.why.clone(),
        }),
        unserved: status.unserved.iter().map(|range| range_to_proto(*range, Epoch(0))).collect(),
        gauges: Some(gauges_to_proto(&status.gauges)),
        imports: status
            .imports
            .iter()
            .map(|import| proto::ImportProgress {
                migration: import.migration.0,
                slots_copied: u32::from(import.slots_copied),
                bytes: import.bytes,
                elapsed_ms: import.elapsed_ms,
            })
            .collect(),
    }
}

fn status_from_proto(status: proto::Status) -> Result<Status, WireError> {
    let run = |run: &proto::Run| -> Result<(kv_core::Epoch, Offset, Offset), WireError> {
        Ok((
            epoch("runs.epoch", run.epoch)?,
            offset("runs.first", run.first)?,
            offset("runs.last", run.last)?,
        ))
    };

    Ok(Status {
        node: NodeId(status.node),
        shard: status.shard.map(ShardId),
        writer_of: match status.writer_of {
            Some(number) => Some(epoch("writer_of", number)?),
            None => None,
        },
        promised: epoch("promised", status.promised)?,
        end: version("end", status.end)?,
        committed: offset("committed", status.committed)?,
        runs: status.runs.iter().map(run).collect::<Result<_, _>>()?,
        digest: status.digest,
        gauges: gauges_from_proto(status.gauges.unwrap_or_default())?,
        is_repairing: status.repairing,
        own_problem: status.own_problem.map(|problem| Problem {
            kind: problem.kind.parse().unwrap_or(ProblemKind::Unknown),
            why: problem.why,
        }),
        unserved: status.unserved.iter().map(slot_range).collect::<Result<_, _>>()?,
        imports: status
            .imports
            .iter()
            .map(|import| ImportProgress {
                migration: MigrationId(import.migration),
                slots_copied: u16::try_from(import.slots_copied).unwrap_or(SLOT_COUNT),
                bytes: import.bytes,
                elapsed_ms: import.elapsed_ms,
            })
            .collect(),
    })
}

fn gauges_to_proto(gauges: &NodeStats) -> proto::NodeStats {
    let followers = gauges.followers.iter().map(|follower| proto::ReplicaProgress {
        node: follower.node.0,
        matched: follower.matched.0,
        committed: follower.committed.0,
    });

    proto::NodeStats {
        applied: gauges.applied.0,
        checkpoint: gauges.checkpoint.0,
        followers: followers.collect(),
        log_bytes: gauges.log_bytes,
        engine_bytes: gauges.engine_bytes,
        requests_queued: gauges.requests_queued,
        requests_in_flight: gauges.requests_in_flight,
        messages_queued: gauges.messages_queued,
    }
}

fn gauges_from_proto(gauges: proto::NodeStats) -> Result<NodeStats, WireError> {
    let follower = |follower: &proto::ReplicaProgress| -> Result<ReplicaProgress, WireError> {
        Ok(ReplicaProgress {
            node: NodeId(follower.node),
            matched: offset("followers.matched", follower.matched)?,
            committed: offset("followers.committed", follower.committed)?,
        })
    };

    Ok(NodeStats {
        applied: offset("applied", gauges.applied)?,
        checkpoint: offset("checkpoint", gauges.checkpoint)?,
        followers: gauges.followers.iter().map(follower).collect::<Result<_, _>>()?,
        log_bytes: gauges.log_bytes,
        engine_bytes: gauges.engine_bytes,
        requests_queued: gauges.requests_queued,
        requests_in_flight: gauges.requests_in_flight,
        messages_queued: gauges.messages_queued,
    })
}
