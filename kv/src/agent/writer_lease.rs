//! Follows the lease of the shard's writer, as a small state machine (R12). It returns the next
//! call, and the task makes it. One call is in progress at a time.
//!
//! A missing registration does not prove that the lease has ended, so an election waits until the
//! lease's record has had the same version for its term. Members follow that record all the time.
//! After a crash the term is therefore over before the session expires, and the wait adds nothing.

use std::time::Duration;

use kv_core::WriterRecord;
use tokio::time::Instant;

use super::TERM_MAX;
use crate::coordination::lease::{self, LeaseRecord};
use crate::coordination::registry::Found;
use crate::coordination::{Change, CoordinationError};

/// What this node knows about the lease of one writer.
#[derive(Debug)]
pub(super) struct WriterLease {
    writer: WriterRecord,
    path: String,
    /// Pause after a failed call.
    pause: Duration,
    /// The writer's term. Until its record is read, the longest possible one stands in for it.
    term: Duration,
    is_registered: bool,
    /// The record, while it lets the writer renew its lease.
    held: Option<(u64, LeaseRecord)>,
    /// Time by which the last renewal that this node knows of had happened.
    renewed_by: Option<Instant>,
    has_ended: bool,
    must_read: bool,
    is_calling: bool,
    /// Earliest time of the next call, after a failure.
    retry_at: Option<Instant>,
}

/// The next action of the agent for the lease.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Call `lease::read`, then [`WriterLease::on_read`].
    Read,
    /// Make this change, then call [`WriterLease::on_revoked`].
    Revoke(Change),
    /// The lease has ended.
    Ended,
}

impl WriterLease {
    pub(super) fn new(writer: WriterRecord, pause: Duration) -> Self {
        Self {
            writer,
            path: lease::path(writer.node),
            pause,
            term: TERM_MAX,
            is_registered: true,
            held: None,
            renewed_by: None,
            has_ended: false,
            must_read: true,
            is_calling: false,
            retry_at: None,
        }
    }

    pub(super) fn writer(&self) -> WriterRecord {
        self.writer
    }

    /// Whether the writer is not registered, but may still serve reads.
    pub(super) fn outlasts_registration(&self) -> bool {
        !self.is_registered && !self.has_ended
    }

    pub(super) fn set_registered(&mut self, is_registered: bool) {
        // The record may show that the lease was given up, before its watch does.
        self.must_read |= self.is_registered && !is_registered;
        self.is_registered = is_registered;
    }

    pub(super) fn on_changed(&mut self, path: &str) {
        self.must_read |= path == self.path;
    }

    /// Returns the next action, if there is one now.
    pub(super) fn next(&mut self, now: Instant) -> Option<Step> {
        if self.next_at(now)? > now {
            return None;
        }
        self.retry_at = None;

        if std::mem::take(&mut self.must_read) {
            self.is_calling = true;
            return Some(Step::Read);
        }

        // Without its record, the writer cannot renew the lease. With it, only a new version
        // prevents that.
        let Some((version, record)) = self.held else {
            self.has_ended = true;
            return Some(Step::Ended);
        };
        self.is_calling = true;
        Some(Step::Revoke(lease::write(self.writer.node, Some(version), &record.after_end())))
    }

    /// Returns the time at which `next` returns an action without a further event.
    pub(super) fn next_at(&self, now: Instant) -> Option<Instant> {
        if self.is_calling || self.has_ended {
            return None;
        }

        let due_at = match self.renewed_by {
            _ if self.must_read => now,
            Some(renewed_by) if !self.is_registered => renewed_by.checked_add(self.term)?,
            _ => return None,
        };
        Some(due_at.max(self.retry_at.unwrap_or(due_at)))
    }

    pub(super) fn on_read(
        &mut self,
        found: Result<Found<LeaseRecord>, CoordinationError>,
        now: Instant,
    ) {
        self.is_calling = false;
        let Ok(Found { version, value }) = found else { return self.on_failure(now) };

        let session = self.writer.session;
        self.has_ended = value.is_some_and(|record| record.has_ended(session));

        let held = version.zip(value.filter(|record| record.is_held_by(session)));
        if held != self.held || self.renewed_by.is_none() {
            self.renewed_by = Some(now);
        }
        self.term = held.map_or(self.term, |(_, record)| record.term());
        self.held = held;
    }

    pub(super) fn on_revoked(&mut self, result: Result<(), CoordinationError>, now: Instant) {
        self.is_calling = false;
        match result {
            Ok(()) => self.has_ended = true,
            // The writer has renewed its lease, or another member has ended it.
            Err(CoordinationError::Conflict) => self.must_read = true,
            Err(_) => self.on_failure(now),
        }
    }

    fn on_failure(&mut self, now: Instant) {
        self.must_read = true;
        self.retry_at = Some(now + self.pause);
    }
}

#[cfg(test)]
mod tests {
    use kv_core::{NodeId, SessionId};

    use super::*;

    const WRITER: WriterRecord = WriterRecord { node: NodeId(1), session: SessionId(7) };
    const HELD: LeaseRecord = LeaseRecord { session: 7, term_ms: 5000, ended: None };

    fn read(lease: &mut WriterLease, found: Option<(u64, LeaseRecord)>, now: Instant) {
        assert_eq!(lease.next(now), Some(Step::Read));
        let (version, value) = found.unzip();
        lease.on_read(Ok(Found { version, value }), now);
    }

    /// A lease that was read at `start`, and whose registration is gone two seconds later.
    fn unregistered(start: Instant) -> (WriterLease, Instant) {
        let mut lease = WriterLease::new(WRITER, Duration::ZERO);
        read(&mut lease, Some((3, HELD)), start);
        assert_eq!(lease.next(start + 10 * HELD.term()), None, "a registered writer keeps it");

        lease.set_registered(false);
        (lease, start + Duration::from_secs(2))
    }

    #[test]
    fn the_writers_term_counts_from_the_first_reading_of_a_version() {
        let start = Instant::now();
        let (mut lease, now) = unregistered(start);
        read(&mut lease, Some((3, HELD)), now);
        assert_eq!(lease.next_at(now), Some(start + HELD.term()));

        let now = start + HELD.term();
        let revoke = lease::write(WRITER.node, Some(3), &HELD.after_end());
        assert_eq!(lease.next(now), Some(Step::Revoke(revoke)));

        lease.on_revoked(Err(CoordinationError::Conflict), now);
        read(&mut lease, Some((4, HELD)), now);
        assert_eq!(lease.next_at(now), Some(now + HELD.term()));
        assert!(lease.outlasts_registration());
    }

    #[test]
    fn a_record_that_is_gone_or_replaced_may_hide_a_renewal() {
        for found in [None, Some((4, LeaseRecord { session: 8, term_ms: 1, ended: None }))] {
            let (mut lease, now) = unregistered(Instant::now());
            read(&mut lease, found, now);
            assert_eq!(lease.next_at(now), Some(now + HELD.term()));
            assert_eq!(lease.next(now + HELD.term()), Some(Step::Ended));
            assert!(!lease.outlasts_registration());
        }
    }

    /// Regression: the member waited for its own term, which was shorter than the writer's.
    #[test]
    fn a_member_that_has_never_seen_the_record_waits_for_any_term() {
        let now = Instant::now();
        let mut lease = WriterLease::new(WRITER, Duration::ZERO);
        lease.set_registered(false);
        read(&mut lease, None, now);
        assert_eq!(
            lease.next_at(now),
            Some(now + crate::agent::lease_term(Duration::from_hours(1)))
        );
    }

    #[test]
    fn a_lease_that_was_given_up_delays_nothing() {
        let (mut lease, now) = unregistered(Instant::now());
        read(&mut lease, Some((4, HELD.after_end())), now);
        assert!(!lease.outlasts_registration());
    }
}
