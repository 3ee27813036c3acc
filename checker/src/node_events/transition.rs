//! What a node records about itself: its role, its log and its configuration.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, Serializer, ser::Error as _};

use crate::history::Version;

/// A change in the state of a node. Nodes, epochs and offsets are numbers; an entry of a log is
/// named by its epoch and its offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Transition {
    /// A new incarnation of the node began.
    Started,
    /// The member observed this published configuration.
    ShardRecord(Configuration),
    /// The log up to this entry is durable on the member's disk.
    Synced(#[serde(with = "Entry")] Version),
    /// The member committed and applied an entry. `chain` is a checksum of the log up to it.
    Committed {
        #[serde(flatten, with = "Entry")]
        version: Version,
        chain: u32,
    },
    /// The member acknowledged a write that `members`, itself included, have committed.
    Acknowledged {
        #[serde(flatten, with = "Entry")]
        version: Version,
        members: Vec<u64>,
    },
    /// The member became the writer of the epoch.
    Promoted { epoch: u64 },
    /// The member stopped being the writer of the epoch.
    Demoted { epoch: u64 },
    /// The member refuses messages of earlier epochs from now on.
    Promised { epoch: u64 },
    /// The member chose the writer of an epoch.
    Elected { epoch: u64, writer: u64 },
    /// The writer changed the state of slots that move between shards.
    Slots { migration: u64, change: serde_json::Value },
    /// The writer rolled back the entries above `after`, and continues in `epoch`.
    RolledBack { epoch: u64, after: u64 },
    /// The writer stepped down.
    Released { epoch: u64 },
    /// The member removed all entries above `after` from its log.
    Truncated { after: u64 },
    /// The member removed committed entries above `after`.
    CommittedTruncated { after: u64 },
    /// The member refused a message of an earlier epoch.
    RefusedStale { epoch: u64, from: u64 },
    /// The member dropped a message that contradicts its committed entry at `offset`.
    CommitConflict { offset: u64, from: u64 },
    /// The disk of the member may have lost synced entries above `after`.
    DataLost { after: u64 },
    /// The member has again all data that its disk may have lost.
    RepairFinished,
    /// The node learned that an operator has accepted a loss of data.
    LossAccepted,
    /// The member installed a snapshot that covers everything up to this entry.
    Installed {
        #[serde(flatten, with = "Entry")]
        version: Version,
        chain: u32,
    },
    /// A fetched file was not a valid snapshot.
    SnapshotRefused { why: String },
    /// The log up to this entry is durably applied.
    Checkpoint(#[serde(with = "Entry")] Version),
    /// The node stopped.
    Stopped {
        #[serde(default)]
        why: String,
    },
    /// Any other kind. A file's events of such kinds become `NodeEventKind::Other`.
    #[serde(other)]
    Unknown,
}

/// A version as the fields `epoch` and `offset`.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Version")]
struct Entry {
    epoch: u64,
    offset: u64,
}

/// A half-open range of slots.
pub type Slots = (u32, u32);

/// Configuration of a shard, as one revision of its record has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The epoch.
    pub epoch: u64,
    /// The revision of the record; `None` if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The voting members.
    pub voters: BTreeSet<u64>,
    /// The number of voters that must commit a write before it is acknowledged.
    pub write_quorum: usize,
    /// The number of voters that an election needs, if it is above N − Q + 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election_quorum: Option<usize>,
    /// The writer; `None` during an election.
    pub writer: Option<u64>,
    /// The slots of the shard; `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<Vec<Slots>>,
}

impl Configuration {
    /// Order in which configurations of a shard were published. Nodes may observe them later, and
    /// so in another order.
    pub fn order(&self) -> (u64, Option<u64>) {
        (self.epoch, self.revision)
    }
}

/// A transition, and the shard that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardEvent {
    /// The shard; `None` for an event of the whole node.
    pub shard: Option<u32>,
    /// The transition.
    pub event: Transition,
}

impl ShardEvent {
    /// Combines a transition with the shard of the node. Returns `None` if the transition concerns
    /// a shard, and none is given.
    pub fn new(shard: Option<u32>, event: Transition) -> Option<Self> {
        let is_of_node = matches!(
            event,
            Transition::Started
                | Transition::LossAccepted
                | Transition::SnapshotRefused { .. }
                | Transition::Checkpoint(_)
                | Transition::Stopped { .. }
        );

        let shard = if is_of_node { None } else { Some(shard?) };
        Some(Self { shard, event })
    }
}

impl Serialize for ShardEvent {
    /// Writes the shard after the name of the event.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serde_json::to_value(&self.event).map_err(S::Error::custom)?;
        if let (Some(shard), Some(fields)) = (self.shard, fields.as_object_mut()) {
            fields.shift_insert(1, "shard".to_owned(), shard.into());
        }
        fields.serialize(serializer)
    }
}
