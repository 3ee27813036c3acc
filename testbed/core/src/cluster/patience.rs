//! How long the end of a run waits for a system that does not serve yet, or lacks data.
//!
//! Real timeouts and back-offs take minutes, so nothing is called stuck or lost before
//! `recovery_timeout`. The attempts become ever rarer, and a system that is ready costs none.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::plan::{Goal, Plan};
use crate::workload::settings::RECOVERY_TIMEOUT;

/// The default of `recovery_timeout` where the user has to wait for it, and the limit of a
/// [`Goal::Estimate`].
pub const BRIEF_WAIT: Duration = Duration::from_secs(60);

/// How far the wall clocks are set forward before data is called lost, and the event that says so.
pub(crate) const SKIPPED_TIME: Duration = Duration::from_hours(6);
pub(crate) const CLOCKS_SKIPPED: &str = "clocks_set_forward";

/// Time for which attempts follow each other closely.
const EAGER_FOR: Duration = Duration::from_secs(10);

/// The pause before the next attempt, after this time of waiting.
#[must_use]
pub fn backoff(shortest: Duration, waited: Duration) -> Duration {
    shortest.max(waited.saturating_sub(EAGER_FOR) / 4)
}

/// The time that all waits at the end of a run share.
pub struct Patience {
    /// `recovery_timeout`, or its default.
    pub limit: Duration,
    /// What each wait gets, even if the earlier ones have used up the limit.
    least: Duration,
    /// The end of the limit, from the first wait on.
    end: OnceLock<Instant>,
    /// The length of the longest wait.
    longest: Mutex<Duration>,
}

/// One series of attempts.
pub struct Wait<'a> {
    patience: &'a Patience,
    began: Instant,
    give_up_at: Instant,
}

impl Patience {
    pub(super) fn new(plan: &Plan, is_real_time: bool) -> Self {
        let workload = &plan.scenario.workload;
        let most = if plan.goal == Goal::Estimate { BRIEF_WAIT } else { Duration::MAX };
        let default = if is_real_time { BRIEF_WAIT } else { RECOVERY_TIMEOUT };

        let least = workload.usual_recovery().min(most);
        let limit = workload.recovery_timeout.unwrap_or(default.max(least)).min(most);
        Self { limit, least, end: OnceLock::new(), longest: Mutex::default() }
    }

    /// Begins a wait.
    pub fn wait(&self) -> Wait<'_> {
        let now = Instant::now();
        let end = *self.end.get_or_init(|| now + self.limit);
        Wait { patience: self, began: now, give_up_at: end.max(now + self.least) }
    }

    /// Notes that the limit was used up before the first wait.
    pub(crate) fn exhaust(&self) {
        self.end.get_or_init(Instant::now);
    }

    /// The time that the longest wait has lasted, up to its last attempt.
    pub(crate) fn longest_wait(&self) -> Duration {
        *self.longest.lock()
    }
}

impl Wait<'_> {
    /// Whether no further attempt should follow.
    #[must_use]
    pub fn is_over(&self) -> bool {
        Instant::now() >= self.give_up_at
    }

    /// The time until it is over.
    pub(crate) fn left(&self) -> Duration {
        self.give_up_at.saturating_duration_since(Instant::now())
    }

    pub(crate) fn is_half_over(&self) -> bool {
        Instant::now() + self.began.elapsed() >= self.give_up_at
    }

    /// Goes on for this time from now.
    pub(crate) fn extend(&mut self, time: Duration) {
        self.give_up_at = Instant::now() + time;
    }

    /// Sleeps until the next attempt.
    pub async fn pause(&self, shortest: Duration) {
        sleep(backoff(shortest, self.began.elapsed()).min(self.left().max(shortest))).await;

        let mut longest = self.patience.longest.lock();
        *longest = self.began.elapsed().max(*longest);
    }
}
