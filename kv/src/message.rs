//! Messages between nodes: those of the protocol, the bytes of snapshots, and the data that a
//! migration copies to another shard.

use std::time::Duration;

use bytes::Bytes;
use kv_core::migration::{Migration, MigrationId, SlotEntry};
use kv_core::{Body, Epoch, Message, Offset, Version};

/// Message between members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    /// A message of the protocol.
    Protocol(Message),
    /// Replica to the member that offered a snapshot: continue from this byte.
    SnapshotRequest {
        /// Epoch in which the snapshot was offered.
        epoch: Epoch,
        /// Last entry that the snapshot covers.
        at: Version,
        /// Number of bytes that the replica has already.
        position: u64,
        /// Maximum size of the chunk, in bytes.
        bytes_max: usize,
    },
    /// Reply to a `SnapshotRequest`.
    SnapshotChunk {
        /// Epoch of the request.
        epoch: Epoch,
        /// Requested bytes.
        chunk: SnapshotChunk,
        /// Requests per second of the sender's clients, to which the snapshot yields (R47).
        client_rate: u32,
    },
    /// Writer of a migration's target to a member of its source (R25).
    CopyRequest {
        /// Epoch of the writer.
        epoch: Epoch,
        /// The requested data.
        request: CopyRequest,
    },
    /// Reply to a `CopyRequest`.
    CopyReply {
        /// Epoch of the request.
        epoch: Epoch,
        /// The data.
        reply: CopyReply,
    },
    /// Replica to writer: its disk has no space for a move, or for the offered snapshot.
    LowSpace {
        /// Epoch of the writer.
        epoch: Epoch,
    },
    /// Replica to writer: its memtable is full, and waits for a checkpoint (R46).
    Stalled {
        /// Epoch of the writer.
        epoch: Epoch,
    },
    /// Receiver of a snapshot or a move to its sender, while a part is overdue (R47). Also writer
    /// to replica, while entries are overdue (R45).
    Ping {
        /// Epoch of the request for that part.
        epoch: Epoch,
        /// Identifies that request.
        nonce: u64,
    },
    /// Reply to a `Ping`. There is one on each lane.
    Pong {
        /// Epoch of the ping.
        epoch: Epoch,
        /// Nonce of the ping.
        nonce: u64,
        /// The lane of this reply.
        lane: Lane,
    },
    /// Voter to voter, while commits are slow (R36).
    Probe {
        /// Epoch of the writer.
        epoch: Epoch,
        /// Time on a clock of the sender.
        sent: Duration,
    },
    /// Reply to a `Probe`.
    ProbeReply {
        /// Epoch of the request.
        epoch: Epoch,
        /// Time in the request.
        sent: Duration,
        /// Time that the voter's disk takes to sync its log.
        sync: Duration,
        /// Time that a commit would take if this voter replaced the writer. `None` if it cannot.
        commit: Option<Duration>,
    },
}

/// The connection on which a message travels. Each keeps the order of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Small messages, which must not wait behind data.
    Control,
    /// Entries, snapshots and moved rows, and the messages that must stay in order with them.
    Data,
}

impl PeerMessage {
    /// Returns the connection on which the message travels.
    #[must_use]
    pub fn lane(&self) -> Lane {
        match self {
            Self::Protocol(Message {
                body: Body::Prepare { .. } | Body::Rollback { .. }, ..
            })
            | Self::SnapshotChunk { .. }
            | Self::CopyReply { .. } => Lane::Data,
            Self::Pong { lane, .. } => *lane,
            _ => Lane::Control,
        }
    }
}

/// Request for the next data of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRequest {
    /// The migration.
    pub migration: Migration,
    /// The requested data.
    pub from: CopyPosition,
    /// Whether the target has caught up, so that the source can freeze the slots (R26).
    pub is_caught_up: bool,
    /// Size of the part, in bytes. Its last row may exceed that.
    pub bytes_max: usize,
}

/// Position in the data that a migration copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyPosition {
    /// The rows after this one. It is empty for the first rows of a snapshot.
    Rows {
        /// The last row that the target has, as the reply named it.
        after: Bytes,
    },
    /// The committed entries after this one.
    Entries {
        /// Offset in the source's log.
        after: Offset,
    },
}

/// Reply to a [`CopyRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyReply {
    /// The migration.
    pub migration: MigrationId,
    /// Position of the request.
    pub from: CopyPosition,
    /// The data. `None` if the source's log no longer has the entries: the target must start over.
    pub copied: Option<Copied>,
    /// Requests per second of the source's clients, to which the migration yields (R47).
    pub client_rate: u32,
    /// Whether those clients write so much that a migration which yields to them would never end.
    pub is_outpaced: bool,
}

/// Data of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copied {
    /// The entry that the target appends to its log.
    pub entry: SlotEntry,
    /// The last row of a part of the snapshot; otherwise empty.
    pub last: Bytes,
    /// Whether nothing more was committed at the source.
    pub is_caught_up: bool,
}

impl From<Message> for PeerMessage {
    fn from(message: Message) -> Self {
        Self::Protocol(message)
    }
}

/// Chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// Last entry that the snapshot covers, which identifies it.
    pub at: Version,
    /// Position of the bytes in the snapshot.
    pub position: u64,
    /// The bytes.
    pub bytes: Bytes,
    /// Their CRC-32.
    pub crc: u32,
}

impl SnapshotChunk {
    /// Creates a chunk with the checksum of its bytes.
    #[must_use]
    pub fn new(at: Version, position: u64, bytes: Bytes) -> Self {
        let crc = crc32fast::hash(&bytes);
        Self { at, position, bytes, crc }
    }
}
