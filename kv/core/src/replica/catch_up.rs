//! Catching up without the log: snapshots for members that are too far behind, and repair of
//! members whose disk has lost data.
//!
//! # Snapshots
//!
//! A writer that no longer has the entries that a follower lacks offers a snapshot. It covers
//! everything up to a committed entry. The follower fetches and installs it beside the data that it
//! serves from, and only then replaces its log ([`Input::Installed`]). Committed entries stay (R5),
//! so the epoch and the sender of the offer no longer matter by then. The entries that the snapshot
//! replaces in the follower's log were in no quorum.
//!
//! # Repair of a disk that may have lost synced data
//!
//! A damaged tail may be a write that was never synced, or entries and promises that other members
//! count on. Such a member keeps the remaining data, and takes no part in elections until the lost
//! part cannot matter any more (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
//! Storage", FAST 2018; R18: a member is its disk):
//!
//! 1. *Promises.* The record had every epoch before the member promised it (R9, R12). So the member
//!    reads the record, under a new session, and promises its epoch before it accepts any message.
//! 2. *Votes.* It tells the writer that its earlier replies no longer count (`RepairRequest`), and
//!    the writer replies with the end of its own log (`RepairTarget`). All committed entries, and
//!    all entries for which this writer may have counted the member, lie at or below that end.
//! 3. *Elections.* It answers no seal, runs no election and confirms no epoch until it holds the
//!    writer's log up to that end, synced. An election without it needs E others, as if it were
//!    down, so no committed entry can be missed.
//!
//! The entries that it verifies and syncs meanwhile count as those of any member: it does hold
//! them.
//!
//! [`Input::Installed`]: crate::Input::Installed

use super::{Follower, Member, Replica, Role, send};
use crate::log::LogEpochs;
use crate::migration::{LogSlots, SlotTable};
use crate::step::{Effect, Event};
use crate::{Body, Epoch, NodeId, Offset, SessionId, Version};

/// Repair of a disk that may have lost synced data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Repair {
    /// The record was read in this incarnation: no earlier incarnation can have promised a higher
    /// epoch.
    is_fenced: bool,
    /// The epoch of a writer and the end of its log. All data that may be missing lies at or below
    /// that end.
    target: Option<(Epoch, Offset)>,
    /// Whether an operator has accepted the loss.
    is_accepted: bool,
}

impl Member {
    /// Whether this member may have promised an epoch that it does not know of.
    pub(super) fn may_have_promised_more(&self) -> bool {
        let repair = self.repair.as_ref();
        repair.is_some_and(|repair| !repair.is_fenced)
    }

    /// Starts a repair: the node starts, or joins again, on a disk that lacks data that an earlier
    /// one had synced (R41).
    pub(super) fn on_data_lost(&mut self) {
        if self.fencing.repairs_disks() {
            self.repair = Some(Repair::default());
        }
    }

    /// Tells the writer that earlier replies of this member no longer count. This is repeated until
    /// the writer has sent the end of its log, and whenever the writer assumes entries that the
    /// member lacks: an old reply may have arrived late.
    pub(super) fn report_loss(
        &self,
        writer: NodeId,
        epoch: Epoch,
        holds_prev: bool,
        effects: &mut Vec<Effect>,
    ) {
        let (Some(repair), Some(session)) = (&self.repair, self.session) else {
            return;
        };
        if !holds_prev || repair.target.is_none_or(|(of, _)| of != epoch) {
            effects.push(send(writer, epoch, Body::RepairRequest { session }));
        }
    }

    /// Ends the repair.
    pub(super) fn end_repair(&mut self, effects: &mut Vec<Effect>) {
        if self.repair.take().is_some() {
            effects.push(Effect::FinishRepair);
            effects.push(Effect::Emit(Event::RepairFinished));
        }
    }
}

impl Replica {
    /// Promises the record's epoch, once the record was read in the present session.
    pub(super) fn recover_promise(&mut self, effects: &mut Vec<Effect>) {
        let member = &mut self.member;
        let epoch = member.record_epoch();
        match &mut member.repair {
            Some(repair) if !repair.is_fenced && member.session.is_some() => {
                repair.is_fenced = true;
            }
            _ => return,
        }
        let after = member.log.end().offset;
        effects.push(Effect::Emit(Event::DataLost { after }));
        member.promise(epoch, effects);
        self.finish_repair(effects);
    }

    /// An operator has accepted the loss. Only the promise still has to be recovered.
    pub(super) fn on_loss_accepted(&mut self, effects: &mut Vec<Effect>) {
        if let Some(repair) = &mut self.member.repair {
            repair.is_accepted = true;
            self.finish_repair(effects);
        }
    }

    fn finish_repair(&mut self, effects: &mut Vec<Effect>) {
        if let Role::Follower(follower) = &self.role {
            follower.finish_repair(&mut self.member, effects);
        }
    }
}

impl Follower {
    /// The writer has sent the end of its log.
    pub(super) fn on_repair_target(
        &self,
        member: &mut Member,
        session: SessionId,
        end: Offset,
        effects: &mut Vec<Effect>,
    ) {
        if member.session != Some(session) {
            // The reply to an earlier incarnation does not cover later actions of that incarnation.
            return;
        }
        if let Some(repair) = &mut member.repair {
            repair.target = Some((self.epoch, end));
            self.finish_repair(member, effects);
        }
    }

    /// Ends the repair once all data that can have been lost is present and durable.
    pub(super) fn finish_repair(&self, member: &mut Member, effects: &mut Vec<Effect>) {
        let Some(repair) = &member.repair else { return };
        let held = self.verified.min(member.durability.log);
        let is_held = repair.target.is_some_and(|(epoch, end)| self.epoch == epoch && held >= end);
        let is_over = is_held || (repair.is_accepted && repair.is_fenced);
        if is_over && member.is_promise_synced() {
            member.end_repair(effects);
            member.consider_election(effects);
        }
    }

    /// The writer no longer has the entries that this member lacks, and offers a snapshot.
    pub(super) fn on_snapshot_offer(
        &mut self,
        member: &mut Member,
        from: NodeId,
        at: Version,
        bytes: u64,
        effects: &mut Vec<Effect>,
    ) {
        if member.log.holds(at) {
            // The writer does not know the progress of this member: reply as to a heartbeat.
            return self.on_prepare(member, from, at, Vec::new(), Offset::ZERO, effects);
        }
        if at.offset <= member.committed {
            return;
        }
        let epoch = self.epoch;
        member.report_loss(from, epoch, false, effects);
        effects.push(Effect::Fetch { from, epoch, at, bytes });
    }

    /// The engine holds a snapshot up to the end of this log. All its entries are committed.
    pub(super) fn on_installed(
        &mut self,
        member: &mut Member,
        log: LogEpochs,
        slots: SlotTable,
        effects: &mut Vec<Effect>,
    ) {
        let end = log.end();
        let after = member.committed;
        if end.offset <= after || !member.fencing.repairs_disks() {
            return;
        }
        if member.log.holds(end) {
            // The log has caught up meanwhile. Its synced entries up to that end are committed.
            return member.commit(end.offset.min(member.durability.log), effects);
        }
        member.log = log.clone();
        member.slots = LogSlots::new(slots);
        member.durability.restarted(end.offset);
        self.forget_log();
        effects.push(Effect::Emit(Event::Truncated { after }));
        effects.push(Effect::ResetLog(log));
        member.commit(end.offset, effects);
    }
}
