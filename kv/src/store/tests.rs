//! Tests of the store with each engine of this build.

use std::collections::BTreeMap;

use kv_core::migration::SlotChange;
use kv_core::{Epoch, Offset};
use proptest::prelude::*;

mod copies;
mod scans;

use super::*;
use crate::fs::memory::MemoryFileSystem;
use crate::fs::os::OsFileSystem;

/// A directory that exists until the test ends.
struct Dir {
    files: Arc<dyn FileSystem>,
    _on_disk: Option<tempfile::TempDir>,
}

fn dir(kind: EngineKind) -> Dir {
    if !kind.needs_real_dir() {
        return Dir { files: Arc::new(MemoryFileSystem::default()), _on_disk: None };
    }

    let on_disk = tempfile::tempdir().unwrap();
    Dir { files: Arc::new(OsFileSystem::open(on_disk.path()).unwrap()), _on_disk: Some(on_disk) }
}

fn kinds() -> Vec<EngineKind> {
    let is_built = |kind: &EngineKind| *kind != EngineKind::ROCKSDB || cfg!(feature = "rocksdb");
    EngineKind::BUILT_IN.iter().copied().filter(is_built).collect()
}

async fn open(dir: &Dir, kind: EngineKind) -> Store {
    open_with(dir, kind, StoreConfig::default()).await
}

async fn open_with(dir: &Dir, kind: EngineKind, config: StoreConfig) -> Store {
    Store::open(&dir.files, kind, config, true).await.unwrap()
}

fn digest_of(store: &Store) -> u32 {
    let digest = store.view().unwrap().digest().unwrap();
    digest.expect("no checkpoint has begun")
}

fn set(epoch: u64, offset: u64, key: &str, value: &str) -> Entry {
    let key = key.to_owned().into();
    let value = value.to_owned().into();
    entry(epoch, offset, Operation::Set { key, value })
}

fn delete(epoch: u64, offset: u64, key: &str) -> Entry {
    let key = key.to_owned().into();
    entry(epoch, offset, Operation::Delete { key })
}

fn entry(epoch: u64, offset: u64, operation: Operation) -> Entry {
    Entry { version: Version::new(Epoch(epoch), Offset(offset)), operation }
}

fn apply(store: &mut Store, entries: Vec<Entry>, chain: u32) {
    store.apply(&Batch { entries, chain }).unwrap();
}

/// The versions of a log of one epoch.
fn versions(end: u64) -> LogEpochs {
    match end {
        0 => LogEpochs::default(),
        end => LogEpochs::from_runs(&[(Epoch(1), Offset(1), Offset(end))]),
    }
}

fn checkpoint(store: &mut Store) {
    let end = store.applied().version.offset.0;
    let flush = store.begin_checkpoint(versions(end)).unwrap();
    let position = flush.run().unwrap();
    store.end_checkpoint(position);
}

fn found(store: &Store, key: &str) -> Option<(u64, u64, Option<String>)> {
    let found = store.get(key.as_bytes()).unwrap()?;
    let value = found.value.map(|value| String::from_utf8(value.to_vec()).unwrap());
    Some((found.version.epoch.0, found.version.offset.0, value))
}

fn value_of(value: &str) -> Option<String> {
    Some(value.to_owned())
}

#[tokio::test]
async fn a_store_reads_what_was_applied_before_during_and_after_a_checkpoint() {
    for kind in kinds() {
        let dir = dir(kind);
        let mut store = open(&dir, kind).await;
        assert_eq!(store.applied(), Applied::default());
        assert_eq!(found(&store, "a"), None);

        let first = vec![
            entry(1, 1, Operation::EpochStart),
            set(1, 2, "a", "one"),
            set(1, 3, "b", ""),
            set(1, 4, "a", "two"),
        ];
        apply(&mut store, first, 7);
        assert_eq!(found(&store, "a"), Some((1, 4, value_of("two"))));
        assert_eq!(found(&store, "b"), Some((1, 3, value_of(""))));

        let flush = store.begin_checkpoint(versions(4)).unwrap();
        assert_eq!(found(&store, "a"), Some((1, 4, value_of("two"))));
        apply(&mut store, vec![delete(1, 5, "a")], 8);
        assert_eq!(found(&store, "a"), Some((1, 5, None)), "{kind}");
        assert!(store.begin_checkpoint(versions(5)).is_none(), "one at a time");

        let position = flush.run().unwrap();
        assert_eq!(position.applied().version.offset, Offset(4));
        store.end_checkpoint(position);
        assert_eq!(found(&store, "a"), Some((1, 5, None)));
        assert_eq!(found(&store, "b"), Some((1, 3, value_of(""))));

        checkpoint(&mut store);
        assert_eq!(found(&store, "a"), Some((1, 5, None)), "remembered");
        assert_eq!(found(&store, "never"), None);
    }
}

#[tokio::test]
async fn replay_continues_from_the_last_checkpoint_after_a_crash() {
    for kind in kinds() {
        let dir = dir(kind);
        let mut store = open(&dir, kind).await;
        apply(&mut store, vec![set(1, 1, "a", "one")], 1);
        checkpoint(&mut store);
        apply(&mut store, vec![set(1, 2, "a", "two"), delete(1, 3, "b")], 3);
        let digest = digest_of(&store);

        drop(store);
        let mut store = open(&dir, kind).await;
        let version = Version::new(Epoch(1), Offset(1));
        let chain = 1;
        assert_eq!(store.applied(), Applied { version, chain }, "{kind}");
        assert_eq!(store.durable().names, versions(1));
        assert_eq!(found(&store, "a"), Some((1, 1, value_of("one"))));

        let again = Batch { entries: vec![set(1, 1, "a", "one")], chain: 1 };
        apply(&mut store, vec![set(1, 2, "a", "two"), delete(1, 3, "b")], 3);
        assert_eq!(digest_of(&store), digest);
        assert!(store.apply(&again).is_err(), "nothing is applied twice");
        assert!(store.get(b"a").is_err(), "an error poisons");
    }
}

#[tokio::test]
async fn equal_contents_have_equal_digests_wherever_they_lie() {
    for kind in kinds() {
        let batches = [
            vec![set(1, 1, "a", "x"), set(1, 2, "b", "y")],
            vec![set(1, 3, "c", "z"), delete(1, 4, "a")],
            vec![set(1, 5, "d", "x")],
        ];

        let mut digests = BTreeMap::new();
        for checkpoints in 0..8_u32 {
            let dir = dir(kind);
            let mut store = open(&dir, kind).await;
            for (index, batch) in batches.iter().enumerate() {
                apply(&mut store, batch.clone(), 0);
                if checkpoints & (1 << index) != 0 {
                    checkpoint(&mut store);
                }
            }
            digests.insert(digest_of(&store), checkpoints);
        }
        assert_eq!(digests.len(), 1, "{kind}");
    }

    let others = [
        vec![set(1, 1, "a", "x"), set(1, 2, "b", "z")],
        vec![set(1, 1, "a", "x"), set(1, 2, "c", "y")],
        vec![set(1, 1, "a", "x"), set(2, 2, "b", "y")],
        vec![set(1, 1, "ax", ""), set(1, 2, "b", "y")],
        vec![set(1, 1, "a", "x"), set(1, 2, "b", "y")],
    ];

    let mut digests = std::collections::BTreeSet::new();
    for other in others {
        let dir = dir(EngineKind::MEMORY);
        let mut store = open(&dir, EngineKind::MEMORY).await;
        apply(&mut store, other, 0);
        digests.insert(digest_of(&store));
    }
    assert_eq!(digests.len(), 5, "other contents, other digests");
}

#[tokio::test]
async fn rows_come_in_the_order_of_their_slots() {
    for kind in kinds() {
        let dir = dir(kind);
        let mut store = open(&dir, kind).await;
        let entries = (1..=300).map(|number| set(1, number, &format!("k{number}"), "v"));
        let (old, new): (Vec<_>, Vec<_>) = entries.partition(|entry| entry.version.offset.0 <= 150);
        apply(&mut store, old, 0);
        checkpoint(&mut store);
        apply(&mut store, new, 0);

        let mut rows = Vec::new();
        let view = store.view().unwrap();
        view.for_each_row(&mut |key, _| {
            rows.push((kv_core::slot_of(key).number(), key.to_vec()));
        })
        .unwrap();

        assert_eq!(rows.len(), 300);
        assert!(rows.is_sorted(), "{kind}");
    }
}

#[tokio::test]
async fn view_keeps_its_moment_until_the_next_checkpoint() {
    for kind in kinds() {
        let dir = dir(kind);
        let mut store = open(&dir, kind).await;
        apply(&mut store, vec![set(1, 1, "a", "1")], 0);
        checkpoint(&mut store);
        apply(&mut store, vec![set(1, 2, "b", "1")], 0);
        let view = store.view().unwrap();
        let before = digest_of(&store);

        apply(&mut store, vec![set(1, 3, "a", "2")], 0);
        assert_ne!(digest_of(&store), before);
        assert_eq!(view.digest().unwrap(), Some(before), "{kind}");

        checkpoint(&mut store);
        assert_eq!(view.digest().unwrap(), None, "{kind}");
    }
}

#[tokio::test]
async fn the_oldest_deletes_are_forgotten_first() {
    for kind in kinds() {
        let dir = dir(kind);
        let config = StoreConfig { tombstones_max: 3, ..StoreConfig::default() };
        let mut store = open_with(&dir, kind, config).await;
        apply(
            &mut store,
            (1..=5).map(|number| delete(1, number, &format!("k{number}"))).collect(),
            0,
        );
        checkpoint(&mut store);

        let remembered = |store: &Store, count: u64| -> Vec<u64> {
            let is_there = |number: &u64| found(store, &format!("k{number}")).is_some();
            (1..=count).filter(is_there).collect()
        };
        assert_eq!(remembered(&store, 5), [3, 4, 5], "{kind}");

        // The third is written again, so that removing its tombstone does not remove its row.
        apply(&mut store, vec![set(1, 6, "k3", "back"), delete(1, 7, "k7")], 0);
        checkpoint(&mut store);

        drop(store);
        let mut store = open_with(&dir, kind, config).await;
        assert_eq!(found(&store, "k3"), Some((1, 6, value_of("back"))));
        assert_eq!(remembered(&store, 7), [3, 4, 5, 7]);

        apply(&mut store, vec![delete(1, 8, "k8"), delete(1, 9, "k9")], 0);
        checkpoint(&mut store);
        assert_eq!(remembered(&store, 9), [3, 7, 8, 9]);
    }
}

#[tokio::test]
async fn unfenced_store_is_volatile_and_can_rewind() {
    let dir = dir(EngineKind::REDB);
    let open = async || {
        let config = StoreConfig::default();
        Store::open(&dir.files, EngineKind::REDB, config, false).await.unwrap()
    };
    let mut store = open().await;
    apply(&mut store, vec![set(1, 1, "a", "one")], 1);
    let early = store.applied();
    apply(&mut store, vec![set(1, 2, "a", "two")], 2);
    assert!(store.begin_checkpoint(versions(2)).is_none());

    store.rewind(early);
    assert_eq!(store.applied(), early);
    assert_eq!(found(&store, "a"), Some((1, 2, value_of("two"))), "nothing is undone");
    apply(&mut store, vec![set(2, 2, "a", "other")], 5);

    drop(store);
    assert_eq!(open().await.applied(), Applied::default());
}

#[tokio::test]
async fn a_dir_keeps_its_engine_until_it_is_migrated() {
    let dir = dir(EngineKind::SLED);
    let mut store = open(&dir, EngineKind::REDB).await;
    apply(&mut store, vec![set(1, 1, "a", "one"), delete(1, 2, "b")], 9);
    checkpoint(&mut store);
    let digest = digest_of(&store);
    let applied = store.applied();
    drop(store);

    let config = StoreConfig::default();
    let refused = Store::open(&dir.files, EngineKind::SLED, config, true).await;
    let refused = refused.err().unwrap().to_string();
    assert!(refused.contains("kv data migrate --to sled"), "{refused}");

    for kind in [EngineKind::SLED, EngineKind::MEMORY, EngineKind::REDB] {
        let from = current_generation(dir.files.as_ref(), EngineKind::BUILT_IN).unwrap().unwrap();
        let done = migrate(&dir.files, from, kind, engine::EngineConfig::default()).await;
        assert_eq!(done.unwrap().pairs, 4, "two rows, a delete, a position");
        let store = open(&dir, kind).await;
        assert_eq!((digest_of(&store), store.applied()), (digest, applied));
        let files = dir.files.list("").unwrap();
        let engines = files.iter().filter(|name| name.starts_with("engine-0"));
        assert_eq!(engines.count(), 1, "{files:?}");
    }
}

#[tokio::test]
async fn malformed_or_newer_pointer_is_refused() {
    for (content, expected) in [
        ("", "unreadable"),
        ("{", "unreadable"),
        (r#"{"format": 1, "engine": "rocks", "generation": 1}"#, "has an unknown engine \"rocks\""),
        (r#"{"format": 2, "what": 7}"#, "format 2"),
    ] {
        let dir = dir(EngineKind::MEMORY);
        let file = dir.files.open("engine").unwrap();
        file.write_at(0, content.as_bytes()).unwrap();

        let refused = current_generation(dir.files.as_ref(), EngineKind::BUILT_IN);
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
    }
}

/// A store with a checkpoint, and a snapshot of it.
async fn snapshotted(kind: EngineKind) -> (Dir, Store, snapshot::Snapshot) {
    let dir = dir(kind);
    let mut store = open(&dir, kind).await;

    let entries = (1..=200).map(|number| match number % 5 {
        0 => delete(1, number, &format!("k{}", number - 1)),
        _ => set(1, number, &format!("k{number}"), &"v".repeat(number as usize)),
    });
    apply(&mut store, entries.collect(), 77);
    checkpoint(&mut store);

    let name = |at: Version| format!("snapshot-{}", at.offset.0);
    let written = snapshot::write(store.engine().as_ref(), dir.files.as_ref(), name, Reserve(0));
    (dir, store, written.unwrap())
}

#[tokio::test]
async fn a_snapshot_is_the_store_at_its_last_checkpoint_whatever_engine_takes_it_over() {
    for kind in kinds() {
        for into in kinds() {
            let (dir, mut store, snapshot) = snapshotted(kind).await;
            assert_eq!(snapshot.at, Version::new(Epoch(1), Offset(200)));
            let digest = digest_of(&store);
            let applied = store.applied();
            apply(&mut store, vec![set(1, 201, "later", "x")], 78);

            if into != kind && into.needs_real_dir() {
                continue; // They need a real directory, which this test lacks.
            }

            let generation = store.generation().next(into);
            let config = engine::EngineConfig::default();
            let loaded =
                snapshot::load(&dir.files, &snapshot, generation, config, Reserve(0)).unwrap();
            assert_eq!(loaded.position, *store.durable());

            drop((store, loaded));
            make_current_generation(&dir.files, generation).await.unwrap();
            let taken = open(&dir, into).await;
            assert_eq!((digest_of(&taken), taken.applied()), (digest, applied));
        }
    }
}

#[tokio::test]
async fn store_continues_after_installing_a_snapshot() {
    let (ahead, _, snapshot) = snapshotted(EngineKind::REDB).await;
    let behind = dir(EngineKind::REDB);
    let mut store = open(&behind, EngineKind::REDB).await;
    apply(&mut store, vec![set(1, 1, "stale", "x")], 1);

    let from = ahead.files.open(&snapshot.name).unwrap();
    let to = behind.files.open(&snapshot.name).unwrap();
    let mut bytes = vec![0; snapshot.bytes as usize];
    from.read_at(0, &mut bytes).unwrap();
    to.write_at(0, &bytes).unwrap();

    let generation = store.generation().next(EngineKind::REDB);
    let config = engine::EngineConfig::default();
    let loaded = snapshot::load(&behind.files, &snapshot, generation, config, Reserve(0)).unwrap();
    store.switch(&behind.files, loaded).await.unwrap();
    assert_eq!(store.applied().version.offset, Offset(200));
    assert_eq!(found(&store, "stale"), None);

    apply(&mut store, vec![set(1, 201, "on", "x")], 2);

    drop(store);
    let store = open(&behind, EngineKind::REDB).await;
    assert_eq!(store.applied().version.offset, Offset(200), "durable at once");
    let files = behind.files.list("").unwrap();
    let engines = files.iter().filter(|name| name.starts_with("engine-0"));
    assert_eq!(engines.count(), 1, "the old one is gone: {files:?}");
}

#[tokio::test]
async fn a_snapshot_that_does_not_fit_leaves_no_engine() {
    // Only a real directory reports its free space.
    for kind in kinds().into_iter().filter(|kind| kind.needs_real_dir()) {
        let (dir, store, snapshot) = snapshotted(kind).await;
        let generation = store.generation().next(kind);
        let config = engine::EngineConfig::default();
        let load = |reserve| snapshot::load(&dir.files, &snapshot, generation, config, reserve);
        let names = || dir.files.list("").unwrap();

        let before = names();
        assert!(matches!(load(Reserve(u64::MAX)), Err(StoreError::NoSpace { .. })));
        assert_eq!(names(), before);
        load(Reserve(0)).unwrap();
    }
}

#[tokio::test]
async fn a_snapshot_that_lacks_or_changed_anything_is_refused() {
    let (dir, store, snapshot) = snapshotted(EngineKind::MEMORY).await;
    let file = dir.files.open(&snapshot.name).unwrap();
    let mut whole = vec![0; snapshot.bytes as usize];
    file.read_at(0, &mut whole).unwrap();
    let generation = store.generation().next(EngineKind::MEMORY);
    let config = engine::EngineConfig::default();
    let load = || snapshot::load(&dir.files, &snapshot, generation, config, Reserve(0));

    for byte in (0..whole.len()).step_by(37) {
        let mut bytes = whole.clone();
        bytes[byte] ^= 1 << (byte % 8);
        file.write_at(0, &bytes).unwrap();
        assert!(load().is_err(), "byte {byte} was flipped");
        file.set_len(byte as u64).unwrap();
        assert!(load().is_err(), "it was cut at {byte}");
    }

    file.write_at(0, &whole).unwrap();
    file.write_at(snapshot.bytes, b"more").unwrap();
    assert!(load().is_err(), "there is more than it says");

    file.set_len(snapshot.bytes).unwrap();
    load().unwrap();
}

proptest! {
    #[test]
    fn any_bytes_are_a_position_or_not(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
        if let Some(position) = Position::decode(&bytes) {
            prop_assert_eq!(&position.encode()[..], &bytes[..]);
        }
    }

    #[test]
    fn position_round_trips(
        runs in proptest::collection::vec((1..5_u64, 1..5_u64), 0..20),
        chain: u32,
        tombstones: u64,
    ) {
        let mut epoch = 0;
        let mut last = 0;
        let runs: Vec<_> = runs
            .into_iter()
            .map(|(step, count)| {
                epoch += step;
                let first = last + 1;
                last += count;
                (Epoch(epoch), Offset(first), Offset(last))
            })
            .collect();

        let names = LogEpochs::from_runs(&runs);
        let mut slots = SlotTable::default();
        if chain % 2 == 1 {
            slots.apply(Epoch(2), &copies::change(0, 9, SlotChange::Freeze, Bytes::new()));
        }
        let stale = Vec::from_iter(kv_core::SlotRange::new(3, (chain % 7) as u16));

        let position = Position { names, chain, tombstones, slots, stale };
        prop_assert_eq!(Position::decode(&position.encode()), Some(position));
    }

    #[test]
    fn any_bytes_are_a_snapshot_or_refused(
        bytes in proptest::collection::vec(any::<u8>(), 0..300),
        begins_right: bool,
    ) {
        let dir = MemoryFileSystem::default();
        let file = dir.open("snapshot").unwrap();
        let mut content = if begins_right { b"splitsnp\x01".to_vec() } else { Vec::new() };
        content.extend(bytes);
        file.write_at(0, &content).unwrap();

        if let Ok(mut reader) = snapshot::Reader::open(file, "snapshot") {
            while let Ok(Some(_)) = reader.next_frame() {}
        }
    }
}
