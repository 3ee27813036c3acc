//! Elections: lock, read, raise the epoch, seal E voters, choose, publish (R12 to R14).
//!
//! ```text
//! Idle ──no writer──▶ Locking ──granted──▶ Reading ──still none──▶ Raising ──▶ Sealing ──E sealed──▶ Publishing ──▶ Idle
//!                                             ▲                      │ set refused or unknown            │
//!                                             └──────────────────────┴───────────────────────────────────┘
//! ```
//!
//! Any member may run an election. Safety comes from the conditional set and the seals; the lock
//! only prevents competing elections. If an election times out, the elector releases the lock, so
//! that a better connected member can try.

use std::collections::{BTreeMap, BTreeSet};

use super::durability::DeferredReply;
use super::proposal::ProposalKind;
use super::{Member, Replica, send};
use crate::step::{Effect, Timer};
use crate::{Body, Epoch, NodeId, SessionId, Version, WriterRecord};

/// State of this member's election.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Election {
    /// This member runs no election.
    Idle,
    /// The lock was requested.
    Locking,
    /// The lock is held; the record is being read.
    Reading,
    /// The new epoch is being published.
    Raising,
    /// The voters are being sealed.
    Sealing(Sealing),
    /// The chosen writer is being published.
    Publishing,
}

/// The replies that an elector has collected (R13).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Sealing {
    /// The epoch that the voters are asked to promise.
    pub(super) epoch: Epoch,
    /// The voters that have promised the epoch.
    pub(super) sealed: BTreeMap<NodeId, SealedVoter>,
    /// The voters that replied that their disks are being repaired.
    pub(super) repairing: BTreeSet<NodeId>,
    /// Whether the elector waits for more replies than it needs.
    pub(super) waits_for_more: bool,
}

/// A voter's reply to a `Seal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SealedVoter {
    /// The end of its synced log.
    pub(super) end: Version,
    /// The session under which it can be published as the writer.
    pub(super) session: SessionId,
}

impl Replica {
    /// The record was read, or set by this member: takes the election's next step.
    pub(super) fn continue_election(&mut self, effects: &mut Vec<Effect>) {
        let member = &mut self.member;
        let Some(seen) = &member.observed else { return };
        if member.proposal.is_some() {
            return; // The result of the conditional set decides the next step.
        }
        if member.election != Election::Idle && !seen.record.voters.contains(&member.id) {
            return member.end_election(effects); // R39: this member was removed.
        }

        let epoch = seen.record.epoch;
        let writer_lives = member.fencing.writer_lives(seen);
        match member.election {
            // The shard has a writer again, so `consider_election` ends this election.
            Election::Reading if writer_lives => {}
            Election::Reading if member.fencing.raises_epoch_first() => {
                let mut record = seen.record.clone();
                // Only an incorrect member can have caused a promise above the record (R3).
                record.epoch = epoch.max(member.promised).next();
                record.writer = None;

                member.election = Election::Raising;
                member.propose(ProposalKind::Raise, record, effects);
            }
            // The unfenced protocol raises the epoch only when it publishes the writer.
            Election::Reading => self.seal(epoch.next(), effects),
            Election::Raising => self.seal(epoch, effects),
            Election::Publishing => member.end_election(effects),
            _ => {}
        }
    }

    /// R13: asks every voter to promise the epoch, this member included.
    fn seal(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        self.member.election = Election::Sealing(Sealing {
            epoch,
            sealed: BTreeMap::new(),
            repairing: BTreeSet::new(),
            waits_for_more: true,
        });

        // The elector is a voter, too. It seals itself without a message.
        if self.member.fencing.has_promises() {
            self.become_follower(effects);
            self.member.promise(epoch, effects);
        }

        effects.push(Effect::SetTimer(Timer::Seal));
        self.member.send_seals(effects);
        self.member.choose_writer(effects);
    }
}

impl Member {
    /// Starts an election if the shard has no writer, and stops one if it has.
    pub(super) fn consider_election(&mut self, effects: &mut Vec<Effect>) {
        let Some(seen) = &self.observed else { return };
        let has_writer = self.is_named_writer() || self.fencing.writer_lives(seen);

        match self.election {
            Election::Idle if !has_writer && self.may_elect() => {
                self.election = Election::Locking;
                effects.push(Effect::Lock);
            }
            Election::Idle => {}
            _ if has_writer => self.end_election(effects),
            _ => {}
        }
    }

    /// Whether this member may start an election. One under repair may not (R41).
    fn may_elect(&self) -> bool {
        self.session.is_some()
            && self.is_voter(self.id)
            && self.repair.is_none()
            && self.proposal.is_none()
    }

    /// Handles the reply to a request for the election lock.
    pub(super) fn on_lock(&mut self, granted: bool, effects: &mut Vec<Effect>) {
        match (&self.election, granted) {
            (Election::Locking, true) => {
                // The previous holder may have elected a writer, so the record is read again (R12).
                self.election = Election::Reading;
                effects.push(Effect::SetTimer(Timer::Election));
                effects.push(Effect::ReadRecord);
            }
            (Election::Locking, false) => {
                self.election = Election::Idle;
                effects.push(Effect::SetTimer(Timer::Backoff));
            }
            (_, true) => effects.push(Effect::Unlock), // The lock was granted too late.
            (_, false) => {}
        }
    }

    /// A conditional set failed, or its result is unknown (R12). The record that is read next
    /// decides how a running election continues.
    pub(super) fn read_again(&mut self, effects: &mut Vec<Effect>) {
        match self.election {
            Election::Raising | Election::Publishing => self.election = Election::Reading,
            // No election depends on it, but without a writer a member should try again.
            _ => effects.push(Effect::SetTimer(Timer::Backoff)),
        }
        effects.push(Effect::ReadRecord);
    }

    /// Sends a `Seal` to every other voter that is not sealed yet.
    fn send_seals(&self, effects: &mut Vec<Effect>) {
        let (Election::Sealing(sealing), Some(seen)) = (&self.election, &self.observed) else {
            return;
        };

        for &voter in &seen.record.voters {
            if voter != self.id && !sealing.sealed.contains_key(&voter) {
                effects.push(send(voter, sealing.epoch, Body::Seal));
            }
        }
    }

    /// The voter's part (R13): replies once the promise is on disk. A repeated seal is answered
    /// again, since replies may be lost.
    pub(super) fn on_seal(&mut self, from: NodeId, epoch: Epoch, effects: &mut Vec<Effect>) {
        if self.repair.is_none() {
            return self.defer_reply(from, epoch, DeferredReply::Sealed, effects);
        }

        // R41: the end of its log may be below the one that it reported earlier.
        if let Some(session) = self.session {
            effects.push(send(from, epoch, Body::RepairRequest { session }));
        }
    }

    /// Counts a voter's reply, if it belongs to the running election (R2).
    pub(super) fn on_sealed(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        end: Version,
        session: SessionId,
        effects: &mut Vec<Effect>,
    ) {
        if let Election::Sealing(sealing) = &mut self.election
            && sealing.epoch == epoch
        {
            sealing.sealed.insert(from, SealedVoter { end, session });
            self.choose_writer(effects);
        }
    }

    /// R41: a voter cannot be sealed, since its disk is being repaired.
    pub(super) fn on_unsealable(&mut self, from: NodeId, epoch: Epoch, effects: &mut Vec<Effect>) {
        if let Election::Sealing(sealing) = &mut self.election
            && sealing.epoch == epoch
        {
            sealing.repairing.insert(from);
            self.choose_writer(effects);
        }
    }

    /// R14: publishes the best candidate as soon as enough voters have replied.
    pub(super) fn choose_writer(&mut self, effects: &mut Vec<Effect>) {
        let own_end = self.synced();
        let is_promise_synced = self.is_promise_synced();
        let (Election::Sealing(sealing), Some(seen)) = (&mut self.election, &self.observed) else {
            return;
        };

        let is_overtaken = if self.fencing.raises_epoch_first() {
            self.promised != sealing.epoch || seen.record.epoch != sealing.epoch
        } else {
            seen.record.epoch.next() != sealing.epoch
        };
        if is_overtaken {
            return self.give_up_election(effects); // Another election has begun.
        }

        // Like any other voter, the elector counts only when its promise is durable (R3).
        if let Some(session) = self.session
            && is_promise_synced
        {
            sealing.sealed.insert(self.id, SealedVoter { end: own_end, session });
        }

        if self.proposal.is_some() {
            // An earlier conditional set is still in flight. The next seal timer tries again.
            return;
        }

        // R17: while the elector waits for its successor, the others count, but are not chosen.
        let mut passed_over = self.ended.clone();
        if let Some(successor) = self.successor.filter(|_| sealing.waits_for_more) {
            let others = sealing.sealed.iter().filter(|(node, _)| **node != successor);
            passed_over.extend(others.map(|(node, voter)| (*node, voter.session)));
        }

        if let Some(node) = self.fencing.choose(sealing, &seen.record, &passed_over) {
            let session = sealing.sealed[&node].session;
            let mut record = seen.record.clone();
            record.epoch = sealing.epoch;
            record.writer = Some(WriterRecord { node, session });
            record.released_by = None;
            record.last_writer = Some(node);

            self.election = Election::Publishing;
            self.propose(ProposalKind::Publish, record, effects);
        }
    }

    /// Repeats the seals. From now on any E voters are enough.
    pub(super) fn on_seal_timer(&mut self, effects: &mut Vec<Effect>) {
        if let Election::Sealing(sealing) = &mut self.election {
            sealing.waits_for_more = false;
            effects.push(Effect::SetTimer(Timer::Seal));
            self.send_seals(effects);
            self.choose_writer(effects);
        }
    }

    /// Ends an election that has held the lock for too long.
    pub(super) fn on_election_timer(&mut self, effects: &mut Vec<Effect>) {
        if !matches!(self.election, Election::Idle | Election::Locking) {
            self.give_up_election(effects);
        }
    }

    /// R12: releases the lock when E voters cannot be reached within the timeout.
    fn give_up_election(&mut self, effects: &mut Vec<Effect>) {
        self.end_election(effects);
        effects.push(Effect::SetTimer(Timer::Backoff));
    }

    /// Returns to `Idle`, and releases the lock or stops waiting for it.
    pub(super) fn end_election(&mut self, effects: &mut Vec<Effect>) {
        self.election = Election::Idle;
        self.successor = None;
        effects.push(Effect::CancelTimer(Timer::Election));
        effects.push(Effect::CancelTimer(Timer::Seal));
        effects.push(Effect::Unlock);
    }
}
