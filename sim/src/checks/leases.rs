//! Checks that a lease expires before its session does (R16).

use std::collections::BTreeMap;
use std::time::Duration;

use kv::environment::Clock as _;
use kv_core::{NodeId, SessionId};

use crate::clock::SimClock;

/// A lease that is still valid when its session may have ended.
#[derive(Debug, thiserror::Error)]
#[error("the lease of {node} holds {} µs longer than its session (R16)", .beyond.as_micros())]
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
    /// Checks the lease against the guaranteed remaining lifetime of its session.
    fn check(&self, session_left: Duration) -> Result<(), LongLease> {
        let beyond = self.until.saturating_sub(self.clock.now() + session_left);
        if beyond.is_zero() {
            return Ok(());
        }
        Err(LongLease { node: self.node, beyond })
    }
}

/// The leases and the sessions of a cluster.
#[derive(Debug, Default)]
pub(super) struct Leases {
    leases: BTreeMap<SessionId, Lease>,
    /// Time of the run until which each session is guaranteed to live.
    sessions: BTreeMap<SessionId, Duration>,
}

impl Leases {
    pub(super) fn session_kept(&mut self, session: SessionId, until: Duration) {
        self.sessions.insert(session, until);
    }

    pub(super) fn extended(
        &mut self,
        session: SessionId,
        lease: Lease,
        now: Duration,
    ) -> Result<(), LongLease> {
        let end = self.sessions.get(&session);
        let checked = end.map_or(Ok(()), |end| lease.check(end.saturating_sub(now)));
        self.leases.insert(session, lease);
        checked
    }

    pub(super) fn give_up(&mut self, session: SessionId) {
        self.leases.remove(&session);
    }

    pub(super) fn session_ended(&mut self, session: SessionId) -> Result<(), LongLease> {
        self.sessions.remove(&session);
        self.leases.remove(&session).map_or(Ok(()), |lease| lease.check(Duration::ZERO))
    }

    /// Whether a session is alive, but has had no lease for `time`.
    #[cfg(madsim)]
    pub(super) fn has_lapsed(&self, session: SessionId, time: Duration) -> bool {
        let is_recent = |lease: &Lease| lease.clock.now() < lease.until + time;
        self.sessions.contains_key(&session) && !self.leases.get(&session).is_some_and(is_recent)
    }
}
