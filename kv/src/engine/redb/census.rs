//! Finds the blocks of a file that its last commit needs.
//!
//! redb does not tell which pages are free. But its integrity check verifies the checksum of every
//! page that the header leads to, so a block that the check does not read is free. The check runs
//! in a second instance of redb, which sees the file as a restart would. That instance writes only
//! to memory, so the first one continues to serve reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, Database, StorageBackend};

use super::blocks::{BLOCK_BYTES, Blocks, numbers};

/// Size in bytes of the second instance's cache. It only has to hold a path of the tree.
const CACHE_BYTES: usize = 4 * 1024 * 1024;

/// Whether each block of the file is in use. No commit may run meanwhile.
pub(super) fn live_blocks(blocks: Blocks) -> Result<Vec<bool>, redb::Error> {
    let len = blocks.len()?;
    let was_read = vec![false; (len / BLOCK_BYTES) as usize];
    let state = Arc::new(Mutex::new(State { len, was_read, written: BTreeMap::new() }));

    let census = Census { blocks, state: Arc::clone(&state) };
    let mut database =
        Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(census)?;
    database.check_integrity()?;
    drop(database);

    Ok(std::mem::take(&mut state.lock().was_read))
}

/// A private copy of a file, which notes the blocks that it reads from the original.
#[derive(Debug)]
struct Census {
    blocks: Blocks,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    len: u64,
    was_read: Vec<bool>,
    /// The blocks that differ from the original, by number.
    written: BTreeMap<usize, Vec<u8>>,
}

impl StorageBackend for Census {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut state = self.state.lock();
        let numbers = numbers(&(offset..offset + out.len() as u64));

        // redb reads a page as it wrote it, so all of its blocks are in one place.
        if !state.written.contains_key(&numbers.start) {
            self.blocks.read(offset, out)?;
            state.was_read[numbers].fill(true);
            return Ok(());
        }

        let within = (offset % BLOCK_BYTES) as usize;
        for (number, part) in numbers.zip(out.chunks_mut(BLOCK_BYTES as usize)) {
            part.copy_from_slice(&state.written[&number][within..][..part.len()]);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.state.lock().len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        assert!(offset.is_multiple_of(BLOCK_BYTES), "redb writes whole pages, or its whole header");
        let mut state = self.state.lock();

        let numbers = numbers(&(offset..offset + data.len() as u64));
        for (number, part) in numbers.zip(data.chunks(BLOCK_BYTES as usize)) {
            let mut block = part.to_vec();
            block.resize(BLOCK_BYTES as usize, 0);
            state.written.insert(number, block);
        }
        Ok(())
    }
}
