//! Changes of the role. The shard record names the writer (R11, R15). A higher epoch (R3), another
//! session (R11) or a timeout (R17) ends its role.

use super::follower::Follower;
use super::proposal::{Proposal, ProposalKind};
use super::{Election, Replica, Role, Writer, send};
use crate::step::{Effect, Event, SetResult, Timer};
use crate::{Body, Epoch, NodeId, ObservedRecord, SessionId};

impl Replica {
    /// R3: whether a message of this epoch is accepted that others may count on. A higher epoch
    /// raises the promise. A lower one is refused, and the sender is informed.
    pub(super) fn accept_epoch(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let promised = self.member.promised;
        if !self.member.fencing.has_promises() {
            return true;
        }

        if epoch < promised {
            effects.push(send(from, epoch, Body::Stale { promised }));
            effects.push(Effect::Emit(Event::RefusedStale { epoch, from }));
            return false;
        }

        if epoch > promised {
            if let Role::Writer(_) = self.role {
                // The record shows whether an election is running.
                effects.push(Effect::ReadRecord);
            }
            self.become_follower(effects);
            self.member.promise(epoch, effects);
        }
        true
    }

    /// R11: the record treats another session as another member. The end of a session demotes the
    /// writer.
    pub(super) fn on_session(&mut self, session: Option<SessionId>, effects: &mut Vec<Effect>) {
        let member = &mut self.member;
        if session == member.session {
            return;
        }

        if let Some(ended) = member.session {
            member.ended.insert(member.id, ended);
        }
        member.session = session;
        // A lease belongs to the session in which it was granted (R16).
        member.lease = false;

        if member.election != Election::Idle {
            // The lock ended with the session. If the new session already got one, it is released,
            // too.
            member.end_election(effects);
        }
        if member.fencing.binds_sessions() {
            self.become_follower(effects);
        }

        if session.is_none() {
            return;
        }
        if self.member.may_have_promised_more() {
            // It shows the highest epoch that this member can have promised.
            effects.push(Effect::ReadRecord);
        }
        self.apply_record(effects);
        self.member.consider_election(effects);
    }

    /// A conditional set of the record has ended.
    pub(super) fn on_set(&mut self, result: SetResult, effects: &mut Vec<Effect>) {
        let Some(Proposal { kind, record }) = self.member.proposal.take() else {
            return;
        };
        let SetResult::Done(revision) = result else {
            return self.member.read_again(effects);
        };

        let epoch = record.epoch;
        let writer = record.writer;
        match (kind, writer) {
            (ProposalKind::Release, _) => effects.push(Effect::Emit(Event::Released(epoch))),
            (ProposalKind::Publish, Some(writer)) => {
                effects.push(Effect::Emit(Event::Elected { epoch, writer: writer.node }));
            }
            _ => {}
        }

        // R12: a newer record has overtaken this result, so the set counts as refused.
        if self.member.has_seen_newer(revision) {
            return self.member.read_again(effects);
        }

        // The member knows what it has written, and need not read it back.
        let seen = ObservedRecord {
            revision,
            record,
            writer_session: writer.map(|writer| writer.session),
        };
        self.on_record(seen, effects);
    }

    /// Adopts a shard record, unless a newer one is known.
    pub(super) fn on_record(&mut self, seen: ObservedRecord, effects: &mut Vec<Effect>) {
        if self.member.has_seen_newer(seen.revision) {
            return;
        }

        self.member.observe(seen);
        self.recover_promise(effects);
        self.apply_record(effects);
        self.continue_election(effects);
        self.member.consider_election(effects);
    }

    /// Takes the role that the record gives to this member.
    fn apply_record(&mut self, effects: &mut Vec<Effect>) {
        let Self { member, role } = self;
        let epoch = member.record_epoch();
        let is_named = member.is_voter(member.id) && member.is_named_writer();

        match role {
            // The role is unchanged, but members may be joining (R39).
            Role::Writer(writer) if is_named && writer.epoch == epoch => {
                if writer.start.is_some() {
                    writer.update_followers(member);
                }
                return;
            }
            // The writer continues in a higher epoch, as after a rollback (R9).
            Role::Writer(writer)
                if is_named && writer.epoch < epoch && member.fencing.rolls_back_by_epoch() =>
            {
                return writer.enter_epoch(member, epoch, effects);
            }
            Role::Writer(_) => self.become_follower(effects),
            Role::Follower(_) => {}
        }

        if is_named {
            self.become_writer(epoch, effects);
        }
    }

    /// Becomes the writer of the record's epoch, unless that epoch is over.
    fn become_writer(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        let member = &mut self.member;
        // A later election has sealed this member, or a later writer has reached it. If neither
        // exists, an election can begin only after a conditional set of this record.
        let is_outdated = epoch < member.promised.max(member.log.end().epoch);
        let was_left = epoch <= member.written; // R1, R11: never resume an epoch that was left.
        if member.fencing.binds_sessions() && (is_outdated || was_left) {
            return member.release(effects);
        }
        if is_outdated {
            return;
        }

        // No election chooses a member under repair. So this is the first writer of a new shard,
        // whose members can have lost nothing.
        member.end_repair(effects);
        member.written = epoch;
        effects.push(Effect::Emit(Event::Promoted(epoch)));
        // Only replies of Q voters restart this timer. A rollback does not: otherwise a writer with
        // busy clients would never release the role.
        effects.push(Effect::SetTimer(Timer::Release));

        if member.fencing.has_promises() {
            member.promise(epoch, effects);
        }
        let mut writer = Box::new(Writer::new(epoch));
        writer.open_when_durable(member, effects);
        self.role = Role::Writer(writer);
    }

    /// Becomes a follower that has heard from no writer yet.
    pub(super) fn become_follower(&mut self, effects: &mut Vec<Effect>) {
        let follower = Role::Follower(Follower::default());
        if let Role::Writer(writer) = std::mem::replace(&mut self.role, follower) {
            writer.stop(effects);
        }
    }

    /// R17: a writer that was asked to step down does so once all accepted writes are answered. So
    /// no write is lost. The others elect at once, since the record shows that the role is free. A
    /// writer that is not ready stays: maybe no other member has its entries.
    pub(super) fn step_down_when_idle(&mut self, effects: &mut Vec<Effect>) {
        if let Role::Writer(writer) = &self.role
            && writer.is_stepping_down
            && writer.is_ready(&self.member)
            && writer.pending.is_empty()
            && writer.rolled_back.is_empty()
        {
            self.step_down(effects);
        }
    }

    /// R17: a fenced writer stops before it releases the role, so that no lease outlives the role.
    /// An unfenced one serves until the record names another writer.
    pub(super) fn step_down(&mut self, effects: &mut Vec<Effect>) {
        if self.member.fencing.binds_sessions() {
            self.become_follower(effects);

            // A rollback that is in flight could make this member the writer of another epoch. That
            // epoch counts as left, too.
            let member = &mut self.member;
            if let Some(proposal) = &member.proposal {
                member.written = member.written.max(proposal.record.epoch);
            }
        }

        self.member.release(effects);
    }
}
