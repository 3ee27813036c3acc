//! Events of a node, for the checker, the simulator and logs.
//!
//! A node writes them to a file as JSON, which the checker reads (`checker/FORMAT.md`). Fields that
//! only appear in log lines are not serialized.

mod message;

use std::collections::BTreeSet;

use serde::ser::Error as _;
use serde::{Serialize, Serializer};

use crate::migration::{MigrationId, SlotChange};
use crate::{Epoch, NodeId, ObservedRecord, Offset, OwnedSlots, ShardId, SlotRange, Version};

pub use self::message::RecordedMessage;

/// Event of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// A new incarnation of the node began.
    Started {
        /// Position at which recovery cut off the log, if it did: file and byte.
        #[serde(skip)]
        cut: Option<(String, u64)>,
        /// Position of damaged bytes that may have been synced: file and byte. The node then needs
        /// repair.
        #[serde(skip)]
        suspect: Option<(String, u64)>,
    },
    /// The member observed this published configuration.
    ShardRecord(Configuration),
    /// The log up to this entry is durable on the member's disk.
    Synced(Version),
    /// The member committed and applied an entry.
    Committed {
        /// The entry.
        #[serde(flatten)]
        version: Version,
        /// Chained CRC-32 of the log up to the entry.
        chain: u32,
    },
    /// The member acknowledged a write that these members have committed.
    Acknowledged {
        /// The entry.
        #[serde(flatten)]
        version: Version,
        /// The counted members, the writer included.
        members: Vec<NodeId>,
    },
    /// The member became the writer of the epoch.
    Promoted(#[serde(serialize_with = "epoch_field")] Epoch),
    /// The member stopped being the writer of the epoch.
    Demoted(#[serde(serialize_with = "epoch_field")] Epoch),
    /// The member promised the epoch.
    Promised(#[serde(serialize_with = "epoch_field")] Epoch),
    /// The member, as the elector, chose a writer.
    Elected {
        /// The epoch.
        epoch: Epoch,
        /// The chosen writer.
        writer: NodeId,
    },
    /// The member, as the writer, changed the state of slots for a migration.
    Slots {
        /// The migration.
        migration: MigrationId,
        /// The change.
        change: SlotChange,
    },
    /// The member, as the writer, rolled back the entries above `after` in the new epoch.
    RolledBack {
        /// The new epoch.
        epoch: Epoch,
        /// The last entry that stayed.
        after: Offset,
    },
    /// The member released the writer role (R17).
    Released(#[serde(serialize_with = "epoch_field")] Epoch),
    /// The member removed all entries above `after` from its log.
    Truncated {
        /// The last entry that stayed.
        after: Offset,
    },
    /// Under `Fencing::None`: the member removed committed entries above `after`.
    CommittedTruncated {
        /// The last entry that stayed.
        after: Offset,
    },
    /// The member refused a message of an epoch below its promise (R3).
    RefusedStale {
        /// The stale epoch.
        epoch: Epoch,
        /// The sender.
        from: NodeId,
    },
    /// The member dropped a message that contradicts its committed entries (R5): a bug, or a forged
    /// message.
    CommitConflict {
        /// The offset of the contradicting entry.
        offset: Offset,
        /// The sender.
        from: NodeId,
    },
    /// The disk of the member may have lost promises, and synced entries above `after`. The member
    /// takes no part in elections until `RepairFinished`.
    DataLost {
        /// The last entry of the recovered log.
        after: Offset,
    },
    /// The member has restored all data that its disk may have lost.
    RepairFinished,
    /// An operator accepted the loss of data that was stored on the shard's disks.
    LossAccepted,
    /// The member installed a snapshot that covers everything up to this entry.
    Installed {
        /// The entry.
        #[serde(flatten)]
        version: Version,
        /// Chained CRC-32 of the log up to the entry.
        chain: u32,
    },
    /// A fetched file was not a valid snapshot. It is fetched again.
    SnapshotRefused {
        /// The error.
        why: String,
    },
    /// The engine has durably applied the log up to this entry.
    Checkpoint(Version),
    /// The node stopped.
    Stopped {
        /// The reason.
        why: String,
    },
}

/// Configuration of a shard in one revision of its record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Configuration {
    /// The epoch.
    pub epoch: Epoch,
    /// The revision of the record; `None` if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The voting members.
    pub voters: BTreeSet<NodeId>,
    /// The number of voters that must commit a write before it is acknowledged.
    pub write_quorum: usize,
    /// E, if it is above N − Q + 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_quorum: Option<usize>,
    /// The writer; `None` during an election and after a release.
    pub writer: Option<NodeId>,
    /// The slots of the shard; `None` if they are unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<Vec<SlotRange>>,
}

impl Configuration {
    /// Sort key for the order in which a shard's configurations were published. Nodes may observe
    /// them in a different order.
    #[must_use]
    pub fn order(&self) -> (Epoch, Option<u64>) {
        (self.epoch, self.revision)
    }
}

impl From<&ObservedRecord> for Configuration {
    fn from(observed: &ObservedRecord) -> Self {
        let record = &observed.record;
        Self {
            epoch: record.epoch,
            revision: Some(observed.revision),
            voters: record.voters.clone(),
            write_quorum: record.write_quorum,
            election_quorum: record.is_election_quorum_raised().then_some(record.election_quorum),
            writer: record.writer.map(|writer| writer.node),
            slots: Some(OwnedSlots::ranges(&record.slots)),
        }
    }
}

/// Writes an epoch as the field `epoch`.
fn epoch_field<S: Serializer>(epoch: &Epoch, to: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Field {
        epoch: Epoch,
    }

    Field { epoch: *epoch }.serialize(to)
}

impl Event {
    /// Name of the event in logs and metrics.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Started { .. } => "started",
            Self::ShardRecord(_) => "shard-record",
            Self::Synced(_) => "synced",
            Self::Committed { .. } => "committed",
            Self::Acknowledged { .. } => "acknowledged",
            Self::Promoted(_) => "promoted",
            Self::Demoted(_) => "demoted",
            Self::Promised(_) => "promised",
            Self::Elected { .. } => "elected",
            Self::Slots { .. } => "slots",
            Self::RolledBack { .. } => "rolled-back",
            Self::Released(_) => "released",
            Self::Truncated { .. } => "truncated",
            Self::CommittedTruncated { .. } => "committed-truncated",
            Self::RefusedStale { .. } => "refused-stale",
            Self::CommitConflict { .. } => "commit-conflict",
            Self::DataLost { .. } => "data-lost",
            Self::RepairFinished => "repair-finished",
            Self::LossAccepted => "loss-accepted",
            Self::Installed { .. } => "installed",
            Self::SnapshotRefused { .. } => "snapshot-refused",
            Self::Checkpoint(_) => "checkpoint",
            Self::Stopped { .. } => "stopped",
        }
    }
}

/// An event, and the shard that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardEvent {
    /// The shard; `None` for an event of the whole node.
    pub shard: Option<ShardId>,
    /// The event.
    pub event: Event,
}

impl ShardEvent {
    /// Combines an event with the shard of the node. Returns `None` if the event concerns a shard,
    /// and none is given.
    #[must_use]
    pub fn new(shard: Option<ShardId>, event: Event) -> Option<Self> {
        let is_of_node = matches!(
            event,
            Event::Started { .. }
                | Event::LossAccepted
                | Event::SnapshotRefused { .. }
                | Event::Checkpoint(_)
                | Event::Stopped { .. }
        );
        let shard = shard.filter(|_| !is_of_node);
        (is_of_node || shard.is_some()).then_some(Self { shard, event })
    }
}

impl Serialize for ShardEvent {
    /// Writes the shard after the name of the event.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serde_json::to_value(&self.event).map_err(S::Error::custom)?;
        if let (Some(shard), Some(fields)) = (self.shard, fields.as_object_mut()) {
            fields.shift_insert(1, "shard".to_owned(), shard.0.into());
        }
        fields.serialize(serializer)
    }
}

/// An event with its position among all events of a run: one line of `events.jsonl`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecordedEvent<E = ShardEvent> {
    /// Position in the global order that the events share with the history.
    pub index: u64,
    /// Time in nanoseconds, on the clock of the program that recorded the event.
    pub time: u64,
    /// The node that recorded the event; `None` for events outside of all nodes.
    pub node: Option<NodeId>,
    /// Incarnation of the node.
    pub incarnation: u64,
    /// Number of the event within that incarnation.
    pub sequence: u64,
    /// Kind of the event, with its fields.
    #[serde(flatten)]
    pub kind: E,
}
