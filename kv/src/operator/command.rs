//! Changes that an operator requests at a node, over gRPC or HTTP. `kv admin` makes the same ones
//! through the coordination service.

use std::fmt;
use std::sync::Arc;

use kv_core::migration::MigrationId;
use kv_core::placement::Change;
use kv_core::{Membership, NodeId, OwnedSlots, ShardId, SlotRange};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::members::{MemberChange, MembersError, PlannedMembers, change_members};
use super::names;
use super::placement::{Placement, Request, RequestError, request};
use crate::coordination::{Coordination, CoordinationError};

/// Change of the shards, their slots or their replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    Rebalance,
    Move { slots: Vec<SlotRange>, to: ShardId },
    RemoveShard(ShardId),
    Drain(NodeId),
    Undrain(NodeId),
    Abort(MigrationId),
    AddReplica { shard: ShardId, node: NodeId },
    RemoveReplica { shard: ShardId, node: NodeId },
    Replace { shard: ShardId, node: NodeId, with: NodeId },
    SetQuorum { shard: ShardId, quorum: usize },
}

/// Reason that a command has no effect.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Placement(#[from] RequestError),
    #[error(transparent)]
    Members(#[from] MembersError),
    #[error(transparent)]
    Coordination(#[from] CoordinationError),
}

impl CommandError {
    /// Whether the coordination service did not answer. The change may have been requested.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Coordination(_)
                | Self::Placement(RequestError::Coordination(_))
                | Self::Members(MembersError::Coordination(_))
        )
    }
}

/// Access of a node to the coordination service, for the commands of operators.
#[derive(Clone)]
pub struct Commands {
    service: Arc<dyn Coordination>,
}

impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Commands")
    }
}

impl Commands {
    #[must_use]
    pub fn new(service: Arc<dyn Coordination>) -> Self {
        Self { service }
    }

    /// The shards, the migrations and the idle nodes as JSON.
    ///
    /// # Errors
    /// If the service does not answer.
    pub async fn placement(&self) -> Result<Value, CommandError> {
        let session = self.service.connect().await?;
        let placement = Placement::read(session.as_ref()).await;
        session.close().await;
        Ok(placement_as_json(&placement?))
    }

    /// Requests a change, and returns what follows from it, one text for each step. The nodes carry
    /// it out afterwards. With `is_dry_run`, nothing changes.
    ///
    /// # Errors
    /// If the change is not possible. Nothing has changed then, unless the service did not answer.
    pub async fn run(
        &self,
        command: Command,
        is_dry_run: bool,
    ) -> Result<Vec<String>, CommandError> {
        let (shard, change) = match command {
            Command::Rebalance => return self.request(Request::Rebalance, is_dry_run).await,
            Command::Move { slots, to } => {
                return self.request(Request::Move { slots, to }, is_dry_run).await;
            }
            Command::RemoveShard(shard) => {
                return self.request(Request::RemoveShard(shard), is_dry_run).await;
            }
            Command::Drain(node) => return self.request(Request::Drain(node), is_dry_run).await,
            Command::Undrain(node) => {
                return self.request(Request::Undrain(node), is_dry_run).await;
            }
            Command::Abort(id) => return self.request(Request::Abort(id), is_dry_run).await,
            Command::AddReplica { shard, node } => (shard, MemberChange::Add(node)),
            Command::RemoveReplica { shard, node } => (shard, MemberChange::Remove(node)),
            Command::Replace { shard, node, with } => (shard, MemberChange::Replace { node, with }),
            Command::SetQuorum { shard, quorum } => (shard, MemberChange::SetQuorum(quorum)),
        };
        let session = self.service.connect().await?;
        let planned = change_members(session.as_ref(), shard, change, is_dry_run).await;
        session.close().await;
        Ok(vec![planned?.to_string()])
    }

    async fn request(
        &self,
        wanted: Request,
        is_dry_run: bool,
    ) -> Result<Vec<String>, CommandError> {
        let session = self.service.connect().await?;
        let plan = request(session.as_ref(), &wanted, is_dry_run).await;
        session.close().await;
        Ok(plan?.iter().map(describe).collect())
    }
}

impl fmt::Display for PlannedMembers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |members: &Membership| {
            let quorum = members.write_quorum;
            format!("{} (write quorum {quorum})", names(&members.voters))
        };
        let Self { shard, before, after } = self;
        write!(f, "shard {shard}: from {} to {}", of(before), of(after))
    }
}

/// Text of a planned change.
#[must_use]
pub fn describe(change: &Change) -> String {
    match change {
        Change::AddMember { shard, node } => format!("add {node} to shard {shard}"),
        Change::ReplaceMember { shard, node, with } => {
            format!("replace {node} of shard {shard} by {with}")
        }
        Change::AddShard { shard, voters } => {
            format!("create shard {shard} with {}", names(voters))
        }
        Change::MoveSlots { from, to, slots } => {
            let slots = slot_list(slots);
            format!("move slots {slots} from shard {from} to shard {to}")
        }
        Change::RemoveShard(shard) => format!("remove shard {shard}"),
    }
}

/// Text of some slots.
#[must_use]
pub fn slot_list(slots: &[SlotRange]) -> String {
    let slots: Vec<String> = slots.iter().map(SlotRange::to_string).collect();
    if slots.is_empty() { "none".to_owned() } else { slots.join(", ") }
}

/// The placement as JSON.
#[must_use]
pub fn placement_as_json(placement: &Placement) -> Value {
    let shards = placement.records().map(|record| {
        json!({
            "shard": record.shard,
            "voters": record.voters,
            "slots": SlotRange::joined(OwnedSlots::ranges(&record.slots)),
        })
    });
    json!({
        "shards": shards.collect::<Vec<_>>(),
        "migrations": placement.migrations().into_values().collect::<Vec<_>>(),
        "idle": placement.idle,
        "retired": placement.retired,
        "drained": placement.requests.drained,
        "paused": placement.requests.is_paused,
    })
}
