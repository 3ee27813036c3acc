//! The bytes that clients send for the keys and values of a history.
//!
//! A history has short names and numbers. The store also has to handle keys that are not text, many
//! keys in one slot, and sizes at its limits, so the clients derive such data from them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{SLOT_COUNT, slot_of};

/// Start of the keys that are not part of the history. No name begins with it.
pub const PRIVATE_PREFIX: &[u8] = b"\xff";

/// Start of the names of the keys that were chosen for their slots.
pub(crate) const PROBE_PREFIX: &str = "probe";

/// End of a long name.
const LONG_END: &str = "longlong";

/// Bytes that replace the first half of `LONG_END` in a key. The rest selects the slot.
const BINARY_END: &[u8] = b"\0\xff\n\x80";

/// The number that the empty value stands for.
const EMPTY_NUMBER: i64 = 1;

/// Length of the longest number, with its sign.
const DIGITS_MAX: usize = 20;

/// For each set of bits, the last four bytes of a key that flip them in its slot, compared with
/// four zeros. A CRC is linear, so they do not depend on the rest of the key.
static ENDS: LazyLock<BTreeMap<u16, [u8; 4]>> = LazyLock::new(|| {
    let slot_of_zeros = slot_of(&[0; 4]).number();

    let mut ends = BTreeMap::new();
    for end in (0..=u32::MAX).map(u32::to_le_bytes) {
        ends.entry(slot_of(&end).number() ^ slot_of_zeros).or_insert(end);
        if ends.len() == usize::from(SLOT_COUNT) {
            break;
        }
    }
    ends
});

/// Sizes and distribution of the data of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataShape {
    /// Minimum size of a value, in bytes.
    pub value_bytes: usize,
    /// Number of slots that all keys share, from the first to the last slot. By default, a key is
    /// in the slot of its name.
    pub key_slots: Option<u16>,
    /// Whether some keys and values have the largest size that the API accepts.
    pub has_extreme_sizes: bool,
    /// Maximum number of rows in a page of a scan. Small pages let more writes interleave.
    pub page_rows: u32,
}

impl Default for DataShape {
    fn default() -> Self {
        Self { value_bytes: 0, key_slots: None, has_extreme_sizes: false, page_rows: 5 }
    }
}

impl DataShape {
    /// The key for a name. It begins like the name, so a short prefix selects the same keys.
    #[must_use]
    pub fn key(self, name: &str) -> Bytes {
        let own_slot = slot_of(name.as_bytes()).number();
        let slot = self.slot_for(own_slot);
        let is_longest = self.has_extreme_sizes && own_slot.is_multiple_of(3);

        // A zero byte ends the name, so that `key_name` can ignore what follows.
        let mut start = if let Some(start) = name.strip_suffix(LONG_END) {
            [start.as_bytes(), BINARY_END].concat()
        } else if name.starts_with(PROBE_PREFIX) || (slot == own_slot && !is_longest) {
            return Bytes::copy_from_slice(name.as_bytes());
        } else {
            [name.as_bytes(), b"\0\0"].concat()
        };
        if is_longest {
            start.resize(KEY_BYTES_MAX - size_of::<u32>(), 0xff);
        }

        // The last four bytes are chosen so that the key hashes to the slot.
        let slot_with_zeros = slot_of(&[&start[..], &[0; 4]].concat()).number();
        start.extend(ENDS[&(slot_with_zeros ^ slot)]);
        assert_eq!(slot_of(&start).number(), slot, "the hash of the slots is linear");
        start.into()
    }

    /// The slot for the key of a name that hashes to `own_slot`.
    fn slot_for(self, own_slot: u16) -> u16 {
        let Some(count) = self.key_slots else { return own_slot };
        let spacing = (SLOT_COUNT - 1) / (count - 1).max(1);
        (own_slot % count) * spacing
    }

    /// The value for a number: its digits, padded with spaces. One value is empty, and some are
    /// long.
    pub(crate) fn value(self, number: i64) -> Bytes {
        if number == EMPTY_NUMBER {
            return Bytes::new();
        }

        let size = if self.has_extreme_sizes && number % 48 == 10 {
            VALUE_BYTES_MAX
        } else if self.has_extreme_sizes && number % 4 == 0 {
            10_000
        } else if number % 16 == 0 {
            2000
        } else {
            0
        };

        let digits = number.to_string();
        let padding = size.max(self.value_bytes).saturating_sub(digits.len());
        (" ".repeat(padding) + &digits).into()
    }
}

/// The name of a key: the inverse of [`DataShape::key`].
pub(crate) fn key_name(key: &[u8]) -> String {
    let name_end = key.iter().position(|byte| *byte == 0).unwrap_or(key.len());
    let (name, rest) = key.split_at(name_end);
    let end = if rest.starts_with(BINARY_END) { LONG_END } else { "" };
    format!("{}{end}", String::from_utf8_lossy(name))
}

/// Parses the number that a session wrote. Any other value becomes -1, which no session writes.
pub(crate) fn integer(value: &[u8]) -> i64 {
    if value.is_empty() {
        return EMPTY_NUMBER;
    }

    // The padding can have a megabyte, so it is compared as a whole.
    let (padding, end) = value.split_at(value.len().saturating_sub(DIGITS_MAX));
    if padding != b" ".repeat(padding.len()) {
        return -1;
    }

    let text = std::str::from_utf8(end.trim_ascii_start()).ok();
    text.and_then(|text| text.parse().ok()).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_long_key_is_not_text_and_keeps_its_slot() {
        let name = format!("k7-{}", "long".repeat(20));
        let key = DataShape::default().key(&name);
        assert_eq!(slot_of(&key), slot_of(name.as_bytes()));
        assert!(std::str::from_utf8(&key).is_err());
        assert_eq!(key_name(&key), name);
    }

    #[test]
    fn damage_anywhere_in_a_value_changes_its_number() {
        let value = DataShape { value_bytes: 100, ..DataShape::default() }.value(i64::MAX);
        assert_eq!(integer(&value), i64::MAX);

        for index in 0..value.len() {
            let mut damaged = value.to_vec();
            damaged[index] = 0;
            assert_eq!(integer(&damaged), -1, "byte {index}");
        }
    }

    #[test]
    fn keys_share_few_slots_and_reach_the_limit() {
        let shape =
            DataShape { key_slots: Some(2), has_extreme_sizes: true, ..DataShape::default() };
        let names: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
        let keys: Vec<Bytes> = names.iter().map(|name| shape.key(name)).collect();

        let slots: BTreeSet<u16> = keys.iter().map(|key| slot_of(key).number()).collect();
        assert_eq!(slots, [0, SLOT_COUNT - 1].into());
        assert_eq!(keys.iter().map(Bytes::len).max(), Some(KEY_BYTES_MAX));
        assert!(keys.iter().map(|key| key_name(key)).eq(names));
    }
}
