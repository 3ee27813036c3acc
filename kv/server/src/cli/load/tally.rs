//! Statistics of a run: outcomes and latencies.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use kv::error::Outcome;

use super::plan::Kind;

/// Significant digits of a latency: values within a thousandth count as equal.
const DIGITS: u8 = 3;

/// Statistics of one kind of operation.
#[derive(Clone, Debug)]
pub(super) struct OpStats {
    /// Number of operations with the outcome `ok`.
    pub(super) ok: u64,
    /// Number of those that completed before the end of the run. The rate is computed from them.
    pub(super) ok_in_time: u64,
    pub(super) fail: BTreeMap<&'static str, u64>,
    pub(super) info: BTreeMap<&'static str, u64>,
    /// Latencies of the operations with the outcome `ok`, in microseconds.
    pub(super) latencies: Histogram<u64>,
}

impl OpStats {
    fn new() -> Self {
        let latencies = Histogram::new(DIGITS);
        Self {
            ok: 0,
            ok_in_time: 0,
            fail: BTreeMap::new(),
            info: BTreeMap::new(),
            latencies: latencies.unwrap_or_else(|_| unreachable!("the number of digits is valid")),
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.ok += other.ok;
        self.ok_in_time += other.ok_in_time;
        for (mine, others) in [(&mut self.fail, &other.fail), (&mut self.info, &other.info)] {
            for (reason, count) in others {
                *mine.entry(reason).or_default() += count;
            }
        }
        // It cannot fail: the histogram grows as needed.
        let _ = self.latencies.add(&other.latencies);
    }
}

/// Statistics of a client, or of a run.
#[derive(Clone, Debug)]
pub(super) struct LoadStats {
    /// By the order of [`Kind::ALL`].
    by_kind: [OpStats; Kind::ALL.len()],
    /// End of the warm-up. Operations that began earlier do not count.
    from: Instant,
    /// End of the run. Operations that complete later do not count in the rate.
    until: Instant,
}

impl LoadStats {
    pub(super) fn new(from: Instant, until: Instant) -> Self {
        Self { by_kind: Kind::ALL.map(|_| OpStats::new()), from, until }
    }

    /// Counts an operation.
    pub(super) fn note<T>(
        &mut self,
        kind: Kind,
        start: Instant,
        end: Instant,
        outcome: &Outcome<T>,
    ) {
        if start < self.from {
            return;
        }

        let stats = &mut self.by_kind[kind as usize];
        match outcome {
            Outcome::Ok(_) => {
                stats.ok += 1;
                stats.ok_in_time += u64::from(end <= self.until);
                let latency = micros(end.saturating_duration_since(start));
                let _ = stats.latencies.record(latency); // It grows as needed.
            }
            Outcome::Fail(error) => *stats.fail.entry(error.name()).or_default() += 1,
            Outcome::Info(reason) => *stats.info.entry(reason.name()).or_default() += 1,
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (mine, others) in self.by_kind.iter_mut().zip(&other.by_kind) {
            mine.add(others);
        }
    }

    pub(super) fn of(&self, kind: Kind) -> &OpStats {
        &self.by_kind[kind as usize]
    }

    /// Statistics of all kinds together.
    pub(super) fn total(&self) -> OpStats {
        let mut total = OpStats::new();
        self.by_kind.iter().for_each(|stats| total.add(stats));
        total
    }
}

/// Counts for the progress line.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) ok: AtomicU64,
    pub(super) fail: AtomicU64,
    pub(super) info: AtomicU64,
}

impl Progress {
    pub(super) fn note<T>(&self, outcome: &Outcome<T>) {
        let count = match outcome {
            Outcome::Ok(_) => &self.ok,
            Outcome::Fail(_) => &self.fail,
            Outcome::Info(_) => &self.info,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Whole microseconds, at least 1, because a histogram of latencies has no 0.
fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use kv::error::Indeterminate;

    use super::*;

    #[test]
    fn warming_up_does_not_count_and_a_late_answer_adds_nothing_to_the_rate() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let undecided = Outcome::<()>::Info(Indeterminate::Undecided);
        let mut stats = LoadStats::new(at(100), at(200));

        stats.note(Kind::Get, at(99), at(150), &Outcome::Ok(()));
        stats.note(Kind::Get, at(100), at(150), &Outcome::Ok(()));
        stats.note(Kind::Get, at(190), at(5190), &Outcome::Ok(()));
        stats.note(Kind::Set, at(150), at(160), &undecided);

        let get = stats.of(Kind::Get);
        assert_eq!((get.ok, get.ok_in_time), (2, 1));
        assert!(get.latencies.max() >= 5_000_000, "a late answer is a latency");

        let mut twice = stats.clone();
        twice.add(&stats);
        let total = twice.total();
        assert_eq!((total.ok, total.info["undecided"]), (4, 2));
        assert_eq!(total.latencies.len(), 4);
    }
}
