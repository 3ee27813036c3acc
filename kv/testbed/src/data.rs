//! The bytes that clients send for the keys and values of a history.
//!
//! A history has short names and numbers. The store also has to handle keys that are not text, many
//! keys in one slot, and sizes at its limits, so the clients derive such data from them.

use bytes::Bytes;
use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{SLOT_COUNT, slot_of};

/// Start of the keys that are not part of the history. No name begins with it.
pub const PRIVATE_PREFIX: &[u8] = b"\xff";

/// Start of the names of the keys that were chosen for their slots.
pub(crate) const PROBE_PREFIX: &str = "probe";

/// The end of a long name, and the bytes that replace its first half in the key.
const LONG_END: &str = "longlong";
const BINARY_END: &[u8] = b"\0\xff\n\x80";

/// What the data of a run looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataShape {
    /// Minimum size of a value, in bytes.
    pub value_bytes: usize,
    /// Number of slots that all keys share, from the first to the last slot. By default, a key is
    /// in the slot of its name.
    pub key_slots: Option<u16>,
    /// Whether some keys and values have the largest size that the API accepts.
    pub has_extreme_sizes: bool,
    /// Maximum number of rows in a page of a scan. Few rows let much happen between the pages.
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
        let slot = self
            .key_slots
            .map_or(own_slot, |count| own_slot % count * ((SLOT_COUNT - 1) / (count - 1).max(1)));
        let is_longest = self.has_extreme_sizes && own_slot.is_multiple_of(3);

        let mut start = match name.strip_suffix(LONG_END) {
            Some(start) => [start.as_bytes(), BINARY_END].concat(),
            None if name.starts_with(PROBE_PREFIX) || (slot == own_slot && !is_longest) => {
                return Bytes::copy_from_slice(name.as_bytes());
            }
            None => [name.as_bytes(), b"\0\0"].concat(),
        };
        if is_longest {
            start.resize(KEY_BYTES_MAX - size_of::<u32>(), 0xff);
        }

        let mut keys = (0..=u32::MAX).map(|end| [&start[..], &end.to_le_bytes()].concat());
        let key = keys.find(|key| slot_of(key).number() == slot);
        key.expect("four bytes can give any checksum").into()
    }

    /// The value for a number. The first one is empty, and some are long.
    pub(crate) fn value(self, number: i64) -> Bytes {
        let bytes = match number {
            1 => return Bytes::new(),
            _ if self.has_extreme_sizes && number % 48 == 10 => VALUE_BYTES_MAX,
            _ if self.has_extreme_sizes && number % 4 == 0 => 10_000,
            _ if number % 16 == 0 => 2000,
            _ => 0,
        };
        let digits = number.to_string();
        let padding = bytes.max(self.value_bytes).saturating_sub(digits.len());
        (" ".repeat(padding) + &digits).into()
    }
}

/// The reverse of [`DataShape::key`].
pub(crate) fn key_name(key: &[u8]) -> String {
    let (name, rest) = key.split_at(key.iter().position(|byte| *byte == 0).unwrap_or(key.len()));
    let end = if rest.starts_with(BINARY_END) { LONG_END } else { "" };
    format!("{}{end}", String::from_utf8_lossy(name))
}

/// Parses the number that a session wrote. Any other value becomes -1, which no session writes.
pub(crate) fn integer(value: &[u8]) -> i64 {
    if value.is_empty() {
        return 1;
    }
    let text = std::str::from_utf8(value.trim_ascii_start()).ok();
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
