//! State reduction for the model checker: removes state that can no longer affect behaviour, so
//! that equivalent states compare equal. The model checker, which sees the whole cluster, decides
//! when that is safe.

use super::{Election, Replica, Role};
use crate::{NodeId, SessionId};

impl Replica {
    /// The sessions that this member knows to have ended.
    pub fn ended(&self) -> impl Iterator<Item = (NodeId, SessionId)> + '_ {
        self.member.ended.iter().map(|(node, session)| (*node, *session))
    }

    /// Whether this member's election has a reply that was given in that session.
    #[must_use]
    pub fn has_heard_in(&self, session: SessionId) -> bool {
        match &self.member.election {
            Election::Sealing(sealing) => {
                sealing.sealed.values().any(|voter| voter.session == session)
            }
            _ => false,
        }
    }

    /// This member without the knowledge that these sessions have ended. Sound if no member can
    /// meet them again: neither in the record nor in a reply to an election.
    #[must_use]
    pub fn forgetting(&self, sessions: &[SessionId]) -> Self {
        let mut it = self.clone();
        it.member.ended.retain(|_, session| !sessions.contains(session));
        it
    }

    /// The followers to which this writer has not sent its whole log.
    pub fn unsent(&self) -> impl Iterator<Item = NodeId> + '_ {
        let end = self.member.log.end().offset.next();
        let followers = self.writer().map(|writer| &writer.followers);
        let unsent = followers
            .into_iter()
            .flatten()
            .filter(move |(_, each)| each.probing || each.next != end);
        unsent.map(|(node, _)| *node)
    }

    /// This writer as if it had sent its whole log to these followers and did not probe them. Sound
    /// if such a `Prepare` is in flight from an offset that the follower holds.
    #[must_use]
    pub fn having_sent(&self, followers: &[NodeId]) -> Self {
        let mut it = self.clone();
        let end = it.member.log.end().offset.next();
        if let Role::Writer(writer) = &mut it.role {
            let sent = writer.followers.iter_mut();
            for (_, each) in sent.filter(|(node, _)| followers.contains(node)) {
                each.probing = false;
                each.next = end;
            }
        }
        it
    }
}
