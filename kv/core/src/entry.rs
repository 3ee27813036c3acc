//! Entries of a shard's log.

use bytes::Bytes;

use crate::Version;
use crate::migration::SlotEntry;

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
