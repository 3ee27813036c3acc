//! Basic types of the protocol: identifiers, versions, read levels and fencing modes.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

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
    NodeId,
    "n"
);
number!(
    /// A replica set: one writer and its read replicas.
    ShardId,
    "s"
);
number!(
    /// A shard's configuration number, like a term in Raft. A new writer, a rollback or a
    /// membership change starts a new epoch.
    Epoch,
    "e"
);
number!(
    /// The sequence number of a log entry within its shard, from 1. Zero is the position before the
    /// first entry.
    Offset,
    "o"
);
number!(
    /// A session with the coordination service. An id is never used twice.
    SessionId,
    "x"
);
number!(
    /// Identifies one waiting request of one driver. The driver never uses an id twice.
    RequestId,
    "r"
);

/// Formats nodes as a human-readable list.
#[must_use]
pub fn names(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    if names.is_empty() { "no node".to_owned() } else { names.join(", ") }
}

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
