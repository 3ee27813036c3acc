//! Notices that the machine is too busy for a run in real time.
//!
//! The test bed's threads carry the requests of the clients, and with `local` every packet. While
//! they wait for a processor, the system suffers a delay that no scenario has asked for. Linux
//! counts that wait for each thread in `schedstat` (`Documentation/scheduler/sched-stats.rst`).

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use procfs_core::FromRead as _;
use procfs_core::process::Schedstat;
use tokio::time::{Instant, sleep};

/// The time over which waits are added up. It is about the shortest outage that a check reports.
const WINDOW: Duration = Duration::from_secs(5);
/// The share of a window for which a thread may wait. A few other jobs cause far less, since the
/// threads mostly sleep.
const TOLERATED: f64 = 0.4;

/// Completes as soon as the machine has been overloaded, with a sentence that says so. It never
/// does on a system that does not count the waits.
pub(super) async fn wait() -> String {
    loop {
        let (began, before) = (Instant::now(), waits_of_threads());
        sleep(WINDOW).await;

        let growth = |(thread, wait): (PathBuf, Duration)| {
            wait.saturating_sub(before.get(&thread).copied().unwrap_or_default())
        };
        let longest = waits_of_threads().into_iter().map(growth).max().unwrap_or_default();

        let window = began.elapsed();
        if longest > window.mul_f64(TOLERATED) {
            return format!(
                "the machine was overloaded: within {:.0} s, Splitbrain waited {:.1} s for a \
                 processor",
                window.as_secs_f64(),
                longest.as_secs_f64()
            );
        }
    }
}

/// For each thread of this process, the time for which it has been ready to run without running.
fn waits_of_threads() -> BTreeMap<PathBuf, Duration> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let wait_of = |thread: PathBuf| {
        // The thread may have ended in the meantime.
        let counts = Schedstat::from_file(thread.join("schedstat")).ok()?;
        Some((thread, Duration::from_nanos(counts.run_delay)))
    };
    threads.filter_map(|thread| wait_of(thread.path())).collect()
}
