//! Migrations of slots between shards: the steps of the writers of both (R23 to R29).
//!
//! `crate::migration` has the rules. This module follows them for each migration that the shard's
//! record or its log names: it appends the entry that comes next, and ends the migration in the
//! records of both shards.

use std::collections::BTreeSet;

use super::{Member, Replica, Role, Writer, refuse};
use crate::migration::{
    EndedMigration, LogSlots, Migration, MigrationId, NextStep, SlotChange, SlotEntry, SlotState,
    SlotTable, epoch_after_flip,
};
use crate::step::{Effect, Event, Timer};
use crate::{
    Entry, Epoch, ObservedRecord, Offset, Operation, Refusal, RequestId, ShardRecord, Slot,
    SlotRange, Version, slot_of,
};

/// State of a writer about the migrations of its shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Migrations {
    /// Whether the timeout for frozen slots runs (R29).
    is_timed: bool,
    /// The revision of the record on which the writer has proposed the end of a migration. It waits
    /// for a newer one, or for a heartbeat.
    proposed_on: Option<u64>,
    /// Whether the writer has brought its log into line with the last accepted loss (R35).
    has_reclaimed: bool,
}

/// A migration that the writer carries out, and its state by the whole log.
struct Step {
    migration: MigrationId,
    slots: Vec<SlotRange>,
    state: SlotState,
    next: NextStep,
}

impl Replica {
    /// Takes the steps of the shard's migrations that are due. It is called after each input, and
    /// usually there is none.
    pub(super) fn move_slots(&mut self, effects: &mut Vec<Effect>) {
        let Role::Writer(writer) = &mut self.role else { return };
        writer.reclaim_slots(&mut self.member, effects);
        if self.member.has_migrations() {
            writer.move_slots(&mut self.member, effects);
        }
    }

    /// R23: the state of a slot by the committed log. A read is admitted or refused by it when the
    /// value is read.
    #[must_use]
    pub fn slot_state(&self, slot: Slot) -> SlotState {
        let committed = self.member.slots.committed();
        match &self.member.observed {
            Some(seen) => match committed.state(slot, &seen.record) {
                state if is_given_up(state, &seen.record) => SlotState::Absent,
                state => state,
            },
            None => SlotState::Absent,
        }
    }

    /// The states of the slots by the committed log.
    #[must_use]
    pub fn committed_slots(&self) -> &SlotTable {
        self.member.slots.committed()
    }

    /// R25: the migrations whose data this writer has to fetch, with their state by the whole log.
    #[must_use]
    pub fn imports(&self) -> Vec<(&Migration, SlotState)> {
        let (Some(writer), Some(seen)) = (self.writer(), &self.member.observed) else {
            return Vec::new();
        };
        if seen.record.migrations.is_empty() || writer.start.is_none() {
            return Vec::new();
        }
        let imports = self
            .member
            .migration_steps(&seen.record)
            .into_iter()
            .filter(|step| matches!(step.next, NextStep::Import(_)));
        let of_record = |step: Step| {
            let mut known = seen.record.migrations.iter();
            Some((known.find(|known| known.id == step.migration)?, step.state))
        };
        imports.filter_map(of_record).collect()
    }
}

impl Writer {
    /// The shard's migrations. `None` while the writer is not ready.
    fn steps(&self, member: &Member) -> Option<Vec<Step>> {
        self.start?;
        let seen = member.observed.as_ref()?;
        Some(member.migration_steps(&seen.record))
    }

    /// R35: after an accepted loss, the log may lack the entries by which slots came or went. The
    /// writer takes the slots that the record gives to the shard, and freezes all others, so that
    /// R28 drops them.
    fn reclaim_slots(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        let Some(ObservedRecord { record, .. }) = &member.observed else { return };
        let since = record.loss_epoch;
        if since == Epoch(0) || self.start.is_none() || self.migrations.has_reclaimed {
            return;
        }
        self.migrations.has_reclaimed = true;
        let state = |slot| member.slots.whole().state(slot, record);
        let own = SlotRange::with(|slot| {
            record.since(slot) == Some(since) && state(slot).since() != Some(since)
        });
        let foreign = SlotRange::with(|slot| {
            record.since(slot).is_none()
                && state(slot).admits_write()
                && is_given_up(state(slot), record)
        });
        for (slots, change) in [(own, SlotChange::Reclaim { since }), (foreign, SlotChange::Freeze)]
        {
            if !slots.is_empty() {
                let (migration, rows) = (MigrationId::NONE, bytes::Bytes::new());
                self.append_entry(member, SlotEntry { migration, slots, change, rows }, effects);
            }
        }
    }

    fn move_slots(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        let Some(steps) = self.steps(member) else {
            return;
        };
        let mut is_frozen = false;
        for step in steps {
            match step.next {
                NextStep::Append(change) => self.change_slots(member, step, change, effects),
                NextStep::AwaitFlip(_) => is_frozen = true,
                NextStep::Flip(migration) => self.flip(member, migration, step.state, effects),
                NextStep::Nothing | NextStep::FreezeOnRequest(_) | NextStep::Import(_) => {}
            }
        }
        if is_frozen != self.migrations.is_timed {
            self.migrations.is_timed = is_frozen;
            effects.push(if is_frozen {
                Effect::SetTimer(Timer::Freeze)
            } else {
                Effect::CancelTimer(Timer::Freeze)
            });
        }
    }

    /// The target has caught up (R26).
    pub(super) fn on_freeze_requested(
        &mut self,
        member: &mut Member,
        migration: MigrationId,
        effects: &mut Vec<Effect>,
    ) {
        let mut steps = self.steps(member).into_iter().flatten();
        if let Some(step) = steps.find(|it| it.next == NextStep::FreezeOnRequest(migration)) {
            self.change_slots(member, step, SlotChange::Freeze, effects);
        }
    }

    /// Data has arrived from the source. It is dropped unless it is the next that the log needs
    /// (R25).
    pub(super) fn on_copied(
        &mut self,
        member: &mut Member,
        entry: SlotEntry,
        effects: &mut Vec<Effect>,
    ) {
        let steps = self.steps(member);
        let is_next = |step: &Step| {
            let after = step.state.after(self.epoch, entry.migration, entry.change);
            step.next == NextStep::Import(entry.migration)
                && step.slots == entry.slots
                && after.is_some()
                && !matches!(entry.change, SlotChange::Drop | SlotChange::Reclaim { .. })
        };
        if steps.iter().flatten().any(is_next) {
            self.append_entry(member, entry, effects);
        }
    }

    fn change_slots(
        &mut self,
        member: &mut Member,
        step: Step,
        change: SlotChange,
        effects: &mut Vec<Effect>,
    ) {
        assert!(
            step.state.after(self.epoch, step.migration, change).is_some(),
            "R23: the log shows a possible history of the slots"
        );
        if let (SlotChange::Adopt { since }, Some(seen)) = (change, &member.observed) {
            let owns = |range: &SlotRange| seen.record.since(range.first()) == Some(since);
            assert!(
                step.slots.iter().all(owns),
                "R28: the record gives the slots to the shard before it serves them"
            );
        }
        let entry = SlotEntry {
            migration: step.migration,
            slots: step.slots,
            change,
            rows: bytes::Bytes::new(),
        };
        self.append_entry(member, entry, effects);
    }

    fn append_entry(&mut self, member: &mut Member, entry: SlotEntry, effects: &mut Vec<Effect>) {
        let (migration, change) = (entry.migration, entry.change);
        if !matches!(change, SlotChange::Part { .. } | SlotChange::Copy { .. }) {
            effects.push(Effect::Emit(Event::Slots { migration, change }));
        }
        let version = Version::new(self.epoch, member.log.end().offset.next());
        let operation = Operation::Slots(Box::new(entry));
        member.append(vec![Entry { version, operation }], effects);
        self.send_new_entries(member, effects);
    }

    /// R27: gives the slots to this shard, once the `Finish` is committed.
    fn flip(
        &mut self,
        member: &mut Member,
        id: MigrationId,
        state: SlotState,
        effects: &mut Vec<Effect>,
    ) {
        let (SlotState::Imported { frozen_in, .. }, Some(seen)) = (state, &member.observed) else {
            return;
        };
        let is_committed = |(_, committed): (_, SlotState)| committed == state;
        if !member.slots.committed().changed_by(id).is_some_and(is_committed) {
            return;
        }
        let since = epoch_after_flip(seen.record.epoch, frozen_in);
        self.end_migration(member, id, Some(since), effects);
    }

    /// R29: aborts the migrations whose slots have been frozen for too long.
    pub(super) fn abort_frozen(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        self.migrations.is_timed = false; // The timer starts again while slots are frozen.
        self.retry_migrations();
        let Some(seen) = &member.observed else { return };
        let mut frozen = member
            .migration_steps(&seen.record)
            .into_iter()
            .filter(|step| matches!(step.next, NextStep::AwaitFlip(_)));
        if let Some(step) = frozen.next() {
            self.end_migration(member, step.migration, None, effects);
        }
    }

    /// R24: proposes the end of a migration. It is repeated at heartbeats, since the outcome may be
    /// unknown.
    fn end_migration(
        &mut self,
        member: &mut Member,
        id: MigrationId,
        since: Option<Epoch>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(seen) = &member.observed else { return };
        let revision = Some(seen.revision);
        if member.proposal.is_some() || self.migrations.proposed_on == revision {
            return;
        }
        let mut known = seen.record.migrations.iter();
        if let Some(migration) = known.find(|known| known.id == id).cloned() {
            self.migrations.proposed_on = revision;
            member.propose_end(EndedMigration { migration, since }, effects);
        }
    }

    /// The end of a migration may be proposed again on the same revision of the record.
    pub(super) fn retry_migrations(&mut self) {
        self.migrations.proposed_on = None;
    }
}

impl Member {
    fn has_migrations(&self) -> bool {
        let mut records = self.observed.iter().map(|seen| &seen.record);
        records.any(|record| !record.migrations.is_empty())
            || self.slots.whole().migrations().next().is_some()
    }

    /// The migrations that the record or the log names, with the next step of each. A migration
    /// waits while the log has other states for its slots (R25).
    fn migration_steps(&self, record: &ShardRecord) -> Vec<Step> {
        let whole = self.slots.whole();
        let listed = record.migrations.iter().map(|migration| migration.id);
        let known: BTreeSet<MigrationId> = listed.chain(whole.migrations()).collect();
        let step = |migration: MigrationId| {
            let listed = || record.migrations.iter().find(|known| known.id == migration);
            let (slots, state) = whole.changed_by(migration).or_else(|| {
                let slots = listed()?.slots.clone();
                let state = whole.common_state(&slots, record);
                let state = state.filter(|state| state.migration().is_none())?;
                Some((slots, state))
            })?;
            // The record lists the slots as the log does, unless the log has joined ranges.
            let mut slots = listed().map_or(slots, |listed| listed.slots.clone());
            let recorded = record.slot(slots.first()?.first());
            if listed().is_none() {
                // Slots about which the record says something else get a step of their own.
                let alike = SlotRange::with(|slot| record.since(slot) == recorded.since);
                slots = SlotRange::common(&slots, &alike);
            }
            let next = state.next_step(recorded);
            Some(Step { migration, slots, state, next })
        };
        known.into_iter().filter_map(step).collect()
    }

    /// Whether a correct writer may have appended these entries after the offset `after`, as far as
    /// they change slots.
    pub(super) fn allows_slot_entries(&self, after: Offset, entries: &[Entry]) -> bool {
        let mut changes = entries.iter().filter_map(|entry| match &entry.operation {
            Operation::Slots(change) => Some((entry.version, change)),
            _ => None,
        });
        let mut log: Option<LogSlots> = None;
        changes.all(|(version, change)| {
            let log = log.get_or_insert_with(|| {
                let mut log = self.slots.clone();
                log.truncate(after);
                log
            });
            let allows =
                |it: &ObservedRecord| log.whole().allows(version.epoch, change, &it.record);
            let is_allowed = self.observed.as_ref().is_some_and(allows);
            log.append(version, change);
            is_allowed
        })
    }

    /// R23: the refusal of a write to a slot that the shard does not serve by its whole log.
    pub(super) fn refusal(&self, operation: &Operation) -> Option<Refusal> {
        let seen = self.observed.as_ref()?;
        let slot = slot_of(operation.key()?);
        let state = self.slots.whole().state(slot, &seen.record);
        (!state.admits_write()).then(|| state.refusal())
    }

    /// R23: refuses the writes to slots that the shard does not serve by its whole log, and returns
    /// the others.
    pub(super) fn admit(
        &self,
        writes: Vec<(RequestId, Operation)>,
        effects: &mut Vec<Effect>,
    ) -> Vec<(RequestId, Operation)> {
        let refusal = |(_, operation): &(RequestId, Operation)| self.refusal(operation);
        let mut admitted = writes;
        let refused = admitted.extract_if(.., |write| refusal(write).is_some());
        let refused = refused.filter_map(|write| Some(refuse(write.0, refusal(&write)?)));
        effects.extend(refused);
        admitted
    }
}

/// R35: whether a state belongs to an ownership from before an accepted loss.
fn is_given_up(state: SlotState, record: &ShardRecord) -> bool {
    state.since().is_some_and(|since| since < record.loss_epoch)
}
