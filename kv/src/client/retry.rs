//! Retry state of one operation: its deadline, backoff, and errors so far.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::Rng;
use tokio::time::Instant;

use super::ClientConfig;
use crate::backoff::Backoff;
use crate::error::ClientError;

/// Longest wait after `Busy`.
const BUSY_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The state of one operation between its attempts.
#[derive(Debug)]
pub(super) struct RetryState {
    deadline: Instant,
    /// An attempt that begins with less time than this would probably end without a reply. A write
    /// that was definitely refused until then would end as `info`.
    reserve: Duration,
    attempt_timeout: Duration,
    backoff: Backoff,
    /// The waits after `Busy`. They are longer, since each attempt adds to the overload.
    busy_backoff: Backoff,
    timeout: Duration,
    waited: bool,
    failed: BTreeSet<String>,
    /// Number of `Moved` replies.
    pub(super) moved_count: u32,
    /// Refusal of a node that did not accept this client, if that is why there is no cluster map.
    pub(super) refused: Option<ClientError>,
    /// The last node that returned its cluster map.
    pub(super) answered: Option<String>,
}

impl RetryState {
    pub(super) fn new(config: &ClientConfig) -> Self {
        Self {
            deadline: Instant::now() + config.timeout,
            reserve: config.timeout / 10,
            attempt_timeout: config.attempt_timeout,
            backoff: Backoff::new(config.backoff_first, config.backoff_max),
            busy_backoff: Backoff::new(
                (config.timeout / 20).min(BUSY_BACKOFF_MAX / 8),
                BUSY_BACKOFF_MAX,
            ),
            timeout: config.timeout,
            waited: false,
            failed: BTreeSet::new(),
            moved_count: 0,
            refused: None,
            answered: None,
        }
    }

    /// Returns the time until the deadline.
    pub(super) fn time(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Whether there is time for another attempt.
    pub(super) fn has_time(&self) -> bool {
        self.time() > self.reserve
    }

    /// Whether an attempt that has begun may still send its write. This ignores the larger reserve
    /// after `Busy`, or a busy node would be reported as unreachable when that runs out.
    pub(super) fn has_time_to_send(&self) -> bool {
        self.time() > self.timeout / 10
    }

    /// Returns the timeout of one attempt that may be repeated.
    pub(super) fn attempt_time(&self) -> Duration {
        self.time().min(self.attempt_timeout)
    }

    /// Returns the next wait. It ends when there is no time left for another attempt.
    pub(super) fn next_wait(&mut self, rng: &mut impl Rng) -> Duration {
        let time = self.time().saturating_sub(self.reserve);
        self.backoff.draw(rng).min(time)
    }

    /// Waits after `Busy`. Returns whether there is time for another attempt. An overloaded node is
    /// slow, so that needs half of the timeout.
    pub(super) async fn yield_to_others(&mut self, rng: &mut impl Rng) -> bool {
        self.reserve = self.timeout / 2;
        let wait = self.busy_backoff.draw(rng).min(self.time().saturating_sub(self.reserve));
        tokio::time::sleep(wait).await;
        self.has_time()
    }

    /// Whether the operation has waited before.
    pub(super) fn has_waited(&self) -> bool {
        self.waited
    }

    /// Records that the operation has waited.
    pub(super) fn mark_waited(&mut self) {
        self.waited = true;
    }

    /// Records that an address did not serve the operation.
    pub(super) fn failed_at(&mut self, address: &str) {
        self.failed.insert(address.to_owned());
    }

    /// Returns the addresses that did not serve the operation.
    pub(super) fn failed(&self) -> &BTreeSet<String> {
        &self.failed
    }

    /// Returns the error that names every address that was tried, or `fallback` if none was.
    pub(super) fn unreachable(&self, fallback: Vec<String>) -> ClientError {
        let tried =
            if self.failed.is_empty() { fallback } else { self.failed.iter().cloned().collect() };
        match self
            .answered
            .clone()
            .filter(|answered| !tried.contains(answered) && !tried.is_empty())
        {
            Some(answered) => ClientError::Unresolved { answered, tried },
            None => ClientError::Unreachable { tried },
        }
    }
}
