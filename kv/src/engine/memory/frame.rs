//! Binary format of a batch.
//!
//! ```text
//!  0            8       12
//!  | body bytes | crc32 | change | change | ...      `engine/changes.rs`
//!  | u64        | u32   | body bytes in all
//! ```
//!
//! The checksum covers the body's length and the body.

use bytes::{Buf as _, Bytes};

use super::super::{Change, changes};

/// Size in bytes of the header before the changes.
pub(super) const HEADER_BYTES: usize = 12;

pub(super) fn encode(batch: &[Change]) -> Vec<u8> {
    let mut frame = vec![0; HEADER_BYTES];
    for Change { key, value } in batch {
        changes::encode(key, value.as_ref(), &mut frame);
    }

    let body_bytes = (frame.len() - HEADER_BYTES) as u64;
    let crc = checksum(body_bytes, &frame[HEADER_BYTES..]);
    frame[..8].copy_from_slice(&body_bytes.to_le_bytes());
    frame[8..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
    frame
}

fn checksum(body_bytes: u64, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&body_bytes.to_le_bytes());
    hasher.update(body);
    hasher.finalize()
}

/// The length and checksum of the body, from the header.
pub(super) fn header(mut bytes: &[u8]) -> (u64, u32) {
    (bytes.get_u64_le(), bytes.get_u32_le())
}

/// The changes of a body; `None` if the body is malformed or does not match the checksum.
pub(super) fn decode(body: Bytes, crc: u32) -> Option<Vec<Change>> {
    let is_intact = checksum(body.len() as u64, &body) == crc;
    is_intact.then(|| changes::decode(body)).flatten()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parts(frame: &[u8]) -> (u64, Option<Vec<Change>>) {
        let (start, body) = frame.split_at(HEADER_BYTES);
        let (body_bytes, crc) = header(start);
        (body_bytes, decode(Bytes::copy_from_slice(body), crc))
    }

    fn any_changes() -> impl Strategy<Value = Vec<Change>> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from);
        let change =
            (bytes(), prop::option::of(bytes())).prop_map(|(key, value)| Change { key, value });
        prop::collection::vec(change, 0..5)
    }

    proptest! {
        #[test]
        fn batch_round_trips(changes in any_changes()) {
            let frame = encode(&changes);
            let body_bytes = (frame.len() - HEADER_BYTES) as u64;
            prop_assert_eq!(parts(&frame), (body_bytes, Some(changes)));
        }

        #[test]
        fn any_bytes_are_a_batch_or_refused(body in prop::collection::vec(any::<u8>(), 0..60)) {
            let changes = decode(Bytes::copy_from_slice(&body), checksum(body.len() as u64, &body));
            prop_assert!(changes.is_none_or(|changes| encode(&changes)[HEADER_BYTES..] == body));
        }
    }

    #[test]
    fn a_flipped_bit_is_refused() {
        let change =
            Change { key: Bytes::from_static(b"key"), value: Some(Bytes::from_static(b"value")) };
        let frame = encode(&[change]);

        for bit in 64..frame.len() * 8 {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parts(&flipped).1, None, "bit {bit}");
        }
    }
}
