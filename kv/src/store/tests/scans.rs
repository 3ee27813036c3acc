//! Tests of the pages of scans.

use kv_core::{Etag, Slot, SlotRange, slot_of};

use super::*;
use crate::scan::{Join, Page, Row, Run, Scan};
use crate::store::scan::Place;

/// The keys and values of all pages.
pub(super) fn all(store: &Store, prefix: impl AsRef<[u8]>, limit: u32) -> Vec<(Bytes, Bytes)> {
    let prefix = Bytes::copy_from_slice(prefix.as_ref());
    let mut scan = Scan { prefix, limit, ..Scan::default() };
    let mut found = Vec::new();
    loop {
        let page = store.view().unwrap().scan(&scan, &SlotRange::with(|_| true)).unwrap();
        let bytes: usize = page.rows.iter().map(|row| row.value.len()).sum();
        assert!(page.rows.len() <= limit as usize && bytes < 400_000, "a page is bounded");
        found.extend(page.rows.into_iter().map(|row| (row.key, row.value)));

        let Some(next) = page.next else { return found };
        scan.cursor = Some(scan.cursor_at(0, next.slot, next.after));
    }
}

#[tokio::test]
async fn pages_have_each_key_once_wherever_it_is_kept() {
    for kind in kinds() {
        let dir = dir(kind);
        let mut store = open(&dir, kind).await;

        // Many keys share a slot, and some prefixes end with the greatest byte.
        let key = |number: u64| {
            Bytes::from(
                [(number % 3 * 127 + 1) as u8, 255, number as u8, (number >> 8) as u8].to_vec(),
            )
        };
        let keys: Vec<Bytes> =
            (0..65_536).map(key).filter(|key| slot_of(key).number() % 256 == 255).collect();

        let mut expected = BTreeMap::new();
        let mut running = None;
        for offset in 1..=600 {
            let key = keys[(offset * offset + offset / 7) as usize % keys.len()].clone();
            let place = (slot_of(&key), key.clone());
            let value = Bytes::from(vec![offset as u8; 9000]);
            let operation = if offset % 4 == 0 {
                expected.remove(&place);
                Operation::Delete { key }
            } else {
                expected.insert(place, value.clone());
                Operation::Set { key, value }
            };
            apply(&mut store, vec![entry(1, offset, operation)], 0);

            match offset {
                250 => checkpoint(&mut store),
                450 => running = store.begin_checkpoint(versions(offset)),
                _ => {}
            }
        }

        assert!(running.is_some() && expected.len() > 50);
        for (prefix, limit) in
            [(&[][..], 1000), (&[], 1), (&[255], 3), (&[255, 255], 50), (&[7], 9)]
        {
            let rows: Vec<_> = expected
                .iter()
                .map(|((_, key), value)| (key.clone(), value.clone()))
                .filter(|(key, _)| key.starts_with(prefix))
                .collect();
            assert!(all(&store, prefix, limit) == rows, "{kind}: {prefix:?}, {limit}");
        }
    }
}

#[tokio::test]
async fn a_page_ends_before_a_slot_that_is_not_served() {
    let dir = dir(EngineKind::MEMORY);
    let store = open(&dir, EngineKind::MEMORY).await;

    let served = SlotRange::with(|slot| slot.number() != 9);
    let page = store.view().unwrap().scan(&Scan::default(), &served).unwrap();
    assert_eq!(page.next, Slot::new(9).map(|slot| Place { slot, after: Bytes::new() }));
}

/// A poll remembers where the engine has no value. That must not hide a later one, in any layer.
#[tokio::test]
async fn polls_of_a_queue_follow_it_through_checkpoints() {
    let dir = dir(EngineKind::MEMORY);
    let mut store = open(&dir, EngineKind::MEMORY).await;

    let mut expected = BTreeMap::new();
    let mut running: Option<Flush> = None;
    for offset in 1..=400_u64 {
        let key = Bytes::from(format!("job/{}", offset * offset % 23));
        let place = (slot_of(&key), key.clone());
        let operation = if offset % 5 < 3 {
            expected.remove(&place);
            Operation::Delete { key }
        } else {
            let value = Bytes::from(offset.to_string());
            expected.insert(place, value.clone());
            Operation::Set { key, value }
        };
        apply(&mut store, vec![entry(1, offset, operation)], 0);

        let rows =
            Vec::from_iter(expected.iter().map(|((_, key), value)| (key.clone(), value.clone())));
        if offset % 7 == 0 {
            match running.take() {
                None => running = store.begin_checkpoint(versions(offset)),
                Some(flush) => {
                    let position = flush.run().unwrap();
                    assert_eq!(all(&store, "job/", 1000), rows, "the engine has changed");
                    store.end_checkpoint(position);
                }
            }
        }
        for limit in [1, 1000] {
            assert_eq!(all(&store, "job/", limit), rows, "at {offset}");
        }
    }
}

#[tokio::test]
async fn a_poll_after_a_delete_hides_nothing_from_an_earlier_view() {
    let dir = dir(EngineKind::MEMORY);
    let mut store = open(&dir, EngineKind::MEMORY).await;
    let key = Bytes::from("job");
    apply(
        &mut store,
        vec![entry(1, 1, Operation::Set { key: key.clone(), value: key.clone() })],
        0,
    );
    let position = store.begin_checkpoint(versions(1)).unwrap().run().unwrap();
    store.end_checkpoint(position);

    let earlier = store.view().unwrap();
    apply(&mut store, vec![entry(1, 2, Operation::Delete { key: key.clone() })], 0);
    assert_eq!(all(&store, "", 10), []);
    assert!(store.barren.under(b"", kv_core::Offset(2)).contains(slot_of(&key)));

    let page = earlier.scan(&Scan::default(), &SlotRange::with(|_| true)).unwrap();
    assert_eq!(page.rows.len(), 1);
}

#[tokio::test]
async fn a_scan_of_scattered_slots_takes_a_request_for_each_shard() {
    let dir = dir(EngineKind::MEMORY);
    let mut store = open(&dir, EngineKind::MEMORY).await;
    for offset in 1..=300 {
        let operation = Operation::Set { key: format!("k{offset}").into(), value: Bytes::new() };
        apply(&mut store, vec![entry(1, offset, operation)], 0);
    }

    // Three shards own every third pair of slots.
    let shard = |slot: Slot| slot.number() / 2 % 3;
    let request = |scan: &Scan| {
        let served = SlotRange::with(|slot| shard(slot) == shard(scan.slot()));
        let page = store.view().unwrap().scan(scan, &served).unwrap();
        let row = |row: LiveRow| Row {
            key: row.key,
            value: None,
            etag: Etag { cluster: 0, version: row.version },
        };
        let run =
            |(slots, rows): (_, Vec<_>)| Run { slots, rows: rows.into_iter().map(row).collect() };
        Page {
            rows: page.rows.into_iter().map(row).collect(),
            cursor: page.next.map(|next| scan.cursor_at(0, next.slot, next.after)),
            ahead: page.ahead.into_iter().map(run).collect(),
        }
    };

    let expected = Vec::from_iter(all(&store, "", 1000).into_iter().map(|(key, _)| key));
    for limit in [1000, 299, 7, 1] {
        let mut scan = Scan { limit, ..Scan::default() };
        let (mut keys, mut requests) = (Vec::new(), 0);
        loop {
            let mut join = Join::new(scan.clone());
            while let Some(next) = join.request() {
                join.add(request(next));
                requests += 1;
            }

            let page = join.finish();
            assert!(page.rows.len() <= limit as usize);
            keys.extend(page.rows.into_iter().map(|row| row.key));
            scan.cursor = page.cursor;
            if scan.cursor.is_none() {
                break;
            }
        }
        assert_eq!(keys, expected, "limit {limit}");
        assert!(limit < 1000 || requests == 3, "{requests} requests");
    }
}
