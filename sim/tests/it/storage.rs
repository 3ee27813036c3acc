//! Storage of a node on the simulated disk: faults of the disk, and how the log handles them.
//!
//! These tests need neither a runtime nor a clock. They poll the futures manually, so a crash can
//! happen between any two steps, and a seed gives the same run everywhere. They read and write so
//! much that only the optimized build has them.

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use sim::disk::SimDisk;

mod data_dir;
mod disk;
mod engines;
mod log;
mod log_faults;
mod records;

/// Creates a disk whose syncs yield once and take no time.
fn disk(seed: u64) -> SimDisk {
    SimDisk::new("disk", StdRng::seed_from_u64(seed), Duration::ZERO..=Duration::ZERO)
}

/// Polls a future at most `steps` times. Drops it and returns `None` if it is not ready by then.
fn poll_at_most<F: Future>(steps: usize, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    for _ in 0..steps {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return Some(output);
        }
    }
    None
}

/// Polls a future until it is ready.
fn finish<F: Future>(future: F) -> F::Output {
    poll_at_most(1_000_000, future).expect("nothing here waits for long")
}
