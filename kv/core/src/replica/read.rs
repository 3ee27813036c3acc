//! Reads: at the writer by lease (R16) or after confirmation by Q voters, at any member by session
//! token.

use std::collections::{BTreeMap, BTreeSet};

use super::{Member, Writer, refuse, send};
use crate::step::Effect;
use crate::{Body, Epoch, Level, NodeId, Refusal, RequestId, Version};

/// The `quorum` reads of a writer: one batch is being confirmed while the next one collects reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct QuorumReads {
    /// Reads of any level that begin once an entry is committed (R37).
    deferred: BTreeMap<RequestId, (Version, Level)>,
    /// Reads that arrived after the batch was sent. The confirmations of that batch do not count
    /// for them.
    next: Vec<RequestId>,
    /// The reads of the batch that is being confirmed.
    batch: Vec<RequestId>,
    /// The number of that batch.
    round: u64,
    /// The followers that have confirmed it.
    pub(super) confirmed: BTreeSet<NodeId>,
}

impl QuorumReads {
    /// Removes a read; returns false if there is no such read.
    pub(super) fn remove(&mut self, request: RequestId) -> bool {
        let before = self.next.len() + self.batch.len();
        self.next.retain(|waiting| *waiting != request);
        self.batch.retain(|waiting| *waiting != request);
        self.deferred.remove(&request).is_some() || self.next.len() + self.batch.len() < before
    }

    /// A new epoch begins: confirmations of the old one no longer count (R2).
    pub(super) fn start_over(&mut self) {
        self.next = self.take_all();
        self.confirmed.clear();
    }

    /// Removes and returns all waiting reads.
    pub(super) fn take_all(&mut self) -> Vec<RequestId> {
        let mut all = std::mem::take(&mut self.batch);
        all.append(&mut self.next);
        all.extend(std::mem::take(&mut self.deferred).into_keys());
        all
    }
}

impl Writer {
    /// A read at the writer. With a token, it begins once that entry is committed or rolled back.
    pub(super) fn read_after(
        &mut self,
        member: &Member,
        request: RequestId,
        level: Level,
        token: Option<Version>,
        effects: &mut Vec<Effect>,
    ) {
        match token.filter(|token| *token > member.applied() && self.is_ready(member)) {
            Some(token) => drop(self.reads.deferred.insert(request, (token, level))),
            None => self.on_read(member, request, level, effects),
        }
    }

    /// Begins the reads whose entries are committed now.
    pub(super) fn resume_reads(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        let due = self.reads.deferred.extract_if(.., |_, (token, _)| *token <= member.applied());
        for (request, (_, level)) in due.collect::<Vec<_>>() {
            self.on_read(member, request, level, effects);
        }
    }

    pub(super) fn on_read(
        &mut self,
        member: &Member,
        request: RequestId,
        level: Level,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_ready(member) {
            effects.push(refuse(request, Refusal::NotReady));
        } else if let Some(level) = member.fencing.serves_at_once(level, member.lease) {
            effects.push(Effect::Read { request, level });
        } else {
            self.reads.next.push(request);
            self.confirm_reads(member, effects);
        }
    }

    /// Starts to confirm the next batch of `quorum` reads, unless one is in flight.
    pub(super) fn confirm_reads(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        let is_ready = self.is_ready(member);
        let reads = &mut self.reads;
        if !is_ready || !reads.batch.is_empty() || reads.next.is_empty() {
            return;
        }
        reads.batch = std::mem::take(&mut reads.next);
        reads.round += 1;
        reads.confirmed.clear();
        if member.is_write_quorum(&reads.confirmed) {
            return self.serve_confirmed(member, effects); // The writer alone is a quorum.
        }
        self.send_confirms(effects);
    }

    /// Asks the followers, possibly again, to confirm the batch in flight.
    pub(super) fn send_confirms(&self, effects: &mut Vec<Effect>) {
        if self.reads.batch.is_empty() {
            return;
        }
        let round = self.reads.round;
        let confirm = |to: &NodeId| send(*to, self.epoch, Body::Confirm { round });
        effects.extend(self.followers.keys().map(confirm));
    }

    pub(super) fn on_confirmed(
        &mut self,
        member: &Member,
        from: NodeId,
        round: u64,
        effects: &mut Vec<Effect>,
    ) {
        if round != self.reads.round || self.reads.batch.is_empty() {
            return;
        }
        self.reads.confirmed.insert(from);
        self.note_reply(member, from, effects);
        if member.is_write_quorum(&self.reads.confirmed) {
            self.serve_confirmed(member, effects);
        }
    }

    fn serve_confirmed(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        let batch = std::mem::take(&mut self.reads.batch);
        effects.extend(
            batch.into_iter().map(|request| Effect::Read { request, level: Level::Quorum }),
        );
        self.confirm_reads(member, effects);
    }
}

impl Member {
    /// Tells a writer whether this member has promised a higher epoch.
    pub(super) fn on_confirm(
        &self,
        from: NodeId,
        epoch: Epoch,
        round: u64,
        effects: &mut Vec<Effect>,
    ) {
        let promised = self.promised;
        if self.repair.is_none() {
            let reply =
                if promised > epoch { Body::Stale { promised } } else { Body::Confirmed { round } };
            effects.push(send(from, epoch, reply));
        }
    }

    /// A read at any member. It waits until the entry of its token is applied.
    pub(super) fn on_replica_read(
        &mut self,
        request: RequestId,
        token: Option<Version>,
        effects: &mut Vec<Effect>,
    ) {
        match token {
            Some(token) if token > self.applied() => {
                self.waiting_reads.insert(request, token);
            }
            _ => effects.push(replica_read(request)),
        }
    }

    /// Answers the reads whose token is now applied.
    pub(super) fn serve_waiting_reads(&mut self, effects: &mut Vec<Effect>) {
        if self.waiting_reads.is_empty() {
            return;
        }
        let applied = self.applied();
        let served = self.waiting_reads.extract_if(.., |_, token| *token <= applied);
        effects.extend(served.map(|(request, _)| replica_read(request)));
    }
}

fn replica_read(request: RequestId) -> Effect {
    let level = Level::Replica;
    Effect::Read { request, level }
}
