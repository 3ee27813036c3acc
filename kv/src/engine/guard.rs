//! The checks that every engine gets, so that none has to bring its own.
//!
//! **Wrong data.** Checksums of rows or pages cannot show that a row is missing, or that an old one
//! has come back, as when a library skips a damaged part of its log. So each batch also stores a
//! *digest* of the whole content: the sum of the checksums of all pairs. A batch updates it from
//! the pairs that it replaces (Bellare and Micciancio, "A New Paradigm for Collision-free Hashing:
//! Incrementality at Reduced Cost", 1997). Opening an engine reads all pairs, and compares.
//!
//! An engine may also have lost its last batches as a whole. The digest then fits, and the position
//! in the same batch tells the node which entries to replay, or that its log lacks them.
//!
//! **Panics.** A library may panic on a damaged file. That becomes an error.
//!
//! **Errors.** After one, an engine's memory and its disk may differ, so it gets no further call.

use std::cell::Cell;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{BatchSize, Change, Engine, EngineError, Pair, Reclaimed};

/// Key of the digest. All other keys sort before it.
const DIGEST_KEY: &[u8] = b"\xFF\xFFdigest";

/// Size in bytes of one scan of the content.
const SCAN_BYTES: usize = 1024 * 1024;

thread_local! {
    static IS_IN_ENGINE: Cell<bool> = const { Cell::new(false) };
}

/// Whether a panic of this thread would become an [`EngineError`]. A program's panic hook need not
/// print such a panic.
#[must_use]
pub fn catches_panic() -> bool {
    IS_IN_ENGINE.get()
}

/// What the digest of an existing engine must be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Digest {
    /// That of its content.
    Required,
    /// Anything: a version before 0.5 may have written the engine. The next batch stores one.
    Missing,
}

/// An engine behind these checks.
pub(super) struct Guard {
    /// `None` only in `drop`.
    engine: Option<Box<dyn Engine>>,
    /// Name of its file or directory.
    file: String,
    first_error: OnceLock<String>,
    /// The digest of the content.
    digest: Mutex<u64>,
}

impl Guard {
    /// Opens an engine with `open`, and verifies all its content.
    pub(super) fn open(
        file: &str,
        expected: Digest,
        open: impl FnOnce() -> Result<Box<dyn Engine>, EngineError>,
    ) -> Result<Self, EngineError> {
        let guard = Self {
            engine: Some(without_panic(file, open)?),
            file: file.to_owned(),
            first_error: OnceLock::new(),
            digest: Mutex::new(0),
        };

        *guard.digest.lock() = guard.call(|engine| {
            let digest = digest_of_content(engine, file)?;
            // An engine without any batch has no digest, and no pairs.
            let stored = engine.get(DIGEST_KEY)?.unwrap_or_else(|| encode(0));
            if expected == Digest::Required && stored != encode(digest) {
                return Err(EngineError::damaged(file, "it has other rows than were written"));
            }
            Ok(digest)
        })?;
        Ok(guard)
    }

    /// Calls the engine, unless an earlier call failed.
    fn call<T>(
        &self,
        work: impl FnOnce(&dyn Engine) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        if let Some(first) = self.first_error.get() {
            return Err(EngineError::Poisoned { first: first.clone() });
        }

        without_panic(&self.file, || work(self.engine())).inspect_err(|error| {
            let _ = self.first_error.set(error.to_string());
        })
    }

    fn engine(&self) -> &dyn Engine {
        self.engine.as_deref().expect("the engine is open until the drop")
    }
}

impl Engine for Guard {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.call(|engine| engine.get(key))
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        let keys = keys.start..keys.end.min(DIGEST_KEY);
        self.call(|engine| if keys.is_empty() { Ok(vec![]) } else { engine.scan(keys, bytes_max) })
    }

    /// Takes changes in any order. Of several for one key, the last one counts.
    fn write(&self, mut changes: Vec<Change>) -> Result<(), EngineError> {
        // The sort is stable, and `dedup` keeps the first of equal neighbours.
        changes.reverse();
        changes.sort_by(|one, other| one.key.cmp(&other.key));
        changes.dedup_by(|one, other| one.key == other.key);
        assert!(changes.last().is_none_or(|last| last.key < DIGEST_KEY), "the digest comes last");

        let mut digest = self.digest.lock();
        self.call(|engine| {
            for Change { key, value } in &changes {
                let old = engine.get(key)?.map_or(0, |old| checksum(key, &old));
                let new = value.as_ref().map_or(0, |new| checksum(key, new));
                *digest = digest.wrapping_sub(old).wrapping_add(new);
            }

            changes.push(Change { key: DIGEST_KEY.into(), value: Some(encode(*digest)) });
            engine.write(changes)
        })
    }

    fn reclaim(&self, room_bytes: u64) -> Result<Reclaimed, EngineError> {
        self.call(|engine| engine.reclaim(room_bytes))
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        self.call(|engine| engine.bytes_on_disk())
    }

    fn rewrite_bytes(&self, engine_bytes: u64) -> u64 {
        self.engine().rewrite_bytes(engine_bytes)
    }

    fn copied_bytes(&self, engine_bytes: u64, batch: BatchSize) -> u64 {
        self.engine().copied_bytes(engine_bytes, batch)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let Some(engine) = self.engine.take() else { return };
        let has_failed = self.first_error.get().is_some();

        // Closing may read damaged data, too. All batches are durable, and the next start reports
        // the damage.
        let _ = without_panic(&self.file, || {
            if has_failed {
                engine.abandon();
            } else {
                drop(engine);
            }
            Ok(())
        });
    }
}

fn digest_of_content(engine: &dyn Engine, file: &str) -> Result<u64, EngineError> {
    let mut digest = 0_u64;
    let mut from = Vec::new();
    while from[..] < *DIGEST_KEY {
        let pairs = engine.scan(&from..DIGEST_KEY, SCAN_BYTES)?;
        if pairs.is_empty() {
            break;
        }

        for (key, value) in pairs {
            // Otherwise a damaged index could lead in a circle.
            if key < from {
                return Err(EngineError::damaged(file, "its rows are out of order"));
            }
            digest = digest.wrapping_add(checksum(&key, &value));

            // The smallest key after this one.
            from.clear();
            from.extend_from_slice(&key);
            from.push(0);
        }
    }
    Ok(digest)
}

fn checksum(key: &[u8], value: &[u8]) -> u64 {
    let mut hasher = crc32fast::Hasher::new();
    // The length marks where the key ends and the value begins.
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(key);
    hasher.update(value);

    // The upper half counts the pairs.
    (1 << 32) + u64::from(hasher.finalize())
}

fn encode(digest: u64) -> Bytes {
    Bytes::copy_from_slice(&digest.to_le_bytes())
}

fn without_panic<T>(
    file: &str,
    work: impl FnOnce() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    let was_in_engine = IS_IN_ENGINE.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_IN_ENGINE.set(was_in_engine);

    result.unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(EngineError::damaged(file, message.unwrap_or("the engine cannot read it")))
    })
}
