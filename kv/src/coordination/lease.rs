//! The record on which a node's lease rests (R16): `renewals/<id>`.
//!
//! The node renews its lease by a conditional set of this record. Another node may end the lease by
//! a conditional set, too, once it has seen the same version for the whole term. So a lease needs
//! only two things: that conditional sets are atomic, and that clocks run at about the same rate.
//!
//! It does not rest on the session. An operator can delete a registration or end a session at any
//! time, and a service may expire a session sooner than its replies suggest.

use std::time::Duration;

use kv_core::{NodeId, SessionId};
use serde::{Deserialize, Serialize};

use super::records::encode;
use super::registry::{self, Found};
use super::{Change, CoordinationError, Session};

pub const RENEWALS: &str = "renewals";

/// Number of attempts to give a lease up. A renewal may still be in flight.
const GIVE_UP_ATTEMPTS: u32 = 2;

/// Content of `renewals/<id>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseRecord {
    /// The session under which the node registered last.
    pub session: u64,
    /// Time for which each write of this record lets that session hold a lease.
    pub term_ms: u64,
    /// A session of the node that holds no lease, and never will again.
    pub ended: Option<u64>,
}

impl LeaseRecord {
    /// The record of a new session, which replaces `before`. `ended` are sessions of the node that
    /// use no lease any more, the newest last. An election waits for the lease of `writer`, so the
    /// record names that one as ended if it can.
    #[must_use]
    pub fn new(
        session: SessionId,
        term: Duration,
        before: Option<Self>,
        ended: &[SessionId],
        writer: Option<SessionId>,
    ) -> Self {
        let has_ended = |writer: &SessionId| {
            ended.contains(writer) || before.is_some_and(|before| before.has_ended(*writer))
        };
        let writer = writer.filter(|writer| *writer != session).filter(has_ended);

        let mut ended = ended.iter().map(|ended| ended.0).filter(|ended| *ended != session.0);
        let ended = match (writer, before) {
            (Some(writer), _) => Some(writer.0),
            (None, Some(before)) => ended.find(|ended| *ended == before.session).or(before.ended),
            (None, None) => ended.next_back(),
        };
        let term_ms = u64::try_from(term.as_micros().div_ceil(1000)).unwrap_or(u64::MAX);
        Self { session: session.0, term_ms, ended }
    }

    /// Whether the session may still renew its lease with this record.
    #[must_use]
    pub fn is_held_by(&self, session: SessionId) -> bool {
        self.session == session.0 && !self.has_ended(session)
    }

    #[must_use]
    pub fn has_ended(&self, session: SessionId) -> bool {
        self.ended == Some(session.0)
    }

    #[must_use]
    pub fn term(&self) -> Duration {
        Duration::from_millis(self.term_ms)
    }

    /// This record after its lease has ended.
    #[must_use]
    pub fn after_end(self) -> Self {
        Self { ended: Some(self.session), ..self }
    }
}

#[must_use]
pub fn path(node: NodeId) -> String {
    format!("{RENEWALS}/{}", node.0)
}

/// Reads a node's record. Sets a watch.
///
/// # Errors
/// Returns any error of the session.
pub async fn read(
    session: &dyn Session,
    node: NodeId,
) -> Result<Found<LeaseRecord>, CoordinationError> {
    registry::find(session, &path(node)).await
}

/// The change that writes a node's record, if it still has this version. `None` creates it.
#[must_use]
pub fn write(node: NodeId, version: Option<u64>, record: &LeaseRecord) -> Change {
    registry::write(path(node), version, encode(record))
}

/// Ends the lease of this session, so that no election waits for it. The node must not use it any
/// more.
///
/// # Errors
/// Returns any error of the session. The lease then ends after its term.
pub async fn give_up(session: &dyn Session, node: NodeId) -> Result<(), CoordinationError> {
    for _ in 0..GIVE_UP_ATTEMPTS {
        let Found { version, value } = read(session, node).await?;
        let Some(record) = value.filter(|record| record.is_held_by(session.id())) else { break };

        match session.multi(vec![write(node, version, &record.after_end())]).await {
            Err(CoordinationError::Conflict) => {}
            result => return result.map(drop),
        }
    }
    Ok(())
}
