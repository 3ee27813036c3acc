//! Notices that the machine is too busy for a run in real time.
//!
//! The test bed's threads carry the requests of the clients, and with `local` every packet. While
//! they wait for a processor, the system suffers a delay that no scenario has asked for. Linux
//! counts that wait for each thread in `schedstat` (`Documentation/scheduler/sched-stats.rst`).

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use procfs_core::FromRead as _;
use procfs_core::process::Schedstat;
use tokio::time::{Instant, sleep};

/// The time over which waits are added up. It is about the shortest outage that a check reports.
const WINDOW: Duration = Duration::from_secs(5);
/// The time from one reading to the next, by which the window slides.
const INTERVAL: Duration = Duration::from_secs(1);
/// The share of a window for which a thread may wait. A few other jobs cause far less, since the
/// threads mostly sleep.
const TOLERATED: f64 = 0.4;

/// Follows the waits of this process during a run. It finds no overload on a system that does not
/// count them.
#[derive(Default)]
pub(super) struct Monitor {
    /// The readings of the current window, oldest first.
    readings: VecDeque<Reading>,
    /// A sentence about the first window in which a thread has waited too long.
    overload: Option<String>,
}

impl Monitor {
    /// Takes readings until the future is dropped.
    pub(super) async fn watch(&mut self) {
        loop {
            self.add(Reading::now());
            sleep(INTERVAL).await;
        }
    }

    /// Takes a last reading, for which the threads of the run must still exist. Returns a sentence
    /// if the machine has been overloaded at any time.
    pub(super) fn finish(mut self) -> Option<String> {
        self.add(Reading::now());
        self.overload
    }

    fn add(&mut self, reading: Reading) {
        while self.readings.get(1).is_some_and(|second| reading.time - second.time >= WINDOW) {
            self.readings.pop_front();
        }

        if let Some(first) = self.readings.front() {
            // The first moments of a run count as a whole window, or any brief wait would do.
            let window = WINDOW.max(reading.time - first.time);
            let longest = reading.longest_wait_since(first);
            if longest > window.mul_f64(TOLERATED) {
                self.overload.get_or_insert(format!(
                    "the machine was overloaded: within {:.0} s, Splitbrain waited {:.1} s for a \
                     processor",
                    window.as_secs_f64(),
                    longest.as_secs_f64()
                ));
            }
        }

        self.readings.push_back(reading);
    }
}

/// The counters of this process at one moment.
struct Reading {
    time: Instant,
    /// For each thread, the time for which it has been ready to run without running.
    waits: BTreeMap<PathBuf, Duration>,
}

impl Reading {
    fn now() -> Self {
        let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        let wait_of = |thread: PathBuf| {
            // The thread may have ended in the meantime.
            let counts = Schedstat::from_file(thread.join("schedstat")).ok()?;
            Some((thread, Duration::from_nanos(counts.run_delay)))
        };
        let waits = threads.filter_map(|thread| wait_of(thread.path())).collect();
        Self { time: Instant::now(), waits }
    }

    fn longest_wait_since(&self, earlier: &Self) -> Duration {
        let growth = |(thread, wait): (&PathBuf, &Duration)| {
            wait.saturating_sub(earlier.waits.get(thread).copied().unwrap_or_default())
        };
        self.waits.iter().map(growth).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a run is overloaded in whose seconds a thread waits for these milliseconds.
    fn is_overloaded(waits: &[u64]) -> bool {
        let mut monitor = Monitor::default();
        let mut time = Instant::now();
        // What the thread has waited before the run does not count.
        let mut total = Duration::from_secs(100);
        for &wait in [0].iter().chain(waits) {
            time += INTERVAL;
            total += Duration::from_millis(wait);
            monitor.add(Reading { time, waits: [("thread".into(), total)].into() });
        }
        monitor.overload.is_some()
    }

    #[test]
    fn long_wait_counts_at_any_point_of_a_run() {
        for before in 0..12 {
            for after in 0..12 {
                let waits = [vec![0; before], vec![800; 3], vec![0; after]].concat();
                assert!(is_overloaded(&waits), "{waits:?}");
            }
        }
    }

    #[test]
    fn brief_waits_are_no_overload() {
        assert!(!is_overloaded(&[900]));
        assert!(!is_overloaded(&[300; 60]));
    }
}
