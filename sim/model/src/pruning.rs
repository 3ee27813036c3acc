//! Pruning: removes information that can no longer affect a run from a state, so that equivalent
//! states become equal.
//!
//! - **A message that its receiver will ignore**: it has an epoch below a promise that is on disk
//!   (R3), or it is a reply to a writer or an elector that has lost the role of that epoch. A
//!   process has the role only once per epoch (R1).
//! - **Entries that the receiver of a `Prepare` has on its disk**, under the promise of that epoch.
//!   Only the writer of that epoch can still change the receiver's log, and that writer has the
//!   same entries (R4). Sending them again makes no difference. This does not hold for a member
//!   whose disk is replaced; that case equals an older copy with more entries, which is another
//!   action.
//! - **The progress of a writer in sending its log** to a follower that has promised its epoch. The
//!   whole log is already in flight, from an offset that the follower holds, and any part of it may
//!   arrive.
//! - **The end of a session** that no member can encounter again. The record does not name the
//!   session, its member knows of the end, and no election reply from that session can still arrive
//!   or be counted. Sessions never come back.

use arrayvec::ArrayVec;
use kv_core::{Body, NodeId, SessionId, Version};

use crate::bounds::VOTERS_MAX;
use crate::draft::{Draft, DraftMembers};
use crate::interned::{Interned, Part};
use crate::memo;
use crate::milestones::Milestone;
use crate::network::{Envelope, Network};
use crate::service::{Service, place};
use crate::state::ModelMember;
use crate::system::System;

/// A list with at most one element per member.
type PerMember<T> = ArrayVec<T, VOTERS_MAX>;

impl System {
    /// Removes all information that can no longer affect a run.
    pub(crate) fn forget(&self, state: &mut Draft) {
        if forget_dead(&mut state.network, &state.members) {
            self.milestones.hit(Milestone::RefusedStale);
        }
        forget_received(&mut state.network, &state.members);
        forget_knowledge(&mut state.members, &state.network, &state.service);
    }
}

/// Removes the messages that their receivers will ignore. Returns whether one of them came from a
/// writer that would have been refused.
fn forget_dead(network: &mut Part<'_, Network>, members: &DraftMembers<'_>) -> bool {
    let matters = |envelope: &Envelope| {
        let member = &members[place(envelope.to)];
        let epoch = envelope.message.epoch;
        match envelope.message.body {
            Body::Seal => {
                let elector = &members[place(envelope.from)];
                epoch >= member.disk.promised && elector.replica.sealing() == Some(epoch)
            }
            Body::Prepare { .. }
            | Body::Commit { .. }
            | Body::Confirm { .. }
            | Body::Rollback { .. } => epoch >= member.disk.promised,
            Body::Sealed { .. } => member.replica.sealing() == Some(epoch),
            Body::RepairTarget { session, .. } => {
                let is_asked = member.replica.is_repairing() && epoch >= member.disk.promised;
                is_asked && member.replica.session() == Some(session)
            }
            Body::RepairRequest { .. } => {
                let sender = &members[place(envelope.from)];
                let is_counting = [member.replica.role_of(), member.replica.sealing()];
                sender.replica.is_repairing() && is_counting.contains(&Some(epoch))
            }
            _ => member.replica.role_of() == Some(epoch),
        }
    };

    let mut forgets_stale = false;
    let mut forgets_any = false;
    for envelope in network.envelopes().iter().filter(|envelope| !matters(envelope)) {
        forgets_any = true;
        forgets_stale |= matches!(envelope.message.body, Body::Prepare { .. });
    }
    if forgets_any {
        network.retain(matters);
    }
    forgets_stale
}

/// Removes from the `Prepare`s the entries that their receivers have.
fn forget_received(network: &mut Part<'_, Network>, members: &DraftMembers<'_>) {
    let received = |envelope: &Envelope| received_upto(envelope, &members[place(envelope.to)]);
    if network.envelopes().iter().any(|envelope| received(envelope).is_some()) {
        network.trim(received);
    }
}

/// The last entry of a `Prepare` that its receiver has permanently, if any.
fn received_upto(envelope: &Envelope, receiver: &ModelMember) -> Option<Version> {
    let Body::Prepare { prev, entries, .. } = &envelope.message.body else {
        return None;
    };

    let disk = &receiver.disk;
    if disk.promised != envelope.message.epoch || !disk.holds(*prev) {
        return None;
    }

    entries.iter().map(|entry| entry.version).take_while(|version| disk.holds(*version)).last()
}

/// Removes the knowledge that can no longer affect the members' behaviour.
fn forget_knowledge(members: &mut DraftMembers<'_>, network: &Network, service: &Service) {
    let forgotten = |member: &ModelMember| {
        let sessions: PerMember<SessionId> = member
            .replica
            .ended()
            .filter(|(node, session)| {
                !can_be_named(members, network, service, *node, *session)
                    && !member.replica.has_heard_in(*session)
            })
            .map(|(_, session)| session)
            .collect();

        let epoch = member.replica.role_of();
        let followers: PerMember<NodeId> = member
            .replica
            .unsent()
            .filter(|node| Some(members[place(*node)].disk.promised) == epoch)
            .collect();

        let is_any = !sessions.is_empty() || !followers.is_empty();
        is_any.then(|| memo::forgetting(&member.replica, &sessions, &followers))
    };

    let forgotten: PerMember<_> = members.iter().map(|member| forgotten(member)).collect();
    for (member, replica) in members.iter_mut().zip(forgotten) {
        if let Some(replica) = replica {
            member.replica = replica;
        }
    }
}

/// Whether a session of a member can still be named in a record or a message.
fn can_be_named(
    members: &DraftMembers<'_>,
    network: &Network,
    service: &Service,
    node: NodeId,
    session: SessionId,
) -> bool {
    let named = service.record.writer.map(|writer| writer.session);
    let registered = service.sessions[place(node)];
    let own = members[place(node)].replica.session();
    let names_session = |envelope: &Interned<Envelope>| match envelope.message.body {
        Body::Sealed { session: sender, .. } => sender == session,
        _ => false,
    };
    [named, registered, own].contains(&Some(session))
        || network.envelopes().iter().any(names_session)
}
