//! The file under redb, in blocks whose checksums are verified at each read.
//!
//! ```text
//!  physical   0      1      2            1024    1025   1026          block numbers, of 4096 bytes
//!             | sums | data | data | ... | data | sums | data | ...
//!  logical           0      1            1023          1024           as redb sees them
//! ```
//!
//! A block of *sums* has a checksum for each of the 1024 data blocks behind it: a `u32`, which is
//! zero for a block that was never written and is all zeros. redb writes a page to free space, and
//! reads it only once its commit is durable. The sums are synced together with the pages, so a torn
//! page is never read. That needs a sync between the pages and the header of a commit, which redb
//! omits in a compaction; [`Blocks::compacting`] adds it.
//!
//! Block 0 is the exception. It holds redb's header, which redb writes in place and checks itself.
//! The header has two slots and a byte that selects the current one. That byte is the only one
//! without a checksum.
//!
//! After a failed call the file is not used any more: the kernel may have dropped the pages.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::engine::Reclaimed;
use crate::fs::File;

pub(super) const BLOCK_BYTES: u64 = 4096;
const SUM_BYTES: u64 = 4;
/// Number of data blocks behind one block of sums.
const GROUP: u64 = BLOCK_BYTES / SUM_BYTES;

/// The file as redb sees it.
pub(super) struct Blocks {
    file: Arc<dyn File>,
    failure: Arc<OnceLock<String>>,
    sums: Arc<Mutex<Sums>>,
    recent: Arc<Mutex<Vec<Range<u64>>>>,
    /// See [`Blocks::on_trial`].
    is_on_trial: Arc<AtomicBool>,
    compaction: Option<Compaction>,
}

/// The disk space of a file that redb has open.
pub(super) struct Usage {
    failure: Arc<OnceLock<String>>,
    sums: Arc<Mutex<Sums>>,
    /// The logical bytes written since the last commit began. After a commit, redb may write pages
    /// that it needs although the header does not lead to them yet.
    recent: Arc<Mutex<Vec<Range<u64>>>>,
}

/// The state of a file that is being compacted.
struct Compaction {
    /// Whether the disk has space for this many bytes. Asked before each write.
    has_space: Box<dyn Fn(u64) -> bool + Send + Sync>,
    /// The header that the next sync writes. redb does not read it before that.
    header: Mutex<Option<Vec<u8>>>,
}

/// The checksums of all blocks: about a thousandth of the file's size.
#[derive(Default)]
struct Sums {
    of_blocks: Vec<u32>,
    /// Groups whose sums differ from the file's.
    changed: Vec<bool>,
    /// Number of the sums that are not zero.
    written: u64,
}

/// Position of a logical byte in the file.
fn physical(logical: u64) -> u64 {
    logical + (logical / BLOCK_BYTES / GROUP + 1) * BLOCK_BYTES
}

/// Length of the file if redb sees `logical_len` bytes.
fn physical_len(logical_len: u64) -> u64 {
    match logical_len {
        0 => 0,
        len => physical(len - 1) + 1,
    }
}

/// Number of bytes that redb sees in a file of this length.
fn logical_len(physical_len: u64) -> u64 {
    let group_bytes = (GROUP + 1) * BLOCK_BYTES;
    let groups = physical_len / group_bytes;
    let rest = physical_len % group_bytes;
    groups * GROUP * BLOCK_BYTES + rest.saturating_sub(BLOCK_BYTES)
}

/// A block's checksum; never zero.
fn sum_of(block: &[u8]) -> u32 {
    crc32fast::hash(block).max(1)
}

/// The parts of a range of logical bytes that are contiguous in the file.
fn parts(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let mut from = range.start;
    std::iter::from_fn(move || {
        let group_end = (from / BLOCK_BYTES / GROUP + 1) * GROUP * BLOCK_BYTES;
        let part = from..group_end.min(range.end);
        from = part.end;
        (!part.is_empty()).then_some(part)
    })
}

/// The numbers of the blocks that a range of logical bytes touches.
pub(super) fn numbers(range: &Range<u64>) -> Range<usize> {
    (range.start / BLOCK_BYTES) as usize..range.end.div_ceil(BLOCK_BYTES) as usize
}

impl Usage {
    /// Size in bytes of the blocks that were written and not discarded.
    pub(super) fn bytes(&self) -> u64 {
        physical_len(self.sums.lock().written * BLOCK_BYTES)
    }

    /// Notes that a durable commit follows, which covers all earlier writes.
    pub(super) fn begin_commit(&self) {
        self.recent.lock().clear();
    }

    /// Discards the blocks that are neither `live` in the last commit nor written since. This needs
    /// no sync: redb writes a free block before it reads it again.
    pub(super) fn discard_others(
        &self,
        file: &dyn File,
        mut live: Vec<bool>,
    ) -> io::Result<Reclaimed> {
        let mut marked = 0;
        for group in parts(BLOCK_BYTES..live.len() as u64 * BLOCK_BYTES) {
            // A reader may evict a page from redb's write buffer. The lock delays that write.
            let recent = self.recent.lock();
            for number in recent[marked..].iter().flat_map(numbers) {
                if let Some(is_live) = live.get_mut(number) {
                    *is_live = true;
                }
            }
            marked = recent.len();

            let mut start = group.start;
            for run in live[numbers(&group)].chunk_by(bool::eq) {
                let range = start..start + run.len() as u64 * BLOCK_BYTES;
                start = range.end;
                if run[0] {
                    continue;
                }

                match file.discard(physical(range.start)..physical_len(range.end)) {
                    Ok(()) => self.sums.lock().clear(numbers(&range)),
                    Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                        return Ok(Reclaimed::NeedsCopy);
                    }
                    Err(error) => {
                        let _ = self.failure.set(error.to_string());
                        return Err(error);
                    }
                }
            }
        }
        Ok(Reclaimed::InPlace)
    }
}

/// The number of these sums whose blocks are written.
fn count_written(sums: &[u32]) -> u64 {
    sums.iter().filter(|sum| **sum != 0).count() as u64
}

impl Blocks {
    /// Reads the checksums of an existing file.
    pub(super) fn open(file: Arc<dyn File>) -> io::Result<Self> {
        let blocks = logical_len(file.len()?).div_ceil(BLOCK_BYTES);
        let mut sums = Sums::default();
        sums.resize(blocks);

        let mut bytes = vec![0; BLOCK_BYTES as usize];
        for (group, of_blocks) in sums.of_blocks.chunks_mut(GROUP as usize).enumerate() {
            let bytes = &mut bytes[..of_blocks.len() * SUM_BYTES as usize];
            let position = Sums::position(group);
            let count = file.read_at(position, bytes)?;
            if count < bytes.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }

            for (sum, bytes) in of_blocks.iter_mut().zip(bytes.as_chunks().0) {
                *sum = u32::from_le_bytes(*bytes);
            }
        }
        sums.written = count_written(&sums.of_blocks);

        Ok(Self {
            file,
            failure: Arc::default(),
            sums: Arc::new(Mutex::new(sums)),
            recent: Arc::default(),
            is_on_trial: Arc::default(),
            compaction: None,
        })
    }

    /// Prepares the file for a compaction. A header is written only when all pages and their sums
    /// are durable, and a write fails as on a full disk if `has_space` refuses its size in bytes.
    pub(super) fn compacting(
        self,
        has_space: impl Fn(u64) -> bool + Send + Sync + 'static,
    ) -> Self {
        let compaction = Compaction { has_space: Box::new(has_space), header: Mutex::default() };
        Self { compaction: Some(compaction), ..self }
    }

    /// A flag that is set while redb tests whether its last commit is complete. During that test, a
    /// page with a wrong checksum reads as zeros, which redb rejects. An error would keep redb from
    /// returning to the commit before.
    pub(super) fn on_trial(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_on_trial)
    }

    /// The first error. redb reports it to one caller only; the others learn just that there was
    /// one.
    pub(super) fn failure(&self) -> Arc<OnceLock<String>> {
        Arc::clone(&self.failure)
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            failure: self.failure(),
            sums: Arc::clone(&self.sums),
            recent: Arc::clone(&self.recent),
        }
    }

    /// Runs `work` with the file, unless an earlier call failed.
    fn attempt(&self, work: impl FnOnce() -> io::Result<()>) -> Result<(), BackendError> {
        if let Some(first) = self.failure.get() {
            return Err(io::Error::other(format!("an earlier call failed: {first}")).into());
        }

        work().map_err(|error| {
            let _ = self.failure.set(error.to_string());
            error.into()
        })
    }

    /// Checks whole blocks, the first of which begins at byte `logical`.
    fn check(&self, logical: u64, blocks: &[u8]) -> io::Result<()> {
        let first = logical / BLOCK_BYTES;
        let sums = self.sums.lock();
        for (index, block) in blocks.chunks(BLOCK_BYTES as usize).enumerate() {
            let number = first + index as u64;
            let is_good = match sums.of_blocks.get(number as usize) {
                _ if number == 0 => true, // redb checks its header itself.
                Some(0) | None => block.iter().all(|byte| *byte == 0),
                Some(sum) => *sum == sum_of(block),
            };

            if !is_good {
                let byte = physical(number * BLOCK_BYTES);
                let found = format!("the block at byte {byte} does not match its checksum");
                return Err(io::Error::new(io::ErrorKind::InvalidData, found));
            }
        }
        Ok(())
    }
}

impl Sums {
    /// Position of a group's checksums.
    fn position(group: usize) -> u64 {
        group as u64 * (GROUP + 1) * BLOCK_BYTES
    }

    /// Sets the number of blocks. Blocks that are cut off and added again later are zeros.
    fn resize(&mut self, blocks: u64) {
        let blocks = blocks as usize;
        if blocks < self.of_blocks.len() {
            self.written -= count_written(&self.of_blocks[blocks..]);
            let group = blocks / GROUP as usize;
            self.changed.iter_mut().skip(group).for_each(|changed| *changed = true);
        }

        self.of_blocks.resize(blocks, 0);
        self.changed.resize(blocks.div_ceil(GROUP as usize), false);
    }

    /// Sets the sums of whole blocks, the first of which begins at byte `logical`.
    fn set(&mut self, logical: u64, blocks: &[u8]) {
        let first = (logical / BLOCK_BYTES) as usize;
        for (index, block) in blocks.chunks(BLOCK_BYTES as usize).enumerate() {
            let number = first + index;
            if number >= self.of_blocks.len() {
                self.resize(number as u64 + 1);
            }

            self.written += u64::from(self.of_blocks[number] == 0);
            self.of_blocks[number] = sum_of(block);
            self.changed[number / GROUP as usize] = true;
        }
    }

    /// Marks some blocks of one group as never written.
    fn clear(&mut self, numbers: Range<usize>) {
        let written = count_written(&self.of_blocks[numbers.clone()]);
        self.written -= written;
        self.changed[numbers.start / GROUP as usize] |= written > 0;
        self.of_blocks[numbers].fill(0);
    }

    /// Writes the sums that have changed.
    fn write(&mut self, file: &dyn File) -> io::Result<()> {
        let groups = self.of_blocks.chunks(GROUP as usize).enumerate();
        for ((group, of_blocks), changed) in groups.zip(&mut self.changed) {
            if !*changed {
                continue;
            }

            let mut bytes: Vec<u8> = of_blocks.iter().flat_map(|sum| sum.to_le_bytes()).collect();
            // Clears the checksums of blocks that were cut off.
            bytes.resize(BLOCK_BYTES as usize, 0);
            file.write_at(Self::position(group), &bytes)?;
            *changed = false;
        }
        Ok(())
    }
}

impl StorageBackend for Blocks {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(logical_len(self.file.len()?))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let end = offset + out.len() as u64;
        let is_whole = offset.is_multiple_of(BLOCK_BYTES) && end.is_multiple_of(BLOCK_BYTES);
        // Block 0 is the only one of which redb reads a part.
        assert!(is_whole || end <= BLOCK_BYTES, "redb reads whole pages");

        self.attempt(|| {
            for part in parts(offset..end) {
                let buffer = &mut out[(part.start - offset) as usize..(part.end - offset) as usize];
                let count = self.file.read_at(physical(part.start), buffer)?;
                if count < buffer.len() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }

                let checked = self.check(part.start, buffer);
                if checked.is_err() && self.is_on_trial.load(Ordering::Relaxed) {
                    out.fill(0);
                    break;
                }
                checked?;
            }
            Ok(())
        })
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.attempt(|| {
            self.file.set_len(physical_len(len))?;
            self.sums.lock().resize(len.div_ceil(BLOCK_BYTES));
            Ok(())
        })
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.attempt(|| {
            self.sums.lock().write(self.file.as_ref())?;

            // In a compaction, the header is written only once the pages and their sums are
            // durable.
            if let Some(header) =
                self.compaction.as_ref().and_then(|compaction| compaction.header.lock().take())
            {
                self.file.sync_now()?;
                self.file.write_at(physical(0), &header)?;
            }
            self.file.sync_now()
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let end = offset + data.len() as u64;
        let is_whole = offset.is_multiple_of(BLOCK_BYTES) && end.is_multiple_of(BLOCK_BYTES);
        assert!(is_whole || end <= BLOCK_BYTES, "redb writes whole pages");

        self.attempt(|| {
            if let Some(compaction) = &self.compaction {
                if !(compaction.has_space)(data.len() as u64) {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                if offset == 0 && end <= BLOCK_BYTES {
                    *compaction.header.lock() = Some(data.to_vec());
                    return Ok(());
                }
            }

            self.recent.lock().push(offset..end);
            for part in parts(offset..end) {
                let bytes = &data[(part.start - offset) as usize..(part.end - offset) as usize];
                self.file.write_at(physical(part.start), bytes)?;
                self.sums.lock().set(part.start, bytes);
            }
            Ok(())
        })
    }
}

impl fmt::Debug for Blocks {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Blocks").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::FileSystem;
    use crate::fs::memory::MemoryFileSystem;

    fn file() -> Arc<dyn File> {
        MemoryFileSystem::default().open("file").unwrap()
    }

    #[test]
    fn every_length_has_its_place() {
        for blocks in [0, 1, 2, 1023, 1024, 1025, 2048, 2049, 5000] {
            for bytes in [0, 1, 4095] {
                let len = blocks * BLOCK_BYTES + bytes;
                assert_eq!(logical_len(physical_len(len)), len);
            }
        }

        assert_eq!(physical_len(GROUP * BLOCK_BYTES), (GROUP + 1) * BLOCK_BYTES);
        assert_eq!(physical(GROUP * BLOCK_BYTES), (GROUP + 2) * BLOCK_BYTES);
    }

    #[test]
    fn blocks_round_trip_across_groups() {
        let file = file();
        let blocks = Blocks::open(Arc::clone(&file)).unwrap();
        blocks.set_len(2100 * BLOCK_BYTES).unwrap();

        let content: Vec<u8> = (0..8 * BLOCK_BYTES).map(|byte| (byte % 251) as u8).collect();
        let position = 1020 * BLOCK_BYTES;
        blocks.write(position, &content).unwrap();
        blocks.sync_data().unwrap();

        let again = Blocks::open(file).unwrap();
        for blocks in [blocks, again] {
            let mut read = vec![1; content.len()];
            blocks.read(position, &mut read).unwrap();
            assert_eq!(read, content);
            blocks.read(2000 * BLOCK_BYTES, &mut read).unwrap();
            assert!(read.iter().all(|byte| *byte == 0), "never written");
        }
    }

    #[test]
    fn truncated_blocks_read_as_zeros() {
        let file = file();
        let blocks = Blocks::open(Arc::clone(&file)).unwrap();
        blocks.write(0, &[7; 3 * BLOCK_BYTES as usize]).unwrap();
        blocks.sync_data().unwrap();

        blocks.set_len(BLOCK_BYTES).unwrap();
        blocks.set_len(3 * BLOCK_BYTES).unwrap();
        blocks.sync_data().unwrap();

        for blocks in [blocks, Blocks::open(file).unwrap()] {
            let mut read = vec![1; 2 * BLOCK_BYTES as usize];
            blocks.read(BLOCK_BYTES, &mut read).unwrap();
            assert!(read.iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn a_compaction_writes_its_header_only_at_the_sync() {
        let file = file();
        let blocks = Blocks::open(Arc::clone(&file)).unwrap().compacting(|_| true);
        let stored = || {
            let mut header = [0; 320];
            file.read_at(physical(0), &mut header).unwrap();
            header
        };

        blocks.write(0, &[7; 320]).unwrap();
        blocks.write(BLOCK_BYTES, &[8; BLOCK_BYTES as usize]).unwrap();
        assert_eq!(stored(), [0; 320]);

        blocks.sync_data().unwrap();
        assert_eq!(stored(), [7; 320]);
    }

    #[test]
    fn a_flipped_bit_names_its_block() {
        let file = file();
        let blocks = Blocks::open(Arc::clone(&file)).unwrap();
        blocks.write(0, &[7; 3 * BLOCK_BYTES as usize]).unwrap();
        blocks.sync_data().unwrap();

        let at = physical(2 * BLOCK_BYTES);
        file.write_at(at + 100, &[6]).unwrap();

        let mut block = vec![0; BLOCK_BYTES as usize];
        blocks.read(BLOCK_BYTES, &mut block).unwrap();
        let error = io::Error::from(blocks.read(2 * BLOCK_BYTES, &mut block).unwrap_err());
        let expected = format!("the block at byte {at} ");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
}
