//! Schedule of the clients' operations: one after the other (closed loop), or at given times (open
//! loop).
//!
//! In an open loop, operation `i` is due `i / rate` after the start, whether the cluster keeps up
//! or not. The next free client takes it, and its latency counts from its due time. So a slow reply
//! shows in all operations that had to wait for it (no coordinated omission). Operations that no
//! client has started are counted, too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// Shortest sleep between two checks for due operations: about the minimum of the operating system.
const TICK: Duration = Duration::from_micros(50);

/// Schedule of one run.
#[derive(Debug)]
pub(super) struct Schedule {
    start: Instant,
    end: Instant,
    stopped: AtomicBool,
    arrivals: Option<Arrivals>,
}

/// The operations of an open loop.
#[derive(Debug)]
struct Arrivals {
    /// Operations a second.
    rate: f64,
    /// One permit for each operation that is due and not yet taken by a client.
    due: Semaphore,
    /// Number of operations that have become due.
    released: AtomicU64,
    /// Number of operations that clients have started.
    taken: AtomicU64,
}

impl Schedule {
    /// Starts a run now. With a rate, the loop is open.
    pub(super) fn begin(duration: Duration, rate: Option<f64>) -> Arc<Self> {
        let start = Instant::now();
        let schedule = Arc::new(Self {
            start,
            end: start + duration,
            stopped: AtomicBool::new(false),
            arrivals: rate.map(|rate| Arrivals {
                rate,
                due: Semaphore::new(0),
                released: AtomicU64::new(0),
                taken: AtomicU64::new(0),
            }),
        });

        if schedule.arrivals.is_some() {
            let schedule = Arc::clone(&schedule);
            // The timer of the runtime is precise to a millisecond, which is longer than an
            // operation.
            std::thread::spawn(move || schedule.release());
        }
        schedule
    }

    /// Waits for the next operation. Returns the time from which its latency counts, or `None` once
    /// the run is over.
    pub(super) async fn next(&self) -> Option<Instant> {
        match &self.arrivals {
            None => {
                let now = Instant::now();
                (now < self.end && !self.is_stopped()).then_some(now)
            }
            Some(arrivals) => {
                arrivals.due.acquire().await.ok()?.forget();
                let number = arrivals.taken.fetch_add(1, Ordering::Relaxed);
                Some(self.start + arrivals.time_of(number))
            }
        }
    }

    /// Start of the run.
    pub(super) fn start(&self) -> Instant {
        self.start
    }

    /// Planned end of the run.
    pub(super) fn end(&self) -> Instant {
        self.end
    }

    /// Ends the run early: no client begins another operation.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Number of operations that were due and never started.
    pub(super) fn unsent(&self) -> u64 {
        self.arrivals.as_ref().map_or(0, |arrivals| {
            let released = arrivals.released.load(Ordering::Relaxed);
            released.saturating_sub(arrivals.taken.load(Ordering::Relaxed))
        })
    }

    /// Releases each operation when it is due, until the run is over.
    #[allow(clippy::disallowed_methods, reason = "a thread of its own, and never in the simulator")]
    fn release(&self) {
        let Some(arrivals) = &self.arrivals else {
            return;
        };

        while !self.is_stopped() {
            let now = Instant::now().min(self.end);
            let due = arrivals.count_at(now - self.start);
            let more = due - arrivals.released.swap(due, Ordering::Relaxed);
            arrivals.due.add_permits(usize::try_from(more).unwrap_or(0));
            if now == self.end {
                break;
            }

            // The sleep is limited, so that a stop is noticed even at a low rate.
            let next = self.start + arrivals.time_of(due);
            let wait = next.saturating_duration_since(Instant::now()).max(TICK);
            std::thread::sleep(wait.min(Duration::from_millis(100)));
        }

        arrivals.due.close();
    }
}

impl Arrivals {
    /// Due time of an operation, from the start of the run. The first operation has the number 0.
    fn time_of(&self, number: u64) -> Duration {
        Duration::from_secs_f64(number as f64 / self.rate)
    }

    /// Number of operations that are due by `time`.
    fn count_at(&self, time: Duration) -> u64 {
        (time.as_secs_f64() * self.rate).ceil() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_open_loop_counts_from_when_an_operation_was_due() {
        let schedule = Schedule::begin(Duration::from_millis(50), Some(1000.0));
        let mut due = Vec::new();
        while let Some(at) = schedule.next().await {
            assert!(at <= Instant::now(), "nothing begins before it is due");
            due.push(at - schedule.start());
        }

        let expected: Vec<_> = (0..due.len() as u64).map(Duration::from_millis).collect();
        assert_eq!(due, expected);
        assert_eq!(due.len() as u64 + schedule.unsent(), 50);
    }

    #[tokio::test]
    async fn unstarted_operations_are_counted() {
        let schedule = Schedule::begin(Duration::from_millis(20), Some(1000.0));
        let arrivals = schedule.arrivals.as_ref().unwrap();
        while !arrivals.due.is_closed() {
            tokio::task::yield_now().await;
        }

        assert_eq!(schedule.next().await, None);
        assert_eq!(schedule.unsent(), 20);
    }

    #[tokio::test]
    async fn stopped_run_starts_no_more_operations() {
        for rate in [None, Some(1000.0)] {
            let schedule = Schedule::begin(Duration::from_secs(3600), rate);
            assert!(schedule.next().await.is_some());
            schedule.stop();
            while schedule.next().await.is_some() {}
        }
    }
}
