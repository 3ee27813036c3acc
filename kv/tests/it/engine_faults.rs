//! redb on a disk that fails while it compacts its file. The conformance suite has the other
//! failures.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kv::engine::{Change, Engine, EngineConfig, EngineError, EngineKind, open};
use kv::fs::memory::MemoryFileSystem;
use kv::fs::{DiskSpace, FileSystem};
use kv_conformance::engine::contents;
use kv_conformance::fs::{Hook, HookedFileSystem, Step};

/// Makes the operation with that number fail.
struct Fault {
    at: usize,
    kind: io::ErrorKind,
    steps: AtomicUsize,
}

impl Hook for Fault {
    fn before(&self, _: Step) -> io::Result<()> {
        let number = self.steps.fetch_add(1, Ordering::Relaxed);
        if number == self.at {
            return Err(self.kind.into());
        }
        Ok(())
    }
}

impl Fault {
    fn watch(self: &Arc<Self>, dir: &MemoryFileSystem) -> Arc<dyn FileSystem> {
        Arc::new(HookedFileSystem::new(Arc::new(dir.clone()), self.clone()))
    }

    fn has_fired(&self) -> bool {
        self.steps.load(Ordering::Relaxed) > self.at
    }
}

fn opened(kind: EngineKind, dir: &Arc<dyn FileSystem>) -> Result<Arc<dyn Engine>, EngineError> {
    open(kind, EngineConfig::default(), dir, "data")
}

/// Regression: a compaction that stopped within a commit left a file that could not be opened.
#[test]
fn a_failed_step_of_a_compaction_loses_nothing() {
    let original: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
    let engine = opened(EngineKind::REDB, &original).unwrap();
    let change = |key: u8, value| Change { key: Bytes::from(vec![key]), value };
    let sets = (0..24).map(|key| change(key, Some(vec![key; 10_000].into())));
    engine.write(sets.collect()).unwrap();
    engine.write((0..18).map(|key| change(key, None)).collect()).unwrap();
    let expected = contents(engine.as_ref());
    drop(engine);
    let name = original.list("").unwrap().pop().unwrap();
    let file = original.open(&name).unwrap();
    let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    assert_eq!(file.read_at(0, &mut bytes).unwrap(), bytes.len());

    for kind in [io::ErrorKind::StorageFull, io::ErrorKind::WriteZero] {
        for at in 0.. {
            let dir = MemoryFileSystem::default();
            dir.open(&name).unwrap().write_at(0, &bytes).unwrap();
            dir.set_disk_space(DiskSpace { free: 1 << 24, total: 1 << 30 });
            let fault = Arc::new(Fault { at, kind, steps: AtomicUsize::new(0) });
            drop(opened(EngineKind::REDB, &fault.watch(&dir)));
            if !fault.has_fired() {
                let after = dir.open(&name).unwrap().len().unwrap();
                assert!(after < bytes.len() as u64, "vacuous: the file did not shrink");
                break;
            }

            dir.set_disk_space(DiskSpace { free: 1 << 30, total: 1 << 30 });
            let dir: Arc<dyn FileSystem> = Arc::new(dir);
            let engine = opened(EngineKind::REDB, &dir);
            let engine = engine.unwrap_or_else(|error| panic!("{kind} at step {at}: {error}"));
            assert!(contents(engine.as_ref()) == expected, "{kind} at step {at}");
            engine.write(vec![change(77, Some(Bytes::new()))]).unwrap();
        }
    }
}
