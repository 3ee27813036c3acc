//! Warns of calls that keep failing. The agent repeats every call, and nobody should have to guess
//! why nothing happens.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// Number of session timeouts for which a call may fail before the first warning.
const QUIET_TIMEOUTS: u32 = 3;
/// Time between two warnings about the same call.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The calls that have failed since their last success.
pub(super) struct Failures {
    quiet_for: Duration,
    /// Time of the next warning, by what the call does.
    warn_at: BTreeMap<&'static str, Instant>,
}

impl Failures {
    pub(super) fn new(session_timeout: Duration) -> Self {
        Self { quiet_for: session_timeout * QUIET_TIMEOUTS, warn_at: BTreeMap::new() }
    }

    /// Notes how a call has ended. `what` completes "cannot".
    pub(super) fn note(&mut self, what: &'static str, error: Option<&impl Display>) {
        let Some(error) = error else {
            self.warn_at.remove(what);
            return;
        };

        let now = Instant::now();
        let warn_at = self.warn_at.entry(what).or_insert(now + self.quiet_for);
        if now >= *warn_at {
            *warn_at = now + REPEAT_AFTER;
            tracing::warn!("cannot {what}, and keeps trying: {error}");
        }
    }
}
