//! Goal: the size of a node's files and the number of entries that it replays at start are bounded.
//! They depend on the live data and on the time since the last checkpoint, not on the whole
//! history.
//! Method: 100,000 keys are overwritten at random, through a log and a store as the driver uses
//! them, with concurrent checkpoints. After each checkpoint, the test measures the disk blocks of
//! all files, because redb doubles the length of its file and leaves holes in it. The example
//! `bounded` does this with 10 million overwrites.

use kv::engine::EngineKind;

mod load;

use load::{Plan, overwrite};

/// Maximum disk usage, as a multiple of the live data (the bytes of the keys and values). sled
/// exceeds 4: it frees a segment only when at most half of it is alive. With values of this size it
/// levelled off at 4.8 times the live data.
fn times_max(kind: EngineKind) -> u64 {
    if kind == EngineKind::SLED { 6 } else { 4 }
}

const PLAN: Plan = Plan {
    keys: 100_000,
    value_bytes: 400,
    overwrites: 60_000,
    reads: 1000,
    checkpoint_bytes: 4 * 1024 * 1024,
    segment_bytes: 1024 * 1024,
};

async fn stays_bounded(kind: EngineKind) {
    let measured = overwrite(kind, PLAN).await;
    let live = PLAN.live_bytes();
    eprintln!("{kind}: {live} bytes are live, {measured:?}");
    assert!(measured.checkpoints > 3, "vacuous: {measured:?}");
    assert!(measured.disk_bytes_max < times_max(kind) * live, "{measured:?}");
    assert!(measured.since_checkpoint > 0, "vacuous: {measured:?}");
    assert_eq!(measured.replayed, measured.since_checkpoint);
    // Two checkpoints, since one may be in progress. Three files, since some are not full or not
    // removed yet.
    let log_max = 2 * PLAN.checkpoint_bytes + 3 * PLAN.segment_bytes;
    assert!(measured.recovered_bytes < log_max, "{measured:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_use_stays_bounded_with_memory() {
    stays_bounded(EngineKind::MEMORY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_use_stays_bounded_with_redb() {
    stays_bounded(EngineKind::REDB).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_use_stays_bounded_with_sled() {
    stays_bounded(EngineKind::SLED).await;
}

#[cfg(feature = "rocksdb")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn disk_use_stays_bounded_with_rocksdb() {
    stays_bounded(EngineKind::ROCKSDB).await;
}
