//! The state of a replica that drivers, tests and the model checker may read.

use super::{Election, Fencing, Replica, Role, Writer};
use crate::{Epoch, LogEpochs, NodeId, ObservedRecord, Offset, SessionId, Version};

impl Replica {
    pub(super) fn writer(&self) -> Option<&Writer> {
        match &self.role {
            Role::Writer(writer) => Some(writer),
            Role::Follower(_) => None,
        }
    }

    /// The node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.member.id
    }

    /// The epoch in which this member serves as the writer, once it is ready to serve (R15).
    #[must_use]
    pub fn writer_of(&self) -> Option<Epoch> {
        let ready = self.writer().filter(|writer| writer.is_ready(&self.member));
        ready.map(|writer| writer.epoch)
    }

    /// The epoch in which this member has the writer role, whether it serves or not.
    #[must_use]
    pub fn role_of(&self) -> Option<Epoch> {
        self.writer().map(|writer| writer.epoch)
    }

    /// The progress of the followers as the writer knows it: the last durable and the last
    /// committed offset of each.
    pub fn followers_known(&self) -> impl Iterator<Item = (NodeId, Offset, Offset)> {
        let followers = self.writer().map(|writer| &writer.followers);
        followers.into_iter().flatten().map(|(node, each)| (*node, each.matched, each.committed))
    }

    /// The last offset that Q voters are known to have committed, up to which writes can be
    /// acknowledged. Zero unless this member is the writer.
    #[must_use]
    pub fn committed_by_quorum(&self) -> Offset {
        let member = &self.member;
        self.writer().map_or(Offset::ZERO, |writer| {
            writer.reached_by_quorum(member, member.committed, |follower| follower.committed)
        })
    }

    /// The last offset that every follower is known to hold. `None` unless this member is the
    /// writer.
    #[must_use]
    pub fn min_matched(&self) -> Option<Offset> {
        let writer = self.writer().filter(|writer| writer.start.is_some())?;
        let matched = writer.followers.values().map(|each| each.matched);
        Some(matched.min().unwrap_or(self.member.log.end().offset))
    }

    /// The highest promised epoch.
    #[must_use]
    pub fn promised(&self) -> Epoch {
        self.member.promised
    }

    /// The commit offset.
    #[must_use]
    pub fn committed(&self) -> Offset {
        self.member.committed
    }

    /// The log.
    #[must_use]
    pub fn log(&self) -> &LogEpochs {
        &self.member.log
    }

    /// The last entry that is known to be on this member's disk.
    #[must_use]
    pub fn synced(&self) -> Version {
        self.member.synced()
    }

    /// The last applied entry. Session tokens of this member contain it.
    #[must_use]
    pub fn applied(&self) -> Version {
        self.member.applied()
    }

    /// Whether this member assumes that the lease of its session holds.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        self.member.lease
    }

    /// The epoch for which this member seals voters as the elector.
    #[must_use]
    pub fn sealing(&self) -> Option<Epoch> {
        match &self.member.election {
            Election::Sealing(sealing) => Some(sealing.epoch),
            _ => None,
        }
    }

    /// Whether this member runs the unfenced protocol.
    #[must_use]
    pub fn is_unfenced(&self) -> bool {
        self.member.fencing == Fencing::None
    }

    /// The coordination session of this member.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.member.session
    }

    /// The newest shard record that this member has read.
    #[must_use]
    pub fn observed(&self) -> Option<&ObservedRecord> {
        self.member.observed.as_ref()
    }

    /// Whether this member's disk may have lost synced data, so that it takes no part in elections.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.member.repair.is_some()
    }

    /// Whether messages of a node are accepted: both members are voters by the newest record that
    /// this one has read.
    #[must_use]
    pub fn accepts_from(&self, from: NodeId) -> bool {
        self.member.accepts_from(from)
    }
}
