//! The processor time that a stage may take, in this process and in all that it starts.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use testbed::interrupt;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The processor time that may pass until the next poll, and until the runs have ended.
const RESERVE: Duration = Duration::from_secs(3);

/// A limit on processor time.
pub(crate) struct Allowance {
    /// The processor time at which it ends.
    end: Duration,
    is_used_up: AtomicBool,
}

impl Allowance {
    /// An allowance of this much time from now on.
    pub(crate) fn new(time: Duration) -> Self {
        Self { end: processor_time() + time.saturating_sub(RESERVE), is_used_up: false.into() }
    }

    /// Does some work. If the time runs out, this interrupts all present and future runs.
    pub(crate) fn enforce<T>(&self, work: impl FnOnce() -> T) -> T {
        let (working, ended) = mpsc::channel::<()>();
        let watch = move || {
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if self.left().is_zero() {
                    self.is_used_up.store(true, Ordering::SeqCst);
                    return interrupt::request();
                }
            }
        };

        thread::scope(|scope| {
            let _working = working;
            scope.spawn(watch);
            work()
        })
    }

    /// Whether [`Self::enforce`] has interrupted the runs.
    pub(crate) fn is_used_up(&self) -> bool {
        self.is_used_up.load(Ordering::SeqCst)
    }

    pub(super) fn left(&self) -> Duration {
        self.end.saturating_sub(processor_time())
    }
}

/// The unit of the times in `/proc`, which Linux calls `USER_HZ`.
const TICKS_PER_SECOND: u64 = 100;

/// The processor time of this process and of its descendants, whether or not they have ended.
fn processor_time() -> Duration {
    Duration::from_millis(1000 * ticks("self") / TICKS_PER_SECOND)
}

/// The same for any process, in clock ticks. A process that is gone counts at its parent.
fn ticks(process: &str) -> u64 {
    // The parent comes first, so that a child that ends meanwhile does not count twice.
    let Ok(stat) = Stat::from_file(format!("/proc/{process}/stat")) else { return 0 };
    let mut total = stat.utime + stat.stime + (stat.cutime + stat.cstime).unsigned_abs();

    let threads = fs::read_dir(format!("/proc/{process}/task"));
    for thread in threads.into_iter().flatten().flatten() {
        let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        total += children.split_whitespace().map(ticks).sum::<u64>();
    }
    total
}
