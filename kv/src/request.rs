//! Requests of clients, and the replies to them.

use bytes::Bytes;
use kv_core::{Epoch, Level, NodeId, ShardId, Version};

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
}

impl Request {
    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        let (Self::Get { key, .. } | Self::Set { key, .. } | Self::Delete { key }) = self;
        key
    }

    /// Whether this is a read, which has no effect.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. })
    }
}

/// Reply to a request with the outcome `ok`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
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
            value: None,
            version: Some(version),
            token: version,
            shard,
            version_shard: shard,
            since,
            node,
        }
    }
}
