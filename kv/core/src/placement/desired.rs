//! The desired state of a cluster: what operators have requested and decided.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Command, PlacementMode, slot_list};
use crate::migration::MigrationId;
use crate::{Membership, NodeId, ShardId, SlotRange, Version};

/// Number of ended requests that are kept, so that their commands can learn the outcome.
const ENDED_REQUESTS_MAX: usize = 64;

/// The desired state. Anything not mentioned in a pending request stays as it is in the shard
/// records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Desired {
    /// Number of times that the cluster's records were restored (R32).
    pub generation: u64,
    /// Incremented on every change. 0 if the state was written by a version without revisions.
    pub revision: u64,
    /// The existing shards.
    pub shards: BTreeSet<ShardId>,
    /// ID of the next new shard. IDs are never reused.
    pub next_shard: ShardId,
    /// ID of the last migration. IDs are never reused (R24).
    pub last_migration: MigrationId,
    /// Whether nodes submit requests automatically. `None` until a node has set it from its config.
    pub mode: Option<PlacementMode>,
    /// Every value that the settings of the cluster have had. Empty if an earlier version of the
    /// program created the cluster.
    pub settings: BTreeSet<Setting>,
    /// Drained nodes, which are not assigned to any shard.
    pub drained: BTreeSet<NodeId>,
    /// Missing members whose automatic replacement an operator has withdrawn, until they run again.
    pub kept: BTreeSet<NodeId>,
    /// Pending and recently finished requests, ordered by number.
    pub requests: Vec<Request>,
    /// Unfinished commands of an earlier version of the program. They become requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<Command>,
    /// The end of each log from which the records were last restored.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored_logs: BTreeMap<NodeId, Version>,
}

/// A setting of the whole cluster, with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Setting {
    /// The number of shards.
    Shards(usize),
    /// N, the number of voters of a shard.
    ReplicationFactor(usize),
    /// Q, the number of voters that must commit a write.
    WriteQuorum(usize),
    /// E, the number of voters that an election needs.
    ElectionQuorum(usize),
    /// Who changes the placement.
    Placement(PlacementMode),
}

/// An accepted command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// Its number, from 1.
    pub number: u64,
    /// Random idempotency token, which identifies a resent command.
    pub token: Option<u64>,
    /// The command.
    pub command: Command,
    /// Whether automatic placement submitted the request.
    pub is_automatic: bool,
    /// The changes that must be in effect for the request to be done. Empty once it has finished.
    pub changes: Vec<Change>,
    /// Its state.
    pub state: RequestState,
}

/// State of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestState {
    /// The nodes are carrying it out.
    Pending,
    /// All of its changes have appeared in the shard records.
    Done,
    /// The request was withdrawn. Changes already in effect are not undone.
    Withdrawn,
}

/// One part of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// A shard has these members.
    Members(ShardId, Membership),
    /// A new shard exists, with these members.
    AddShard(ShardId, Membership),
    /// A shard owns these slots.
    MoveSlots(ShardId, Vec<SlotRange>),
    /// A shard no longer exists.
    RemoveShard(ShardId),
}

impl Desired {
    /// The pending requests.
    pub fn pending(&self) -> impl Iterator<Item = &Request> {
        self.requests.iter().filter(|request| request.state == RequestState::Pending)
    }

    /// Whether a shard once existed and was removed.
    #[must_use]
    pub fn is_removed(&self, shard: ShardId) -> bool {
        shard < self.next_shard && !self.shards.contains(&shard)
    }

    /// Sort key among the states of a cluster: a later state has a higher position.
    #[must_use]
    pub fn position(&self) -> (u64, u64) {
        (self.generation, self.revision)
    }

    /// Whether the cluster has had this setting, but never with the stated value.
    #[must_use]
    pub fn excludes(&self, stated: Setting) -> bool {
        let is_known = self.settings.iter().any(|known| known.name() == stated.name());
        is_known && !self.settings.contains(&stated)
    }

    /// Ends a pending request, and forgets the oldest ended one if there are too many.
    pub(super) fn end(&mut self, number: u64, state: RequestState) {
        for request in self.requests.iter_mut().filter(|request| request.number == number) {
            request.state = state;
            request.changes.clear();
        }

        // The request that has just ended stays, because its operator has yet to learn the outcome.
        let ended_earlier =
            |request: &Request| request.state != RequestState::Pending && request.number != number;
        let ended_count = self.requests.len() - self.pending().count();
        if ended_count > ENDED_REQUESTS_MAX
            && let Some(oldest) = self.requests.iter().position(ended_earlier)
        {
            self.requests.remove(oldest);
        }
    }
}

impl Change {
    /// The shard that the change concerns.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Members(shard, _)
            | Self::AddShard(shard, _)
            | Self::MoveSlots(shard, _)
            | Self::RemoveShard(shard) => *shard,
        }
    }

    /// Whether two changes conflict, so that they must not be pending at the same time.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::MoveSlots(_, slots), Self::MoveSlots(_, others)) => {
                !SlotRange::common(slots, others).is_empty()
            }
            (Self::RemoveShard(_), _)
            | (_, Self::RemoveShard(_))
            | (Self::Members(..), Self::Members(..)) => self.shard() == other.shard(),
            _ => false,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Members(shard, members) => write!(f, "change shard {shard} to {members}"),
            Self::AddShard(shard, members) => write!(f, "create shard {shard} with {members}"),
            Self::MoveSlots(to, slots) => {
                write!(f, "move slots {} to shard {to}", slot_list(slots))
            }
            Self::RemoveShard(shard) => write!(f, "remove shard {shard}"),
        }
    }
}

impl Setting {
    /// The key of the setting in the config.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Shards(_) => "shards",
            Self::ReplicationFactor(_) => "replication_factor",
            Self::WriteQuorum(_) => "write_quorum",
            Self::ElectionQuorum(_) => "election_quorum",
            Self::Placement(_) => "placement",
        }
    }
}

/// Formats the value of the setting.
impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shards(count)
            | Self::ReplicationFactor(count)
            | Self::WriteQuorum(count)
            | Self::ElectionQuorum(count) => count.fmt(f),
            Self::Placement(mode) => mode.fmt(f),
        }
    }
}
