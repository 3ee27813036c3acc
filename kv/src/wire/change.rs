//! Conversion of operators' commands.

use kv_core::migration::MigrationId;
use kv_core::placement::{Command, PlacementMode};
use kv_core::{Epoch, NodeId, ShardId};

use super::cluster::{range_to_proto, slot_range};
use super::proto::change_request::Change;
use super::{WireError, proto};

/// Encodes a command.
#[must_use]
pub fn command_to_proto(command: &Command) -> Change {
    let replicas = |shard: Option<ShardId>,
                    add: Option<NodeId>,
                    remove: Option<NodeId>,
                    quorum: Option<usize>| {
        Change::Replicas(proto::ChangeReplicas {
            shard: shard.map(|shard| shard.0),
            add: add.map(|node| node.0),
            remove: remove.map(|node| node.0),
            write_quorum: quorum.map(|quorum| u32::try_from(quorum).unwrap_or(u32::MAX)),
        })
    };

    match *command {
        Command::Rebalance => Change::Rebalance(proto::Rebalance {}),
        Command::AddShards => Change::AddShards(proto::Rebalance {}),
        Command::Move { ref slots, to } => {
            let slots = slots.iter().map(|range| range_to_proto(*range, Epoch(0))).collect();
            Change::Move(proto::MoveSlots { slots, to: to.0 })
        }
        Command::RemoveShard(shard) => Change::RemoveShard(shard.0),
        Command::Drain(node) => Change::Drain(node.0),
        Command::Undrain(node) => Change::Undrain(node.0),
        Command::AddReplica { shard, node, quorum } => replicas(shard, Some(node), None, quorum),
        Command::RemoveReplica { shard, node, quorum } => replicas(shard, None, Some(node), quorum),
        Command::Replace { shard, node, with } => replicas(shard, Some(with), Some(node), None),
        Command::SetQuorum { shard, quorum } => replicas(shard, None, None, Some(quorum)),
        Command::SetPlacement(mode) => Change::AutomaticPlacement(mode == PlacementMode::Automatic),
        Command::Withdraw(number) => Change::Withdraw(number),
        Command::Abort(migration) => Change::Abort(migration.0),
        Command::AcceptLoss { shard, ref lost, at } => {
            let shard = shard.map(|shard| shard.0);
            let lost = lost.iter().map(|node| node.0).collect();
            Change::AcceptLoss(proto::AcceptLoss { shard, lost, at })
        }
    }
}

/// Decodes a command.
///
/// # Errors
/// Names the field that is missing or out of range.
pub fn command_from_proto(change: Option<Change>) -> Result<Command, WireError> {
    Ok(match change.ok_or(WireError::Missing("change"))? {
        Change::Rebalance(proto::Rebalance {}) => Command::Rebalance,
        Change::AddShards(proto::Rebalance {}) => Command::AddShards,
        Change::Move(proto::MoveSlots { slots, to }) => {
            let slots = slots.iter().map(slot_range).collect::<Result<_, _>>()?;
            Command::Move { slots, to: ShardId(to) }
        }
        Change::RemoveShard(shard) => Command::RemoveShard(ShardId(shard)),
        Change::Drain(node) => Command::Drain(NodeId(node)),
        Change::Undrain(node) => Command::Undrain(NodeId(node)),
        Change::Replicas(change) => replicas(&change)?,
        Change::AutomaticPlacement(true) => Command::SetPlacement(PlacementMode::Automatic),
        Change::AutomaticPlacement(false) => Command::SetPlacement(PlacementMode::OnRequest),
        Change::Withdraw(number) => Command::Withdraw(number),
        Change::Abort(migration) => Command::Abort(MigrationId(migration)),
        Change::AcceptLoss(proto::AcceptLoss { shard, lost, at }) => {
            let lost = lost.into_iter().map(NodeId).collect();
            Command::AcceptLoss { shard: shard.map(ShardId), lost, at }
        }
    })
}

fn replicas(change: &proto::ChangeReplicas) -> Result<Command, WireError> {
    let shard = change.shard.map(ShardId);
    let quorum = change.write_quorum.map(|quorum| quorum as usize);
    match (change.add.map(NodeId), change.remove.map(NodeId), quorum) {
        (Some(node), None, _) => Ok(Command::AddReplica { shard, node, quorum }),
        (None, Some(node), _) => Ok(Command::RemoveReplica { shard, node, quorum }),
        (Some(with), Some(node), None) => Ok(Command::Replace { shard, node, with }),
        (None, None, Some(quorum)) => Ok(Command::SetQuorum { shard, quorum }),
        _ => Err(WireError::Missing("add, remove or write_quorum")),
    }
}
