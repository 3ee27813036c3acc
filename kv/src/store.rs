//! The store: the state machine over an [`Engine`]. Committed entries are applied to it, and reads
//! are answered from it.
//!
//! ```text
//!   apply ──► active ── begin_checkpoint ──► frozen ── one batch, on a thread of its own ──► engine
//!               ▲                              ▲                                               ▲
//!   get ────────┴── not there? ────────────────┴── not there? ─────────────────────────────────┘
//! ```
//!
//! Rows applied since the last checkpoint are in memory, and in the write-ahead log. A checkpoint
//! writes all of them to the engine in one atomic, durable batch, together with the position that
//! the engine reaches. So after a crash the replay of the log continues exactly there, and no entry
//! is applied twice. The engine gets few and large writes, a key that is written often is written
//! once, and the node's driver never waits for the engine's disk.
//!
//! The unfenced protocol may roll back committed entries, so no state is certain enough for a
//! checkpoint. There the store is kept in memory only, and is rebuilt from the whole log after a
//! restart.
//!
//! Each new store, and each installed snapshot, is a *generation* of engine files
//! (`generation.rs`). One small file names the current one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_core::migration::{SlotChange, SlotTable};
use kv_core::{Entry, LogEpochs, Operation, ShardId, Version};

use crate::engine::{self, BatchSize, Engine, EngineError, EngineKind};
use crate::fs::FileSystem;

mod barren;
mod copy;
mod error;
mod flush;
mod generation;
mod loading;
mod memtable;
mod reclaim;
mod reserve;
mod rows;
mod scan;
pub mod snapshot;
#[cfg(test)]
mod tests;
mod view;

pub use copy::{CopiedRows, copied_entries};
pub use error::StoreError;
pub use flush::Flush;
pub(crate) use generation::current_of as current_generation_of;
pub use generation::{
    Generation, Migration, current as current_generation, engine_files, fresh as fresh_generation,
    inspect, make_current as make_current_generation, migrate,
};
pub(crate) use reclaim::Replacement;
pub(crate) use reserve::ENGINE_FACTOR;
pub use reserve::Reserve;
pub(crate) use rows::slot as slot_of_row;
pub use rows::{Position, decode_copied};
pub(crate) use scan::{LiveRow, StoredPage};
pub use view::View;

use barren::BarrenSlots;
use memtable::MemTable;

/// A batch of consecutive committed entries.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The entries. The first one follows the last applied entry.
    pub entries: Vec<Entry>,
    /// The chained CRC-32 of the log up to the last of them.
    pub chain: u32,
}

/// End of the applied log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The last applied entry.
    pub version: Version,
    /// The chained CRC-32 of the log up to it.
    pub chain: u32,
}

/// State of a key in a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// The entry that wrote the value, or that deleted it.
    pub version: Version,
    /// The shard whose log has that entry, if the row has moved since (R30).
    pub shard: Option<ShardId>,
    /// The value; `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// Configuration of a [`Store`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// Size in bytes of the log applied since the last checkpoint at which the next one is due. It
    /// bounds the replay after a restart. Default: 32 MiB.
    pub checkpoint_bytes: u64,
    /// Maximum number of tombstones. The oldest is removed first. Default: 65,536.
    pub tombstones_max: u64,
    /// Free disk space in bytes reserved for deletes and restarts. Default: 64 MiB.
    pub reserve_bytes: u64,
    /// Target size in bytes of the messages that carry entries, snapshots or slot data to other
    /// nodes. Rows and entries are never split. Default: 256 KiB.
    pub part_bytes: usize,
    /// Configuration of its engine.
    pub engine: engine::EngineConfig,
}

/// Default of [`StoreConfig::part_bytes`].
pub(crate) const PART_BYTES: usize = 256 * 1024;

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            checkpoint_bytes: 32 * 1024 * 1024,
            tombstones_max: 65_536,
            reserve_bytes: 64 * 1024 * 1024,
            part_bytes: PART_BYTES,
            engine: engine::EngineConfig::default(),
        }
    }
}

/// Size in bytes of the applied rows in memory at which a checkpoint is also due.
const MEMTABLE_BYTES_MAX: u64 = 20 * 1024 * 1024;

/// Maximum size in bytes of one scan of the engine.
const SCAN_BYTES: usize = 1024 * 1024;

/// Reads the row of a key from an engine, which lacks the rows of the memtables.
pub(crate) fn read_row(engine: &dyn Engine, key: &[u8]) -> Result<Option<StoredValue>, StoreError> {
    rows::read(engine, &rows::row_key(key))
}

/// A store. Its calls are cheap and synchronous, except for [`get`](Self::get).
pub struct Store {
    generation: Generation,
    engine: Arc<dyn Engine>,
    config: StoreConfig,
    /// False for a store that is rebuilt from the whole log after a restart.
    takes_checkpoints: bool,
    /// Rows applied since the last checkpoint began.
    active: Arc<MemTable>,
    /// Rows that the running checkpoint writes.
    frozen: Option<Arc<MemTable>>,
    /// Incremented before the engine's content changes, so that a [`View`] notices it.
    changes: Arc<AtomicU64>,
    barren: Arc<BarrenSlots>,
    applied: Applied,
    /// Size of the last applied key, as a guess for the keys that follow.
    last_key_bytes: u64,
    /// The states of the slots by the applied log.
    slots: SlotTable,
    /// Position that the engine has reached.
    durable: Position,
    /// Error that made the store unusable.
    poisoned: Option<String>,
}

impl Store {
    /// Opens the store of a data directory, or creates one. Without `takes_checkpoints` it starts
    /// empty.
    ///
    /// # Errors
    /// Fails if the directory holds another kind of engine, its files are missing or damaged, or
    /// the file system fails.
    pub async fn open(
        file_system: &Arc<dyn FileSystem>,
        kind: EngineKind,
        config: StoreConfig,
        takes_checkpoints: bool,
    ) -> Result<Self, StoreError> {
        let (generation, engine) =
            generation::open_or_begin(file_system, kind, config.engine, takes_checkpoints).await?;
        let durable = rows::position(engine.as_ref())?;

        Ok(Self {
            generation,
            engine,
            config,
            takes_checkpoints,
            active: Arc::default(),
            frozen: None,
            changes: Arc::default(),
            barren: Arc::default(),
            applied: durable.applied(),
            last_key_bytes: 0,
            slots: durable.slots.clone(),
            durable,
            poisoned: None,
        })
    }

    /// The state of a key; `None` if the store has neither a value nor a tombstone. It may wait for
    /// the disk.
    ///
    /// # Errors
    /// Fails if the engine fails or the row is malformed.
    pub fn get(&self, key: &[u8]) -> Result<Option<StoredValue>, StoreError> {
        self.refuse_if_poisoned()?;
        self.look_up(key).map_or_else(|| read_row(self.engine.as_ref(), key), Ok)
    }

    /// The result of [`get`](Self::get), unless only the engine knows it.
    pub(crate) fn look_up(&self, key: &[u8]) -> Option<Option<StoredValue>> {
        let row = rows::row_key(key);

        // The newest layer that knows the row decides.
        for table in [Some(&self.active), self.frozen.as_ref()].into_iter().flatten() {
            if let Some(found) = table.get(&row) {
                return Some(Some(found.clone()));
            }
            if table.hides(&row) {
                return Some(None);
            }
        }

        // The engine keeps the rows of cleared slots until checkpoints have removed them.
        let is_empty = self.durable.names.end() == Version::ZERO;
        (is_empty || memtable::is_in(&self.durable.stale, &row)).then_some(None)
    }

    /// Applies a batch. No reader ever sees only a part of it.
    ///
    /// # Errors
    /// Fails if the batch does not follow the last applied entry, or has copied rows that cannot be
    /// decoded. Either poisons the store.
    pub fn apply(&mut self, batch: &Batch) -> Result<(), StoreError> {
        self.refuse_if_poisoned()?;
        self.check_consecutive(&batch.entries)?;
        let Some(end) = batch.entries.last() else {
            return Ok(());
        };

        // If a view still shares the memtable, this copies the slots that change.
        let active = Arc::make_mut(&mut self.active);
        for entry in &batch.entries {
            let (key, value) = match &entry.operation {
                Operation::EpochStart => continue,
                Operation::Slots(change) => {
                    self.slots.apply(entry.version.epoch, change);
                    // A snapshot replaces all earlier rows of its slots (R25).
                    if let SlotChange::Begin { .. } | SlotChange::Drop = change.change {
                        active.clear(&change.slots);
                    }

                    let copied = rows::decode_copied(change.rows.clone())
                        .inspect_err(|error| self.poisoned = Some(error.to_string()))?;
                    for (row, stored) in copied {
                        active.set(row, stored);
                    }
                    continue;
                }
                Operation::Set { key, value } => (key, Some(value.clone())),
                Operation::Delete { key } => (key, None),
            };

            let stored = StoredValue { version: entry.version, shard: None, value };
            active.set(rows::row_key(key), stored);
            self.last_key_bytes = key.len() as u64;
        }

        self.applied = Applied { version: end.version, chain: batch.chain };
        Ok(())
    }

    /// Poisons the store unless the entries continue the applied log without a gap.
    fn check_consecutive(&mut self, entries: &[Entry]) -> Result<(), StoreError> {
        let mut last = self.applied.version.offset;
        for entry in entries {
            if entry.version.offset != last.next() {
                let gap = StoreError::Gap { starts: entry.version.offset, applied: last };
                self.poisoned = Some(gap.to_string());
                return Err(gap);
            }
            last = entry.version.offset;
        }
        Ok(())
    }

    /// End of the applied log.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// The durable position, from which the store continues after a crash.
    #[must_use]
    pub fn durable(&self) -> &Position {
        &self.durable
    }

    /// The current generation of engine files.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// The engine. It lacks the rows that were applied since the last checkpoint.
    #[must_use]
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }

    /// Moves the position back to `to` without undoing the entries that were applied after it. Only
    /// the unfenced protocol truncates applied entries. Keys then keep values that the log no
    /// longer has.
    ///
    /// # Panics
    /// If the store has not reached `to`, or has taken a checkpoint after it.
    pub fn rewind(&mut self, to: Applied) {
        assert!(
            to.version.offset <= self.applied.version.offset,
            "a store is rewound to an applied position"
        );
        assert!(
            to.version.offset >= self.durable.applied().version.offset,
            "R5: the entries of a checkpoint stay"
        );
        self.applied = to;
    }

    /// Whether a checkpoint is due and none is running.
    #[must_use]
    pub fn wants_checkpoint(&self) -> bool {
        self.takes_checkpoints
            && self.frozen.is_none()
            && (self.has_checkpoint_size(1) || self.has_stale_rows())
    }

    /// Whether the node must apply no further entries until the next checkpoint begins. It must
    /// wait for whatever delays that checkpoint, such as a running one. This holds at twice the
    /// size at which a checkpoint is due.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.takes_checkpoints && self.has_checkpoint_size(2)
    }

    /// Whether anything was applied since the last checkpoint began.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.takes_checkpoints && self.active.log_bytes() > 0
    }

    /// Approximate number of bytes that the next checkpoints write to the engine's disk.
    #[must_use]
    pub fn unwritten_bytes(&self) -> u64 {
        let frozen_bytes = self.frozen.as_ref().map_or(0, |frozen| frozen.log_bytes());
        self.active.log_bytes() + frozen_bytes
    }

    /// Upper estimate of the bytes by which the next checkpoints grow the engine's files, which now
    /// have `engine_bytes`. `unapplied` is the number of further rows that are on their way.
    pub(crate) fn checkpoint_growth(&self, engine_bytes: u64, unapplied: u64) -> u64 {
        let mut batch = BatchSize {
            pairs: unapplied,
            key_bytes: unapplied * self.last_key_bytes,
            bytes: self.unwritten_bytes(),
        };
        for table in self.frozen.iter().chain([&self.active]) {
            batch.pairs += table.row_count();
            batch.key_bytes += table.key_bytes();
        }
        ENGINE_FACTOR * batch.bytes + self.engine.copied_bytes(engine_bytes, batch)
    }

    /// Whether the engine may have rows of slots that were cleared. Checkpoints remove them.
    fn has_stale_rows(&self) -> bool {
        !self.durable.stale.is_empty() || !self.active.cleared().is_empty()
    }

    /// Whether the active memtable has reached `times` the size at which a checkpoint is due.
    fn has_checkpoint_size(&self, times: u64) -> bool {
        self.active.log_bytes() >= times * self.config.checkpoint_bytes
            || self.active.memory_bytes() >= times * MEMTABLE_BYTES_MAX
    }

    /// Begins a checkpoint, which [`Flush::run`] writes on any thread. `versions` are those of the
    /// applied log. Returns `None` if there is nothing to write or a checkpoint is running.
    ///
    /// # Panics
    /// If `versions` do not end at the last applied entry.
    pub fn begin_checkpoint(&mut self, versions: LogEpochs) -> Option<Flush> {
        assert!(
            versions.end() == self.applied.version,
            "the versions end at the last applied entry"
        );
        let is_idle = versions.end() == self.durable.names.end() && !self.has_stale_rows();
        if !self.takes_checkpoints || self.frozen.is_some() || is_idle {
            return None;
        }

        // Reads find these rows in `frozen` until the engine has them.
        let frozen = std::mem::take(&mut self.active);
        self.changes.fetch_add(1, Ordering::AcqRel);
        self.frozen = Some(Arc::clone(&frozen));

        Some(Flush {
            engine: Arc::clone(&self.engine),
            changes: frozen,
            position: Position {
                names: versions,
                chain: self.applied.chain,
                tombstones: self.durable.tombstones,
                slots: self.slots.clone(),
                stale: self.durable.stale.clone(),
            },
            tombstones_max: self.config.tombstones_max,
            stale_bytes: flush::STALE_BYTES,
        })
    }

    /// Ends the running checkpoint, which is durable at `position`.
    pub fn end_checkpoint(&mut self, position: Position) {
        self.frozen = None;
        self.barren = Arc::default();
        self.durable = position;
    }

    /// Switches to another generation of engine files, into which a snapshot was loaded, and makes
    /// it the current one.
    ///
    /// # Errors
    /// If the file system fails. No data is lost then, and the node must stop.
    ///
    /// # Panics
    /// If a checkpoint is running, or the generation is behind the store.
    pub async fn switch(
        &mut self,
        file_system: &Arc<dyn FileSystem>,
        loaded: snapshot::Loaded,
    ) -> Result<(), StoreError> {
        let snapshot::Loaded { generation, engine, position: durable } = loaded;
        assert!(self.frozen.is_none(), "no checkpoint is running");
        assert!(
            durable.applied().version.offset >= self.applied.version.offset,
            "R5: a snapshot removes no applied entry"
        );

        // From here on, a restart opens the new generation. Only then may the old one be removed.
        generation::make_current(file_system, generation).await?;

        self.changes.fetch_add(1, Ordering::AcqRel);
        let old = std::mem::replace(&mut self.generation, generation);
        self.engine = engine;
        self.active = Arc::default();
        self.barren = Arc::default();
        self.applied = durable.applied();
        self.slots = durable.slots.clone();
        self.durable = durable;

        generation::discard(file_system, old)
    }

    /// A view of the current content, for another thread.
    ///
    /// # Errors
    /// Fails if the store is poisoned.
    pub fn view(&self) -> Result<View, StoreError> {
        self.refuse_if_poisoned()?;
        Ok(View {
            engine: Arc::clone(&self.engine),
            frozen: self.frozen.clone(),
            active: Arc::clone(&self.active),
            stale: self.durable.stale.clone(),
            applied: self.applied.version.offset,
            barren: Arc::clone(&self.barren),
            changes: Arc::clone(&self.changes),
            at_change: self.changes.load(Ordering::Acquire),
        })
    }

    fn refuse_if_poisoned(&self) -> Result<(), StoreError> {
        match self.poisoned.clone() {
            Some(first) => Err(EngineError::Poisoned { first }.into()),
            None => Ok(()),
        }
    }
}
