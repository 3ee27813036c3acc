//! The agent's position in the queue of one lock, as a small state machine. It returns the next
//! call, and the task makes it. One call is in progress at a time. A failed call is retried after a
//! pause. This matters most for releases: an abandoned position would delay every node behind it.
//!
//! The lock only prevents contention and is not needed for safety. A node therefore does not wait
//! forever for a failed holder: it proceeds without the lock once everyone ahead of it has had
//! enough time.

use std::time::Duration;

use tokio::time::Instant;

use crate::coordination::CoordinationError;
use crate::coordination::lock::LockPosition;

/// Requests of this node for one lock.
#[derive(Debug)]
pub(super) struct LockRequest {
    path: String,
    pause: Duration,
    /// Maximum time for which a node needs the lock.
    hold_max: Duration,
    need: Need,
    /// Whether the queue may contain a position of this node.
    entered: bool,
    /// Whether a call to enter got no reply. It may still take effect, even after a release.
    may_enter_late: bool,
    /// Whether this node is first in the queue.
    held: bool,
    /// Path of the position ahead of this node's.
    behind: Option<String>,
    /// Time at which everyone ahead has had the lock for `hold_max`.
    due_at: Option<Instant>,
    /// Whether a call is in progress.
    is_calling: bool,
    /// Whether the queue has changed since the call in progress began. The change may be newer than
    /// the call's result.
    has_changed: bool,
    /// Earliest time of the next call, after a failure.
    retry_at: Option<Instant>,
}

/// What the requester wants from the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    None,
    Waiting,
    /// The requester was told to proceed.
    Granted,
}

/// The next action of the agent for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Call `lock::acquire`, then [`LockRequest::on_entered`].
    Enter,
    /// Call `lock::release`, then [`LockRequest::on_left`].
    Leave,
    /// Tell the requester to proceed.
    Granted,
}

impl LockRequest {
    pub(super) fn new(path: String, pause: Duration, hold_max: Duration) -> Self {
        Self {
            path,
            pause,
            hold_max,
            need: Need::None,
            entered: false,
            may_enter_late: false,
            held: false,
            behind: None,
            due_at: None,
            is_calling: false,
            has_changed: false,
            retry_at: None,
        }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.need != Need::None
    }

    /// Whether the requester still waits for an answer.
    pub(super) fn is_waiting(&self) -> bool {
        self.need == Need::Waiting
    }

    /// Whether this node has no position in the queue and no call is in progress.
    pub(super) fn is_idle(&self) -> bool {
        !self.entered && !self.is_calling
    }

    /// Requests the lock. The result is `Granted`.
    pub(super) fn want(&mut self) {
        self.need = Need::Waiting;
    }

    /// Releases the lock, or the position in the queue.
    pub(super) fn release(&mut self) {
        self.need = Need::None;
    }

    /// Returns the next action, if there is one now. Call it until it returns `None`.
    pub(super) fn next(&mut self, now: Instant) -> Option<Step> {
        let is_due = self.held || self.due_at.is_some_and(|at| at <= now);
        if self.is_waiting() && is_due {
            self.need = Need::Granted;
            return Some(Step::Granted);
        }

        if self.is_calling || self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        let step = match self.need {
            Need::None if self.entered => Step::Leave,
            Need::Waiting | Need::Granted if !self.held && self.behind.is_none() => Step::Enter,
            _ => return None,
        };

        self.retry_at = None;
        self.is_calling = true;
        self.has_changed = false;
        self.entered = true;
        self.held &= step != Step::Leave;
        Some(step)
    }

    /// Returns the time at which `next` may return an action without a further event.
    pub(super) fn next_at(&self) -> Option<Instant> {
        let due_at = self.due_at.filter(|_| self.is_waiting());
        due_at.into_iter().chain(self.retry_at).min()
    }

    pub(super) fn on_entered(
        &mut self,
        position: Result<LockPosition, CoordinationError>,
        now: Instant,
    ) {
        self.is_calling = false;
        self.may_enter_late |= position == Err(CoordinationError::Unknown);

        match position {
            Ok(LockPosition::Holder) => self.held = true,
            Ok(LockPosition::Behind { path, ahead }) => {
                self.behind = (!self.has_changed).then_some(path);
                let due_at = now + self.hold_max.saturating_mul(ahead);
                self.due_at = Some(self.due_at.map_or(due_at, |earlier| earlier.min(due_at)));
            }
            Ok(LockPosition::Absent) | Err(_) => self.retry_at = Some(now + self.pause),
        }
    }

    pub(super) fn on_left(&mut self, result: Result<(), CoordinationError>, now: Instant) {
        self.is_calling = false;
        self.behind = None;
        self.due_at = None;

        match result {
            Ok(()) => self.entered = false,
            Err(_) => self.retry_at = Some(now + self.pause),
        }
    }

    pub(super) fn on_changed(&mut self, path: &str) {
        self.has_changed |= path.starts_with(&self.path);
        if self.behind.as_deref() == Some(path) {
            self.behind = None;
        }
    }

    /// Discards the position ahead, so that the queue is read again. A watch may have been missed.
    /// A position that has appeared after its release is released again.
    pub(super) fn look_again(&mut self) {
        self.entered |= self.may_enter_late;
        self.behind = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(1);
    const HOLD_MAX: Duration = Duration::from_secs(5);

    /// Regression: such a position held the lock for the rest of the session.
    #[test]
    fn position_of_an_unanswered_call_is_released_again() {
        let now = Instant::now();
        let mut lock = LockRequest::new("lock".to_owned(), Duration::ZERO, HOLD_MAX);

        lock.want();
        assert_eq!(lock.next(now), Some(Step::Enter));
        lock.on_entered(Err(CoordinationError::Unknown), now);

        lock.release();
        assert_eq!(lock.next(now), Some(Step::Leave));
        lock.on_left(Ok(()), now);
        assert_eq!(lock.next(now), None);

        lock.look_again();
        assert_eq!(lock.next(now), Some(Step::Leave));
    }

    fn queue() -> (LockRequest, Instant) {
        let now = Instant::now();
        let mut queue = LockRequest::new("locks/a".to_string(), PAUSE, HOLD_MAX);
        assert_eq!(queue.next(now), None);
        queue.want();
        assert_eq!(queue.next(now), Some(Step::Enter));
        assert_eq!(queue.next(now), None);
        (queue, now)
    }

    fn behind(path: &str, ahead: u32) -> Result<LockPosition, CoordinationError> {
        let path = path.to_string();
        Ok(LockPosition::Behind { path, ahead })
    }

    #[test]
    fn lock_is_granted_once_and_released() {
        let (mut queue, now) = queue();
        queue.on_entered(Ok(LockPosition::Holder), now);
        assert_eq!(queue.next(now), Some(Step::Granted));
        assert_eq!(queue.next(now + PAUSE * 9), None);

        queue.release();
        assert_eq!(queue.next(now), Some(Step::Leave));
        queue.on_left(Ok(()), now);
        assert_eq!(queue.next(now), None);
    }

    /// Regression test: the holder lost its session, and the shard waited until the service had
    /// ended it.
    #[test]
    fn node_proceeds_without_the_lock_of_a_failed_holder() {
        let (mut queue, now) = queue();
        queue.on_entered(behind("locks/a/x1-0", 2), now);
        assert_eq!(queue.next(now + HOLD_MAX), None);
        assert_eq!(queue.next_at(), Some(now + HOLD_MAX * 2));

        queue.look_again();
        assert_eq!(queue.next(now + PAUSE), Some(Step::Enter));
        queue.on_entered(behind("locks/a/x1-0", 2), now + PAUSE);

        assert_eq!(queue.next(now + HOLD_MAX * 2), Some(Step::Granted));
        assert_eq!(queue.next(now + HOLD_MAX * 9), None);

        queue.release();
        assert_eq!(queue.next(now + HOLD_MAX * 9), Some(Step::Leave));
    }

    #[test]
    fn queue_is_read_again_when_the_predecessor_leaves() {
        let (mut queue, now) = queue();
        queue.on_entered(behind("locks/a/x1-0", 1), now);
        queue.on_changed("locks/a/x0-0");
        assert_eq!(queue.next(now), None);
        queue.on_changed("locks/a/x1-0");
        assert_eq!(queue.next(now), Some(Step::Enter));
    }

    /// Regression test (`power-loss-in-truncation`, seed 80000054): the change was forgotten, so
    /// the free lock was noticed only at the next poll.
    #[test]
    fn a_change_that_arrives_before_the_position_is_not_missed() {
        let (mut queue, now) = queue();
        queue.on_changed("locks/a/x1-0");
        queue.on_entered(behind("locks/a/x1-0", 1), now);
        assert_eq!(queue.next(now), Some(Step::Enter));
        queue.on_entered(Ok(LockPosition::Holder), now);
        assert_eq!(queue.next(now), Some(Step::Granted));
    }

    #[test]
    fn unanswered_call_is_retried_after_a_delay() {
        let (mut queue, now) = queue();
        queue.release();
        queue.on_entered(Err(CoordinationError::Unknown), now);
        assert_eq!(queue.next(now), None);
        assert_eq!(queue.next(now + PAUSE), Some(Step::Leave));

        queue.on_left(Err(CoordinationError::Unknown), now + PAUSE);
        assert_eq!(queue.next(now + PAUSE), None);
        assert_eq!(queue.next(now + PAUSE * 2), Some(Step::Leave));
    }

    #[test]
    fn lock_requested_during_release_is_queued_again() {
        let (mut queue, now) = queue();
        queue.on_entered(Ok(LockPosition::Holder), now);
        assert_eq!(queue.next(now), Some(Step::Granted));

        queue.release();
        assert_eq!(queue.next(now), Some(Step::Leave));

        queue.want();
        assert_eq!(queue.next(now), None);
        queue.on_left(Ok(()), now);
        assert_eq!(queue.next(now), Some(Step::Enter));
    }
}
