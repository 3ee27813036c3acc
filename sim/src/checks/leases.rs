//! Checks that a lease ends within its term, and that no election replaces a writer while its lease
//! holds (R16).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[cfg(madsim)]
use kv::environment::Clock as _;
use kv_core::{NodeId, SessionId};

use crate::clock::SimClock;

/// A lease that is still valid when another writer may be elected.
#[derive(Debug, thiserror::Error)]
#[error("the lease of {node} holds {} µs after an election may replace it (R16)", .beyond.as_micros())]
pub(super) struct LongLease {
    node: NodeId,
    beyond: Duration,
}

/// The lease of a session.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) node: NodeId,
    pub(super) clock: SimClock,
    /// Expiry time on that clock.
    pub(super) until: Duration,
}

impl Lease {
    fn check_ends_within(&self, time: Duration) -> Result<(), LongLease> {
        let beyond = self.clock.time_until(self.until).saturating_sub(time);
        if beyond.is_zero() {
            return Ok(());
        }
        Err(LongLease { node: self.node, beyond })
    }
}

/// The leases of a cluster.
#[derive(Debug, Default)]
pub(super) struct Leases {
    leases: BTreeMap<SessionId, Lease>,
    /// Time of the run at which the term of each session's last renewal ends.
    terms: BTreeMap<SessionId, Duration>,
    /// The sessions whose nodes no longer use their leases.
    given_up: BTreeSet<SessionId>,
    /// The sessions that have lost the writer's role without releasing it.
    deposed: BTreeSet<SessionId>,
}

impl Leases {
    pub(super) fn renewed(&mut self, session: SessionId, term_end: Duration) {
        self.terms.insert(session, term_end);
    }

    pub(super) fn extended(
        &mut self,
        session: SessionId,
        lease: Lease,
        now: Duration,
    ) -> Result<(), LongLease> {
        let term_end = self.terms.get(&session).copied().unwrap_or_default();
        let checked = lease.check_ends_within(term_end.saturating_sub(now));
        self.leases.insert(session, lease);
        checked.and(self.check(session))
    }

    pub(super) fn give_up(&mut self, session: SessionId) {
        self.given_up.insert(session);
    }

    pub(super) fn deposed(&mut self, session: SessionId) -> Result<(), LongLease> {
        self.deposed.insert(session);
        self.check(session)
    }

    fn check(&self, session: SessionId) -> Result<(), LongLease> {
        let must_have_ended = self.deposed.contains(&session) && !self.given_up.contains(&session);
        self.leases
            .get(&session)
            .filter(|_| must_have_ended)
            .map_or(Ok(()), |lease| lease.check_ends_within(Duration::ZERO))
    }

    /// Whether a session has had no lease for `time`.
    #[cfg(madsim)]
    pub(super) fn has_lapsed(&self, session: SessionId, time: Duration) -> bool {
        self.leases.get(&session).is_none_or(|lease| lease.clock.now() >= lease.until + time)
    }
}
