//! The desired state of a cluster: what operators have requested and decided.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Command, slot_list};
use crate::migration::MigrationId;
use crate::{Membership, NodeId, ShardId, SlotRange, Version};

/// Number of ended requests that are kept, so that their commands can learn the outcome.
const ENDED_REQUESTS_MAX: usize = 64;

/// The desired state. Whatever no pending request names is to stay as the shard records have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Desired {
    /// Number of times that the cluster's records were restored (R32).
    pub generation: u64,
    /// Rises with every change. It is 0 until this version of the program has written the state.
    pub revision: u64,
    /// The existing shards.
    pub shards: BTreeSet<ShardId>,
    /// The number of the next new shard. No number is used again.
    pub next_shard: ShardId,
    /// The last migration. No number is used again (R24).
    pub last_migration: MigrationId,
    /// Whether nodes make requests by themselves. `None` until a node has set it from its config.
    pub mode: Option<PlacementMode>,
    /// Every value that the settings of the cluster have had. Empty if an earlier version of the
    /// program created the cluster.
    pub settings: BTreeSet<Setting>,
    /// The nodes that get no role.
    pub drained: BTreeSet<NodeId>,
    /// Missing members whose automatic replacement an operator has withdrawn, until they run again.
    pub kept: BTreeSet<NodeId>,
    /// The pending requests and the last ended ones, by number.
    pub requests: Vec<Request>,
    /// Unfinished commands of an earlier version of the program. They become requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<Command>,
    /// The end of each log from which the records were last restored.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored_logs: BTreeMap<NodeId, Version>,
}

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

/// A setting of the whole cluster, with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Setting {
    /// The number of shards.
    Shards(usize),
    /// N.
    ReplicationFactor(usize),
    /// Q.
    WriteQuorum(usize),
    /// E.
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
    /// Random number by which a command that is sent again is recognized.
    pub token: Option<u64>,
    /// The command.
    pub command: Command,
    /// Whether a node has made the request by itself.
    pub is_automatic: bool,
    /// What has to hold for the request to be done. Empty once it has ended.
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
    /// The shard records have shown all of its changes.
    Done,
    /// It was withdrawn. The changes that were in effect by then stay.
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

    /// Whether a shard has existed and was removed.
    #[must_use]
    pub fn is_removed(&self, shard: ShardId) -> bool {
        shard < self.next_shard && !self.shards.contains(&shard)
    }

    /// Position among the states of a cluster: a later one has a higher position.
    #[must_use]
    pub fn position(&self) -> (u64, u64) {
        (self.generation, self.revision)
    }

    /// Whether the cluster has only had other values of a setting.
    #[must_use]
    pub fn excludes(&self, stated: Setting) -> bool {
        let is_known = self.settings.iter().any(|known| known.name() == stated.name());
        is_known && !self.settings.contains(&stated)
    }

    /// Ends a pending request.
    pub(super) fn end(&mut self, number: u64, state: RequestState) {
        for request in self.requests.iter_mut().filter(|request| request.number == number) {
            request.state = state;
            request.changes.clear();
        }
        let ended = self.requests.len() - self.pending().count();
        let is_old = |it: &Request| it.state != RequestState::Pending && it.number != number;
        if let Some(oldest) = self.requests.iter().position(is_old)
            && ended > ENDED_REQUESTS_MAX
        {
            self.requests.remove(oldest);
        }
    }
}

impl Change {
    /// The shard that it is about.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Members(shard, _)
            | Self::AddShard(shard, _)
            | Self::MoveSlots(shard, _)
            | Self::RemoveShard(shard) => *shard,
        }
    }

    /// Whether two pending requests must not have these changes.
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
    /// Its key in the config.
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

/// Its value.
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

impl fmt::Display for PlacementMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OnRequest => "on-request",
            Self::Automatic => "automatic",
        })
    }
}
