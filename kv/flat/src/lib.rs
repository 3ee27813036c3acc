//! The engine `flat`: a map in memory, and one file that each batch replaces as a whole.
//!
//! That is too slow for a large store, but it keeps the whole contract. It needs no checksums: it
//! reads its file only when it is opened, and then the node verifies the content.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, RwLock};

use bytes::{Buf as _, BufMut as _, Bytes};
use kv::engine::{Change, Engine, EngineConfig, EngineError, EngineKind, Page, Pair, UNFINISHED};
use kv::fs::FileSystem;

/// The kind, which a program passes to `kv_server::main`.
pub const FLAT: EngineKind = EngineKind::in_file("flat", open);

type Map = BTreeMap<Bytes, Bytes>;

struct Flat {
    files: Arc<dyn FileSystem>,
    name: String,
    /// The content, and the size of its file in bytes.
    state: RwLock<(Arc<Map>, u64)>,
}

/// Reads the file with this name.
pub fn open(
    files: &Arc<dyn FileSystem>,
    name: &str,
    _: EngineConfig,
) -> Result<Box<dyn Engine>, EngineError> {
    // A missing file is created empty, which is the empty map.
    let file = files.open(name)?;
    files.sync_names_now()?;

    let size = file.len()?;
    let mut bytes = vec![0; size as usize];
    file.read_at(0, &mut bytes)?;
    let map =
        decode(bytes.into()).ok_or_else(|| EngineError::damaged(name, "a pair is cut off"))?;

    let state = RwLock::new((Arc::new(map), size));
    Ok(Box::new(Flat { files: Arc::clone(files), name: name.to_owned(), state }))
}

impl Flat {
    /// The present content. A later batch does not change it.
    fn map(&self) -> Arc<Map> {
        Arc::clone(&self.state.read().expect("no holder panics").0)
    }
}

impl Engine for Flat {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.map().get(key).cloned())
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        let keys = Bytes::copy_from_slice(keys.start)..Bytes::copy_from_slice(keys.end);
        let mut page = Page::new(bytes_max);
        for (key, value) in self.map().range(keys) {
            if !page.take(key, value) {
                break;
            }
        }
        Ok(page.pairs)
    }

    fn write(&self, changes: Vec<Change>) -> Result<(), EngineError> {
        let mut map = Map::clone(&self.map());
        for Change { key, value } in changes {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }

        // The new file is complete and durable before it takes the name of the old one.
        let bytes = encode(&map);
        let unfinished = format!("{}{UNFINISHED}", self.name);
        let file = self.files.open(&unfinished)?;
        file.set_len(0)?;
        file.write_at(0, &bytes)?;
        file.sync_now()?;
        self.files.rename(&unfinished, &self.name)?;
        self.files.sync_names_now()?;

        *self.state.write().expect("no holder panics") = (Arc::new(map), bytes.len() as u64);
        Ok(())
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.state.read().expect("no holder panics").1)
    }
}

/// Keys and values in turn, each after its length.
fn encode(map: &Map) -> Vec<u8> {
    let mut bytes = Vec::new();
    for part in map.iter().flat_map(|(key, value)| [key, value]) {
        bytes.put_u32(part.len() as u32);
        bytes.put_slice(part);
    }
    bytes
}

fn decode(mut bytes: Bytes) -> Option<Map> {
    let take = |bytes: &mut Bytes| {
        let length = bytes.try_get_u32().ok()? as usize;
        (length <= bytes.len()).then(|| bytes.split_to(length))
    };

    let mut map = Map::new();
    while !bytes.is_empty() {
        map.insert(take(&mut bytes)?, take(&mut bytes)?);
    }
    Some(map)
}
