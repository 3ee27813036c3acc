//! Binary format of changes, in the file of the memory engine and in snapshots.
//!
//! ```text
//!  0           4             8
//!  | key bytes | value bytes | key | value |
//!  | u32       | u32         |     |       |        value bytes 0xFFFF_FFFF: the key is removed
//! ```
//!
//! Integers are little-endian.

use bytes::{Buf as _, BufMut as _, Bytes};

use super::Change;

const HEAD_BYTES: usize = 8;
const REMOVED: u32 = u32::MAX;

/// Size of an encoded change in bytes.
pub(super) fn encoded_len(key: &Bytes, value: Option<&Bytes>) -> usize {
    HEAD_BYTES + key.len() + value.map_or(0, Bytes::len)
}

/// Appends a change to `out`.
///
/// # Panics
/// If the key or the value has 4 GiB. The store's limits are far below.
pub(crate) fn encode(key: &Bytes, value: Option<&Bytes>, out: &mut Vec<u8>) {
    let length = |bytes: &Bytes| {
        let length = u32::try_from(bytes.len()).unwrap_or(REMOVED);
        assert!(length != REMOVED, "keys and values are within the limits");
        length
    };

    out.put_u32_le(length(key));
    out.put_u32_le(value.map_or(REMOVED, length));
    out.put_slice(key);
    out.put_slice(value.map_or(&[][..], |value| &value[..]));
}

/// Decodes changes that share the buffer of `bytes`. `None` if they are malformed. Never panics.
pub(crate) fn decode(mut bytes: Bytes) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    while !bytes.is_empty() {
        let key_bytes = bytes.try_get_u32_le().ok()?;
        let value_bytes = bytes.try_get_u32_le().ok()?;

        let key = take(&mut bytes, key_bytes)?;
        let value = match value_bytes {
            REMOVED => None,
            count => Some(take(&mut bytes, count)?),
        };
        changes.push(Change { key, value });
    }
    Some(changes)
}

fn take(bytes: &mut Bytes, count: u32) -> Option<Bytes> {
    let count = count as usize;
    (count <= bytes.len()).then(|| bytes.split_to(count))
}
