//! redb: a copy-on-write B-tree in one file. It uses our own file system, so that it also runs on
//! the simulated disk.
//!
//! **Crashes.** A commit writes its pages to free space and syncs them; then it updates the header
//! to point to them, and syncs again. With `set_quick_repair` it also records the free pages, so
//! that opening after a crash does not scan the whole tree. A new file gets its final name only
//! when redb has initialized it, since redb rejects an incomplete file.
//!
//! **Failed syncs and writes.** Nothing is written to the file any more, not even when it is
//! closed. When the file is reopened, redb first rewrites the whole header. So a header whose sync
//! had failed reaches the disk, although the page cache treats it as clean.
//!
//! **Damage.** redb verifies its checksums only after an unclean shutdown. Otherwise a flipped bit
//! yields a wrong value or a panic. So each read checks the blocks under redb ([`blocks`]).
//!
//! **Space.** The file does not shrink when keys are deleted, and redb's compaction admits no
//! readers. So a running engine frees space by punching holes where redb has no pages ([`census`]).
//! If the disk is nearly full, opening the file compacts it, which needs no holes. redb writes the
//! header of such a commit together with its pages, so [`blocks`] holds it back until they are
//! durable.
//!
//! Readers share one snapshot, which is taken after each commit, so a read begins no transaction of
//! its own.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use redb::{
    CompactionMode, Database, ReadOnlyTable, ReadableDatabase, ReadableTable as _, StorageBackend,
    TableDefinition,
};

use self::blocks::{Blocks, Usage};
use super::{BatchSize, Change, Engine, EngineConfig, EngineError, Page, Pair, Reclaimed};
use crate::fs::files::{UNFINISHED, exists};
use crate::fs::{Context as _, DiskSpace, File, FileSystem, FsError};

mod blocks;
mod census;

const TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("data");

/// Maximum size of a file that is compacted when it is opened on a full disk.
const COMPACT_BYTES_MAX: u64 = 16 * 1024 * 1024 * 1024;

/// Free space in bytes that a compaction leaves, for the start of the node.
const COMPACT_FREE_MIN: u64 = 512 * 1024;

/// Size in bytes of a child in a branch page, without its key: a page number, a checksum and the
/// end of the key.
const BRANCH_ENTRY_BYTES: u64 = 28;

type Snapshot = ReadOnlyTable<&'static [u8], &'static [u8]>;

struct RedbEngine {
    name: String,
    file: Arc<dyn File>,
    usage: Usage,
    /// First error of the file.
    failure: Arc<OnceLock<String>>,
    /// Declared before the database, so that it is dropped first.
    snapshot: RwLock<Snapshot>,
    database: Database,
}

pub(super) fn open(
    file_system: &Arc<dyn FileSystem>,
    name: &str,
    config: EngineConfig,
) -> Result<Box<dyn Engine>, EngineError> {
    Ok(Box::new(RedbEngine::open(config, file_system, name)?))
}

impl RedbEngine {
    fn open(
        config: EngineConfig,
        file_system: &Arc<dyn FileSystem>,
        name: &str,
    ) -> Result<Self, EngineError> {
        let is_new = !exists(file_system.as_ref(), name).context("find the engine's file")?;
        let opened_name = if is_new { &format!("{name}{UNFINISHED}") } else { name };
        let file = file_system.open(opened_name).context("open the engine's file")?;
        if is_new {
            file.set_len(0).context("truncate an incomplete engine file")?;
        }

        let is_compacted = !is_new && is_worth_compacting(file_system.as_ref(), file.as_ref());
        if is_compacted {
            compact(config, file_system, &file, name)?;
        }

        let origin = if is_new { Origin::New } else { Origin::Existing };
        let blocks = attempt(name, || open_blocks(&file, origin))?;
        let failure = blocks.failure();
        let usage = blocks.usage();
        let database = attempt(name, || open_database(config, blocks))?;

        // Before the rename: a file with the final name always has the table.
        let snapshot = attempt(name, || first_snapshot(&database))?;
        if is_new {
            file_system.rename(opened_name, name).context("rename the engine's file")?;
        }

        // An existing file may also have a name that is not durable, if a process was killed after
        // the rename.
        file_system.sync_names_now().context("sync the name of the engine's file")?;

        let engine = Self {
            name: name.to_owned(),
            file,
            usage,
            failure,
            snapshot: RwLock::new(snapshot),
            database,
        };

        // A compaction that gave up has filled holes with pages that nothing refers to.
        if is_compacted {
            engine.reclaim(0)?;
        }
        Ok(engine)
    }

    /// Runs `work` with redb.
    fn attempt<T>(&self, work: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, EngineError> {
        work().map_err(|error| match (error, self.failure.get()) {
            // redb reported the first error to another thread, whose result may arrive later.
            (redb::Error::PreviousIo, Some(first)) => {
                EngineError::Poisoned { first: first.clone() }
            }
            (error, _) => translate(&self.name, error),
        })
    }

    /// The snapshot that readers use. A reader holds the lock while it reads, so that no reader is
    /// the last to drop the snapshot.
    fn read_snapshot(&self) -> RwLockReadGuard<'_, Snapshot> {
        self.snapshot.read()
    }

    /// Replaces the snapshot that readers use. The old one must be dropped while no commit runs. It
    /// ends its transaction before it releases its pages, and a commit in between would treat one
    /// of them as free.
    fn replace_snapshot(&self, next: Snapshot) {
        *self.snapshot.write() = next;
    }

    fn commit(&self, changes: &[Change]) -> Result<(), redb::Error> {
        let database = &self.database;
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);

        let mut table = transaction.open_table(TABLE)?;
        for Change { key, value } in changes {
            let Some(value) = value else {
                table.remove(&key[..])?;
                continue;
            };
            let replaced = table.insert(&key[..], &value[..])?.map_or(0, |old| old.value().len());
            if replaced > 2 * value.len() {
                // Only a removal merges pages. Without it, each tombstone would keep the space of
                // its value.
                table.remove(&key[..])?;
                table.insert(&key[..], &value[..])?;
            }
        }

        drop(table);
        transaction.commit()?;
        self.replace_snapshot(database.begin_read()?.open_table(TABLE)?);

        // The pages of the previous snapshot become free only after another commit. Without it, the
        // next batch could not reuse the replaced pages, and the file would have to hold three
        // copies of all data.
        self.usage.begin_commit();
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        Ok(transaction.commit()?)
    }
}

/// Whether the disk needs the space that deletes have freed in the file. Compacting a large file
/// would take too long.
fn is_worth_compacting(file_system: &dyn FileSystem, file: &dyn File) -> bool {
    let is_full = file_system.disk_space().is_some_and(DiskSpace::is_low);
    is_full && file.len().is_ok_and(|bytes| bytes <= COMPACT_BYTES_MAX)
}

/// Shrinks the file, unless the disk lacks the space that this takes meanwhile. Stopping early is
/// like a crash, from which redb recovers.
fn compact(
    config: EngineConfig,
    file_system: &Arc<dyn FileSystem>,
    file: &Arc<dyn File>,
    name: &str,
) -> Result<(), EngineError> {
    let file_system = Arc::clone(file_system);
    let gave_up = Arc::new(AtomicBool::new(false));
    let gave_up_for_writes = Arc::clone(&gave_up);

    let has_space = move |bytes| {
        let fits =
            file_system.disk_space().is_none_or(|disk| disk.free >= COMPACT_FREE_MIN + bytes);
        gave_up_for_writes.fetch_or(!fits, Ordering::Relaxed);
        fits
    };

    let compacted = attempt(name, || {
        let blocks = open_blocks(file, Origin::Existing)?.compacting(has_space);
        Ok(open_database(config, blocks)?.compact(CompactionMode::Balanced)?)
    });

    match compacted {
        Err(error) if !gave_up.load(Ordering::Relaxed) => Err(error),
        _ => Ok(()),
    }
}

/// Opens the database. A compaction of version 0.2 may have left a header without its pages; redb
/// then returns to the commit before, which has the same data. It never does so for a commit of
/// [`RedbEngine::commit`].
fn open_database(config: EngineConfig, blocks: Blocks) -> Result<Database, redb::Error> {
    let on_trial = blocks.on_trial();
    let mut builder = Database::builder();
    builder.set_cache_size(usize::try_from(config.cache_bytes).unwrap_or(usize::MAX));
    // The first step of a repair tests the last commit.
    builder.set_repair_callback(move |repair| {
        on_trial.store(repair.progress() <= 0.0, Ordering::Relaxed);
    });
    Ok(builder.create_with_backend(blocks)?)
}

/// Whether the engine's file was just created.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    New,
    Existing,
}

fn open_blocks(file: &Arc<dyn File>, origin: Origin) -> Result<Blocks, redb::Error> {
    let blocks = Blocks::open(Arc::clone(file))?;
    if origin == Origin::Existing && blocks.len()? == 0 {
        // redb would initialize the file again, and the loss of its content would go unnoticed.
        return Err(redb::Error::Corrupted("it is empty".to_owned()));
    }
    Ok(blocks)
}

/// The first snapshot. Creates the table if it is missing.
fn first_snapshot(database: &Database) -> Result<Snapshot, redb::Error> {
    match database.begin_read()?.open_table(TABLE) {
        Err(redb::TableError::TableDoesNotExist(_)) => {}
        result => return Ok(result?),
    }

    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    drop(transaction.open_table(TABLE)?);
    transaction.commit()?;
    Ok(database.begin_read()?.open_table(TABLE)?)
}

/// Runs `work` with redb, before the engine exists.
fn attempt<T>(name: &str, work: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, EngineError> {
    work().map_err(|error| translate(name, error))
}

fn translate(name: &str, error: redb::Error) -> EngineError {
    match error {
        redb::Error::Io(source) => match source.kind() {
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => EngineError::damaged(name, source),
            _ => FsError { doing: "use the engine's file", source }.into(),
        },
        redb::Error::Corrupted(found) => EngineError::damaged(name, found),
        error => EngineError::library(format!("{name}: {error}")),
    }
}

impl Engine for RedbEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.attempt(|| {
            let snapshot = self.read_snapshot();
            let value = snapshot.get(key)?;
            Ok(value.map(|value| Bytes::copy_from_slice(value.value())))
        })
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        self.attempt(|| {
            let snapshot = self.read_snapshot();
            let mut page = Page::new(bytes_max);
            for pair in snapshot.range(keys)? {
                let (key, value) = pair?;
                if !page.take(key.value(), value.value()) {
                    break;
                }
            }
            Ok(page.pairs)
        })
    }

    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError> {
        self.attempt(|| self.commit(&changes))
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.usage.bytes())
    }

    fn reclaim(&self, _: u64) -> Result<Reclaimed, EngineError> {
        self.attempt(|| {
            let live = census::live_blocks(open_blocks(&self.file, Origin::Existing)?)?;
            Ok(self.usage.discard_others(self.file.as_ref(), live)?)
        })
    }

    /// Holes take no space.
    fn rewrite_bytes(&self, _: u64) -> u64 {
        0
    }

    /// The tree copies each page on the path to a changed pair, but none twice. Long keys make its
    /// pages larger, and the paths longer.
    fn copied_bytes(&self, engine_bytes: u64, batch: BatchSize) -> u64 {
        let entry_bytes = batch.key_bytes / batch.pairs.max(1) + BRANCH_ENTRY_BYTES;
        let page_bytes = (2 * entry_bytes).next_power_of_two().max(blocks::BLOCK_BYTES);
        // A page that was just split is half full.
        let fanout = (page_bytes / entry_bytes / 2).max(2);

        let mut copied = 0;
        let mut level_bytes = engine_bytes;
        while level_bytes >= page_bytes {
            copied += level_bytes.min(batch.pairs * page_bytes);
            level_bytes /= fanout;
        }
        copied.min(engine_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::memory::MemoryFileSystem;

    fn change(number: u32, value: Option<Bytes>) -> Change {
        let key = Bytes::copy_from_slice(&number.to_be_bytes());
        Change { key, value }
    }

    /// Regression: with long keys, a checkpoint took several times the space that was set aside.
    #[test]
    fn a_batch_copies_about_what_was_estimated() {
        const PAIRS: u64 = 20;
        /// What redb writes for any commit, such as the list of free pages. The reserve covers it.
        const COMMIT_BYTES: u64 = 64 * 1024;

        for (key_bytes, count) in [(8, 50_000), (300, 10_000), (1500, 3000), (4096, 1000)] {
            // A common prefix keeps the tree from shortening the keys of its branches.
            let change = |number: u64, value| {
                let scattered = number * 7919 % count;
                Change { key: format!("{scattered:key_bytes$}").into(), value }
            };
            let value = Bytes::from_static(&[7; 20]);

            let files: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
            let engine = RedbEngine::open(EngineConfig::default(), &files, "data").unwrap();
            engine.write((0..count).map(|n| change(n, Some(value.clone()))).collect()).unwrap();
            // Without free pages, each copy makes the file larger.
            engine.reclaim(0).unwrap();
            let before = engine.bytes_on_disk().unwrap();

            engine.write((0..PAIRS).map(|n| change(n, Some(value.clone()))).collect()).unwrap();
            let copied = engine.bytes_on_disk().unwrap() - before;

            let key_bytes = PAIRS * key_bytes as u64;
            let size = BatchSize { pairs: PAIRS, key_bytes, bytes: key_bytes + PAIRS * 20 };
            let estimate = engine.copied_bytes(before, size);
            assert!(copied <= estimate + COMMIT_BYTES, "{size:?}: {copied} of {estimate} bytes");
            assert!(estimate <= 3 * copied, "{size:?}: only {copied} of {estimate} bytes");
        }
    }

    #[test]
    fn file_shrinks_when_it_is_opened_on_a_full_disk() {
        let memory = MemoryFileSystem::default();
        let files: Arc<dyn FileSystem> = Arc::new(memory.clone());
        let open = || RedbEngine::open(EngineConfig::default(), &files, "data").unwrap();

        let engine = open();
        for number in 0..100 {
            let value = Bytes::from(vec![7; 500_000]);
            engine.write(vec![change(number, Some(value))]).unwrap();
        }
        for number in 0..80 {
            engine.write(vec![change(number, None)]).unwrap();
        }
        drop(engine);

        let engine = open();
        let before = engine.bytes_on_disk().unwrap();
        drop(engine);

        memory.set_disk_space(DiskSpace { free: 1 << 20, total: 1 << 30 });
        let engine = open();
        let after = engine.bytes_on_disk().unwrap();
        assert!(after < before / 2, "{before} to {after} bytes");

        let value = engine.get(&99_u32.to_be_bytes()).unwrap().unwrap();
        assert_eq!(value.len(), 500_000);
    }

    /// Regressions: tombstones kept the pages of their values, and a compaction that did not fit
    /// kept the node from starting.
    #[test]
    fn file_shrinks_after_its_values_have_shrunk_if_there_is_space() {
        let memory = MemoryFileSystem::default();
        let files: Arc<dyn FileSystem> = Arc::new(memory.clone());
        let open = || RedbEngine::open(EngineConfig::default(), &files, "data").unwrap();
        for bytes in [1000, 20] {
            let changes = (0..5000).map(|number| change(number, Some(vec![7; bytes].into())));
            open().write(changes.collect()).unwrap();
        }

        memory.set_disk_space(DiskSpace { free: COMPACT_FREE_MIN, total: 1 << 30 });
        assert!(open().get(&99_u32.to_be_bytes()).unwrap().is_some());

        memory.set_disk_space(DiskSpace { free: 1 << 20, total: 1 << 30 });
        let bytes = open().bytes_on_disk().unwrap();
        assert!(bytes < 5000 * 1000 / 2, "{bytes} bytes");
    }

    /// Regression: a file could not be opened if a compaction had written a header without its
    /// pages.
    #[test]
    fn a_commit_without_its_pages_is_undone() {
        let files: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
        let config = EngineConfig::default();
        let value = Bytes::from_static(b"kept");
        let engine = RedbEngine::open(config, &files, "data").unwrap();
        engine.write(vec![change(1, Some(value.clone()))]).unwrap();
        drop(engine);

        let file = files.open("data").unwrap();
        let database =
            open_database(config, open_blocks(&file, Origin::Existing).unwrap()).unwrap();
        let mut sums = [0; 4096];
        file.read_at(0, &mut sums).unwrap();

        // A commit with one sync, like that of a compaction.
        let transaction = database.begin_write().unwrap();
        transaction.open_table(TABLE).unwrap().insert(&b"torn"[..], &b""[..]).unwrap();
        transaction.commit().unwrap();

        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(0, &mut bytes).unwrap();
        bytes[..sums.len()].copy_from_slice(&sums);
        files.open("torn").unwrap().write_at(0, &bytes).unwrap();

        let engine = RedbEngine::open(config, &files, "torn").unwrap();
        assert_eq!(engine.get(&1_u32.to_be_bytes()).unwrap(), Some(value));
        assert_eq!(engine.get(b"torn").unwrap(), None);
    }
}
