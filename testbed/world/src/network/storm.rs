//! Detects a storm of messages, with a leaky bucket.
//!
//! Computing takes no virtual time and healthy links have no limit, so nothing else would stop
//! messages that multiply: the run would just never end.

use std::time::Duration;

/// Number of messages a second that all programs together may send for any length of time.
pub const MESSAGES_PER_SECOND_MAX: u32 = 20_000;

/// How far programs may be ahead of that rate, as when a replica catches up.
const BURST: Duration = Duration::from_secs(5);

/// A long write counts as one more message for each such number of bytes. So one transfer at full
/// speed is no storm.
const MESSAGE_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct StormDetector {
    /// The time at which all messages so far would have been sent at the maximum rate.
    drained_at: Duration,
}

impl StormDetector {
    pub(super) fn is_storm(&self, now: Duration) -> bool {
        self.drained_at > now + BURST
    }

    /// Counts a write. A short first one on a connection is free, so that clients may open many.
    pub(super) fn count(&mut self, bytes: usize, is_first: bool, now: Duration) {
        let messages = u64::from(!is_first) + (bytes / MESSAGE_BYTES) as u64;
        let cost = Duration::from_secs(messages) / MESSAGES_PER_SECOND_MAX;
        self.drained_at = self.drained_at.max(now) + cost;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether ten seconds at a steady rate are a storm.
    fn is_storm(per_second: u32, bytes: usize) -> bool {
        let mut detector = StormDetector::default();
        (0..10 * per_second).any(|index| {
            let now = Duration::from_secs(index.into()) / per_second;
            detector.count(bytes, false, now);
            detector.is_storm(now)
        })
    }

    #[test]
    fn only_a_lasting_excess_of_messages_or_bytes_is_a_storm() {
        assert!(!is_storm(MESSAGES_PER_SECOND_MAX + 1000, 100));
        assert!(is_storm(2 * MESSAGES_PER_SECOND_MAX, 100));
        assert!(!is_storm(1000, 1 << 20));
        assert!(is_storm(3000, 1 << 20));
    }
}
