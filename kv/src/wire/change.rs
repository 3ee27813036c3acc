//! Conversion of operators' commands.

use kv_core::migration::MigrationId;
use kv_core::{NodeId, ShardId};

use super::cluster::slot_range;
use super::{WireError, proto};
use crate::operator::command::Command;

/// Decodes a command, and whether it is a dry run.
///
/// # Errors
/// Names the field that is missing or out of range.
pub fn change_from_proto(request: proto::ChangeRequest) -> Result<(Command, bool), WireError> {
    use proto::change_request::Change;
    let command = match request.change.ok_or(WireError::Missing("change"))? {
        Change::Rebalance(proto::Rebalance {}) => Command::Rebalance,
        Change::Move(proto::MoveSlots { slots, to }) => {
            let slots: Vec<_> = slots.iter().map(slot_range).collect::<Result<_, _>>()?;
            if slots.is_empty() {
                return Err(WireError::Missing("slots"));
            }
            let to = ShardId(to);
            Command::Move { slots, to }
        }
        Change::RemoveShard(shard) => Command::RemoveShard(ShardId(shard)),
        Change::Drain(node) => Command::Drain(NodeId(node)),
        Change::Undrain(node) => Command::Undrain(NodeId(node)),
        Change::Abort(migration) => Command::Abort(MigrationId(migration)),
        Change::Replicas(change) => replicas(&change)?,
    };
    Ok((command, request.dry_run))
}

fn replicas(change: &proto::ChangeReplicas) -> Result<Command, WireError> {
    let shard = ShardId(change.shard);
    match (change.add, change.remove, change.write_quorum) {
        (Some(node), None, None) => Ok(Command::AddReplica { shard, node: NodeId(node) }),
        (None, Some(node), None) => Ok(Command::RemoveReplica { shard, node: NodeId(node) }),
        (Some(with), Some(node), None) => {
            Ok(Command::Replace { shard, node: NodeId(node), with: NodeId(with) })
        }
        (None, None, Some(quorum)) => Ok(Command::SetQuorum { shard, quorum: quorum as usize }),
        _ => Err(WireError::Missing("add, remove or write_quorum")),
    }
}
