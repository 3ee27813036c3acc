//! Random sequences of file calls, as arguments of `tests/programs/file_calls.c`.

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha12Rng;

const PAGE: u64 = 4096;

/// The number of pages that a call with an offset can reach.
const PAGES_MAX: u64 = 7;

/// The durable files with which each sequence begins.
const SETUP: [&str; 6] = [
    "mkdir d",
    "create a - 0 12288",
    "create b - 0 4096",
    "create d/a - 0 8192",
    "create idle",
    "syncfs idle",
];

/// Repeated entries are drawn more often.
const PATHS: [&str; 9] = ["a", "a", "a", "a", "b", "b", "c", "d/a", "e/a"];

#[rustfmt::skip]
const CALLS: [&str; 32] = [
    "write", "write", "write", "append", "append", "append", "rewrite", "store",
    "truncate", "allocate", "punch",
    "create", "create", "rename", "rename", "exchange", "chmod", "link", "remove", "directory",
    "fsync", "fsync", "fdatasync", "fdatasync", "sync-directory", "write-synchronously",
    "store-msync", "write-direct", "send", "send", "start", "wait",
];

/// One sequence in so many waits for the journal, which takes seconds of real time.
const SLEEPS_EVERY: u64 = 50;

/// Draws the calls of a seed.
pub(super) fn draw(seed: u64) -> Vec<String> {
    let mut rng = ChaCha12Rng::seed_from_u64(seed);
    let unit = if rng.random() { PAGE } else { PAGE / 4 };
    // The model does not tell these apart within one file.
    let synchronous_write = if rng.random() { "write-sync" } else { "write-dsync" };

    let mut calls = Vec::from(SETUP.map(String::from));
    for _ in 0..rng.random_range(2..=20) {
        calls.extend(step(unit, synchronous_write, &mut rng));
    }
    if seed.is_multiple_of(SLEEPS_EVERY) {
        calls.push("sleep".into());
    }

    // A loop device has no cache to lose. This flushes that of the model, and commits nothing.
    calls.push("fdatasync idle".into());
    calls
}

/// All variants of a sequence in which the kernel writes one page back after one call.
pub(super) fn with_write_back(calls: &[String]) -> Vec<Vec<String>> {
    let mut variants = Vec::new();
    for index in (SETUP.len()..calls.len() - 1).rev() {
        let Some(path) = calls[index].split(' ').nth(1).filter(|path| PATHS.contains(path)) else {
            continue;
        };

        for page in 0..PAGES_MAX {
            let mut variant = calls.to_vec();
            variant.insert(index + 1, format!("write-back {path} - {} {PAGE}", page * PAGE));
            variants.push(variant);
        }
    }
    variants
}

/// Draws a call whose range is made of units, with the calls that make its result certain.
fn step(unit: u64, synchronous_write: &str, rng: &mut ChaCha12Rng) -> Vec<String> {
    let name = *CALLS.choose(rng).unwrap();
    let path = PATHS.choose(rng).unwrap();
    let other = PATHS.choose(rng).unwrap();

    let unit = if matches!(name, "write-direct" | "punch") { PAGE } else { unit };
    let offset = unit * rng.random_range(0..(PAGES_MAX - 2) * PAGE / unit);
    let length = unit * rng.random_range(1..=2 * PAGE / unit);
    let call = |name: &str| format!("{name} {path} - {offset} {length}");

    match name {
        "directory" => vec![["mkdir e", "remove d", "rename d e"].choose(rng).unwrap().to_string()],
        "sync-directory" => vec![format!("{name} {}", [".", "d"].choose(rng).unwrap())],
        "write-synchronously" => vec![call(synchronous_write)],
        "link" | "exchange" => vec![format!("{name} {path} {other}")],

        // These may begin a transfer, which would race with the next commit.
        "rename" => vec![format!("rename {path} {other}"), format!("wait {other}")],
        "rewrite" | "start" => vec![call(name), call("wait")],

        // Versions of Linux differ in whether they write the dirty pages of a hole first.
        "punch" => vec![call("fsync"), call(name)],
        _ => vec![call(name)],
    }
}
