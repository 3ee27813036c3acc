//! Rollback of writes that cannot be prepared on Q voters (R9), and the replies to their clients
//! (R10).

use super::proposal::ProposalKind;
use super::{Member, Writer, refuse_all, send};
use crate::step::{Effect, Event, Timer};
use crate::{Body, Epoch, NodeId, Refusal};

impl Writer {
    /// Whether a write still waits for Q voters.
    pub(super) fn has_uncommitted_writes(&self, member: &Member) -> bool {
        let mut uncommitted = self.pending.range(member.committed.next()..);
        uncommitted.next().is_some()
    }

    /// Restarts the timeout for the oldest write that still waits for Q voters. Every commit does
    /// this.
    pub(super) fn set_rollback_timer(&self, member: &Member, effects: &mut Vec<Effect>) {
        effects.push(if self.has_uncommitted_writes(member) {
            Effect::SetTimer(Timer::Rollback)
        } else {
            Effect::CancelTimer(Timer::Rollback)
        });
    }

    /// A write has waited for too long. A fenced writer proposes a new epoch of its own. An
    /// unfenced one sends a message to the followers and is done.
    pub(super) fn on_rollback_timer(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        if !self.has_uncommitted_writes(member) {
            return;
        }
        if !member.fencing.rolls_back_by_epoch() {
            return self.roll_back_by_message(member, effects);
        }
        // The set may be refused, or another one may be in flight.
        effects.push(Effect::SetTimer(Timer::Rollback));
        if self.start.is_some() && member.proposal.is_none() {
            self.is_rolling_back = true;
            member.propose_rollback(effects);
        }
    }

    /// R9: the record has the new epoch and still names this writer. In a rollback, the entries
    /// above `committed` and above the epoch's `EpochStart` are removed. This is decided now, not
    /// when the epoch was proposed. The truncation is durable before a message of the new epoch is
    /// sent. After a change of members (R39) all entries stay.
    pub(super) fn enter_epoch(
        &mut self,
        member: &mut Member,
        epoch: Epoch,
        effects: &mut Vec<Effect>,
    ) {
        let end = member.log.end().offset;
        let start = self.start.filter(|_| self.is_rolling_back);
        let after = start.map_or(end, |start| start.max(member.committed));
        assert!(after >= member.committed, "R9: nothing that is committed is given up");
        self.epoch = epoch;
        self.start = None;
        self.is_rolling_back = false;
        self.followers.clear();
        self.reads.start_over();
        let rolled_back = self.pending.split_off(&after.next());
        self.rolled_back.extend(rolled_back.into_values());
        member.written = epoch;
        member.promise(epoch, effects);
        if after < end {
            member.truncate(after, effects);
        }
        self.set_rollback_timer(member, effects);
        if start.is_some() {
            effects.push(Effect::Emit(Event::RolledBack { epoch, after }));
        }
        self.open_when_durable(member, effects);
    }

    /// R10: an `EpochStart` of this writer was committed after the rollback, so every later
    /// election finds it. The writes that were rolled back have definitely failed.
    pub(super) fn refuse_rolled_back(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        assert!(
            self.rolled_back.is_empty() || self.is_ready(member),
            "R10: a write fails only after an `EpochStart` excludes it"
        );
        let rolled_back = std::mem::take(&mut self.rolled_back);
        effects.extend(refuse_all(rolled_back, Refusal::RolledBack));
    }

    /// Rollback of the unfenced protocol: sends a message to the followers and `fail` to the
    /// clients, whether the message arrives or not.
    fn roll_back_by_message(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        let (epoch, after) = (self.epoch, member.committed);
        let rolled_back = self.pending.split_off(&after.next());
        effects.extend(refuse_all(rolled_back.into_values(), Refusal::RolledBack));
        for progress in self.followers.values_mut() {
            progress.on_truncated(after);
        }
        member.truncate(after, effects);
        effects.push(Effect::Emit(Event::RolledBack { epoch, after }));
        let rollback = |to: &NodeId| send(*to, epoch, Body::Rollback { after });
        effects.extend(self.followers.keys().map(rollback));
    }
}

impl Member {
    /// R9: proposes a new epoch in which this member stays the writer.
    pub(super) fn propose_rollback(&mut self, effects: &mut Vec<Effect>) {
        let Some(seen) = &self.observed else { return };
        let mut record = seen.record.clone();
        record.epoch = record.epoch.next();
        self.propose(ProposalKind::Rollback, record, effects);
    }
}
