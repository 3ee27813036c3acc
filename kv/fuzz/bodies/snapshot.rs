//! Arbitrary bytes as a snapshot.

use std::sync::Arc;

use kv::engine::{EngineConfig, EngineKind};
use kv::fs::FileSystem;
use kv::fs::memory::MemoryFileSystem;
use kv::store::snapshot::{Reader, Snapshot, load};
use kv::store::{Generation, Reserve, inspect};

/// A snapshot that can be read to its end can be loaded if it states its position. The engine must
/// then report the same position. No other snapshot can be loaded.
pub fn snapshot(bytes: &[u8]) {
    let dir: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
    let name = "snapshot-fuzzed";
    let file = dir.open(name).expect("a directory in memory never fails");
    file.write_at(0, bytes).expect("nor do its files");
    let Ok(mut reader) = Reader::open(file, name) else {
        return;
    };
    let at = reader.at();
    let is_whole = loop {
        match reader.next_frame() {
            Ok(Some(_)) => {}
            Ok(None) => break true,
            Err(_) => break false,
        }
    };
    let snapshot = Snapshot { at, name: name.to_owned(), bytes: bytes.len() as u64 };
    let generation = Generation { kind: EngineKind::MEMORY, number: 1 };
    if let Ok(position) = load(&dir, &snapshot, generation, EngineConfig::default(), Reserve(0))
        .map(|loaded| loaded.position)
    {
        assert!(is_whole, "only what is whole is loaded");
        assert_eq!(position.names.end(), at);
        let (held, _) = inspect(&dir, generation, EngineConfig::default()).expect("it was loaded");
        assert_eq!(held, position);
    }
}
