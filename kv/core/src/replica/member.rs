//! The shard record, the log and the commit offset of a member, whatever its role.

use std::collections::BTreeMap;

use super::durability::Durability;
use super::proposal::{Proposal, ProposalKind, Unresolved};
use super::{Election, Member, Recovered, Repair};
use crate::migration::EndedMigration;
use crate::step::{Effect, Event};
use crate::{Epoch, NodeId, ObservedRecord, Offset, ShardRecord, Version, WriterRecord};

impl Member {
    pub(super) fn new(recovered: Recovered) -> Self {
        let end = recovered.log.end().offset;
        let promised = recovered.promised;
        assert!(recovered.applied <= end, "what is applied is in the log");
        Self {
            id: recovered.node,
            fencing: recovered.fencing,
            session: None,
            lease: false,
            observed: None,
            ended: BTreeMap::new(),
            proposal: None,
            unresolved: None,
            promised,
            written: Epoch(0),
            log: recovered.log,
            slots: recovered.slots,
            durability: Durability::recovered(promised, end),
            committed: recovered.applied,
            election: Election::Idle,
            successor: None,
            repair: (recovered.suspect && recovered.fencing.repairs_disks()).then(Repair::default),
            waiting_reads: BTreeMap::new(),
        }
    }

    // The shard record.

    /// Whether messages of a node are accepted. If one of the two is not a member by the known
    /// record, they are stale or forged.
    pub(super) fn accepts_from(&self, from: NodeId) -> bool {
        let are_members = from != self.id && self.is_member(from) && self.is_member(self.id);
        // R3: a promise may be lost. The record will show the highest possible one.
        are_members && !self.may_have_promised_more()
    }

    /// Whether a node is a member by the newest record, as a voter or not.
    fn is_member(&self, node: NodeId) -> bool {
        let seen = self.observed.as_ref();
        seen.is_some_and(|seen| seen.record.has_member(node))
    }

    /// Whether a node is a voter by the newest record (R18: the record lists the voters).
    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        self.observed.as_ref().is_some_and(|seen| seen.record.voters.contains(&node))
    }

    pub(super) fn record_epoch(&self) -> Epoch {
        self.observed.as_ref().map_or(Epoch(0), |seen| seen.record.epoch)
    }

    /// R11: whether the record names this member, in this session, as the writer.
    pub(super) fn is_named_writer(&self) -> bool {
        self.observed.as_ref().is_some_and(|seen| self.fencing.names(seen, self.id, self.session))
    }

    /// Whether this member has seen a newer record than that of a revision.
    pub(super) fn has_seen_newer(&self, revision: u64) -> bool {
        self.observed.as_ref().is_some_and(|known| known.revision > revision)
    }

    /// Stores a record that was read, with the sessions that it shows to have ended.
    pub(super) fn observe(&mut self, mut seen: ObservedRecord) {
        if let Some(writer) = self.ended_by_election(&seen) {
            self.ended.insert(writer.node, writer.session);
        }
        if let Some(writer) = seen.record.writer {
            if seen.writer_session != Some(writer.session) {
                self.ended.insert(writer.node, writer.session);
            } else if self.has_ended(writer) {
                // An older reading arrived later: an ended session stays ended.
                seen.writer_session = None;
            }
        }
        self.unresolved.take_if(|unresolved| seen.revision > unresolved.revision);
        self.observed = Some(seen);
    }

    /// Whether the session of a writer is known to have ended. Of this member's own sessions, all
    /// but the present one have: a node is registered under one session only.
    fn has_ended(&self, writer: WriterRecord) -> bool {
        let is_own_past = self.fencing.binds_sessions()
            && writer.node == self.id
            && self.session.is_some_and(|own| own != writer.session);
        is_own_past || self.ended.get(&writer.node) == Some(&writer.session)
    }

    /// The writer before the election that has just begun. Its session has ended (R12), unless it
    /// released the role.
    fn ended_by_election(&self, seen: &ObservedRecord) -> Option<WriterRecord> {
        let known = &self.observed.as_ref()?.record;
        let begins = seen.record.writer.is_none() && seen.record.epoch == known.epoch.next();
        let ended = known.writer?;
        (self.fencing.raises_epoch_first() && begins && seen.record.released_by != Some(ended.node))
            .then_some(ended)
    }

    /// Replaces the record, on the condition that its revision has not changed since it was read.
    pub(super) fn propose(
        &mut self,
        kind: ProposalKind,
        record: ShardRecord,
        effects: &mut Vec<Effect>,
    ) {
        self.set_record(kind, record, None, effects);
    }

    /// R24: ends a migration in the records of both shards.
    pub(super) fn propose_end(&mut self, end: EndedMigration, effects: &mut Vec<Effect>) {
        let record = self.observed.as_ref();
        if let Some(record) = record.and_then(|seen| seen.record.after_end(&end)) {
            self.set_record(ProposalKind::Migration, record, Some(end), effects);
        }
    }

    fn set_record(
        &mut self,
        kind: ProposalKind,
        record: ShardRecord,
        ends: Option<EndedMigration>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(seen) = &self.observed else { return };
        assert!(self.proposal.is_none(), "one conditional set at a time");
        let revision = seen.revision;
        if kind == ProposalKind::Members {
            self.unresolved = Some(Unresolved { revision, record: record.clone() });
        }
        self.proposal = Some(Proposal { kind, record: record.clone() });
        effects.push(Effect::SetRecord { revision, record: Box::new(record), ends });
    }

    /// R17: proposes a record without a writer, if it names this member.
    pub(super) fn release(&mut self, effects: &mut Vec<Effect>) {
        let Some(seen) = &self.observed else { return };
        if self.proposal.is_some() || !self.is_named_writer() {
            return;
        }
        let mut record = seen.record.clone();
        record.writer = None;
        record.released_by = Some(self.id);
        self.propose(ProposalKind::Release, record, effects);
    }

    // The log.

    /// Raises the commit offset, applies the entries, and answers the reads that waited for them.
    pub(super) fn commit(&mut self, upto: Offset, effects: &mut Vec<Effect>) {
        if upto <= self.committed {
            return;
        }
        self.committed = upto;
        self.slots.commit(upto);
        effects.push(Effect::Apply { upto });
        self.serve_waiting_reads(effects);
    }

    /// Removes all entries above `after` from the log.
    pub(super) fn truncate(&mut self, after: Offset, effects: &mut Vec<Effect>) {
        if after < self.committed {
            assert!(!self.fencing.keeps_committed(), "R5: no truncation at or below committed");
            self.committed = after;
            effects.push(Effect::Rewind { after });
            effects.push(Effect::Emit(Event::CommittedTruncated { after }));
        }
        self.log.truncate(after);
        self.slots.truncate(after);
        self.durability.truncated(self.log.end().offset);
        effects.push(Effect::Truncate { after });
        effects.push(Effect::Emit(Event::Truncated { after }));
    }

    /// The version of an entry that must be in the log.
    pub(super) fn version_at(&self, offset: Offset) -> Version {
        self.log.version_at(offset).expect("the offset lies within the log")
    }

    /// The last entry that is known to be on the disk.
    pub(super) fn synced(&self) -> Version {
        self.version_at(self.durability.log)
    }

    /// The last applied entry.
    pub(super) fn applied(&self) -> Version {
        self.version_at(self.committed)
    }
}
