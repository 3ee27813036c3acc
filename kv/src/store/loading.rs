//! Fills a new engine: from a snapshot, or from another engine.

use bytes::Bytes;

use super::{ENGINE_FACTOR, Reserve, StoreError, rows};
use crate::engine::{BatchSize, Change, Engine};
use crate::fs::FileSystem;

/// Size in bytes of a batch when a snapshot is loaded into an engine.
const LOAD_BYTES: usize = 8 * 1024 * 1024;

/// Copies the content of one engine to another, empty one. Returns the number of pairs.
pub(super) fn copy(from: &dyn Engine, mut loader: Loader<'_>) -> Result<u64, StoreError> {
    for found in rows::scan(from, rows::ALL) {
        let pairs = found?.into_iter().map(|(key, value)| Change { key, value: Some(value) });
        loader.add(pairs.collect())?;
    }
    loader.finish()
}

/// Batched writer of pairs to an engine. The batches get smaller as the disk fills.
pub(super) struct Loader<'a> {
    engine: &'a dyn Engine,
    file_system: &'a dyn FileSystem,
    reserve: Reserve,
    changes: Vec<Change>,
    bytes: usize,
    pairs: u64,
}

impl<'a> Loader<'a> {
    pub(super) fn new(
        engine: &'a dyn Engine,
        file_system: &'a dyn FileSystem,
        reserve: Reserve,
    ) -> Self {
        Self { engine, file_system, reserve, changes: Vec::new(), bytes: 0, pairs: 0 }
    }

    pub(super) fn add(&mut self, pairs: Vec<Change>) -> Result<(), StoreError> {
        self.bytes += pairs.iter().map(bytes_of).sum::<usize>();
        self.pairs += pairs.len() as u64;
        self.changes.extend(pairs);

        if self.bytes > LOAD_BYTES { self.write() } else { Ok(()) }
    }

    /// Writes all pairs that were added, in as few batches as the free space allows.
    fn write(&mut self) -> Result<(), StoreError> {
        while !self.changes.is_empty() {
            let count = self.fitting_pairs();
            if count == 0 {
                return Err(StoreError::NoSpace { dir: self.file_system.describe() });
            }
            self.engine.write(self.changes.drain(..count).collect())?;
        }

        self.bytes = 0;
        Ok(())
    }

    /// The number of pairs that the engine can take in one batch, and leave the reserve free.
    fn fitting_pairs(&self) -> usize {
        let room = self.reserve.room(self.file_system);

        let mut batch = BatchSize::default();
        let fits = |change: &&Change| {
            batch.pairs += 1;
            batch.key_bytes += change.key.len() as u64;
            batch.bytes += bytes_of(change) as u64;
            // The pairs come in order, so a batch touches almost no old data, as in a new engine.
            ENGINE_FACTOR * batch.bytes + self.engine.copied_bytes(0, batch) <= room
        };
        self.changes.iter().take_while(fits).count()
    }

    /// Writes the last batch. Returns the number of all pairs.
    pub(super) fn finish(mut self) -> Result<u64, StoreError> {
        self.write()?;
        Ok(self.pairs)
    }
}

fn bytes_of(pair: &Change) -> usize {
    pair.key.len() + pair.value.as_ref().map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::engine::{EngineError, Pair};
    use crate::fs::DiskSpace;
    use crate::fs::memory::MemoryFileSystem;

    const MIB: u64 = 1024 * 1024;
    const RESERVE: Reserve = Reserve(MIB);
    const VALUE_BYTES: usize = 20_000;

    /// An engine that needs six times the size of a batch while it writes it, as sled does.
    struct Wasteful<'a>(&'a MemoryFileSystem);

    impl Engine for Wasteful<'_> {
        fn get(&self, _: &[u8]) -> Result<Option<Bytes>, EngineError> {
            Ok(None)
        }

        fn scan(&self, _: Range<&[u8]>, _: usize) -> Result<Vec<Pair>, EngineError> {
            Ok(Vec::new())
        }

        fn write(&self, changes: Vec<Change>) -> Result<(), EngineError> {
            let bytes = (changes.len() * VALUE_BYTES) as u64;
            let disk = self.0.disk_space().unwrap();
            assert!(disk.free >= RESERVE.0 + 6 * bytes, "{bytes} bytes were written to {disk:?}");

            self.0.set_disk_space(DiskSpace { free: disk.free - bytes, ..disk });
            Ok(())
        }

        fn bytes_on_disk(&self) -> Result<u64, EngineError> {
            Ok(0)
        }

        fn copied_bytes(&self, _: u64, batch: BatchSize) -> u64 {
            3 * batch.bytes
        }
    }

    /// Loads 10 MB in parts of 1 MB.
    fn load(free: u64) -> Result<u64, StoreError> {
        let file_system = MemoryFileSystem::default();
        file_system.set_disk_space(DiskSpace { free, total: free });
        let engine = Wasteful(&file_system);

        let pair = Change { key: Bytes::new(), value: Some(vec![7; VALUE_BYTES].into()) };
        let mut loader = Loader::new(&engine, &file_system, RESERVE);
        for _ in 0..10 {
            loader.add(vec![pair.clone(); 50])?;
        }
        loader.finish()
    }

    /// Regression: the copy that frees the space of sled filled the disk, and the node stopped.
    #[test]
    fn copy_leaves_the_reserve_and_ends_if_the_data_fits() {
        for free in 1..=10 {
            assert!(matches!(load(free * MIB), Err(StoreError::NoSpace { .. })), "{free} MiB");
        }
        for free in 11..=120 {
            assert_eq!(load(free * MIB).unwrap(), 500, "{free} MiB");
        }
    }
}
