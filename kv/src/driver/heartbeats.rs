//! The interval of a writer's heartbeats.
//!
//! A heartbeat repairs a lost message, and shows the writer that it has a quorum (R17). While the
//! shard is at rest there is nothing to repair, so a few for each quorum timeout are enough.

use std::time::Duration;

use kv_core::Timer;
use tokio::time::Instant;

use super::Driver;

/// Number of heartbeats per quorum timeout at rest. After one without a reply, they follow at the
/// usual interval.
const AT_REST_PER_TIMEOUT: u32 = 4;

impl Driver {
    /// The time from the heartbeat that is sent now until the next one.
    pub(super) fn next_heartbeat_interval(&mut self) -> Duration {
        let previous = self.last_heartbeat.replace(Instant::now());
        let end = self.replica.log().end().offset;
        let has_answered = |follower| self.heard_at.get(&follower).copied() >= previous;
        let are_up_to_date = self
            .replica
            .followers_known()
            .all(|(follower, _, committed)| committed == end && has_answered(follower));

        let timing = &self.config.timing;
        if are_up_to_date && !self.has_open_work() {
            timing.heartbeat_interval.max(timing.quorum_timeout / AT_REST_PER_TIMEOUT)
        } else {
            timing.heartbeat_interval
        }
    }

    /// Returns to the usual interval if the rest is over.
    pub(super) fn wake_heartbeats(&mut self) {
        if self.has_open_work()
            && let Some(next) = self.timers.get_mut(&Timer::Heartbeat)
        {
            *next = (*next).min(Instant::now() + self.config.timing.heartbeat_interval);
        }
    }

    /// Whether an entry or a client may be waiting for a message.
    fn has_open_work(&self) -> bool {
        self.replica.committed() < self.replica.log().end().offset || !self.waiting.is_empty()
    }
}
