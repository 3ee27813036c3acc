//! Symmetry reduction for the model checker: renames nodes and sessions, so that states that differ
//! only in identifiers compare equal.

use std::collections::BTreeSet;

use super::election::SealedVoter;
use super::{Election, Replica, Role};
use crate::{Body, Message, NodeId, ObservedRecord, SessionId, ShardRecord};

/// A renaming of nodes and of their sessions. Both functions must be one-to-one.
pub struct Renaming<'a> {
    /// Maps a node to its new id.
    pub node: &'a dyn Fn(NodeId) -> NodeId,
    /// Maps a session to its new id.
    pub session: &'a dyn Fn(SessionId) -> SessionId,
}

impl std::fmt::Debug for Renaming<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Renaming")
    }
}

impl Renaming<'_> {
    /// The record after the renaming.
    #[must_use]
    pub fn record(&self, record: &ShardRecord) -> ShardRecord {
        let mut record = record.clone();
        if let Some(writer) = &mut record.writer {
            writer.node = (self.node)(writer.node);
            writer.session = (self.session)(writer.session);
        }
        record.released_by = record.released_by.map(self.node);
        record.last_writer = record.last_writer.map(self.node);
        let disks = record.replaced_disks.iter();
        record.replaced_disks = disks.map(|(id, disk)| ((self.node)(*id), *disk)).collect();
        record.voters = record.voters.into_iter().map(self.node).collect();
        if let Some(requested) = &mut record.requested {
            let voters = std::mem::take(&mut requested.voters);
            requested.voters = voters.into_iter().map(self.node).collect();
        }
        record
    }

    /// The observed record after the renaming.
    #[must_use]
    pub fn observed(&self, seen: &ObservedRecord) -> ObservedRecord {
        ObservedRecord {
            revision: seen.revision,
            record: self.record(&seen.record),
            writer_session: seen.writer_session.map(self.session),
        }
    }

    /// The message after the renaming.
    #[must_use]
    pub fn message(&self, message: &Message) -> Message {
        let mut message = message.clone();
        if let Body::Sealed { session, .. }
        | Body::RepairRequest { session }
        | Body::RepairTarget { session, .. } = &mut message.body
        {
            *session = (self.session)(*session);
        }
        message
    }
}

impl Replica {
    /// This replica after the renaming. The protocol treats all ids alike, with one exception: an
    /// elector breaks ties between equal logs by id.
    #[must_use]
    pub fn renamed(&self, renaming: &Renaming<'_>) -> Self {
        let Renaming { node, session } = *renaming;
        let mut it = self.clone();
        let member = &mut it.member;
        member.id = node(member.id);
        member.session = member.session.map(session);
        member.observed = member.observed.as_ref().map(|seen| renaming.observed(seen));
        let ended = std::mem::take(&mut member.ended).into_iter();
        member.ended = ended.map(|(id, of)| (node(id), session(of))).collect();
        if let Some(proposal) = &mut member.proposal {
            proposal.record = renaming.record(&proposal.record);
        }
        if let Some(unresolved) = &mut member.unresolved {
            unresolved.record = renaming.record(&unresolved.record);
        }
        let deferred = &mut member.durability.deferred;
        for (to, ..) in &mut *deferred {
            *to = node(*to);
        }
        deferred.sort_by_key(|(to, ..)| *to);
        if let Election::Sealing(sealing) = &mut member.election {
            let sealed = std::mem::take(&mut sealing.sealed).into_iter().map(|(id, voter)| {
                (node(id), SealedVoter { session: session(voter.session), ..voter })
            });
            sealing.sealed = sealed.collect();
            rename_all(&mut sealing.repairing, node);
        }
        match &mut it.role {
            Role::Follower(follower) => follower.writer = follower.writer.map(node),
            Role::Writer(writer) => {
                let followers = std::mem::take(&mut writer.followers)
                    .into_iter()
                    .map(|(id, progress)| (node(id), progress));
                writer.followers = followers.collect();
                rename_all(&mut writer.replied, node);
                rename_all(&mut writer.reads.confirmed, node);
            }
        }
        it
    }
}

fn rename_all(nodes: &mut BTreeSet<NodeId>, node: &dyn Fn(NodeId) -> NodeId) {
    *nodes = std::mem::take(nodes).into_iter().map(node).collect();
}
