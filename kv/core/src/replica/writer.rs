//! The writer's part of a write: assign an offset (R1), bring the followers up to date (R4), count
//! votes (R6), acknowledge (R8). The fields of [`Writer`] are in `replica.rs`.

use std::collections::{BTreeMap, BTreeSet};

use super::migration::Migrations;
use super::progress::{Batch, Progress};
use super::read::QuorumReads;
use super::{Member, Writer, refuse, refuse_all, send};
use crate::step::{Effect, Event, Timer};
use crate::{
    Body, Entry, Epoch, NodeId, Offset, Operation, Outcome, Refusal, RequestId, ShardRecord,
    Version,
};

impl Writer {
    pub(super) fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            start: None,
            followers: BTreeMap::new(),
            pending: BTreeMap::new(),
            rolled_back: BTreeSet::new(),
            is_rolling_back: false,
            committed_before: None,
            replied: BTreeSet::new(),
            reads: QuorumReads::default(),
            is_stepping_down: false,
            migrations: Migrations::default(),
        }
    }

    /// Opens the epoch once the promise, and the truncation of a rollback, are durable (R3, R9).
    pub(super) fn open_when_durable(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        if self.start.is_some() || !member.durability.is_settled() {
            return;
        }

        let next = member.log.end().offset.next();
        self.followers.clear();
        self.update_followers(member);

        if member.fencing.marks_epochs() {
            assert!(
                member.durability.promised == self.epoch,
                "R9: the promise is durable before a message leaves"
            );
            self.start = Some(next);
            let start =
                Entry { version: Version::new(self.epoch, next), operation: Operation::EpochStart };
            member.append(vec![start], effects);
        } else {
            // Without an `EpochStart` to wait for, the writer is ready at once.
            self.start = Some(Offset::ZERO);
        }

        // The first heartbeat announces the epoch, and starts the timer for the next one.
        self.on_heartbeat_timer(member, effects);
        self.confirm_reads(member, effects);
    }

    /// R15: whether the writer may serve reads and acknowledge writes: its `EpochStart` is
    /// committed.
    pub(super) fn is_ready(&self, member: &Member) -> bool {
        self.start.is_some_and(|start| member.committed >= start)
    }

    /// Assigns offsets to a batch of operations (R1), appends them, and sends them to the
    /// followers.
    pub(super) fn on_write(
        &mut self,
        member: &mut Member,
        writes: Vec<(RequestId, Operation)>,
        effects: &mut Vec<Effect>,
    ) {
        if self.start.is_none() || self.is_stepping_down {
            let requests = writes.into_iter().map(|(request, _)| request);
            return effects.extend(refuse_all(requests, Refusal::NotReady));
        }

        let writes = member.admit(writes, effects);
        if writes.is_empty() {
            return;
        }

        // If earlier writes are waiting, the timer is running. New ones must not postpone it.
        if !self.has_uncommitted_writes(member) {
            effects.push(Effect::SetTimer(Timer::Rollback));
        }

        let mut version = Version::new(self.epoch, member.log.end().offset);
        let mut entries = Vec::with_capacity(writes.len());
        for (request, operation) in writes {
            version.offset = version.offset.next();
            self.pending.insert(version.offset, request);
            entries.push(Entry { version, operation });
        }

        // The followers get the entries before they are synced here, so all disks work in parallel.
        member.append(entries, effects);
        self.send_new_entries(member, effects);
    }

    /// Handles a reply of a follower.
    pub(super) fn on_reply(
        &mut self,
        member: &mut Member,
        from: NodeId,
        epoch: Epoch,
        body: Body,
        effects: &mut Vec<Effect>,
    ) {
        let end = member.log.end().offset;
        let Some(progress) = self.progress_of(from, epoch) else {
            return;
        };

        match body {
            // Beyond the end it is invalid: the follower cannot have verified an entry that was
            // never sent.
            Body::Prepared { upto, committed } if upto.max(committed) <= end => {
                progress.on_prepared(upto, committed);
                self.note_reply(member, from, effects);
                self.advance_commit(member, effects);
                self.send_new_entries(member, effects);
            }
            Body::Committed { upto } if upto <= end => {
                progress.committed = progress.committed.max(upto);
                self.note_reply(member, from, effects);
                self.acknowledge(member, effects);
            }
            Body::PrepareRejected { prev, hint } => {
                // The logs cannot share an entry above this one (R4).
                let shared = member.log.greatest_not_above(hint).offset;
                if progress.on_rejected(prev, hint, shared) {
                    let probe = progress.heartbeat(end);
                    self.note_reply(member, from, effects);
                    effects.push(member.prepare(from, epoch, probe));
                }
            }
            Body::Confirmed { round } => self.on_confirmed(member, from, round, effects),
            Body::RepairRequest { session } => {
                // R41: the follower may have lost the entries that it has reported.
                progress.forget_replies();
                effects.push(send(from, epoch, Body::RepairTarget { session, end }));
            }
            _ => {} // Invalid, or a message to a follower.
        }
    }

    /// The progress of a follower. R2: a reply counts only in the epoch of its request.
    pub(super) fn progress_of(&mut self, from: NodeId, epoch: Epoch) -> Option<&mut Progress> {
        if self.epoch == epoch { self.followers.get_mut(&from) } else { None }
    }

    /// R17: records that a follower has replied. When Q voters have, the timeout restarts.
    pub(super) fn note_reply(&mut self, member: &Member, from: NodeId, effects: &mut Vec<Effect>) {
        self.replied.insert(from);
        if member.is_write_quorum(&self.replied) {
            self.replied.clear();
            effects.push(Effect::SetTimer(Timer::Release));
        }
    }

    /// A voter has promised a higher epoch. The record has changed, or the message is forged: the
    /// writer reads the record.
    pub(super) fn on_stale(&self, epoch: Epoch, promised: Epoch, effects: &mut Vec<Effect>) {
        if self.epoch == epoch && promised > epoch {
            effects.push(Effect::ReadRecord);
        }
    }

    /// The writer's disk has synced: it may open its epoch, or count its own vote.
    pub(super) fn on_synced(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        self.open_when_durable(member, effects);
        self.advance_commit(member, effects);
    }

    /// R6: commits up to the highest offset that Q voters hold synced in this epoch, but nothing
    /// before the epoch's `EpochStart`. The writer must be one of them: it applies only entries on
    /// its own disk, or its engine could be ahead of its log after a crash.
    fn advance_commit(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        let Some(start) = self.start else { return };

        // An entry of an older epoch can be replaced even if Q voters hold it (figure 8 of the Raft
        // paper). It is safe only together with the `EpochStart` behind it.
        let own = member.durability.log;
        let upto = self.reached_by_quorum(member, own, |follower| follower.matched);
        if upto > member.committed && upto >= start {
            let was_ready = self.is_ready(member);
            member.commit(upto, effects);
            if !was_ready {
                // The `EpochStart` is now committed, which these have waited for (R10, R15).
                self.refuse_rolled_back(member, effects);
                self.confirm_reads(member, effects);
            }

            self.set_rollback_timer(member, effects);
            for &follower in self.followers.keys() {
                effects.push(send(follower, self.epoch, Body::Commit { upto }));
            }
        }

        self.acknowledge(member, effects);
    }

    /// R8: acknowledges the writes that Q voters, the writer included, have committed.
    fn acknowledge(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        if !self.is_ready(member) || self.pending.is_empty() {
            return;
        }

        let upto = self.reached_by_quorum(member, member.committed, |follower| follower.committed);
        while let Some(write) = self.pending.first_entry()
            && *write.key() <= upto
        {
            let (offset, request) = write.remove_entry();
            let version = member.version_at(offset);

            let counted = self
                .followers
                .iter()
                .filter(|(_, follower)| follower.committed >= offset)
                .map(|(node, _)| *node);
            let members = std::iter::once(member.id).chain(counted).collect();
            effects.push(Effect::Emit(Event::Acknowledged { version, members }));

            effects.push(Effect::Reply { request, outcome: Outcome::Ok(version) });
        }
    }

    /// The highest offset that Q voters have reached. The writer must be one of them.
    pub(super) fn reached_by_quorum(
        &self,
        member: &Member,
        own: Offset,
        reached: impl Fn(&Progress) -> Offset,
    ) -> Offset {
        let reached_by = |record: &ShardRecord| {
            // Joining members are followers, but do not count (R39).
            let voters = self.followers.iter().filter(|(node, _)| record.voters.contains(node));
            let mut offsets: Vec<_> = voters.map(|(_, progress)| reached(progress)).collect();
            offsets.push(own);

            // Q voters have reached the Q-th highest offset.
            offsets.sort_unstable();
            let index = offsets.len().checked_sub(record.write_quorum);
            index.map_or(Offset::ZERO, |index| offsets[index].min(own))
        };

        // While a change of the voters is unresolved, both configurations need a quorum (R39).
        member.configurations().map(reached_by).min().unwrap_or_default()
    }

    /// Sends every follower the probe again, or an empty `Prepare`, from which an idle member
    /// learns the commit offset (R7).
    pub(super) fn on_heartbeat_timer(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        effects.push(Effect::SetTimer(Timer::Heartbeat));

        let end = member.log.end().offset;
        for (to, progress) in &self.followers {
            effects.push(member.prepare(*to, self.epoch, progress.heartbeat(end)));
        }
        self.send_confirms(effects);
    }

    /// Sends every follower the entries that it was not sent yet.
    pub(super) fn send_new_entries(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        let end = member.log.end().offset;
        for (to, progress) in &mut self.followers {
            while let Some(batch) = progress.next_batch(end) {
                effects.push(member.prepare(*to, self.epoch, batch));
            }
        }
    }

    /// Answers a request whose deadline has passed (R8: too late is `info`).
    pub(super) fn on_deadline_exceeded(
        &mut self,
        member: &Member,
        request: RequestId,
        effects: &mut Vec<Effect>,
    ) {
        let pending_before = self.pending.len();
        self.pending.retain(|_, waiting| *waiting != request);
        let was_pending = self.pending.len() < pending_before;

        if was_pending || self.rolled_back.remove(&request) {
            // Even a write that was rolled back may survive until the rollback is committed (R10).
            effects.push(Effect::Reply { request, outcome: Outcome::Info(()) });
        } else if self.reads.remove(request) {
            effects.push(refuse(request, Refusal::Unconfirmed));
        }

        self.confirm_reads(member, effects); // The batch in flight may be empty now.
    }

    /// The role has ended. Unfinished writes end as `info` (R8, R10), and reads are refused.
    pub(super) fn stop(mut self, effects: &mut Vec<Effect>) {
        for request in self.pending.into_values().chain(self.rolled_back) {
            effects.push(Effect::Reply { request, outcome: Outcome::Info(()) });
        }
        effects.extend(refuse_all(self.reads.take_all(), Refusal::NotReady));

        for timer in [Timer::Heartbeat, Timer::Release, Timer::Rollback, Timer::Freeze] {
            effects.push(Effect::CancelTimer(timer));
        }
        effects.push(Effect::Emit(Event::Demoted(self.epoch)));
    }
}

impl Member {
    /// `Prepare`s with the entries of a batch.
    fn prepare(&self, to: NodeId, epoch: Epoch, batch: Batch) -> Effect {
        Effect::SendEntries {
            to,
            epoch,
            prev: self.version_at(batch.prev),
            last: batch.last,
            is_probe: batch.is_probe,
            committed: self.committed,
        }
    }
}
