//! The follower's part of a write: verify, append, sync, reply (R4); learn the commit offset (R5,
//! R7).

use super::durability::DeferredReply;
use super::{Member, send};
use crate::log::follows;
use crate::step::{Effect, Event};
use crate::{Body, Entry, Epoch, Fencing, NodeId, Offset, Refusal, Version};

/// State of a follower about the writer that it follows. Volatile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Follower {
    /// The epoch of the writer.
    pub(super) epoch: Epoch,
    /// The writer, once a message of it has arrived.
    pub(super) writer: Option<NodeId>,
    /// The last offset that `Prepare`s of this epoch verified. Up to it the log equals the
    /// writer's.
    pub(super) verified: Offset,
    /// The writer's commit offset, as far as this follower knows it.
    learned: Offset,
    /// The offset in the last reply.
    answered: Offset,
    /// Whether the reply to a `Prepare` waits for the disk.
    reply_pending: bool,
}

impl Follower {
    /// Handles a message of a writer.
    pub(super) fn on_message(
        &mut self,
        member: &mut Member,
        from: NodeId,
        epoch: Epoch,
        body: Body,
        effects: &mut Vec<Effect>,
    ) {
        let is_from_writer = match &body {
            Body::Prepare { prev, entries, .. } => {
                is_well_formed(epoch, *prev, entries) && self.follow(member.fencing, from, epoch)
            }
            Body::SnapshotOffer { at, .. } => {
                let is_valid = member.fencing.repairs_disks() && is_well_formed(epoch, *at, &[]);
                is_valid && self.follow(member.fencing, from, epoch)
            }
            // A `Commit` may overtake its `Prepare`: nothing is verified in that epoch yet.
            _ => (self.epoch, self.writer) == (epoch, Some(from)),
        };
        if !is_from_writer {
            return;
        }

        match body {
            Body::Prepare { prev, entries, committed } => {
                self.on_prepare(member, from, prev, entries, committed, effects)
            }
            Body::Commit { upto } => self.on_commit(member, from, upto, effects),
            Body::Rollback { after } => self.on_rollback(member, after, effects),
            Body::SnapshotOffer { at, bytes } => {
                self.on_snapshot_offer(member, from, at, bytes, effects);
            }
            Body::RepairTarget { session, end } => {
                self.on_repair_target(member, session, end, effects);
            }
            _ => {} // A reply to a writer. This member no longer is one.
        }
    }

    /// Follows the writer of this epoch. Returns false if this member follows another writer in
    /// this epoch: then a message of one of the two is forged.
    fn follow(&mut self, fencing: Fencing, from: NodeId, epoch: Epoch) -> bool {
        // What was verified against one writer's log says nothing about the next one's (R7).
        if self.epoch != epoch || (!fencing.has_promises() && self.writer != Some(from)) {
            *self = Self { epoch, ..Self::default() };
        }
        *self.writer.get_or_insert(from) == from
    }

    /// R4: verifies that the log holds `prev`, removes a suffix only on a conflict, and appends the
    /// missing entries.
    pub(super) fn on_prepare(
        &mut self,
        member: &mut Member,
        from: NodeId,
        prev: Version,
        mut entries: Vec<Entry>,
        committed: Offset,
        effects: &mut Vec<Effect>,
    ) {
        member.report_loss(from, self.epoch, member.log.holds(prev), effects);

        // Two logs that share an entry are equal up to it. Without `prev`, the hint tells the
        // writer where to try next.
        if !member.log.holds(prev) {
            let hint = member.log.greatest_not_above(prev);
            let rejected = DeferredReply::PrepareRejected { prev, hint };
            return member.defer_reply(from, self.epoch, rejected, effects);
        }

        // Entries that the log already holds are skipped, so a repeated or late `Prepare` never
        // shortens it.
        let last = entries.last().map_or(prev, |entry| entry.version).offset;
        let held = entries.iter().take_while(|entry| member.log.holds(entry.version)).count();
        entries.drain(..held);

        if let Some(first) = entries.first() {
            let after = first.version.offset.previous();
            if after < member.committed && member.fencing.keeps_committed() {
                let offset = first.version.offset;
                effects.push(Effect::Emit(Event::CommitConflict { offset, from }));
                return; // R5: committed entries stay.
            }
            if !member.allows_slot_entries(after, &entries) {
                return; // R23: the sender is incorrect.
            }

            // The log does not hold `first`, so whatever it has from that offset on conflicts.
            if after < member.log.end().offset {
                member.truncate(after, effects);
            }
            member.append(entries, effects);
        }

        self.verified = self.verified.max(last);
        self.learned = self.learned.max(committed);
        self.reply_pending = true;
        self.on_synced(member, effects); // All of it may be on disk already.
    }

    /// The disk may hold more entries than before.
    pub(super) fn on_synced(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        self.acknowledge_prepare(member, effects);
        self.finish_repair(member, effects);
    }

    /// Commits the entries that are known to be committed. Then answers a `Prepare` with the last
    /// verified and synced offset.
    fn acknowledge_prepare(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        let Some(writer) = self.writer else { return };
        if !self.reply_pending || !member.is_promise_synced() {
            return;
        }

        // The writer counts this offset as a vote (R6), so it must be verified and durable.
        let upto = self.verified.min(member.durability.log);
        if upto < self.verified && upto <= self.answered {
            return; // The reply would contain nothing new: the sync is still in flight.
        }

        // After a partial reply, the next sync sends another one.
        self.reply_pending = upto < self.verified;
        self.answered = upto;
        member.commit(self.learned.min(upto), effects);
        let committed = member.committed;
        effects.push(send(writer, self.epoch, Body::Prepared { upto, committed }));
    }

    /// R7: commits up to the smaller of the writer's commit offset and the last offset verified and
    /// synced in this epoch.
    fn on_commit(
        &mut self,
        member: &mut Member,
        from: NodeId,
        upto: Offset,
        effects: &mut Vec<Effect>,
    ) {
        self.learned = self.learned.max(upto);
        if !member.is_promise_synced() {
            // R3: no reply before the promise is synced. The pending `Prepared` will report the
            // offset.
            return;
        }

        // Entries above `verified` may be left over from an earlier writer.
        let upto = self.learned.min(self.verified).min(member.durability.log);
        member.commit(upto, effects);
        let upto = member.committed;
        effects.push(send(from, self.epoch, Body::Committed { upto }));
    }

    /// `Fencing::None` only: removes the entries above `after`, which the writer has rolled back.
    fn on_rollback(&mut self, member: &mut Member, after: Offset, effects: &mut Vec<Effect>) {
        if member.fencing.rolls_back_by_epoch() {
            return; // R9: the fenced protocol has no such message.
        }

        self.verified = self.verified.min(after);
        let after = after.max(member.committed);
        if after < member.log.end().offset {
            member.truncate(after, effects);
        }
    }

    /// Resets the progress after the log was replaced: no entry of the new one is verified.
    pub(super) fn forget_log(&mut self) {
        *self = Self { epoch: self.epoch, writer: self.writer, ..Self::default() };
    }

    /// Refusal of a request for the writer. It names the one that this member follows, or the one
    /// in the record, whichever is newer. The record still names this member itself if it has
    /// released the role and cannot reach the coordination service.
    pub(super) fn redirect(&self, member: &Member) -> Refusal {
        let followed = self.writer.filter(|_| self.epoch >= member.record_epoch());
        let recorded = || Some(member.observed.as_ref()?.record.writer?.node);
        let writer = followed.or_else(recorded);
        Refusal::NotWriter(writer.filter(|writer| *writer != member.id))
    }
}

/// Whether a writer of that epoch could have sent this `Prepare`.
fn is_well_formed(epoch: Epoch, prev: Version, entries: &[Entry]) -> bool {
    let mut last = prev;
    for entry in entries {
        if !follows(last, entry.version) {
            return false;
        }
        last = entry.version;
    }

    // Epoch 0 and offset 0 occur only together, as the position before the first entry.
    let is_prev_valid = (prev.offset == Offset::ZERO) == (prev.epoch == Epoch(0));
    is_prev_valid && last.epoch <= epoch
}
