//! Fills a new engine: from a snapshot, or from another engine.

use bytes::Bytes;

use super::{ENGINE_FACTOR, Reserve, StoreError, rows};
use crate::engine::{Change, Engine};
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

/// Batched writer of pairs to an engine.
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
        let bytes = |pair: &Change| pair.key.len() + pair.value.as_ref().map_or(0, Bytes::len);
        self.bytes += pairs.iter().map(bytes).sum::<usize>();
        self.pairs += pairs.len() as u64;
        self.changes.extend(pairs);

        // A small disk gets small batches.
        let is_due = self.bytes > LOAD_BYTES || self.check_space(2 * LOAD_BYTES).is_err();
        if is_due { self.write() } else { Ok(()) }
    }

    fn check_space(&self, bytes: usize) -> Result<(), StoreError> {
        self.reserve.check(self.file_system, ENGINE_FACTOR * bytes as u64)
    }

    fn write(&mut self) -> Result<(), StoreError> {
        self.check_space(self.bytes)?;
        self.bytes = 0;
        Ok(self.engine.write(std::mem::take(&mut self.changes))?)
    }

    /// Writes the last batch. Returns the number of all pairs.
    pub(super) fn finish(mut self) -> Result<u64, StoreError> {
        self.write()?;
        Ok(self.pairs)
    }
}
