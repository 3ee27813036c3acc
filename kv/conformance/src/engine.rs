//! The conformance suite of [`Engine`]: one function holds any kind of engine to the whole
//! contract. `docs/store/plug-in.md` shows its use.
//!
//! | file | what the engine must survive |
//! |---|---|
//! | `map.rs` | batches, scans and reopening, and readers during a write |
//! | `process.rs` | a kill at any moment, and a disk that is full |
//! | `damage.rs` | damage to its files, while it is closed and while it is open |
//! | `disk.rs` | a power loss after each operation on the disk, and a failure of each |
//!
//! The last needs an engine that uses the node's file system. One that does its own I/O gets its
//! power losses from the test bed.

mod damage;
mod disk;
mod map;
mod process;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv::engine::{self, Change, Engine, EngineConfig, EngineError, EngineKind, Pair};
use kv::fs::FileSystem;
use kv::fs::os::OsFileSystem;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

pub use map::check_on;

/// Name of the engine in its directory.
const NAME: &str = "conformance";
/// Greater than every key.
const END: &[u8] = &[0xFF; 40];

/// Number of different keys in the batches of [`batch`].
const KEYS: u16 = 400;

type Content = BTreeMap<Bytes, Bytes>;

/// Checks an engine in temporary directories. Call it from a `#[test]`, which it also runs in child
/// processes: those it can kill.
///
/// # Panics
/// If the engine breaks the contract of [`Engine`].
pub fn check(kind: EngineKind) {
    if let Some(task) = process::Task::of_this_process() {
        match task.damage {
            _ if task.engine != kind.name() => return,
            Some(number) => damage::suffer(kind, &task.dir, number),
            None => process::write_and_report(kind, &task.dir),
        }
        std::process::exit(0);
    }

    check_on(kind, &in_dir(temporary_dir().path()));
    if !kind.needs_real_dir() {
        disk::check_power_losses(kind);
        disk::check_failures(kind);
    }
    process::check_kills(kind);
    process::check_full_disk(kind);
    damage::check(kind);
}

/// All pairs of an engine.
///
/// # Panics
/// If the engine fails.
pub fn contents(engine: &dyn Engine) -> Vec<Pair> {
    engine.scan(b""..END, usize::MAX).expect("it can be scanned")
}

fn temporary_dir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory can be created")
}

fn in_dir(dir: &Path) -> Arc<dyn FileSystem> {
    Arc::new(OsFileSystem::open(dir).expect("the directory can be opened"))
}

/// Opens the engine with so small a cache that most reads reach the disk.
fn open(kind: EngineKind, dir: &Arc<dyn FileSystem>) -> Result<Arc<dyn Engine>, EngineError> {
    engine::open(kind, EngineConfig { cache_bytes: 64 * 1024 }, dir, NAME)
}

/// The batch with this number. It adds, replaces and removes pairs, a few of them large.
fn batch(number: u64) -> Vec<Change> {
    let mut rng = StdRng::seed_from_u64(number);
    let large_count = if number % 8 == 4 { 16 } else { 1 };
    let change = |index| {
        let key = Bytes::copy_from_slice(&rng.random_range(0..KEYS).to_be_bytes());
        let bytes = if index < large_count { 40_000 } else { rng.random_range(0..600) };
        let value = Bytes::from(rng.random::<[u8; 8]>().repeat(bytes / 8));
        Change { key, value: rng.random_bool(0.85).then_some(value) }
    };
    (0..100).map(change).collect()
}

/// The number of batches after which an engine has this content, among `numbers`.
fn batches_in(content: &[Pair], numbers: std::ops::RangeInclusive<u64>) -> Option<u64> {
    let mut expected = Content::new();
    for count in 0..=*numbers.end() {
        let is_equal = content.iter().map(|(key, value)| (key, value)).eq(&expected);
        if is_equal && numbers.contains(&count) {
            return Some(count);
        }
        apply(&mut expected, batch(count));
    }
    None
}

fn apply(content: &mut Content, changes: Vec<Change>) {
    for Change { key, value } in changes {
        match value {
            Some(value) => content.insert(key, value),
            None => content.remove(&key),
        };
    }
}

/// Writes one batch after the other, and frees space in between. It reports the number of batches
/// that are acknowledged, after each.
fn write_batches(
    engine: &dyn Engine,
    count: u64,
    mut acknowledge: impl FnMut(u64),
) -> Result<(), EngineError> {
    for number in 0..count {
        engine.write(batch(number))?;
        acknowledge(number + 1);
        if number % 4 == 2 {
            engine.reclaim(u64::MAX)?;
        }
    }
    Ok(())
}

/// Checks that an engine opens after `event`, has the acknowledged batches and perhaps the next
/// one, and takes a further one. Returns the number of batches that it had.
fn check_recovery(
    kind: EngineKind,
    dir: &Arc<dyn FileSystem>,
    acknowledged: u64,
    event: &str,
) -> u64 {
    let engine = open(kind, dir).unwrap_or_else(|error| panic!("after {event}: {error}"));
    let found = batches_in(&contents(engine.as_ref()), acknowledged..=acknowledged + 1);
    let Some(found) = found else {
        panic!("after {event}, {kind} lacks some of {acknowledged} batches, or has a part of one");
    };

    engine.write(batch(found)).unwrap_or_else(|error| panic!("after {event}: {error}"));
    let next = batches_in(&contents(engine.as_ref()), found + 1..=found + 1);
    assert!(next.is_some(), "after {event}, {kind} does not apply the next batch correctly");
    found
}
