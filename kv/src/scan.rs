//! Scans: the request for a page of keys, the page, and the cursor between two pages (R38).
//!
//! Keys are ordered by slot, then bytewise. A cursor is a position in this order and does not refer
//! to a shard or node, so it stays valid across failovers and slot migrations. Each page is a
//! linearizable read of the keys between two cursors.

mod join;

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, BufMut as _, Bytes};
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{Etag, Level, Slot, SlotRange, slot_of};

pub(crate) use self::join::{JOINED_BYTES, Join};

/// Default number of rows per page.
pub const LIMIT_DEFAULT: u32 = 1000;
/// Maximum number of rows per page.
pub const LIMIT_MAX: u32 = 10_000;

/// Request for one page. The default is the first page of all keys, without values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// Only keys that begin with these bytes are returned.
    pub prefix: Bytes,
    /// The cursor of the previous page, or `None` for the first page.
    pub cursor: Option<Cursor>,
    /// Whether to return values as well as keys.
    pub values: bool,
    /// Maximum number of rows in the page, from 1 to [`LIMIT_MAX`].
    pub limit: u32,
    /// `Lease` or `Quorum`.
    pub level: Level,
    /// Whether the page may have [`Page::ahead`]. `Client::scan_joined` uses this.
    pub reads_ahead: bool,
}

impl Default for Scan {
    fn default() -> Self {
        Self {
            prefix: Bytes::new(),
            cursor: None,
            values: false,
            limit: LIMIT_DEFAULT,
            level: Level::Lease,
            reads_ahead: false,
        }
    }
}

/// A page of keys from one shard, read at one point in time. A page may be empty even if more
/// follow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The keys, by slot and then by their bytes.
    pub rows: Vec<Row>,
    /// The cursor for the next page; `None` after the last one.
    pub cursor: Option<Cursor>,
    /// Later slots of the same shard, if the scan reads ahead. They are not part of this page.
    pub ahead: Vec<Run>,
}

/// All keys of a scan in some consecutive slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The slots.
    pub slots: SlotRange,
    /// The keys, by slot and then by their bytes.
    pub rows: Vec<Row>,
}

impl Page {
    /// Size of the keys and values in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let rows = self.rows.iter().chain(self.ahead.iter().flat_map(|run| &run.rows));
        rows.map(|row| row.key.len() + row.value.as_ref().map_or(0, Bytes::len)).sum()
    }
}

/// A key in a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The key.
    pub key: Bytes,
    /// Its value, if values were requested.
    pub value: Option<Bytes>,
    /// The version of its value.
    pub etag: Etag,
}

/// The position at which a scan continues. Its string form is URL-safe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    cluster: u64,
    /// The CRC-32 of the scan's prefix.
    prefix: u32,
    slot: Slot,
    /// The last key of the slot that was read; empty at its start.
    after: Bytes,
}

/// Reason why a request for a page is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScanError {
    /// The string is not a valid cursor.
    #[error(
        "the cursor is malformed; copy the whole cursor from the previous page, or start without \
         one"
    )]
    Malformed,
    /// The cursor comes from another cluster.
    #[error("the cursor belongs to another cluster; start the scan again without it")]
    OtherCluster,
    /// The cursor comes from a scan with another prefix.
    #[error("the cursor belongs to a scan with another prefix; use the same prefix for all pages")]
    OtherPrefix,
    /// The prefix is longer than the maximum key size.
    #[error("the prefix has {0} bytes; allowed: up to {KEY_BYTES_MAX}")]
    PrefixLength(usize),
    /// The limit is out of its range.
    #[error("the limit is {0}; allowed: 1 to {LIMIT_MAX}")]
    Limit(u32),
    /// The level could miss keys.
    #[error("a scan at this level could miss keys; use the level lease or quorum")]
    Level,
}

impl Scan {
    /// Validates the request. `cluster` is the ID of the cluster that serves it, if known.
    ///
    /// # Errors
    /// Returns the [`ScanError`] for the invalid field.
    pub fn check(&self, cluster: Option<u64>) -> Result<(), ScanError> {
        if self.prefix.len() > KEY_BYTES_MAX {
            return Err(ScanError::PrefixLength(self.prefix.len()));
        }
        if !(1..=LIMIT_MAX).contains(&self.limit) {
            return Err(ScanError::Limit(self.limit));
        }
        if !matches!(self.level, Level::Lease | Level::Quorum) {
            return Err(ScanError::Level);
        }

        let Some(cursor) = &self.cursor else { return Ok(()) };
        if cluster.is_some_and(|own| own != cursor.cluster) {
            return Err(ScanError::OtherCluster);
        }
        if cursor.prefix != crc32fast::hash(&self.prefix) {
            return Err(ScanError::OtherPrefix);
        }
        Ok(())
    }

    /// The slot in which the page begins.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.cursor.as_ref().map_or(Slot::FIRST, |cursor| cursor.slot)
    }

    /// The key of that slot after which the page begins; empty at its start.
    pub(crate) fn after(&self) -> &[u8] {
        self.cursor.as_ref().map_or(&[], |cursor| &cursor.after)
    }

    /// The cursor of this scan after a key of a slot.
    pub(crate) fn cursor_at(&self, cluster: u64, slot: Slot, after: Bytes) -> Cursor {
        Cursor { cluster, prefix: crc32fast::hash(&self.prefix), slot, after }
    }
}

impl Cursor {
    /// The ID of the cluster that issued the cursor.
    #[must_use]
    pub fn cluster(&self) -> u64 {
        self.cluster
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The format comes first. So the text never begins with a hyphen, as a flag does.
        let mut bytes = vec![CURSOR_FORMAT];
        bytes.put_u64(self.cluster);
        bytes.put_u32(self.prefix);
        bytes.put_u16(self.slot.number());
        bytes.put_slice(&self.after);

        bytes.put_u32(crc32fast::hash(&bytes));
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

const CURSOR_FORMAT: u8 = 1;

impl FromStr for Cursor {
    type Err = ScanError;

    fn from_str(text: &str) -> Result<Self, ScanError> {
        let decode = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (mut rest, crc) = bytes.split_last_chunk::<4>()?;
            let is_intact = crc32fast::hash(rest) == u32::from_be_bytes(*crc);
            if !is_intact || rest.try_get_u8().ok()? != CURSOR_FORMAT {
                return None;
            }

            let cluster = rest.try_get_u64().ok()?;
            let prefix = rest.try_get_u32().ok()?;
            let slot = Slot::new(rest.try_get_u16().ok()?)?;

            let is_key = rest.is_empty() || (rest.len() <= KEY_BYTES_MAX && slot_of(rest) == slot);
            is_key.then(|| Self { cluster, prefix, slot, after: Bytes::copy_from_slice(rest) })
        };

        decode().ok_or(ScanError::Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_valid_only_whole_and_in_its_own_scan() {
        let scan = Scan { prefix: "a".into(), ..Scan::default() };
        let cursor = scan.cursor_at(7, slot_of(b"ab"), "ab".into());
        let text = cursor.to_string();
        assert_eq!(text.parse(), Ok(cursor.clone()));

        for cut in 0..text.len() {
            assert_eq!(text[..cut].parse::<Cursor>(), Err(ScanError::Malformed));
        }

        let next = Scan { cursor: Some(cursor), ..scan };
        assert_eq!(next.check(Some(7)), Ok(()));
        assert_eq!(next.check(Some(8)), Err(ScanError::OtherCluster));
        assert_eq!(Scan { prefix: "b".into(), ..next }.check(None), Err(ScanError::OtherPrefix));
    }
}
