//! Binary format of a WAL record: encoding, and decoding of untrusted bytes.
//!
//! ```text
//!  0        4         8        12      20       28   29           31    31+k    31+k+v       16n
//!  | length | crc of  | crc of | epoch | offset | op | key length | key | value | zeros | 0x5A |
//!  | u32    | length  | rest   | u64   | u64    | u8 | u16 = k    |     |       |       | end  |
//!  |------------ head ---------|-------------- body: `length` bytes ------------|-- padding ---|
//! ```
//!
//! Integers are little-endian, and checksums are CRC-32. On the disk the whole record is XORed with
//! noise (`whitening.rs`); this module handles the plain bytes. Four properties let recovery
//! distinguish a torn write from damage (see `torn_tail.rs`):
//! 1. the length has its own checksum, so that a flipped length is not taken for a record that ends
//!    too late;
//! 2. on the disk a record ends in a byte that is never zero, so a record whose end is missing or
//!    zero was never written completely;
//! 3. the second checksum covers the record's position in the file and all bytes behind the head,
//!    so a record is invalid at any other position;
//! 4. a record begins and ends at a multiple of 16, so each sector that it touches has at least 16
//!    bytes of it.
//!
//! Ops 1 to 3 and 9 are log entries. The others are the WAL's own:
//!
//! | op | record | epoch, offset | value |
//! |---|---|---|---|
//! | 1 | `EpochStart` | the entry's version | – |
//! | 2 | `Set` | the entry's version | the value |
//! | 3 | `Delete` | the entry's version | – |
//! | 4 | `Truncate`: removes all entries above | the last entry that remains | – |
//! | 5 | `Promise` | the promised epoch, 0 | – |
//! | 6 | `SyncMark` | 0, 0 | the byte up to which the file was durable before: u64 |
//! | 7 | `RepairFinished`: the repair has finished | 0, 0 | – |
//! | 8 | `DataLost`: the disk may lack data that an earlier one had synced | 0, 0 | – |
//! | 9 | `Slots`: a change of slots; the key is the change as JSON | the entry's version | the copied rows |

use std::borrow::Cow;

use bytes::{Buf as _, BufMut as _, Bytes};
use kv_core::limits::{KEY_BYTES_MAX, ROWS_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::migration::SlotEntry;
use kv_core::{Entry, Epoch, Offset, Operation, Version};

use super::whitening;

/// Size of the head in bytes.
pub const HEAD_BYTES: usize = 12;
/// Alignment in bytes: a record begins and ends at a multiple of it.
pub const ALIGN_BYTES: usize = 16;
/// Size of the smallest record in bytes.
pub const RECORD_BYTES_MIN: usize = record_bytes(BODY_BYTES_MIN);
/// Size in bytes of a body without key and value.
const BODY_BYTES_MIN: usize = 8 + 8 + 1 + 2;
/// Size of the largest body in bytes.
const BODY_BYTES_MAX: usize = BODY_BYTES_MIN + CHANGE_BYTES_MAX + ROWS_BYTES_MAX;
/// Size in bytes of the largest change of slots, without its rows. Each range takes less than 16
/// bytes.
const CHANGE_BYTES_MAX: usize = 16 * 1024;
/// Position of the second checksum in the head.
const CRC_AT: usize = 8;
/// The last byte of every record.
const END: u8 = 0x5A;

const _: () = assert!(KEY_BYTES_MAX <= CHANGE_BYTES_MAX && CHANGE_BYTES_MAX <= u16::MAX as usize);
const _: () = assert!(VALUE_BYTES_MAX <= ROWS_BYTES_MAX);
const _: () = assert!(BODY_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(END & whitening::ALWAYS_SET == 0);

/// The values of the field `op`.
mod op {
    pub(super) const EPOCH_START: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const DELETE: u8 = 3;
    pub(super) const TRUNCATE: u8 = 4;
    pub(super) const PROMISE: u8 = 5;
    pub(super) const SYNC_MARK: u8 = 6;
    pub(super) const REPAIR_FINISHED: u8 = 7;
    pub(super) const DATA_LOST: u8 = 8;
    pub(super) const SLOTS: u8 = 9;
}

/// One record. Key and value are borrowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// The entry [`Operation::EpochStart`].
    EpochStart(Version),
    /// The entry [`Operation::Set`].
    Set { version: Version, key: &'a [u8], value: &'a [u8] },
    /// The entry [`Operation::Delete`].
    Delete { version: Version, key: &'a [u8] },
    /// The entry [`Operation::Slots`].
    Slots {
        version: Version,
        /// The entry as JSON, without its rows.
        change: Cow<'a, [u8]>,
        rows: &'a [u8],
    },
    /// Removes every entry above this one from the log.
    Truncate(Version),
    /// The epoch was promised (R3).
    Promise(Epoch),
    /// Written at the start of each batch. Every byte before this one was durable then.
    SyncMark(u64),
    /// The repair has finished: the node has restored from its peers all that it may have lost in a
    /// damaged tail.
    RepairFinished,
    /// The disk was replaced, or is an older copy. It may lack data that the node had synced (R40).
    DataLost,
}

/// Reason why bytes are not a valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The bytes end before the record does.
    #[error("the record extends past the end of the file")]
    Short,
    /// The length is damaged, or beyond the limits.
    #[error("the length of the record is damaged")]
    Length,
    /// The body is damaged.
    #[error("the record does not match its checksum")]
    Checksum,
    /// The checksum is right, but the content is malformed.
    #[error("the record is malformed")]
    Malformed,
    /// The record does not follow the one before it (R21).
    #[error("the record does not follow the one before it")]
    Order,
}

impl<'a> Record<'a> {
    /// The record of an entry.
    #[must_use]
    pub fn of(entry: &'a Entry) -> Self {
        let version = entry.version;
        match &entry.operation {
            Operation::EpochStart => Self::EpochStart(version),
            Operation::Set { key, value } => Self::Set { version, key, value },
            Operation::Delete { key } => Self::Delete { version, key },
            Operation::Slots(entry) => {
                Self::Slots { version, change: Cow::Owned(encode_change(entry)), rows: &entry.rows }
            }
        }
    }

    /// The entry that this record holds, if it holds one.
    #[must_use]
    pub fn to_entry(&self) -> Option<Entry> {
        let version = self.entry_version()?;
        let operation = match *self {
            Self::Set { key, value, .. } => Operation::Set {
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
            },
            Self::Delete { key, .. } => Operation::Delete { key: Bytes::copy_from_slice(key) },
            Self::Slots { .. } => Operation::Slots(Box::new(self.slot_entry()?)),
            _ => Operation::EpochStart,
        };
        Some(Entry { version, operation })
    }

    /// The change of slots that this record holds, if it holds one.
    #[must_use]
    pub fn slot_entry(&self) -> Option<SlotEntry> {
        match self {
            Self::Slots { change, rows, .. } => decode_change(change, Bytes::copy_from_slice(rows)),
            _ => None,
        }
    }

    /// The version of the entry that this record holds, if it holds one.
    #[must_use]
    pub fn entry_version(&self) -> Option<Version> {
        match *self {
            Self::EpochStart(version)
            | Self::Set { version, .. }
            | Self::Delete { version, .. }
            | Self::Slots { version, .. } => Some(version),
            Self::Truncate(_)
            | Self::Promise(_)
            | Self::SyncMark(_)
            | Self::RepairFinished
            | Self::DataLost => None,
        }
    }

    /// Appends the bytes of the record that begins at `position` of the file.
    ///
    /// # Panics
    /// If a key or value exceeds the limits. Nodes check them when they receive a request or
    /// message.
    pub fn encode(&self, position: u64, out: &mut Vec<u8>) {
        let mark;
        let nothing: &[u8] = &[];
        let (op, version, key, value) = match *self {
            Self::EpochStart(version) => (op::EPOCH_START, version, nothing, nothing),
            Self::Set { version, key, value } => (op::SET, version, key, value),
            Self::Delete { version, key } => (op::DELETE, version, key, nothing),
            Self::Slots { version, ref change, rows } => (op::SLOTS, version, &change[..], rows),
            Self::Truncate(version) => (op::TRUNCATE, version, nothing, nothing),
            Self::Promise(epoch) => {
                (op::PROMISE, Version::new(epoch, Offset::ZERO), nothing, nothing)
            }
            Self::SyncMark(synced) => {
                mark = synced.to_le_bytes();
                (op::SYNC_MARK, Version::ZERO, nothing, &mark[..])
            }
            Self::RepairFinished => (op::REPAIR_FINISHED, Version::ZERO, nothing, nothing),
            Self::DataLost => (op::DATA_LOST, Version::ZERO, nothing, nothing),
        };

        let (key_max, value_max) = match op {
            op::SLOTS => (CHANGE_BYTES_MAX, ROWS_BYTES_MAX),
            _ => (KEY_BYTES_MAX, VALUE_BYTES_MAX),
        };
        assert!(key.len() <= key_max, "keys are within the limit");
        assert!(value.len() <= value_max, "values are within the limit");
        if matches!(self, Self::Set { .. } | Self::Delete { .. }) {
            assert!(!key.is_empty(), "keys are not empty");
        }

        let body_bytes = BODY_BYTES_MIN + key.len() + value.len();
        let length = body_bytes as u32;
        let start = out.len();
        out.put_u32_le(length);
        out.put_u32_le(crc32fast::hash(&length.to_le_bytes()));
        out.put_u32_le(0); // The second checksum, once the bytes that it covers are known.

        out.put_u64_le(version.epoch.0);
        out.put_u64_le(version.offset.0);
        out.put_u8(op);
        out.put_u16_le(key.len() as u16);
        out.put_slice(key);
        out.put_slice(value);

        out.resize(start + record_bytes(body_bytes) - 1, 0);
        out.put_u8(END);

        let crc = crc_at(position, &out[start + HEAD_BYTES..]);
        out[start + CRC_AT..start + HEAD_BYTES].copy_from_slice(&crc.to_le_bytes());
    }

    /// Reads the record at the start of `bytes`, which begin at `position` of the file. Returns it
    /// with its size in bytes. Never panics, whatever the bytes are.
    ///
    /// # Errors
    /// Returns the reason why the bytes are not a valid record.
    pub fn decode(position: u64, bytes: &'a [u8]) -> Result<(Self, usize), Refusal> {
        let size = length_of(bytes)?;
        let behind_head = bytes.get(HEAD_BYTES..size).ok_or(Refusal::Short)?;
        if crc_at(position, behind_head) != (&bytes[CRC_AT..]).get_u32_le() {
            return Err(Refusal::Checksum);
        }

        let body_bytes = (&bytes[..]).get_u32_le() as usize;
        let (body, padding) = behind_head.split_at(body_bytes);
        let is_padding = padding
            .split_last()
            .is_some_and(|(last, zeros)| *last == END && zeros.iter().all(|byte| *byte == 0));
        if !is_padding {
            return Err(Refusal::Malformed);
        }

        Ok((Self::from_body(body)?, size))
    }

    /// Parses a body, which `length_of` has shown to have at least `BODY_BYTES_MIN` bytes.
    fn from_body(mut body: &'a [u8]) -> Result<Self, Refusal> {
        let version = Version::new(Epoch(body.get_u64_le()), Offset(body.get_u64_le()));
        let op = body.get_u8();
        let key_bytes = usize::from(body.get_u16_le());
        let (key, mut value) = body.split_at_checked(key_bytes).ok_or(Refusal::Malformed)?;

        let is_key = (1..=KEY_BYTES_MAX).contains(&key.len());
        match (op, key, value) {
            (op::EPOCH_START, [], []) => Ok(Self::EpochStart(version)),
            (op::SET, _, _) if is_key && value.len() <= VALUE_BYTES_MAX => {
                Ok(Self::Set { version, key, value })
            }
            (op::DELETE, _, []) if is_key => Ok(Self::Delete { version, key }),
            (op::TRUNCATE, [], []) => Ok(Self::Truncate(version)),
            (op::PROMISE, [], []) if version.offset == Offset::ZERO => {
                Ok(Self::Promise(version.epoch))
            }
            (op::SYNC_MARK, [], _) if value.len() == 8 && version == Version::ZERO => {
                Ok(Self::SyncMark(value.get_u64_le()))
            }
            (op::REPAIR_FINISHED, [], []) if version == Version::ZERO => Ok(Self::RepairFinished),
            (op::DATA_LOST, [], []) if version == Version::ZERO => Ok(Self::DataLost),
            (op::SLOTS, _, _) if decode_change(key, Bytes::new()).is_some() => {
                Ok(Self::Slots { version, change: Cow::Borrowed(key), rows: value })
            }
            _ => Err(Refusal::Malformed),
        }
    }
}

/// Encodes a change of slots, without its rows.
///
/// # Panics
/// If it has more ranges than there are slots.
pub(crate) fn encode_change(entry: &SlotEntry) -> Vec<u8> {
    serde_json::to_vec(entry).expect("numbers are JSON")
}

/// Decodes a change of slots; `None` if it is malformed. Never panics.
pub(crate) fn decode_change(change: &[u8], rows: Bytes) -> Option<SlotEntry> {
    let entry: SlotEntry = serde_json::from_slice(change).ok()?;
    let is_valid = change.len() <= CHANGE_BYTES_MAX && rows.len() <= ROWS_BYTES_MAX;
    is_valid.then_some(SlotEntry { rows, ..entry })
}

/// Size in bytes of the record at the start of `bytes`, from its head alone.
///
/// # Errors
/// Returns the reason why the bytes are not a valid record.
pub fn length_of(bytes: &[u8]) -> Result<usize, Refusal> {
    if bytes.len() < HEAD_BYTES {
        return Err(Refusal::Short);
    }

    let (mut length, mut crc) = bytes.split_at(4);
    let is_intact = crc32fast::hash(length) == crc.get_u32_le();
    let length = length.get_u32_le() as usize;
    if !is_intact || !(BODY_BYTES_MIN..=BODY_BYTES_MAX).contains(&length) {
        return Err(Refusal::Length);
    }
    Ok(record_bytes(length))
}

/// Size in bytes of a record with a body of this size: the head, the body, and at least the end
/// byte.
const fn record_bytes(body_bytes: usize) -> usize {
    (HEAD_BYTES + body_bytes + 1).next_multiple_of(ALIGN_BYTES)
}

/// Size in bytes of a [`Record::SyncMark`].
pub(crate) const SYNC_MARK_BYTES: usize = record_bytes(BODY_BYTES_MIN + 8);

/// The checksum of the bytes behind the head of a record at this position.
fn crc_at(position: u64, behind_head: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&position.to_le_bytes());
    hasher.update(behind_head);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const POSITION: u64 = 64;

    fn encoded(record: &Record<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        record.encode(POSITION, &mut bytes);
        bytes
    }

    /// Every kind of record around the same parts.
    fn every_kind<'a>(version: Version, key: &'a [u8], value: &'a [u8]) -> [Record<'a>; 9] {
        let change = br#"{"migration":7,"slots":[[0,512]],"change":"freeze"}"#;
        [
            Record::Slots { version, change: Cow::Borrowed(change), rows: value },
            Record::EpochStart(version),
            Record::Set { version, key, value },
            Record::Delete { version, key },
            Record::Truncate(version),
            Record::Promise(version.epoch),
            Record::SyncMark(version.offset.0),
            Record::RepairFinished,
            Record::DataLost,
        ]
    }

    #[test]
    fn the_largest_entry_fits() {
        let key = vec![1; KEY_BYTES_MAX];
        let value = vec![2; VALUE_BYTES_MAX];
        for record in every_kind(Version::new(Epoch(u64::MAX), Offset(u64::MAX)), &key, &value) {
            let bytes = encoded(&record);
            assert_eq!(Record::decode(POSITION, &bytes), Ok((record.clone(), bytes.len())));
        }
    }

    #[test]
    fn a_sync_mark_has_a_fixed_size() {
        assert_eq!(encoded(&Record::SyncMark(7)).len(), SYNC_MARK_BYTES);
    }

    #[test]
    fn a_length_beyond_the_limit_is_refused_before_anything_is_read() {
        for length in [0, BODY_BYTES_MIN as u32 - 1, BODY_BYTES_MAX as u32 + 1, u32::MAX] {
            let mut bytes = length.to_le_bytes().to_vec();
            bytes.extend(crc32fast::hash(&length.to_le_bytes()).to_le_bytes());
            bytes.extend([0; 40]);
            assert_eq!(Record::decode(POSITION, &bytes), Err(Refusal::Length));
        }

        assert_eq!(Record::decode(POSITION, &[0; 100]), Err(Refusal::Length));
    }

    proptest! {
        #[test]
        fn decoding_undoes_encoding(
            epoch: u64,
            offset: u64,
            key in proptest::collection::vec(any::<u8>(), 1..50),
            value in proptest::collection::vec(any::<u8>(), 0..200),
            behind in proptest::collection::vec(any::<u8>(), 0..20),
        ) {
            for record in every_kind(Version::new(Epoch(epoch), Offset(offset)), &key, &value) {
                let mut bytes = encoded(&record);
                let taken = bytes.len();
                prop_assert_eq!(taken % ALIGN_BYTES, 0);

                bytes.extend(&behind);
                prop_assert_eq!(Record::decode(POSITION, &bytes), Ok((record.clone(), taken)));
                let elsewhere = Record::decode(POSITION + 1, &bytes);
                prop_assert_eq!(elsewhere, Err(Refusal::Checksum));

                let entry = record.to_entry();
                if let Some(entry) = &entry {
                    prop_assert_eq!(Record::of(entry), record);
                }

                for cut in 0..taken {
                    let refusal = Record::decode(POSITION, &bytes[..cut]).unwrap_err();
                    prop_assert_eq!(refusal, Refusal::Short, "cut at {}", cut);
                }
            }
        }

        #[test]
        fn any_single_flipped_bit_is_noticed(
            value in proptest::collection::vec(any::<u8>(), 0..100),
            bit: proptest::sample::Index,
        ) {
            for record in every_kind(Version::new(Epoch(3), Offset(9)), b"key", &value) {
                let mut bytes = encoded(&record);
                let bit = bit.index(bytes.len() * 8);
                bytes[bit / 8] ^= 1 << (bit % 8);

                prop_assert!(matches!(
                    Record::decode(POSITION, &bytes),
                    Err(Refusal::Length | Refusal::Checksum)
                ));
            }
        }

        #[test]
        fn any_bytes_are_decoded_or_refused(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            body_crc_is_right: bool,
        ) {
            let _ = Record::decode(POSITION, &bytes);

            // The same bytes as a body with valid checksums reach the last checks.
            if body_crc_is_right && bytes.len() >= BODY_BYTES_MIN {
                let length = (bytes.len() as u32).to_le_bytes();
                let mut whole = length.to_vec();
                whole.extend(crc32fast::hash(&length).to_le_bytes());
                whole.extend([0; 4]);
                whole.extend(&bytes);
                whole.resize(record_bytes(bytes.len()) - 1, 0);
                whole.push(END);

                let crc = crc_at(POSITION, &whole[HEAD_BYTES..]).to_le_bytes();
                whole[8..HEAD_BYTES].copy_from_slice(&crc);
                if let Ok((record, taken)) = Record::decode(POSITION, &whole) {
                    prop_assert_eq!(encoded(&record), &whole[..taken]);
                }
            }
        }
    }
}
