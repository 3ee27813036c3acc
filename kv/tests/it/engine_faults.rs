//! Engines on a disk that fails: they stop, report the error, and lose no acknowledged data.
//!
//! Every operation that an engine performs on the disk fails once, each in its own run.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kv::engine::{Change, Engine, EngineConfig, EngineError, EngineKind, open};
use kv::fs::memory::MemoryFileSystem;
use kv::fs::{DiskSpace, FileSystem};
use kv_conformance::engine::contents;
use kv_conformance::fs::{Hook, HookedFileSystem, Step};

type Map = BTreeMap<Bytes, Bytes>;

/// Makes the operation with that number fail, and records the later ones.
struct Fault {
    at: usize,
    kind: io::ErrorKind,
    steps: AtomicUsize,
    after: Mutex<Vec<Step>>,
}

impl Hook for Fault {
    fn before(&self, step: Step) -> io::Result<()> {
        let number = self.steps.fetch_add(1, Ordering::Relaxed);
        if number == self.at {
            return Err(self.kind.into());
        }
        if number > self.at {
            self.after.lock().unwrap().push(step);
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

/// Batch with that number. It changes and removes a few keys, and is large enough that engines
/// rewrite their files.
fn batch(number: u8) -> Vec<Change> {
    let set = |key: u8, bytes: usize| Change {
        key: Bytes::from(vec![key]),
        value: Some(Bytes::from(vec![number; bytes])),
    };
    let gone = Change { key: Bytes::from(vec![number.wrapping_sub(2)]), value: None };
    vec![set(200, 250_000), set(201, 100_000), set(number, 20), gone]
}

fn after(map: &Map, changes: &[Change]) -> Map {
    let mut map = map.clone();
    for Change { key, value } in changes {
        match value {
            Some(value) => map.insert(key.clone(), value.clone()),
            None => map.remove(key),
        };
    }
    map
}

/// Checks that each later call returns the first error, since any caller may be the one that
/// reports it.
fn assert_poisoned(engine: &dyn Engine, said: &str) {
    let results = [
        engine.get(&[200]).map(drop),
        engine.scan(&[0]..&[255], 100).map(drop),
        engine.write(Vec::new()),
        engine.write(batch(99)),
        engine.bytes_on_disk().map(drop),
    ];
    for result in results {
        let Err(EngineError::Poisoned { first }) = result else {
            panic!("{result:?}");
        };
        assert_eq!(first, said);
    }
}

/// Writes batches until one fails. Returns the acknowledged content, and the content that is
/// allowed instead.
fn run(engine: &dyn Engine) -> (Map, Option<Map>) {
    let mut map = Map::new();
    for number in 0..7 {
        let changes = batch(number);
        let next = after(&map, &changes);
        if let Err(error) = engine.write(changes) {
            let said = error.to_string();
            assert!(said.starts_with("cannot "), "the first error says why: {said}");
            assert_poisoned(engine, &said);
            return (map, Some(next));
        }
        map = next;

        if number == 4
            && let Err(error) = engine.reclaim(u64::MAX)
        {
            assert_poisoned(engine, &error.to_string());
            break;
        }
    }
    (map, None)
}

fn opened(kind: EngineKind, dir: &Arc<dyn FileSystem>) -> Result<Arc<dyn Engine>, EngineError> {
    open(kind, EngineConfig::default(), dir, "data")
}

fn check_every_step(kind: EngineKind) {
    let (mut at, mut kept, mut took_effect) = (0, 0, 0);
    loop {
        let dir = MemoryFileSystem::default();
        let fault = Arc::new(Fault {
            at,
            kind: match at % 2 {
                0 => io::ErrorKind::StorageFull,
                _ => io::ErrorKind::Other,
            },
            steps: AtomicUsize::new(0),
            after: Mutex::default(),
        });
        let engine = opened(kind, &fault.watch(&dir));
        if engine.is_err() {
            // A new file may still be closed, since it has no name yet.
            fault.after.lock().unwrap().clear();
        }
        let (map, other) = match engine {
            Ok(engine) => run(engine.as_ref()),
            Err(_) => (Map::new(), None),
        };
        if !fault.has_fired() {
            break;
        }
        let after = fault.after.lock().unwrap();
        assert_eq!(*after, [], "step {at}: nothing gets to the disk after an error");
        let dir: Arc<dyn FileSystem> = Arc::new(dir);
        let engine = opened(kind, &dir).unwrap();
        let found: Map = contents(engine.as_ref()).into_iter().collect();
        kept += usize::from(found == map);
        took_effect += usize::from(Some(&found) == other.as_ref());
        assert!(found == map || Some(&found) == other.as_ref(), "step {at}");
        engine.write(batch(77)).unwrap();
        assert!(engine.get(&[77]).unwrap().is_some(), "it goes on");
        at += 1;
    }
    assert!(kept > 10, "vacuous: {kept} of {at} errors undid the write");
    assert!(took_effect > 0, "vacuous: no write that failed is there");
}

#[test]
fn a_failed_step_poisons_memory_and_loses_nothing() {
    check_every_step(EngineKind::Memory);
}

#[test]
fn a_failed_step_poisons_redb_and_loses_nothing() {
    check_every_step(EngineKind::Redb);
}

/// Regression: a compaction that stopped within a commit left a file that could not be opened.
#[test]
fn a_failed_step_of_a_compaction_loses_nothing() {
    let original: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
    let engine = opened(EngineKind::Redb, &original).unwrap();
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
            let fault =
                Arc::new(Fault { at, kind, steps: AtomicUsize::new(0), after: Mutex::default() });
            drop(opened(EngineKind::Redb, &fault.watch(&dir)));
            if !fault.has_fired() {
                let after = dir.open(&name).unwrap().len().unwrap();
                assert!(after < bytes.len() as u64, "vacuous: the file did not shrink");
                break;
            }

            dir.set_disk_space(DiskSpace { free: 1 << 30, total: 1 << 30 });
            let dir: Arc<dyn FileSystem> = Arc::new(dir);
            let engine = opened(EngineKind::Redb, &dir);
            let engine = engine.unwrap_or_else(|error| panic!("{kind} at step {at}: {error}"));
            assert!(contents(engine.as_ref()) == expected, "{kind} at step {at}");
            engine.write(vec![change(77, Some(Bytes::new()))]).unwrap();
        }
    }
}
