//! Rate limit for elections. Without it, a member that a faulty one disturbs would start hundreds
//! per second, each with a write to the coordination service.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Maximum number of elections that may begin without a pause.
const BURST: usize = 10;

/// Rate limiter: after the burst, one election may begin in each backoff time.
#[derive(Debug, Default)]
pub(super) struct ElectionRate {
    /// Start times of the last elections. The newest may be in the future.
    begun: VecDeque<Instant>,
    /// Start time of a delayed election.
    pub(super) waiting: Option<Instant>,
    /// No election begins before this time.
    pub(super) not_before: Option<Instant>,
}

impl ElectionRate {
    /// Returns whether an election may begin now. If not, it is delayed.
    pub(super) fn begin(&mut self, now: Instant, backoff: Duration) -> bool {
        let mut at = now.max(self.not_before.unwrap_or(now));
        if self.begun.len() == BURST
            && let Some(first) = self.begun.pop_front()
        {
            at = at.max(first + backoff * BURST as u32);
        }

        self.begun.push_back(at);
        self.waiting = (at > now).then_some(at);
        self.waiting.is_none()
    }

    /// Returns whether the delayed election may begin now.
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        self.waiting.take_if(|at| *at <= now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_beyond_the_burst_are_a_backoff_apart() {
        let start = Instant::now();
        let backoff = Duration::from_millis(300);
        let mut rate = ElectionRate::default();
        let mut now = start;

        for _ in 0..100 {
            if !rate.begin(now, backoff) {
                now = rate.waiting.unwrap();
                assert!(rate.is_due(now) && !rate.is_due(now));
            }
        }

        assert_eq!(now - start, backoff * 90);
    }
}
