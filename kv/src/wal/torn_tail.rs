//! Classification of an unreadable end of a log: a torn write, or damage.
//!
//! At byte *P* the first record was not accepted. Either a crash has torn a write that was never
//! synced, or synced bytes are lost that other members count on. The first case is common, and the
//! tail is cut. The second must be detected: a node that forgets its promises and acknowledgements
//! breaks the guarantee of a quorum (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
//! Storage", FAST 2018). Checksums alone cannot distinguish the two.
//!
//! **It had certainly been synced** if a sync mark behind *P* proves it. A mark records up to which
//! byte the file was durable when the mark was written.
//!
//! **Nothing was written** if the file has only zeros from *P* on. Small batches preallocate them.
//!
//! **It is torn** if a part of the record at *P* was never written. A batch is always written
//! behind the end of the file, or over zeros. So sectors that a crash kept from the disk, in
//! whatever order the disk writes them, leave a file that ends early, or zeros. Written bytes are
//! not zeros, since they are XORed with noise (`whitening.rs`):
//!
//! ```text
//!              sector              sector              sector
//!  ┊ ▓▓▓▓▓▓▓▓ P───record at P──── 000000000000000000000 ──── END ▓▓▓▓▓▓ ┊      a hole: never written
//!  ┊ ▓▓▓▓▓▓▓▓ P───record at P───── ✗ ────────────────── END ▓▓▓▓▓▓▓▓▓▓▓ ┊      all is written: damaged
//!  ┊ ▓▓▓▓▓▓▓▓ P───record at P───────────── 0000000000000000000000000000 ┊      the tail was never written
//! ```
//!
//! So the record at *P* has a **hole** if zeros begin in it and reach the end of the file. At least
//! 16 bytes of zeros that reach the end of a sector are also a hole. Then the record's sync never
//! returned, and the node acknowledged nothing in it. It is torn, with all that follows.
//!
//! The probability of an error is small. A record begins and ends at a multiple of 16, so a lost
//! sector of it leaves at least 16 bytes of zeros. 16 bytes that *were* written are all zero on the
//! disk with a probability of at most 2^-80: each of them must have had the three bits set that
//! noise always sets. Zeros at the end of the record contain its last byte. That byte is written
//! with three bits set, so fewer than three flipped bits do not make it zero. If the head is
//! unreadable, the shortest possible record is assumed, so that zeros of a later record prove
//! nothing about this one.
//!
//! **Anything else may have been synced**: all of the record was written, and some of it has
//! changed. A bit flip in the last batch looks the same before and after the batch's sync.
//!
//! **Limits.**
//! 1. A disk may lose whole sectors, or the end of the file, after it reported them durable. That
//!    looks like a torn write, and they are cut.
//! 2. A disk may tear a sector less than 16 bytes before its end, and write the next one. That hole
//!    is too small to be certain, so it counts as damage. All disks that we know of write sectors
//!    atomically.
//! 3. A client that knows the position at which its value will be written can choose the value so
//!    that it is zero on the disk. If that record is then damaged in the last batch, it is cut. In
//!    the same way a value could look like a sync mark, which turns "may have been synced" into
//!    "had been synced".

use std::io;

use super::record::{
    ALIGN_BYTES, HEAD_BYTES, RECORD_BYTES_MIN, Record, SYNC_MARK_BYTES, length_of,
};
use super::whitening;
use crate::fs::File;

/// Sector size in bytes: a disk writes a sector completely or not at all.
const SECTOR_BYTES: u64 = 512;
/// Size in bytes of one read during the search.
const CHUNK_BYTES: usize = 1024 * 1024;

const _: () = assert!(SECTOR_BYTES.is_multiple_of(ALIGN_BYTES as u64));
const _: () = assert!(CHUNK_BYTES > SYNC_MARK_BYTES);

/// State of the bytes behind the last accepted record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tail {
    /// None, or only zeros: the log ends there.
    Unwritten,
    /// Incompletely written, so never synced.
    Torn,
    /// Damaged, and possibly synced.
    MaybeSynced,
}

/// Classifies the bytes of a file from `from` on, where no record was accepted. `None` if they had
/// certainly been synced.
pub(super) fn classify_tail(file: &dyn File, from: u64) -> io::Result<Option<Tail>> {
    if is_zero_from(file, from)? {
        return Ok(Some(Tail::Unwritten));
    }
    if sync_mark_beyond(file, from)? {
        return Ok(None);
    }

    let mut head = [0; HEAD_BYTES];
    let count = file.read_at(from, &mut head)?;
    whitening::apply(from, &mut head);
    let record_bytes = length_of(&head[..count]).unwrap_or(RECORD_BYTES_MIN);
    let record_end = from + record_bytes as u64;
    let file_end = file.len()?;

    // Zeros that begin in the record's last bytes must reach this position to be a hole.
    let search_end = record_end + ALIGN_BYTES as u64;
    let search_end = search_end.next_multiple_of(SECTOR_BYTES).min(file_end);
    let mut bytes = vec![0; search_end.saturating_sub(from) as usize];
    let count = file.read_at(from, &mut bytes)?;
    bytes.truncate(count);

    let is_torn =
        file_end < record_end || has_hole(&bytes, from, record_bytes, search_end == file_end);
    Ok(Some(if is_torn { Tail::Torn } else { Tail::MaybeSynced }))
}

/// Whether a file has only zeros from `from` on.
fn is_zero_from(file: &dyn File, from: u64) -> io::Result<bool> {
    let file_end = file.len()?;
    let mut buffer = vec![0; CHUNK_BYTES.min(file_end.saturating_sub(from) as usize)];
    let mut position = from;
    while position < file_end {
        let count = file.read_at(position, &mut buffer)?;
        if count == 0 || buffer[..count].iter().any(|byte| *byte != 0) {
            return Ok(count == 0);
        }
        position += count as u64;
    }
    Ok(true)
}

/// Whether a record that begins at `from` has a hole. `bytes` are the record and a few bytes behind
/// it.
fn has_hole(bytes: &[u8], from: u64, record_bytes: usize, is_file_end: bool) -> bool {
    let mut zeros_from = None;
    for (at, byte) in bytes.iter().enumerate() {
        if *byte != 0 {
            zeros_from = None;
            continue;
        }

        let start = *zeros_from.get_or_insert(at);
        let is_sector_end = (from + at as u64 + 1).is_multiple_of(SECTOR_BYTES);
        if start < record_bytes && is_sector_end && at + 1 - start >= ALIGN_BYTES {
            return true;
        }
    }
    is_file_end && zeros_from.is_some_and(|start| start < record_bytes)
}

/// Whether a mark behind `from` proves that the file had been synced beyond `from`. The records in
/// between may be unreadable, so the search tries every position at which a record may begin. Two
/// checksums rule out accidental matches.
fn sync_mark_beyond(file: &dyn File, from: u64) -> io::Result<bool> {
    let file_end = file.len()?;
    let mut window = Vec::new();
    let mut start = from.next_multiple_of(ALIGN_BYTES as u64);
    loop {
        let present = window.len();
        let read_from = start + present as u64;
        let left = usize::try_from(file_end.saturating_sub(read_from)).unwrap_or(usize::MAX);
        window.resize(present + CHUNK_BYTES.min(left), 0);
        let count = file.read_at(read_from, &mut window[present..])?;
        window.truncate(present + count);
        whitening::apply(read_from, &mut window[present..]);
        if window.len() < SYNC_MARK_BYTES {
            return Ok(false);
        }

        let candidates = (window.len() - SYNC_MARK_BYTES) / ALIGN_BYTES + 1;
        for at in (0..candidates).map(|number| number * ALIGN_BYTES) {
            let here = start + at as u64;
            let record = Record::decode(here, &window[at..at + SYNC_MARK_BYTES]);
            if let Ok((Record::SyncMark(synced), _)) = record
                && (from + 1..=here).contains(&synced)
            {
                return Ok(true);
            }
        }
        window.drain(..candidates * ALIGN_BYTES);
        start += (candidates * ALIGN_BYTES) as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::FileSystem;
    use crate::fs::memory::MemoryFileSystem;

    /// A file whose first record begins at byte `from` and has `record_bytes` bytes, followed by
    /// two sectors of other records.
    fn written(from: u64, record_bytes: usize) -> Vec<u8> {
        let mut bytes = vec![0; from as usize];
        let value = vec![0x85; record_bytes - RECORD_BYTES_MIN - 1];
        let version = kv_core::Version::new(kv_core::Epoch(1), kv_core::Offset(1));
        let set = Record::Set { version, key: b"k", value: &value };
        set.encode(from, &mut bytes);
        assert_eq!(bytes.len(), from as usize + record_bytes);
        while bytes.len() < from as usize + record_bytes + 1024 {
            Record::Promise(kv_core::Epoch(7)).encode(bytes.len() as u64, &mut bytes);
        }
        whitening::apply(0, &mut bytes);
        bytes
    }

    fn classify(bytes: &[u8], from: u64) -> Tail {
        let dir = MemoryFileSystem::default();
        let file = dir.open("file").unwrap();
        file.write_at(0, bytes).unwrap();
        classify_tail(file.as_ref(), from).unwrap().unwrap()
    }

    #[test]
    fn any_sectors_that_were_not_written_are_a_hole() {
        for (from, record_bytes) in [(80, 1600), (496, 64), (512, 48), (512, 1024), (1008, 48)] {
            let whole = written(from, record_bytes);
            let record_end = from as usize + record_bytes;
            assert_eq!(classify(&whole, from), Tail::MaybeSynced);
            let first = from as usize / 512;
            let last = (record_end - 1) / 512;
            for lost in first..=last {
                let mut bytes = whole.clone();
                bytes[(lost * 512).max(from as usize)..(lost + 1) * 512].fill(0);
                assert_eq!(classify(&bytes, from), Tail::Torn, "{from} {lost}");
            }
            // Lost bytes behind the record prove nothing about it.
            let mut bytes = whole.clone();
            bytes[(last + 1) * 512..].fill(0);
            assert_eq!(classify(&bytes, from), Tail::MaybeSynced, "{from}");
            // The file ends early, or in zeros, anywhere in the record.
            for kept in from as usize..record_end {
                let expected = if kept == from as usize { Tail::Unwritten } else { Tail::Torn };
                let mut bytes = whole[..kept].to_vec();
                assert_eq!(classify(&bytes, from), expected, "{from} {kept}");
                bytes.resize(record_end + 100, 0);
                assert_eq!(classify(&bytes, from), expected, "{from} {kept}");
            }
        }
    }

    #[test]
    fn up_to_two_flipped_bits_in_a_byte_are_no_hole() {
        let (from, record_bytes) = (480, 96);
        let whole = written(from, record_bytes);
        for byte in from as usize..from as usize + record_bytes {
            for (one, two) in (0..8).flat_map(|one| (0..8).map(move |two| (one, two))) {
                let mut bytes = whole[..from as usize + record_bytes].to_vec();
                bytes[byte] ^= 1 << one;
                bytes[byte] ^= if one == two { 0 } else { 1 << two };
                assert_eq!(classify(&bytes, from), Tail::MaybeSynced, "{byte}");
            }
        }
    }

    #[test]
    fn zeros_inside_a_sector_are_no_hole() {
        let (from, record_bytes) = (80, 800);
        let whole = written(from, record_bytes);
        for (start, count) in [(100, 100), (300, 200), (512, 500), (511, 1), (500, 12)] {
            let mut bytes = whole.clone();
            bytes[start..start + count].fill(0);
            assert_eq!(classify(&bytes, from), Tail::MaybeSynced, "{start}");
        }
    }
}
