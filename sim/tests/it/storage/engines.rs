//! Engines on the simulated disk.
//!
//! Goal: after any disk fault, a reopened engine contains exactly the result of the last write that
//! returned `Ok`, or that and the whole write in progress. Data that it contained after one crash
//! survives the next one.
//! Method: random batches; a disk fault at a random step, including between two steps of one write;
//! a restart; many repetitions.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv::engine::{Change, Engine, EngineConfig, EngineError, EngineKind, open, remove};
use kv::fs::FileSystem;
use kv_conformance::engine::contents;
use kv_conformance::fs::{HookedFileSystem, Step};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use sim::disk::{DirtyPages, SimDisk};

use super::disk;

const ON_THIS_DISK: [EngineKind; 2] = [EngineKind::MEMORY, EngineKind::REDB];
const NAME: &str = "data";

type Map = BTreeMap<Bytes, Bytes>;

#[test]
fn engines_keep_the_contract_on_the_simulated_disk() {
    for kind in ON_THIS_DISK {
        kv_conformance::engine::check_on(kind, &disk(1).mount());
    }
}

/// One engine on one disk, with its expected content.
struct Fixture {
    kind: EngineKind,
    disk: SimDisk,
    rng: StdRng,
    /// Content that was acknowledged, or found after a crash.
    map: Map,
    /// Content that is allowed instead.
    other: Option<Map>,
}

impl Fixture {
    fn new(kind: EngineKind, seed: u64) -> Self {
        Self {
            kind,
            disk: disk(seed),
            rng: StdRng::seed_from_u64(seed),
            map: Map::new(),
            other: None,
        }
    }

    fn open(&self, dir: &Arc<dyn FileSystem>) -> Result<Arc<dyn Engine>, EngineError> {
        let config = EngineConfig { cache_bytes: 256 * 1024 };
        open(self.kind, config, dir, NAME)
    }

    /// File system of an incarnation in which the power fails at that step.
    fn doomed(&self, steps: u64) -> Arc<dyn FileSystem> {
        let disk = self.disk.clone();
        let left = AtomicU64::new(steps);
        let hook = Arc::new(move |_: Step| {
            if left.fetch_sub(1, Ordering::Relaxed) == 1 {
                disk.power_loss();
            }
            io::Result::Ok(())
        });
        Arc::new(HookedFileSystem::new(self.disk.mount(), hook))
    }

    fn batch(&mut self) -> Vec<Change> {
        let rng = &mut self.rng;
        let count = rng.random_range(1..40);
        let bytes_max = if rng.random_bool(0.2) { 60_000 } else { 200 };
        let mut change = || Change {
            key: Bytes::copy_from_slice(&rng.random_range(0_u16..100).to_be_bytes()),
            value: rng.random_bool(0.8).then(|| {
                let bytes = rng.random_range(0..bytes_max);
                Bytes::from(vec![rng.random::<u8>(); bytes])
            }),
        };
        (0..count).map(|_| change()).collect()
    }

    /// Writes a number of batches. Returns `false` once one has failed.
    fn write(&mut self, engine: &dyn Engine, batches: usize) -> bool {
        for _ in 0..batches {
            let changes = self.batch();
            let mut next = self.map.clone();
            for Change { key, value } in changes.clone() {
                match value {
                    Some(value) => next.insert(key, value),
                    None => next.remove(&key),
                };
            }

            if engine.write(changes).is_err() {
                let again = engine.write(Vec::new());
                assert_matches!(again, Err(EngineError::Poisoned { .. }));
                self.other = Some(next);
                return false;
            }
            self.map = next;
        }
        true
    }

    /// Checks the engine's content, and expects the same from now on. Returns whether a failed
    /// write took effect.
    fn settle(&mut self, engine: &dyn Engine, context: &str) -> bool {
        let found: Map = contents(engine).into_iter().collect();
        let other = self.other.take();
        let took_effect = found != self.map && Some(&found) == other.as_ref();

        assert!(
            found == self.map || took_effect,
            "{}: {context}: {} pairs were found, where there should be {}",
            self.kind,
            found.len(),
            self.map.len(),
        );
        self.map = found;
        took_effect
    }

    /// Names and bytes of all files.
    fn bytes(&self) -> Vec<(String, Vec<u8>)> {
        let dir = self.disk.mount();
        dir.list("")
            .unwrap()
            .into_iter()
            .map(|name| {
                let file = dir.open(&name).unwrap();
                let mut bytes = vec![0; file.len().unwrap() as usize];
                file.read_at(0, &mut bytes).unwrap();
                (name, bytes)
            })
            .collect()
    }
}

/// Runs incarnations that each end with a power loss at a random step.
fn survive_power_losses(kind: EngineKind, seed: u64, incarnations: usize) -> (Fixture, u64) {
    let mut fixture = Fixture::new(kind, seed);
    let mut took_effect = 0;
    for incarnation in 0..incarnations {
        let steps_max = *[20, 100, 1000].get(incarnation % 3).unwrap();
        let steps = fixture.rng.random_range(1..=steps_max);
        let dir = fixture.doomed(steps);
        if let Ok(engine) = fixture.open(&dir) {
            took_effect += u64::from(
                fixture.settle(engine.as_ref(), &format!("seed {seed}, incarnation {incarnation}")),
            );
            fixture.write(engine.as_ref(), 8);
        }
        if fixture.disk.counters().power_losses as usize == incarnation {
            fixture.disk.power_loss();
        }
    }

    let engine = fixture.open(&fixture.disk.mount()).unwrap();
    fixture.settle(engine.as_ref(), &format!("seed {seed}, the last incarnation"));
    drop(engine);
    (fixture, took_effect)
}

#[test]
#[ignore = "long"]
fn a_power_loss_at_any_step_leaves_every_batch_whole() {
    for kind in ON_THIS_DISK {
        let (mut took_effect, mut pairs, mut lost) = (0, 0, 0);
        for seed in 0..300 {
            let (fixture, count) = survive_power_losses(kind, seed, 12);
            took_effect += count;
            pairs += fixture.map.len();
            lost += fixture.disk.counters().operations_lost;
        }
        assert!(took_effect > 0, "vacuous: no write under way was there after a crash");
        assert!(pairs > 10_000, "vacuous: {pairs} pairs");
        assert!(lost > 100, "vacuous: {lost} operations were lost");
    }
}

#[test]
fn the_same_seed_leaves_the_same_bytes() {
    for kind in ON_THIS_DISK {
        for seed in 0..20 {
            let run = || survive_power_losses(kind, seed, 6).0.bytes();
            let (first, second) = (run(), run());
            assert!(!first.is_empty());
            assert!(first == second, "{kind}: seed {seed}");
        }
    }
}

/// After a failed sync, the process ends. The next one reads from a page cache that may contain
/// data that is not on the disk.
#[test]
fn data_read_after_a_failed_sync_is_durable() {
    for kind in ON_THIS_DISK {
        let (mut took_effect, mut failed) = (0, 0);
        for seed in 0..400 {
            let mut fixture = Fixture::new(kind, seed);
            let engine = fixture.open(&fixture.disk.mount()).unwrap();
            assert!(fixture.write(engine.as_ref(), 3));

            // Any sync of a write may fail, not only the first.
            let disk = fixture.disk.clone();
            let syncs = AtomicU64::new(fixture.rng.random_range(1..=6));
            drop(engine);
            let pages = match seed % 2 {
                0 => DirtyPages::Dropped,
                _ => DirtyPages::Kept,
            };

            let hook = Arc::new(move |step: Step| {
                let is_sync = step == Step::Sync;
                if is_sync && syncs.fetch_sub(1, Ordering::Relaxed) == 1 {
                    disk.fail_next_sync(pages);
                }
                Ok(())
            });
            let dir: Arc<dyn FileSystem> =
                Arc::new(HookedFileSystem::new(fixture.disk.mount(), hook));
            if let Ok(engine) = fixture.open(&dir) {
                failed += u64::from(!fixture.write(engine.as_ref(), 10));
            }

            fixture.disk.kill();
            let engine = fixture.open(&fixture.disk.mount()).unwrap();
            took_effect +=
                u64::from(fixture.settle(engine.as_ref(), &format!("seed {seed}, after the kill")));

            fixture.disk.power_loss();
            drop(engine);
            let engine = fixture.open(&fixture.disk.mount()).unwrap();
            fixture.settle(engine.as_ref(), &format!("seed {seed}, after the power loss"));
        }
        assert!(failed > 200, "vacuous: {failed} syncs failed");
        assert!(took_effect > 0, "vacuous: no write whose sync failed is there");
    }
}

#[test]
fn a_full_disk_loses_nothing_that_was_acknowledged() {
    for kind in ON_THIS_DISK {
        let mut failed = 0;
        for seed in 0..150 {
            let mut fixture = Fixture::new(kind, seed);
            let engine = fixture.open(&fixture.disk.mount()).unwrap();
            assert!(fixture.write(engine.as_ref(), 3));

            fixture.disk.set_free_space(fixture.rng.random_range(0..300_000));
            failed += u64::from(!fixture.write(engine.as_ref(), 30));
            match seed % 2 {
                0 => fixture.disk.kill(),
                _ => fixture.disk.power_loss(),
            }

            drop(engine);
            fixture.disk.clear_space_limit();
            let engine = fixture.open(&fixture.disk.mount()).unwrap();
            fixture.settle(engine.as_ref(), &format!("seed {seed}"));
            assert!(fixture.write(engine.as_ref(), 3), "there is space again");
            fixture.settle(engine.as_ref(), &format!("seed {seed}, with space"));
        }
        assert!(failed > 100, "vacuous: {failed} disks were full");
    }
}

#[test]
fn flipped_bit_is_detected_or_harmless() {
    for kind in ON_THIS_DISK {
        let (mut found, mut harmless) = (0, 0);
        for seed in 0..600 {
            let mut fixture = Fixture::new(kind, seed);
            let engine = fixture.open(&fixture.disk.mount()).unwrap();
            assert!(fixture.write(engine.as_ref(), 4));
            drop(engine);

            let flip = fixture.disk.flip_bit(NAME).unwrap();
            let opened = fixture.open(&fixture.disk.mount());
            let pairs = opened.and_then(|engine| engine.scan(b""..b"\xFF\xFF", usize::MAX));
            match pairs {
                Ok(pairs) => {
                    let pairs: Map = pairs.into_iter().collect();
                    assert!(pairs == fixture.map, "{kind}: seed {seed}: {flip:?}");
                    harmless += 1;
                }
                Err(error) => {
                    let said = error.to_string();
                    assert!(said.contains("data."), "{kind}: it names the file: {said}");
                    found += 1;
                }
            }
        }
        println!("{kind}: {found} found, {harmless} harmless");
        assert!(found > 100, "vacuous: {found} found");
    }
}

#[test]
fn a_removed_engine_does_not_come_back() {
    for kind in ON_THIS_DISK {
        for seed in 0..50 {
            let mut fixture = Fixture::new(kind, seed);
            let dir = fixture.disk.mount();
            let engine = fixture.open(&dir).unwrap();
            assert!(fixture.write(engine.as_ref(), 3));
            drop(engine);

            remove(kind, dir.as_ref(), NAME).unwrap();
            fixture.disk.power_loss();
            let engine = fixture.open(&fixture.disk.mount()).unwrap();
            assert_eq!(contents(engine.as_ref()), []);
        }
    }
}
