//! Gives the space of deleted and replaced values back to the disk.
//!
//! An engine does that in place if it can. Otherwise its content is copied to the next generation,
//! which replaces it. Reads continue meanwhile, but no checkpoint may run.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::loading::{self, Loader};
use super::{Generation, Reserve, Store, StoreError, generation, rows};
use crate::engine::{Engine, EngineConfig, Reclaimed};
use crate::fs::FileSystem;

/// Bytes that a pair takes in any engine, beside its key and value.
const PAIR_OVERHEAD_BYTES: u64 = 8;

/// Files are written again only if that frees this fraction (1/64) of them, or the reserve.
const GAIN_PART: u64 = 64;

/// sled writes a page of this many pairs again to add one, and once more to split it.
const PAIRS_PER_PAGE: u64 = 16;

/// The size of an engine's content.
#[derive(Default)]
struct LiveData {
    bytes: u64,
    largest_pair_bytes: u64,
}

/// The work of freeing space, for any thread.
pub(crate) struct Reclaim {
    engine: Arc<dyn Engine>,
    generation: Generation,
    config: EngineConfig,
}

/// A smaller engine with the same content as the current one.
pub(crate) struct Replacement {
    generation: Generation,
    engine: Arc<dyn Engine>,
}

impl Reclaim {
    /// Frees space, and leaves `reserve` free meanwhile. Returns the replacement of the engine, if
    /// a copy was needed, and the remaining size in bytes.
    pub(crate) fn run(
        self,
        file_system: &Arc<dyn FileSystem>,
        reserve: Reserve,
    ) -> Result<(Option<Replacement>, u64), StoreError> {
        let room = file_system.disk_space().map_or(0, |disk| disk.free.saturating_sub(reserve.0));

        // If the engine writes nothing for this, any gain is worth it.
        let is_free = self.engine.rewrite_bytes(self.engine.bytes_on_disk()?) == 0;
        let is_worth_it = is_free || self.is_worth_a_rewrite(reserve)?;
        let needs_copy = is_worth_it && self.engine.reclaim(room)? == Reclaimed::NeedsCopy;
        let replacement = if needs_copy { self.copy(file_system, reserve)? } else { None };

        let engine = replacement.as_ref().map_or(&self.engine, |copy| &copy.engine);
        let bytes = engine.bytes_on_disk()?;
        Ok((replacement, bytes))
    }

    fn is_worth_a_rewrite(&self, reserve: Reserve) -> Result<bool, StoreError> {
        let bytes = self.engine.bytes_on_disk()?;
        Ok(bytes.saturating_sub(self.measure()?.bytes) > reserve.0.min(bytes / GAIN_PART))
    }

    fn measure(&self) -> Result<LiveData, StoreError> {
        let mut live = LiveData::default();
        for pairs in rows::scan(self.engine.as_ref(), rows::ALL) {
            for (key, value) in pairs? {
                let bytes = PAIR_OVERHEAD_BYTES + (key.len() + value.len()) as u64;
                live.bytes += bytes;
                live.largest_pair_bytes = live.largest_pair_bytes.max(bytes);
            }
        }
        Ok(live)
    }

    /// Copies the engine. `None` if the copy does not fit, or is no smaller.
    fn copy(
        &self,
        file_system: &Arc<dyn FileSystem>,
        reserve: Reserve,
    ) -> Result<Option<Replacement>, StoreError> {
        let live = self.measure()?;
        let page_bytes = live.bytes.min(PAIRS_PER_PAGE * live.largest_pair_bytes);
        let reserve = Reserve(reserve.0 + 2 * page_bytes);

        // A new engine has an overhead too.
        let expected = live.bytes + live.bytes / 4;
        let fits = reserve.check(file_system.as_ref(), expected).is_ok();
        if !fits || expected >= self.engine.bytes_on_disk()? {
            return Ok(None);
        }

        let generation = self.generation.next(self.generation.kind);
        let engine = generation.begin(file_system, self.config)?;

        let loading = Loader::new(engine.as_ref(), file_system.as_ref(), reserve);
        match loading::copy(self.engine.as_ref(), loading) {
            Ok(_) if engine.bytes_on_disk()? < self.engine.bytes_on_disk()? => {
                Ok(Some(Replacement { generation, engine }))
            }
            Ok(_) | Err(StoreError::NoSpace { .. }) => {
                drop(engine);
                generation::discard(file_system, generation)?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

impl Store {
    /// Begins to free space. No checkpoint may begin until the caller has handled the result.
    pub(crate) fn begin_reclaim(&self) -> Reclaim {
        assert!(self.frozen.is_none(), "no checkpoint is running");
        Reclaim {
            engine: Arc::clone(&self.engine),
            generation: self.generation,
            config: self.config.engine,
        }
    }

    /// Continues with the copy of the engine, and removes the original.
    pub(crate) async fn replace_engine(
        &mut self,
        file_system: &Arc<dyn FileSystem>,
        replacement: Replacement,
    ) -> Result<(), StoreError> {
        generation::make_current(file_system, replacement.generation).await?;

        self.changes.fetch_add(1, Ordering::AcqRel);
        self.engine = replacement.engine;
        let old = std::mem::replace(&mut self.generation, replacement.generation);
        generation::discard(file_system, old)
    }
}
