//! RocksDB: a log-structured merge tree in its own directory.
//!
//! Its write-ahead log is off, since ours comes first. A write is one batch in one column family,
//! so it goes completely into one memtable. A flush writes a whole memtable: it syncs the file
//! first, and then the manifest that names it. So a batch is completely on disk or not at all, and
//! the flush that ends a write makes it durable.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DataBlockIndexType, FlushOptions, ReadOptions,
    WriteBatch, WriteOptions,
};
use rustix::process::{Resource, getrlimit};

use super::{Change, Engine, EngineConfig, EngineError, Page, Pair, Reclaimed};
use crate::fs::DiskSpace;

/// Size in bytes at which a memtable is flushed, if the end of a write does not flush it earlier.
/// There may be two: one is flushed while the other is filled.
const MEMTABLE_BYTES: usize = 16 * 1024 * 1024;
const MEMTABLES_MAX: i32 = 2;
/// Size of RocksDB's Bloom filter: one lookup in a hundred of a missing key reads a block
/// unnecessarily.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// Number of threads: one flushes while the other compacts.
const BACKGROUND_JOBS: i32 = 2;
/// Maximum number of open files; it bounds the memory for their indexes. They also take at most a
/// quarter of the descriptors of the process.
const OPEN_FILES_MAX: u64 = 512;
/// A compaction allocates each of its files in full before it writes it. So a file takes about this
/// fraction (1/256) of a small disk, within the following limits in bytes.
const FILES_PER_DISK: u64 = 256;
const FILE_BYTES_MIN: u64 = 256 * 1024;
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// RocksDB merges at most about 25 files of 64 MiB at a time.
const COMPACTION_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// Upper bound of the lines that RocksDB logs when it opens a database.
const MESSAGES_BYTES_MAX: usize = 64 * 1024;

struct RocksdbEngine {
    database: DB,
}

pub(super) fn open(
    dir: &Path,
    disk: Option<DiskSpace>,
    config: EngineConfig,
) -> Result<Box<dyn Engine>, EngineError> {
    let cache_bytes = usize::try_from(config.cache_bytes).unwrap_or(usize::MAX);
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(cache_bytes));
    // Indexes and filters stay in memory outside of the cache, about 2 bytes for each key, so a
    // read needs no cache lookup for them.
    blocks.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    blocks.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);

    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&blocks);
    // This build includes no compression library.
    options.set_compression_type(DBCompressionType::None);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    options.set_max_open_files(OPEN_FILES_MAX.min(descriptors / 4) as i32);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_keep_log_file_num(2);

    let file_bytes = disk.map_or(u64::MAX, |disk| disk.total / FILES_PER_DISK);
    let file_bytes = file_bytes.clamp(FILE_BYTES_MIN, FILE_BYTES_MAX);
    options.set_target_file_size_base(file_bytes);
    // These two grow with each flush, and no delete would shrink them.
    options.set_max_log_file_size(file_bytes as usize);
    options.set_max_manifest_file_size(file_bytes as usize);
    options.set_manifest_preallocation_size(0);

    // RocksDB may abort the process if it cannot write its log of messages. So that gets only the
    // lines of the start, for which there must be room.
    options.set_log_level(rocksdb::LogLevel::Header);
    let probe = dir.join("room");
    let written = std::fs::write(&probe, vec![0; MESSAGES_BYTES_MAX]);
    written.and(std::fs::remove_file(probe))?;

    Ok(Box::new(RocksdbEngine { database: DB::open(&options, dir)? }))
}

impl From<rocksdb::Error> for EngineError {
    fn from(error: rocksdb::Error) -> Self {
        Self::library(error)
    }
}

impl Engine for RocksdbEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.database.get_pinned(key)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        let mut options = ReadOptions::default();
        options.set_iterate_range(keys);
        let mut pairs = self.database.raw_iterator_opt(options);

        let mut page = Page::new(bytes_max);
        pairs.seek_to_first();
        while pairs.item().is_some_and(|(key, value)| page.take(key, value)) {
            pairs.next();
        }
        pairs.status()?;
        Ok(page.pairs)
    }

    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError> {
        let mut batch = WriteBatch::default();
        for Change { key, value } in changes {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }

        let mut write_options = WriteOptions::default();
        write_options.disable_wal(true);
        self.database.write_opt(batch, &write_options)?;

        let mut flush_options = FlushOptions::default();
        flush_options.set_wait(true);
        Ok(self.database.flush_opt(&flush_options)?)
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        let files = self.database.live_files()?;
        Ok(files.iter().map(|file| file.size as u64).sum())
    }

    fn reclaim(&self, room_bytes: u64) -> Result<Reclaimed, EngineError> {
        if room_bytes < self.rewrite_bytes(self.bytes_on_disk()?) {
            return Ok(Reclaimed::NeedsCopy);
        }

        // If this fails, the next write reports the error.
        self.database.compact_range(None::<&[u8]>, None::<&[u8]>);
        Ok(Reclaimed::InPlace)
    }

    fn rewrite_bytes(&self, engine_bytes: u64) -> u64 {
        engine_bytes.min(COMPACTION_BYTES_MAX)
    }
}
