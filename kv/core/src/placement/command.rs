//! The commands of operators. Their JSON is that of `POST /placement`.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::PlacementMode;
use crate::migration::MigrationId;
use crate::{NodeId, ShardId, SlotRange};

/// A command of an operator. A shard may be left out if only one can be meant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Command {
    /// Idle nodes form new shards, and the slots are spread evenly over all shards.
    Rebalance,
    /// Idle nodes form new shards, which get their share of the slots. No other slot moves.
    AddShards,
    /// Moves slots to a shard.
    Move { slots: Vec<SlotRange>, to: ShardId },
    /// Moves all slots of a shard to the others, and ends the shard.
    RemoveShard(ShardId),
    /// Replaces a node by an idle one, and gives it no other role.
    Drain(NodeId),
    /// Lets a drained node have roles again.
    Undrain(NodeId),
    /// Adds a replica. With a quorum, Q changes in the same step.
    AddReplica { shard: Option<ShardId>, node: NodeId, quorum: Option<usize> },
    /// Removes a replica. With a quorum, Q changes in the same step.
    RemoveReplica { shard: Option<ShardId>, node: NodeId, quorum: Option<usize> },
    /// Replaces a replica by another node.
    Replace { shard: Option<ShardId>, node: NodeId, with: NodeId },
    /// Changes Q.
    SetQuorum { shard: Option<ShardId>, quorum: usize },
    /// Sets who changes the placement.
    SetPlacement(PlacementMode),
    /// Withdraws the pending request with this number.
    Withdraw(u64),
    /// Withdraws the request to which a migration belongs.
    Abort(MigrationId),
    /// Lets a shard continue without the data of the `lost` members. `at` is the time in seconds
    /// since 1970, for the list of losses.
    AcceptLoss {
        shard: Option<ShardId>,
        lost: BTreeSet<NodeId>,
        #[serde(default)]
        at: u64,
    },
}

/// The arguments of `kv admin` that mean this command.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let option = |name: &str, value: Option<u64>| {
            value.map(|value| format!(" --{name} {value}")).unwrap_or_default()
        };
        let of = |shard: &Option<ShardId>| option("shard", shard.map(|shard| shard.0));
        let with_q = |quorum: &Option<usize>| option("write-quorum", quorum.map(|q| q as u64));
        match self {
            Self::Rebalance => f.write_str("rebalance"),
            Self::AddShards => f.write_str("add-shards"),
            Self::Move { slots, to } => {
                let slots: Vec<String> = slots.iter().map(SlotRange::to_string).collect();
                write!(f, "move {} --to {}", slots.join(" "), to.0)
            }
            Self::RemoveShard(shard) => write!(f, "remove-shard {}", shard.0),
            Self::Drain(node) => write!(f, "drain {}", node.0),
            Self::Undrain(node) => write!(f, "undrain {}", node.0),
            Self::AddReplica { shard, node, quorum } => {
                write!(f, "add-replica {}{}{}", node.0, of(shard), with_q(quorum))
            }
            Self::RemoveReplica { shard, node, quorum } => {
                write!(f, "remove-replica {}{}{}", node.0, of(shard), with_q(quorum))
            }
            Self::Replace { shard, node, with } => {
                write!(f, "replace {} --with {}{}", node.0, with.0, of(shard))
            }
            Self::SetQuorum { shard, quorum } => write!(f, "set-quorum {quorum}{}", of(shard)),
            Self::SetPlacement(mode) => write!(f, "set-placement {mode}"),
            Self::Withdraw(number) => write!(f, "withdraw {number}"),
            Self::Abort(migration) => write!(f, "abort {migration}"),
            Self::AcceptLoss { shard, lost, .. } => {
                let lost: Vec<String> = lost.iter().map(|node| node.0.to_string()).collect();
                write!(f, "accept-loss --lost {}{}", lost.join(","), of(shard))
            }
        }
    }
}

/// Reason that a command is not possible, and what to do instead. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused(pub String);

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refused {}

/// Refuses a command with a formatted reason.
macro_rules! refuse {
    ($($text:tt)+) => {
        return Err($crate::placement::Refused(format!($($text)+)))
    };
}
pub(super) use refuse;
