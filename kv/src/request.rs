//! Requests of clients, and the replies to them.

use bytes::Bytes;
use kv_core::{Condition, Epoch, Etag, Level, NodeId, ShardId, Slot, Version, slot_of};

use crate::scan::{Page, Scan};

/// Maximum number of writes in one call.
pub const MANY_MAX: usize = 256;

/// A client's request, checked against the limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads a key.
    Get {
        /// The key.
        key: Bytes,
        /// Consistency level of the read.
        level: Level,
        /// For level `replica`: the version that must be applied before the node replies.
        token: Option<Version>,
        /// For level `replica`: the highest `since` of the key's slot that the session has seen. An
        /// earlier owner refuses the read (R30).
        since: Epoch,
    },
    /// Sets a key to a value.
    Set {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Sets or deletes a key if a condition holds (R37).
    WriteIf {
        /// The key.
        key: Bytes,
        /// The value; `None` deletes the key.
        value: Option<Bytes>,
        /// The condition.
        condition: Condition,
    },
    /// Reads a page of keys (R38).
    Scan(Box<Scan>),
}

impl Request {
    /// Returns the key, or the prefix of a scan.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Get { key, .. }
            | Self::Set { key, .. }
            | Self::Delete { key }
            | Self::WriteIf { key, .. } => key,
            Self::Scan(scan) => &scan.prefix,
        }
    }

    /// Returns the slot whose shard serves the request.
    #[must_use]
    pub fn slot(&self) -> Slot {
        match self {
            Self::Scan(scan) => scan.slot(),
            _ => slot_of(self.key()),
        }
    }

    /// Returns the value that the request may store.
    #[must_use]
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Set { value, .. } => Some(value),
            Self::WriteIf { value, .. } => value.as_ref(),
            Self::Get { .. } | Self::Delete { .. } | Self::Scan(_) => None,
        }
    }

    /// Returns the size of its keys and values in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let other = match self {
            Self::WriteIf { condition: Condition::Value(expected), .. } => expected.len(),
            Self::Scan(scan) => scan.after().len(),
            _ => 0,
        };
        self.key().len() + self.value().map_or(0, Bytes::len) + other
    }

    /// Whether this is a read, which has no effect.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. } | Self::Scan(_))
    }
}

/// The kind of a [`Reply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyKind {
    /// The key that was read or written.
    Key,
    /// The key whose condition does not hold, without its value. Nothing was written. A client
    /// reports this as `fail`.
    Mismatch,
    /// A page of a scan.
    Page(Box<Page>),
}

/// Reply to a request that a node has served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The kind of reply.
    pub kind: ReplyKind,
    /// The version to use in a [`Condition`]; `None` if the key has no value.
    pub etag: Option<Etag>,
    /// The value that was read, or `None` if the key is absent. Always `None` after a write.
    pub value: Option<Bytes>,
    /// Version of the entry that wrote or deleted the key, if that is known.
    pub version: Option<Version>,
    /// Session token: after a read, the version up to which the node had applied; after a write,
    /// the version of its entry.
    pub token: Version,
    /// Shard of the token.
    pub shard: ShardId,
    /// Shard of the version. A key keeps its version when it moves to another shard (R30).
    pub version_shard: ShardId,
    /// Epoch in which the shard got the slot of the key.
    pub since: Epoch,
    /// Node that replied.
    pub node: NodeId,
}

impl Reply {
    /// Returns the reply to a write that Q nodes have committed with this version.
    #[must_use]
    pub fn written(version: Version, shard: ShardId, since: Epoch, node: NodeId) -> Self {
        Self {
            kind: ReplyKind::Key,
            etag: None,
            value: None,
            version: Some(version),
            token: version,
            shard,
            version_shard: shard,
            since,
            node,
        }
    }

    /// Returns the page, if it is the reply to a scan.
    #[must_use]
    pub fn into_page(self) -> Option<Page> {
        match self.kind {
            ReplyKind::Page(page) => Some(*page),
            ReplyKind::Key | ReplyKind::Mismatch => None,
        }
    }

    /// Returns the size of its keys and values in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match &self.kind {
            ReplyKind::Page(page) => page.bytes(),
            ReplyKind::Key | ReplyKind::Mismatch => self.value.as_ref().map_or(0, Bytes::len),
        }
    }
}
