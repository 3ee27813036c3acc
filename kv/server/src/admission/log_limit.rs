//! Rate limit for log lines that outside callers can cause. Each line states how many were
//! suppressed before it.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};

/// Time between two lines, once the first few have been written.
const INTERVAL: Duration = Duration::from_secs(10);
const BURST: NonZeroU32 = NonZeroU32::new(5).expect("5 is not 0");

/// Limits the lines of one kind.
#[derive(Debug)]
pub(crate) struct LogLimit {
    lines: DefaultDirectRateLimiter,
    suppressed: AtomicU64,
}

impl Default for LogLimit {
    fn default() -> Self {
        let quota = Quota::with_period(INTERVAL).expect("the interval is not 0");
        Self { lines: RateLimiter::direct(quota.allow_burst(BURST)), suppressed: AtomicU64::new(0) }
    }
}

impl LogLimit {
    /// Whether to write a line now. If so, returns how many were left out since the last one.
    pub(crate) fn check(&self) -> Option<u64> {
        match self.lines.check() {
            Ok(()) => Some(self.suppressed.swap(0, Ordering::Relaxed)),
            Err(_) => {
                self.suppressed.fetch_add(1, Ordering::Relaxed);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_burst_are_counted() {
        let limit = LogLimit::default();
        let written = (0..1000).filter_map(|_| limit.check()).count();
        assert_eq!(written, 5);
        assert_eq!(limit.suppressed.load(Ordering::Relaxed), 995);
    }
}
