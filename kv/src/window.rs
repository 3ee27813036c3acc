//! A limit on the bytes in flight that adapts to the speed of a link or a disk (R45).
//!
//! [`Inflights`] is etcd-io/raft's type of that name, except for its limit. A fixed one is either
//! too small for a fast link, or seconds of queue on a slow one. So a [`Window`] aims at a delay,
//! as TCP Vegas and LEDBAT (RFC 6817) do: if `n` bytes in flight took the time `t`, then
//! `n * target / t` bytes take the target time. That holds for a link, a disk and a processor.

use std::collections::VecDeque;
use std::time::Duration;

use kv_core::Offset;
use tokio::time::Instant;

/// Smallest window, and the first one, in bytes.
const BYTES_MIN: usize = 32 * 1024;
/// Largest window, in bytes.
pub(crate) const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Time that data may spend in queues, beyond the latency without any. A path with a long latency
/// gets more, so that its window still grows quickly.
const QUEUEING_MIN: Duration = Duration::from_millis(100);
const QUEUEING_MAX: Duration = Duration::from_millis(250);

/// The number of bytes that may be in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    bytes: usize,
    /// The latency without queues.
    base: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self { bytes: BYTES_MIN, base: Duration::ZERO }
    }
}

impl Window {
    pub(crate) fn bytes(self) -> usize {
        self.bytes
    }

    pub(crate) fn is_smallest(self) -> bool {
        self.bytes == BYTES_MIN
    }

    /// Adapts to a delivery that took `latency`, with `in_flight` bytes including its own. If the
    /// sender could not have had less in flight (`is_minimal`), it caused none of that latency.
    pub(crate) fn adapt(&mut self, in_flight: usize, latency: Duration, is_minimal: bool) {
        self.base = if is_minimal { latency } else { self.base.min(latency) };
        let target = self.base + self.base.clamp(QUEUEING_MIN, QUEUEING_MAX);

        // A token bucket lets the first bytes pass at any speed, so the window at most doubles.
        let fitting = (in_flight as f64 * target.div_duration_f64(latency).min(2.0)) as usize;
        let bytes = if latency > target { fitting } else { fitting.max(self.bytes) };
        self.bytes = bytes.clamp(BYTES_MIN, BYTES_MAX);
    }
}

/// Batches of entries that were sent and not acknowledged yet, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Inflights {
    batches: VecDeque<Batch>,
    bytes: usize,
    window: Window,
    /// The inverse of the throughput, from the last delivery that was large enough to measure it.
    seconds_per_byte: f64,
}

#[derive(Debug)]
struct Batch {
    last: Offset,
    bytes: usize,
    sent_at: Instant,
    /// Its bytes and those ahead of it, when it was sent.
    in_flight: usize,
    /// See [`Window::adapt`].
    is_minimal: bool,
}

impl Inflights {
    /// Adds a batch of `count` entries that ends at `last`.
    pub(crate) fn push(&mut self, last: Offset, count: usize, bytes: usize) {
        let is_minimal = self.window.is_smallest() || (self.is_empty() && count == 1);
        self.bytes += bytes;

        let sent_at = Instant::now();
        self.batches.push_back(Batch { last, bytes, sent_at, in_flight: self.bytes, is_minimal });
    }

    /// Removes the batches that end at or before `upto`. Returns whether there were any.
    pub(crate) fn acknowledge(&mut self, upto: Offset) -> bool {
        let mut newest = None;
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.last <= upto) {
            self.bytes -= batch.bytes;
            newest = Some(batch);
        }
        let Some(batch) = newest else { return false };

        let latency = batch.sent_at.elapsed();
        self.window.adapt(batch.in_flight, latency, batch.is_minimal);
        if batch.in_flight >= BYTES_MIN / 2 {
            self.seconds_per_byte = latency.as_secs_f64() / batch.in_flight as f64;
        }
        true
    }

    /// Forgets all batches, but keeps the window and the measured throughput.
    pub(crate) fn clear(&mut self) {
        self.batches.clear();
        self.bytes = 0;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of bytes that may be in flight.
    pub(crate) fn limit(&self) -> usize {
        self.window.bytes()
    }

    /// Time for which the oldest batch has been in flight.
    pub(crate) fn age(&self) -> Duration {
        self.batches.front().map_or(Duration::ZERO, |batch| batch.sent_at.elapsed())
    }

    /// Time that this many bytes take, at the last known throughput.
    pub(crate) fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_secs_f64(self.seconds_per_byte * bytes as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps a window full for many round trips. Returns the last latency, in seconds.
    fn saturate(window: &mut Window, bytes_per_second: f64, round_trip: f64) -> f64 {
        let mut latency = 0.0;
        for _ in 0..200 {
            latency = round_trip.max(window.bytes() as f64 / bytes_per_second);
            window.adapt(window.bytes(), Duration::from_secs_f64(latency), window.is_smallest());
        }
        latency
    }

    #[test]
    fn window_fills_each_path_and_keeps_its_queue_short() {
        // One window sees all paths, so it also has to follow each change.
        let mut window = Window::default();
        for (bytes_per_second, round_trip) in [(1e9, 0.001), (1e6, 0.001), (1e7, 0.3), (3e5, 0.01)]
        {
            let latency = saturate(&mut window, bytes_per_second, round_trip);
            assert!(window.bytes() as f64 / latency > 0.99 * bytes_per_second, "{window:?}");
            assert!(latency <= 0.3 + QUEUEING_MAX.as_secs_f64() + 0.001, "{window:?}");
        }
    }
}
