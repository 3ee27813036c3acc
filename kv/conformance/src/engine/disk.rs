//! Power losses and failures, at each operation that an engine performs on its file system.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kv::engine::{EngineError, EngineKind};
use kv::fs::FileSystem;
use kv::fs::memory::MemoryFileSystem;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{check_recovery, open, write_batches};
use crate::fs::{Disk, Hook, HookedFileSystem, Operation, Recorder, Step};

const BATCHES: u64 = 4;

/// Records a run, and replays it with a power loss after each operation.
pub(super) fn check_power_losses(kind: EngineKind) {
    let recorder = Recorder::default();
    let dir: Arc<dyn FileSystem> = Arc::new(recorder.clone());

    // The number of operations at which each batch was acknowledged.
    let mut acknowledged_at = Vec::new();
    let engine = open(kind, &dir).expect("it can be opened");
    write_batches(engine.as_ref(), BATCHES, |_| acknowledged_at.push(recorder.count()))
        .expect("it can be written");
    drop(engine);

    let mut rng = StdRng::seed_from_u64(3);
    let mut disk = Disk::default();
    let operations = recorder.operations();
    for (index, operation) in operations.iter().enumerate() {
        disk.perform(operation);

        // A later write only adds to what may be kept, so a run of writes is tried at its end.
        let is_write = |operation: &Operation| matches!(operation, Operation::Write { .. });
        let count = index + 1;
        let is_within_run = is_write(operation) && operations.get(count).is_some_and(is_write);
        if is_within_run && !acknowledged_at.contains(&count) {
            continue;
        }

        let acknowledged = acknowledged_at.partition_point(|at| *at <= count) as u64;
        for kept_share in [0.0, 0.5, 0.95, 1.0] {
            let left = disk.after_power_loss(|| rng.random_bool(kept_share));
            let dir: Arc<dyn FileSystem> = Arc::new(Recorder::new(left, None));
            check_recovery(kind, &dir, acknowledged, &format!("a power loss at operation {count}"));
        }
    }
}

/// Makes the operation with that number fail, and counts all.
struct Failure {
    at: usize,
    steps: AtomicUsize,
}

impl Hook for Failure {
    fn before(&self, _: Step) -> io::Result<()> {
        // With `WriteZero`, a write stores half of its bytes.
        const KINDS: [ErrorKind; 3] =
            [ErrorKind::StorageFull, ErrorKind::Other, ErrorKind::WriteZero];

        let is_due = self.steps.fetch_add(1, Ordering::Relaxed) == self.at;
        if is_due { Err(KINDS[self.at % KINDS.len()].into()) } else { Ok(()) }
    }
}

/// Lets each operation fail in a run of its own.
pub(super) fn check_failures(kind: EngineKind) {
    for at in 0.. {
        let files: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
        let failure = Arc::new(Failure { at, steps: AtomicUsize::new(0) });
        let failing: Arc<dyn FileSystem> =
            Arc::new(HookedFileSystem::new(files.clone(), failure.clone()));
        let steps = || failure.steps.load(Ordering::Relaxed);

        let mut acknowledged = 0;
        if let Ok(engine) = open(kind, &failing) {
            let Err(error) = write_batches(engine.as_ref(), BATCHES, |count| acknowledged = count)
            else {
                assert!(steps() <= at, "{kind} has ignored the failure of operation {at}");
                return;
            };

            // Any caller may be the one that reports the error.
            let Err(EngineError::Poisoned { first }) = engine.get(b"any") else {
                panic!("{kind} is read after an error");
            };
            assert_eq!(first, error.to_string());

            // The kernel may have dropped the failed pages, so nothing may build on them.
            drop(engine);
            assert_eq!(steps(), at + 1, "{kind} writes after the failure of operation {at}");
        }

        check_recovery(kind, &files, acknowledged, &format!("a failure of operation {at}"));
    }
}
