//! Tests of the pages of scans.

use kv_core::{Slot, slot_of};

use super::*;
use crate::scan::Scan;
use crate::store::scan::Place;

/// The keys and values of all pages.
pub(super) fn all(store: &Store, prefix: impl AsRef<[u8]>, limit: u32) -> Vec<(Bytes, Bytes)> {
    let prefix = Bytes::copy_from_slice(prefix.as_ref());
    let mut scan = Scan { prefix, limit, ..Scan::default() };
    let mut found = Vec::new();
    loop {
        let page = store.view().unwrap().scan(&scan, |_| true).unwrap();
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

    let page = store.view().unwrap().scan(&Scan::default(), |slot| slot.number() != 9).unwrap();
    assert_eq!(page.next, Slot::new(9).map(|slot| Place { slot, after: Bytes::new() }));
}
