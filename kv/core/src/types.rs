//! Basic types of the protocol: identifiers, log entries, read levels and fencing modes.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::migration::SlotEntry;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

number!(
    /// One process with its disk. A node that lost synced bytes is a new node (R18).
    NodeId, "n"
);
number!(
    /// A replica set: one writer and its read replicas.
    ShardId, "s"
);
number!(
    /// A shard's configuration number, like a term in Raft. A new writer, a rollback or a
    /// membership change starts a new epoch.
    Epoch, "e"
);
number!(
    /// The sequence number of a log entry within its shard, from 1. Zero is the position before the
    /// first entry.
    Offset, "o"
);
number!(
    /// A session with the coordination service. An id is never used twice.
    SessionId, "x"
);
number!(
    /// Identifies one waiting request of one driver. The driver never uses an id twice.
    RequestId, "r"
);

impl Epoch {
    /// The epoch after this one.
    ///
    /// # Panics
    /// After 2^64 epochs.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.checked_add(1).expect("epochs do not run out"))
    }
}

impl Offset {
    /// The position before the first entry.
    pub const ZERO: Self = Self(0);

    /// The offset after this one.
    ///
    /// # Panics
    /// After 2^64 entries.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.checked_add(1).expect("offsets do not run out"))
    }

    /// The offset before this one; zero stays zero.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// Identifies a log entry by the epoch that created it and its offset. Compared lexicographically.
///
/// R1: a version identifies the same entry permanently.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Version {
    /// The epoch in which the entry was created.
    pub epoch: Epoch,
    /// The position of the entry in the log.
    pub offset: Offset,
}

impl Version {
    /// The position before the first entry of a log.
    pub const ZERO: Self = Self { epoch: Epoch(0), offset: Offset(0) };

    /// The version of the entry that `epoch` created at `offset`.
    #[must_use]
    pub fn new(epoch: Epoch, offset: Offset) -> Self {
        Self { epoch, offset }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.offset)
    }
}

/// Effect of a log entry on the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// The first entry of a writer's epoch (R6, R15). Changes no key.
    EpochStart,
    /// Sets `key` to `value`.
    Set {
        /// 1 to `limits::KEY_BYTES_MAX` bytes.
        key: Bytes,
        /// Up to `limits::VALUE_BYTES_MAX` bytes.
        value: Bytes,
    },
    /// Deletes `key`. Deleting an absent key is a valid operation and gets an entry, too.
    Delete {
        /// 1 to `limits::KEY_BYTES_MAX` bytes.
        key: Bytes,
    },
    /// Changes the state of slots, and sets the rows that it copies (R23, R25).
    Slots(Box<SlotEntry>),
}

impl Operation {
    /// The key that a client's write changes.
    #[must_use]
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Set { key, .. } | Self::Delete { key } => Some(key),
            Self::EpochStart | Self::Slots(_) => None,
        }
    }
}

/// One entry of a shard's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    /// The epoch and offset of the entry.
    pub version: Version,
    /// The operation that the entry applies.
    pub operation: Operation,
}

/// Consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Served by the writer without a check: read-your-writes on a stable writer, no guarantee
    /// across a failover.
    Local,
    /// Served by the writer while its lease holds (R16): linearizable as long as clocks drift less
    /// than the bound.
    Lease,
    /// Served by the writer after Q members have confirmed its epoch: linearizable regardless of
    /// clocks.
    Quorum,
    /// Served by any member: eventually consistent. With a session token: read-your-writes and
    /// monotonic reads.
    Replica,
}

/// Fencing mode of a shard: fenced by epochs, or the unfenced protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fencing {
    /// The fenced protocol: rules R1 to R17.
    Epoch,
    /// No promise, no session in the record, no seal, no `EpochStart`; the highest offset wins.
    None,
}

impl Fencing {
    /// The name in config files and on command lines.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Epoch => "epoch",
            Self::None => "none",
        }
    }
}
