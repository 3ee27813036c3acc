//! Operator commands. Their JSON form is the body of `POST /placement`.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::migration::MigrationId;
use crate::{NodeId, ShardId, SlotRange};

/// Who changes the placement after the first assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlacementMode {
    /// Only operators do.
    #[default]
    #[serde(alias = "fixed")]
    OnRequest,
    /// Idle nodes also replace missing members, and form new shards.
    Automatic,
}

impl fmt::Display for PlacementMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OnRequest => "on-request",
            Self::Automatic => "automatic",
        })
    }
}

/// An operator command. The shard may be omitted if it is unambiguous.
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
    /// Moves a shard's slots to the other shards, then removes it.
    RemoveShard(ShardId),
    /// Replaces a node with an idle one, and keeps it idle.
    Drain(NodeId),
    /// Allows a drained node to join a shard again.
    Undrain(NodeId),
    /// Adds a replica. With a quorum, Q changes in the same step.
    AddReplica { shard: Option<ShardId>, node: NodeId, quorum: Option<usize> },
    /// Removes a replica. With a quorum, Q changes in the same step.
    RemoveReplica { shard: Option<ShardId>, node: NodeId, quorum: Option<usize> },
    /// Replaces a replica with another node.
    Replace { shard: Option<ShardId>, node: NodeId, with: NodeId },
    /// Changes Q.
    SetQuorum { shard: Option<ShardId>, quorum: usize },
    /// Sets the placement mode.
    SetPlacement(PlacementMode),
    /// Withdraws the pending request with this number.
    Withdraw(u64),
    /// Withdraws the request to which a migration belongs.
    Abort(MigrationId),
    /// Lets a shard continue without the data of the `lost` members. `at` is the Unix time in
    /// seconds, recorded with the loss.
    AcceptLoss {
        shard: Option<ShardId>,
        lost: BTreeSet<NodeId>,
        #[serde(default)]
        at: u64,
    },
}

/// Formats the command as arguments of `kv admin`.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let option = |name: &str, value: Option<u64>| {
            value.map(|value| format!(" --{name} {value}")).unwrap_or_default()
        };
        let shard_option = |shard: &Option<ShardId>| option("shard", shard.map(|shard| shard.0));
        let quorum_option =
            |quorum: &Option<usize>| option("write-quorum", quorum.map(|quorum| quorum as u64));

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
                write!(f, "add-replica {}{}{}", node.0, shard_option(shard), quorum_option(quorum))
            }
            Self::RemoveReplica { shard, node, quorum } => {
                write!(
                    f,
                    "remove-replica {}{}{}",
                    node.0,
                    shard_option(shard),
                    quorum_option(quorum)
                )
            }
            Self::Replace { shard, node, with } => {
                write!(f, "replace {} --with {}{}", node.0, with.0, shard_option(shard))
            }
            Self::SetQuorum { shard, quorum } => {
                write!(f, "set-quorum {quorum}{}", shard_option(shard))
            }
            Self::SetPlacement(mode) => write!(f, "set-placement {mode}"),
            Self::Withdraw(number) => write!(f, "withdraw {number}"),
            Self::Abort(migration) => write!(f, "abort {migration}"),
            Self::AcceptLoss { shard, lost, .. } => {
                let lost: Vec<String> = lost.iter().map(|node| node.0.to_string()).collect();
                write!(f, "accept-loss --lost {}{}", lost.join(","), shard_option(shard))
            }
        }
    }
}

/// Why a command was refused, and what to do instead. Nothing has changed.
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
