//! Format of the keys and values in an engine.
//!
//! | Key | Value |
//! |---|---|
//! | `p` | the position: the part of the log that has been applied |
//! | `r`, slot (u16, big-endian), the client's key | epoch (u64), offset (u64), 1, the value; or epoch, offset, 0: a tombstone |
//! | `t`, offset (u64, big-endian), the client's key | empty: index entry of the tombstone with that offset |
//!
//! Rows are sorted by slot, so that a slot is a range. All other integers are little-endian.
//!
//! The position:
//!
//! ```text
//!  0        1       5            13           21        21+16n
//!  | format | chain | tombstones | runs n     | runs ... |
//!  | u8 = 1 | u32   | u64        | u64        | epoch u64, first offset u64 | then the last offset: u64
//! ```

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_core::limits::ROWS_BYTES_MAX;
use kv_core::migration::SlotTable;
use kv_core::{Epoch, LogEpochs, Offset, SLOT_COUNT, ShardId, Slot, SlotRange, Version, slot_of};

use super::{Applied, SCAN_BYTES, StoreError, StoredValue};
use crate::engine::{Engine, EngineError, Pair};
use crate::wal;

/// Key of the position.
pub(super) const POSITION: &[u8] = b"p";
/// Bounds of all keys.
pub(super) const ALL: Range<&[u8]> = b""..b"\xFF";
/// Bounds of the rows' keys.
pub(super) const ROWS: &[u8] = b"r";
pub(super) const ROWS_END: &[u8] = b"s";
/// Bounds of the tombstone index.
pub(super) const TOMBSTONES: &[u8] = b"t";
pub(super) const TOMBSTONES_END: &[u8] = b"u";

const FORMAT: u8 = 1;
/// A position with the states of slots before the content of format 1.
const FORMAT_WITH_SLOTS: u8 = 2;
/// A position with its stale slots before the content of format 1 or 2.
const FORMAT_WITH_STALE: u8 = 3;
/// Size in bytes of a row's key without the client's key.
const ROW_HEAD_BYTES: usize = 3;
/// Size in bytes of a row without the client's value.
const VALUE_HEAD_BYTES: usize = 17;
/// Flags of a row.
const HAS_VALUE: u8 = 1;
const HAS_SHARD: u8 = 2;
/// Size in bytes of a position before its runs.
const POSITION_HEAD_BYTES: usize = 21;

/// Position of an engine: the versions of the log that was applied to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The versions of all applied entries, from the first one on.
    pub names: LogEpochs,
    /// The chained CRC-32 of that log.
    pub chain: u32,
    pub tombstones: u64,
    /// The states of the slots by that log.
    pub slots: SlotTable,
    /// The slots whose rows do not exist any more, although the engine may still have some.
    pub stale: Vec<SlotRange>,
}

impl Position {
    /// The end of what was applied.
    #[must_use]
    pub fn applied(&self) -> Applied {
        Applied { version: self.names.end(), chain: self.chain }
    }

    pub(super) fn encode(&self) -> Bytes {
        let runs = wal::encode_runs(&self.names);
        let mut bytes = BytesMut::with_capacity(POSITION_HEAD_BYTES + runs.len() + 8);

        if !self.stale.is_empty() {
            put_section(&mut bytes, FORMAT_WITH_STALE, &self.stale);
        }
        if !self.slots.is_empty() {
            put_section(&mut bytes, FORMAT_WITH_SLOTS, &self.slots);
        }

        bytes.put_u8(FORMAT);
        bytes.put_u32_le(self.chain);
        bytes.put_u64_le(self.tombstones);
        bytes.put_u64_le((runs.len() / wal::RUN_BYTES) as u64);
        bytes.put_slice(&runs);
        bytes.put_u64_le(self.names.end().offset.0);
        bytes.freeze()
    }

    /// Decodes a position; `None` if it is malformed. Never panics, and the size of `bytes` bounds
    /// the allocation.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let stale = take_section(&mut bytes, FORMAT_WITH_STALE)?;
        let slots = take_section(&mut bytes, FORMAT_WITH_SLOTS)?;

        let format = bytes.try_get_u8().ok()?;
        let chain = bytes.try_get_u32_le().ok()?;
        let tombstones = bytes.try_get_u64_le().ok()?;
        let count = usize::try_from(bytes.try_get_u64_le().ok()?).ok()?;

        let (runs, last) = bytes.split_last_chunk::<8>()?;
        let last = u64::from_le_bytes(*last);
        let is_whole = runs.len() == count.checked_mul(wal::RUN_BYTES)?;
        // No entry could follow the highest possible offset.
        if format != FORMAT || !is_whole || last == u64::MAX {
            return None;
        }

        Some(Self { names: wal::decode_runs(runs, Offset(last))?, chain, tombstones, slots, stale })
    }
}

/// Appends a section of a position: its format, its length (u32), and JSON.
fn put_section(bytes: &mut BytesMut, format: u8, content: &impl serde::Serialize) {
    let json = serde_json::to_vec(content).expect("numbers are JSON");
    bytes.put_u8(format);
    bytes.put_u32_le(json.len() as u32);
    bytes.put_slice(&json);
}

/// Takes the section of a format. Returns the default if the bytes begin with another format.
fn take_section<T: Default + serde::de::DeserializeOwned>(
    bytes: &mut &[u8],
    format: u8,
) -> Option<T> {
    if bytes.first() != Some(&format) {
        return Some(T::default());
    }

    bytes.advance(1);
    let length = usize::try_from(bytes.try_get_u32_le().ok()?).ok()?;
    serde_json::from_slice(bytes.split_off(..length)?).ok()
}

/// Reads the row with this key from an engine.
pub(super) fn read(engine: &dyn Engine, row: &[u8]) -> Result<Option<StoredValue>, StoreError> {
    let value = engine.get(row)?;
    value.map(|value| decode_row(row, value)).transpose()
}

pub(super) fn position(engine: &dyn Engine) -> Result<Position, StoreError> {
    match engine.get(POSITION)? {
        None => Ok(Position::default()),
        Some(bytes) => Position::decode(&bytes).ok_or(StoreError::Malformed { what: "a position" }),
    }
}

/// The row's key in the engine for a client's key.
pub(super) fn row_key(key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(ROW_HEAD_BYTES + key.len());
    row.put_slice(ROWS);
    row.put_u16(slot_of(key).number());
    row.put_slice(key);
    row.freeze()
}

/// The key in the engine before the rows of a slot, and after those of the slots below.
pub(super) fn first_row(slot: u16) -> Bytes {
    let mut row = BytesMut::with_capacity(ROW_HEAD_BYTES);
    row.put_slice(ROWS);
    row.put_u16(slot);
    row.freeze()
}

/// The bounds in the engine of the rows of a slot whose keys have a prefix.
pub(super) fn with_prefix(slot: Slot, prefix: &[u8]) -> (Bytes, Bytes) {
    let start = [&first_row(slot.number())[..], prefix].concat();

    // The end is the start with its last byte increased. Bytes of 0xFF overflow, so they are cut
    // off.
    let last = start.iter().rposition(|byte| *byte < u8::MAX).expect("a row begins with a letter");
    let end = [&start[..last], &[start[last] + 1]].concat();
    (start.into(), end.into())
}

/// The slot of a row.
pub(crate) fn slot(row: &[u8]) -> u16 {
    let mut slot = row.get(1..ROW_HEAD_BYTES).unwrap_or_default();
    slot.try_get_u16().unwrap_or(u16::MAX)
}

/// The client's key of a row.
pub(super) fn user_key(row: &[u8]) -> &[u8] {
    row.get(ROW_HEAD_BYTES..).unwrap_or_default()
}

pub(super) fn encode_row(found: &StoredValue) -> Bytes {
    let length = found.value.as_ref().map_or(0, Bytes::len);
    let mut bytes = BytesMut::with_capacity(VALUE_HEAD_BYTES + length);

    bytes.put_u64_le(found.version.epoch.0);
    bytes.put_u64_le(found.version.offset.0);

    let has_shard = if found.shard.is_some() { HAS_SHARD } else { 0 };
    let has_value = if found.value.is_some() { HAS_VALUE } else { 0 };
    bytes.put_u8(has_shard | has_value);
    if let Some(shard) = found.shard {
        bytes.put_u64_le(shard.0);
    }

    bytes.put_slice(found.value.as_ref().unwrap_or(&Bytes::new()));
    bytes.freeze()
}

/// Decodes a row. Never panics.
pub(super) fn decode_row(row: &[u8], mut value: Bytes) -> Result<StoredValue, StoreError> {
    let mut decode = || {
        let slot = row.get(1..ROW_HEAD_BYTES)?.get_u16();
        let epoch = Epoch(value.try_get_u64_le().ok()?);
        let offset = Offset(value.try_get_u64_le().ok()?);
        let flags = value.try_get_u8().ok()?;

        let shard = match flags & HAS_SHARD {
            0 => None,
            _ => Some(ShardId(value.try_get_u64_le().ok()?)),
        };
        let value = match flags & !HAS_SHARD {
            HAS_VALUE => Some(value.clone()),
            0 if value.is_empty() => None,
            _ => return None,
        };

        (slot < SLOT_COUNT).then_some(StoredValue {
            version: Version::new(epoch, offset),
            shard,
            value,
        })
    };
    decode().ok_or(StoreError::Malformed { what: "a row" })
}

/// Appends a row to those that are copied to another shard.
pub(super) fn encode_copied(row: &[u8], found: &StoredValue, out: &mut BytesMut) {
    let key = user_key(row);
    let found = encode_row(found);

    out.put_u32_le(key.len() as u32);
    out.put_slice(key);
    out.put_u32_le(found.len() as u32);
    out.put_slice(&found);
}

/// Decodes rows that were copied from another shard, as pairs of the engine. Never panics, and the
/// size of `rows` bounds the allocation.
pub fn decode_copied(mut rows: Bytes) -> Result<Vec<(Bytes, StoredValue)>, StoreError> {
    let take = |rows: &mut Bytes| {
        let length = usize::try_from(rows.try_get_u32_le().ok()?).ok()?;
        (length <= rows.len()).then(|| rows.split_to(length))
    };

    if rows.len() > ROWS_BYTES_MAX {
        return Err(StoreError::Malformed { what: "a copy" });
    }

    let mut decoded = Vec::new();
    while !rows.is_empty() {
        let pair = take(&mut rows).zip(take(&mut rows));
        let (key, found) = pair.ok_or(StoreError::Malformed { what: "a copy" })?;

        let row = row_key(&key);
        let found = decode_row(&row, found)?;
        decoded.push((row, found));
    }
    Ok(decoded)
}

/// Key in the tombstone index for a delete at an offset.
pub(super) fn tombstone_key(offset: Offset, row: &[u8]) -> Bytes {
    let key = user_key(row);
    let mut bytes = BytesMut::with_capacity(9 + key.len());
    bytes.put_slice(TOMBSTONES);
    bytes.put_u64(offset.0);
    bytes.put_slice(key);
    bytes.freeze()
}

/// The offset of a tombstone, and its row's key.
pub(super) fn decode_tombstone(key: &[u8]) -> Result<(Offset, Bytes), StoreError> {
    let mut rest = key.get(1..).unwrap_or_default();
    let offset = rest.try_get_u64().map_err(|_| StoreError::Malformed { what: "a tombstone" })?;
    Ok((Offset(offset), row_key(rest)))
}

/// Reads all pairs of an engine in a range, in parts. After an error, the caller must stop.
pub(super) fn scan<'a>(
    engine: &'a dyn Engine,
    keys: Range<&'static [u8]>,
) -> impl Iterator<Item = Result<Vec<Pair>, EngineError>> + 'a {
    let mut from = Bytes::from_static(keys.start);
    std::iter::from_fn(move || {
        let part = engine.scan(&from..keys.end, SCAN_BYTES);
        if let Ok(pairs) = &part {
            from = after(&pairs.last()?.0);
        }
        Some(part)
    })
}

/// The smallest key after this one.
pub(super) fn after(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}
