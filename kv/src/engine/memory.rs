//! A sorted map in memory, and one file from which it is restored.
//!
//! Each batch is appended to the file and synced; only then do readers see it. Much of the file
//! becomes stale over time. When the file has grown well beyond the live data, it is rewritten
//! beside the old one and replaces it. So the live data bounds the memory, and slightly more than
//! twice its size bounds the file.
//!
//! Keys and values are copied: a small value that shared the buffer of a large message would keep
//! the whole buffer in memory.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::changes::encoded_len;
use super::{Change, Engine, EngineConfig, EngineError, Page, Pair, Reclaimed};
use crate::fs::FileSystem;

mod file;
mod frame;

use file::BatchFile;

/// Size in bytes by which the file may exceed twice the live data.
const GARBAGE_BYTES_MIN: u64 = 1024 * 1024;
/// Size in bytes of the batches of a rewritten file.
const REWRITE_BATCH_BYTES: u64 = 1024 * 1024;

type Map = BTreeMap<Bytes, Bytes>;

struct MemoryEngine {
    file_system: Arc<dyn FileSystem>,
    name: String,
    map: RwLock<Map>,
    disk: Mutex<Disk>,
}

/// State that only the writer uses.
struct Disk {
    file: BatchFile,
    /// Size in bytes of the map's pairs in the file.
    live_bytes: u64,
}

pub(super) fn open(
    file_system: &Arc<dyn FileSystem>,
    name: &str,
    _: EngineConfig,
) -> Result<Box<dyn Engine>, EngineError> {
    let mut map = Map::new();
    let mut live_bytes = 0;
    let file = BatchFile::open(file_system.as_ref(), name, &mut |change| {
        apply(&mut map, &mut live_bytes, &change);
    })?;
    let file = match file {
        Some(file) => file,
        None => BatchFile::create(file_system.as_ref(), name, std::iter::empty())?,
    };

    Ok(Box::new(MemoryEngine {
        file_system: Arc::clone(file_system),
        name: name.to_owned(),
        map: RwLock::new(map),
        disk: Mutex::new(Disk { file, live_bytes }),
    }))
}

impl MemoryEngine {
    fn append(&self, changes: &[Change]) -> Result<(), EngineError> {
        let disk = &mut *self.disk.lock();
        disk.file.append(changes)?;

        let mut map = self.map.write();
        for change in changes {
            apply(&mut map, &mut disk.live_bytes, change);
        }
        drop(map);

        // During a rewrite, the old and the new file exist side by side.
        let needed = disk.live_bytes + GARBAGE_BYTES_MIN;
        let space = self.file_system.disk_space();
        let has_space = space.is_none_or(|space| space.free > needed);
        if disk.file.len() > 2 * disk.live_bytes + GARBAGE_BYTES_MIN && has_space {
            self.rewrite(disk)?;
        }
        Ok(())
    }

    /// Replaces the file by one that has only the live data.
    fn rewrite(&self, disk: &mut Disk) -> Result<(), EngineError> {
        // This thread is the only one that changes the map, so readers may continue.
        let map = self.map.read();
        disk.file = BatchFile::create(self.file_system.as_ref(), &self.name, batches(&map))?;
        Ok(())
    }
}

/// Applies one change, and updates the size of the live data.
fn apply(map: &mut Map, live_bytes: &mut u64, change: &Change) {
    let key = &change.key;
    let old = match &change.value {
        Some(value) => {
            *live_bytes += encoded_len(key, Some(value)) as u64;
            map.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
        }
        None => map.remove(key),
    };
    if let Some(old) = old {
        *live_bytes -= encoded_len(key, Some(&old)) as u64;
    }
}

/// The content of the map, in batches of at least [`REWRITE_BATCH_BYTES`], except for the last one.
fn batches(map: &Map) -> impl Iterator<Item = Vec<Change>> {
    let mut pairs = map.iter();
    std::iter::from_fn(move || {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < REWRITE_BATCH_BYTES
            && let Some((key, value)) = pairs.next()
        {
            bytes += encoded_len(key, Some(value)) as u64;
            batch.push(Change { key: key.clone(), value: Some(value.clone()) });
        }
        (!batch.is_empty()).then_some(batch)
    })
}

impl Engine for MemoryEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.map.read().get(key).cloned())
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        let mut page = Page::new(bytes_max);
        let bounds = (Bound::Included(keys.start), Bound::Excluded(keys.end));
        for (key, value) in self.map.read().range::<[u8], _>(bounds) {
            if !page.take(key, value) {
                break;
            }
        }
        Ok(page.pairs)
    }

    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError> {
        self.append(&changes)
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.disk.lock().file.len())
    }

    fn reclaim(&self, room_bytes: u64) -> Result<Reclaimed, EngineError> {
        let disk = &mut *self.disk.lock();
        if disk.live_bytes < room_bytes {
            self.rewrite(disk)?;
        }
        Ok(Reclaimed::InPlace)
    }
}
