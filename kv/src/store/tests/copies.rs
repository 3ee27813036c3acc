//! Tests of the copies of rows to another shard, and of slots whose rows are removed.

use kv_core::migration::{MigrationId, SlotChange, SlotEntry};
use kv_core::{SlotRange, slot_of};

use super::*;

const SOURCE: ShardId = ShardId(1);

pub(super) fn change(start: u16, end: u16, change: SlotChange, rows: Bytes) -> SlotEntry {
    SlotEntry {
        migration: MigrationId(1),
        slots: vec![SlotRange::new(start, end).unwrap()],
        change,
        rows,
    }
}

fn key(number: u64) -> String {
    format!("k{number}")
}

/// The next entry of a target's log.
pub(super) fn import(store: &mut Store, moved: SlotEntry) {
    let offset = store.applied().version.offset.next().0;
    let operation = Operation::Slots(Box::new(moved));
    apply(store, vec![entry(1, offset, operation)], 0);
}

/// Regression: the entries before the malformed one could be read.
#[tokio::test]
async fn malformed_copy_poisons_the_store() {
    let mut store = open(&dir(EngineKind::MEMORY), EngineKind::MEMORY).await;
    let moved = change(0, 512, SlotChange::Begin { at: Offset(1) }, Bytes::from_static(b"x"));
    let entries = vec![set(1, 1, "a", "one"), entry(1, 2, Operation::Slots(Box::new(moved)))];

    assert!(store.apply(&Batch { entries, chain: 0 }).is_err());
    assert!(store.get(b"a").is_err());
}

/// R25: the parts of a snapshot are read while the source continues, and the entries since the
/// first part complete it.
#[tokio::test]
async fn target_has_the_rows_of_the_source_in_the_end() {
    for kind in kinds() {
        let from = dir(kind);
        let to = dir(kind);
        let mut source = open(&from, kind).await;
        let mut target = open(&to, kind).await;
        let slots = [SlotRange::new(0, 512).unwrap()];

        let mut log = Vec::new();
        let mut write = |source: &mut Store, number: u64| {
            let offset = source.applied().version.offset.next().0;
            let next = match number % 7 {
                6 => delete(1, offset, &key(number % 60)),
                _ => set(1, offset, &key(number % 60), &format!("{number:0>40000}")),
            };
            apply(source, vec![next.clone()], 0);
            log.push(next);
        };

        (0..90).for_each(|number| write(&mut source, number));
        checkpoint(&mut source);
        (90..130).for_each(|number| write(&mut source, number));

        // Old rows of the target, which the import replaces.
        apply(&mut target, vec![set(1, 1, "k1", "old"), set(1, 2, "old", "old")], 0);
        checkpoint(&mut target);

        let first = source.applied().version.offset;
        let mut after = Bytes::new();
        let mut parts = 0;
        let mut is_last = false;
        while !is_last {
            let part = source
                .view()
                .unwrap()
                .copy(&slots, &after, SOURCE, source.config.part_bytes)
                .unwrap();
            let at = source.applied().version.offset;
            let begins = after.is_empty();
            is_last = part.is_last && !begins;
            let moved =
                if begins { SlotChange::Begin { at } } else { SlotChange::Part { at, is_last } };
            import(&mut target, change(0, 512, moved, part.rows));

            after = part.last;
            parts += 1;
            (parts * 100..parts * 100 + 5).for_each(|number| write(&mut source, number));
            if parts % 2 == 0 {
                checkpoint(&mut target);
            }
        }

        assert!(parts > 2, "{parts} parts");
        let skipped = usize::try_from(first.0).unwrap();
        let upto = source.applied().version.offset;
        let rows = copied_entries(&log[skipped..], &slots, SOURCE);
        import(&mut target, change(0, 512, SlotChange::Copy { upto }, rows));
        checkpoint(&mut target);

        drop(target);
        let target = open(&to, kind).await;
        for number in 0..60 {
            let key = key(number);
            let expected = source.get(key.as_bytes()).unwrap();
            let expected = expected.filter(|_| slot_of(key.as_bytes()).number() < 512);
            let expected = expected.map(|found| StoredValue { shard: Some(SOURCE), ..found });
            assert_eq!(target.get(key.as_bytes()).unwrap(), expected, "{kind}: {key}");
        }
        let is_moved = slot_of(b"old").number() < 512;
        assert_eq!(target.get(b"old").unwrap().is_none(), is_moved);
    }
}

#[tokio::test]
async fn dropped_slots_have_no_rows_before_and_after_the_checkpoint() {
    for kind in kinds() {
        let dir = dir(kind);
        let mut store = open(&dir, kind).await;
        let keys: Vec<String> = (0..40).map(key).collect();
        let writes = (1..).zip(&keys).map(|(offset, key)| match offset % 5 {
            0 => delete(1, offset, key),
            _ => set(1, offset, key, "1"),
        });
        apply(&mut store, writes.collect(), 0);
        checkpoint(&mut store);

        let freeze = change(100, 1024, SlotChange::Freeze, Bytes::new());
        import(&mut store, freeze);
        let flush = store.begin_checkpoint(versions(41)).unwrap();
        import(&mut store, change(100, 1024, SlotChange::Drop, Bytes::new()));

        let stays = |key: &String| slot_of(key.as_bytes()).number() < 100;
        let check = |store: &Store, when: &str| {
            for key in &keys {
                let found = store.get(key.as_bytes()).unwrap();
                assert_eq!(found.is_some(), stays(key), "{kind}: {key} {when}");
            }
            digest_of(store)
        };

        let digest = check(&store, "while a checkpoint runs");
        store.end_checkpoint(flush.run().unwrap());
        assert_eq!(check(&store, "in memory"), digest);
        checkpoint(&mut store);
        assert_eq!(check(&store, "in the engine"), digest);

        let deleted = (1..).zip(&keys).filter(|(offset, key)| offset % 5 == 0 && stays(key));
        assert_eq!(store.durable().tombstones, deleted.count() as u64);

        let slots = store.durable().slots.clone();
        drop(store);
        let store = open(&dir, kind).await;
        assert_eq!(check(&store, "after a restart"), digest);
        assert_eq!(store.durable().slots, slots);
        assert!(!slots.is_empty());
    }
}

/// Regression test: the rows of moved slots were removed in one batch, and the log waited for the
/// disk for seconds.
#[tokio::test]
async fn dropped_rows_are_removed_in_parts_and_never_return() {
    for kind in kinds() {
        let dir = dir(kind);
        let mut store = open(&dir, kind).await;
        let large = "x".repeat(100_000);
        apply(
            &mut store,
            (1..=100).map(|number| set(1, number, &key(number), &large)).collect(),
            0,
        );
        checkpoint(&mut store);

        import(&mut store, change(0, 1024, SlotChange::Drop, Bytes::new()));
        let last = (1..=100).map(key).max_by_key(|key| slot_of(key.as_bytes())).unwrap();

        let mut checkpoints = 0;
        while store.wants_checkpoint() {
            checkpoint(&mut store);
            checkpoints += 1;
            drop(store);
            store = open(&dir, kind).await;
            if checkpoints == 1 {
                // The slot returns while its old rows are still in the engine.
                assert!(!store.durable().stale.is_empty());
                apply(&mut store, vec![set(1, 102, &last, "new")], 0);
            }

            let left = (1..=100).filter_map(|number| found(&store, &key(number)));
            assert_eq!(left.collect::<Vec<_>>(), [(1, 102, value_of("new"))], "{kind}");
            assert_eq!(scans::all(&store, "", 7).len(), 1);
        }

        assert!(checkpoints > 2, "{checkpoints}");
        assert_eq!(store.engine().scan(rows::ROWS..rows::ROWS_END, usize::MAX).unwrap().len(), 1);
    }
}

/// Regression: the high offsets of moved tombstones made the target forget its newest deletes.
#[tokio::test]
async fn moved_tombstones_are_forgotten_before_those_of_the_target() {
    let dir = dir(EngineKind::MEMORY);
    let mut target = open(&dir, EngineKind::MEMORY).await;
    target.config.tombstones_max = 4;
    apply(&mut target, vec![delete(1, 1, "a")], 0); // In slot 579.
    checkpoint(&mut target);

    let deletes: Vec<Entry> = (1000..1040).map(|offset| delete(1, offset, &key(offset))).collect();
    let rows = copied_entries(&deletes, &[SlotRange::new(0, 512).unwrap()], SOURCE);
    import(&mut target, change(0, 512, SlotChange::Begin { at: Offset(1040) }, rows));
    checkpoint(&mut target);

    assert!(target.get(b"a").unwrap().is_some());
    let moved =
        (1000..1040).filter(|number| target.get(key(*number).as_bytes()).unwrap().is_some());
    assert_eq!(moved.count(), 3);
}
