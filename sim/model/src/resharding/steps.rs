//! Steps of the model: clients, writers, elections, and conditional sets of the records.

use std::fmt;

use kv_core::migration::{
    MigrationId, NextStep, SlotChange, SlotRecord, SlotState, epoch_after_flip, owner_by_logs,
};
use kv_core::{Epoch, Offset};

use super::Limits;
use super::state::{Entry, KEYS, Migration, Operation, SHARDS, State, index};
use super::violation::Violation;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Write {
        shard: usize,
        key: usize,
    },
    Commit(usize),
    /// The writer reads its own record.
    Refresh(usize),
    /// A new writer is elected. It keeps this many entries.
    Elect {
        shard: usize,
        kept: usize,
    },
    BeginMigration {
        source: usize,
    },
    Abort(MigrationId),
    /// The writer appends the entry that follows from its log and its record.
    Append(usize),
    /// The target's writer starts or restarts an import, reading the first part at offset `at` of
    /// the source's log.
    BeginImport {
        target: usize,
        at: usize,
    },
    /// The target's writer imports the next part, reading it at offset `at` of the source's log.
    Import {
        target: usize,
        at: usize,
    },
    RequestFlip(MigrationId),
    Flip(MigrationId),
    /// The coordination service loses all records. They are restored from the logs (R32), and each
    /// shard elects a writer that keeps this many entries.
    LoseRecords {
        kept: [usize; SHARDS],
    },
}

impl Action {
    /// Whether the protocol takes this step by itself, without a client, an operator or a fault.
    pub fn is_of_protocol(self) -> bool {
        !matches!(
            self,
            Self::Write { .. }
                | Self::Elect { .. }
                | Self::BeginMigration { .. }
                | Self::LoseRecords { .. }
        )
    }
}

/// All actions that are possible in a state.
pub(super) fn actions(state: &State, limits: &Limits, actions: &mut Vec<Action>) {
    for shard in 0..SHARDS {
        shard_actions(state, shard, limits, actions);
    }

    if state.losses < limits.losses {
        let kept = |shard: usize| state.shards[shard].committed..=state.shards[shard].log.len();
        let kept = kept(0).flat_map(|first| kept(1).map(move |second| [first, second]));
        actions.extend(kept.map(|kept| Action::LoseRecords { kept }));
    }

    for id in ids(state) {
        if state.is_listed(id) {
            actions.push(Action::Abort(id));
        }
        if state.migration(id).is_flipping {
            actions.push(Action::Flip(id));
        }
    }
}

/// The actions that are possible in one shard.
fn shard_actions(state: &State, number: usize, limits: &Limits, actions: &mut Vec<Action>) {
    let shard = &state.shards[number];
    let whole = state.whole(number).state;

    if whole.admits_write() && state.writes < limits.writes {
        let write = |key| Action::Write { shard: number, key };
        actions.extend((0..KEYS).map(write));
    }
    if shard.committed < shard.log.len() {
        actions.push(Action::Commit(number));
    }
    if (shard.view, shard.writer_epoch) != (shard.record, shard.epoch) {
        actions.push(Action::Refresh(number));
    }
    if state.elections < limits.elections {
        let elect = |kept| Action::Elect { shard: number, kept };
        actions.extend((shard.committed..=shard.log.len()).map(elect));
    }

    let is_free = shard.record.since.is_some() && shard.record.leaving.is_none();
    let target = state.shards[other(number)].record;
    let may_begin = state.migrations.len() < usize::from(limits.migrations);
    if is_free && target.arriving.is_none() && may_begin {
        actions.push(Action::BeginMigration { source: number });
    }

    match whole.next_step(shard.view) {
        NextStep::Append(_) | NextStep::FreezeOnRequest(_) => {
            actions.push(Action::Append(number));
        }
        NextStep::Import(id) => imports(state, id, limits, actions),
        NextStep::Flip(id) if may_flip(state, id) => actions.push(Action::RequestFlip(id)),
        NextStep::Flip(_) | NextStep::AwaitFlip(_) | NextStep::Nothing => {}
    }
}

fn other(shard: usize) -> usize {
    SHARDS - 1 - shard
}

fn ids(state: &State) -> impl Iterator<Item = MigrationId> + use<> {
    (1..=state.migrations.len() as u64).map(MigrationId)
}

/// R27: the `Finish` is committed, and the writer knows the present record. Otherwise the
/// conditional set would fail.
fn may_flip(state: &State, id: MigrationId) -> bool {
    let Migration { target, is_flipping, .. } = *state.migration(id);
    let shard = &state.shards[target];
    let is_current = (shard.view, shard.writer_epoch) == (shard.record, shard.epoch);
    let is_committed = state.committed(target).state == state.whole(target).state;
    !is_flipping && is_current && is_committed && state.is_listed(id)
}

/// The parts that the target can import next (R25).
fn imports(state: &State, id: MigrationId, limits: &Limits, actions: &mut Vec<Action>) {
    let Migration { source, target, since, .. } = *state.migration(id);
    let committed = state.shards[source].committed;
    let part = |at| Action::Import { target, at };
    let offsets_from = |first: usize| {
        let gives = move |at: &usize| state.content(source, *at).state.gives_copies(id, since);
        (first..=committed).filter(gives)
    };

    let content = state.whole(target).state;
    match content {
        SlotState::Importing { copied, is_complete: false, .. } => {
            actions.extend(offsets_from(place(copied)).map(part))
        }
        SlotState::Importing { copied, .. } => {
            let next = next_entry(state, id, place(copied));
            actions.extend(next.map(|_| part(place(copied))));
        }
        _ => {}
    }

    if content == SlotState::Absent || state.restarts < limits.restarts {
        let begin = |at| Action::BeginImport { target, at };
        actions.extend(offsets_from(0).map(begin));
    }
}

fn place(offset: Offset) -> usize {
    usize::try_from(offset.0).unwrap_or(usize::MAX)
}

/// The next committed entry of the source that the target needs after `copied`, as an entry of the
/// target.
fn next_entry(
    state: &State,
    id: MigrationId,
    copied: usize,
) -> Option<(SlotChange, Option<(usize, u8)>)> {
    let source = state.migration(id).source;
    let shard = &state.shards[source];
    if let SlotState::Frozen { migration, frozen_in, .. } = state.content(source, copied).state
        && migration == id
    {
        return Some((SlotChange::Finish { frozen_in }, None));
    }

    let mut entries = shard.log[..shard.committed].iter().enumerate().skip(copied);
    entries.find_map(|(place, entry)| match entry.operation {
        Operation::Write { key, number } => {
            let upto = Offset(place as u64 + 1);
            Some((SlotChange::Copy { upto }, Some((key, number))))
        }
        Operation::Change { migration, change: SlotChange::Freeze, .. } if migration == id => {
            let frozen_in = entry.epoch;
            Some((SlotChange::Finish { frozen_in }, None))
        }
        Operation::Change { .. } => None,
    })
}

impl State {
    /// Performs an action that is possible in this state.
    pub fn take(&mut self, action: Action) {
        match action {
            Action::Write { shard, key } => {
                self.writes += 1;
                let number = self.writes;
                self.push(shard, Operation::Write { key, number });
            }
            Action::Commit(shard) => self.commit(shard),
            Action::Refresh(shard) => self.refresh(shard),
            Action::Elect { shard, kept } => self.elect(shard, kept),
            Action::BeginMigration { source } => self.begin_migration(source),
            Action::Abort(id) => self.end_migration(id),
            Action::Append(shard) => self.append_next(shard),
            Action::BeginImport { target, at } => self.begin_import(target, at),
            Action::Import { target, at } => self.import(target, at),
            Action::RequestFlip(id) => self.migrations[index(id)].is_flipping = true,
            Action::Flip(id) => self.flip(id),
            Action::LoseRecords { kept } => self.lose_records(kept),
        }
    }

    fn push(&mut self, shard: usize, operation: Operation) {
        let shard = &mut self.shards[shard];
        let epoch = shard.writer_epoch;
        shard.log.push(Entry { epoch, operation });
    }

    /// Appends a change of the slot, and the write that it copies.
    fn append(
        &mut self,
        shard: usize,
        migration: MigrationId,
        change: SlotChange,
        copied: Option<(usize, u8)>,
    ) {
        let epoch = self.shards[shard].writer_epoch;
        let state = self.whole(shard).state;
        if state.after(epoch, migration, change).is_none() {
            self.violation = Some(Violation::ImpossibleEntry);
        }

        let operation = Operation::Change { migration, change, copied };
        self.push(shard, operation);
    }

    /// R26, R28: the entry that follows from the log and the record.
    fn append_next(&mut self, shard: usize) {
        let state = self.whole(shard).state;
        let (migration, change) = match state.next_step(self.shards[shard].view) {
            NextStep::FreezeOnRequest(id) => (Some(id), SlotChange::Freeze),
            NextStep::Append(change) => (state.migration(), change),
            _ => return,
        };
        if let Some(migration) = migration {
            self.append(shard, migration, change, None);
        }
    }

    /// R25: the first part of a snapshot.
    fn begin_import(&mut self, target: usize, at: usize) {
        let state = self.whole(target).state;
        let NextStep::Import(id) = state.next_step(self.shards[target].view) else {
            return;
        };
        if state != SlotState::Absent {
            self.restarts += 1;
        }

        let rows = self.content(self.migration(id).source, at).rows;
        let begin = SlotChange::Begin { at: Offset(at as u64) };
        self.append(target, id, begin, Some((0, rows[0])));
    }

    /// R25: the last part of a snapshot, or the next entry.
    fn import(&mut self, target: usize, at: usize) {
        let state = self.whole(target).state;
        let NextStep::Import(id) = state.next_step(self.shards[target].view) else {
            return;
        };

        let next = match state {
            SlotState::Importing { is_complete: true, .. } => next_entry(self, id, at),
            _ => {
                let rows = self.content(self.migration(id).source, at).rows;
                let part = SlotChange::Part { at: Offset(at as u64), is_last: true };
                Some((part, Some((1, rows[1]))))
            }
        };
        if let Some((change, copied)) = next {
            self.append(target, id, change, copied);
        }
    }

    fn refresh(&mut self, shard: usize) {
        let shard = &mut self.shards[shard];
        shard.view = shard.record;
        shard.writer_epoch = shard.epoch;
    }

    /// R12 to R15: the new writer has all committed entries and any number of the others, and
    /// commits them.
    fn elect(&mut self, shard: usize, kept: usize) {
        self.elections += 1;
        self.shards[shard].log.truncate(kept);
        while self.shards[shard].committed < kept {
            self.commit(shard);
        }

        let epoch = self.shards[shard].epoch.next();
        self.shards[shard].epoch = epoch;
        self.record_changed(shard);
        self.refresh(shard);
    }

    /// R32: the records are lost, and restored from the logs. No writer and no conditional set from
    /// before is left.
    fn lose_records(&mut self, kept: [usize; SHARDS]) {
        self.losses += 1;
        let highest = self.shards.iter().map(|shard| shard.epoch).max();
        let epoch = highest.unwrap_or_default().next();
        let states = (0..SHARDS).map(|shard| (shard, epoch, self.whole(shard).state));
        let owner = owner_by_logs(states);

        for (number, shard) in self.shards.iter_mut().enumerate() {
            let since = owner.filter(|(owner, _)| *owner == number);
            shard.epoch = epoch;
            shard.record =
                SlotRecord { since: since.map(|(_, since)| since), ..SlotRecord::default() };
        }

        for (shard, kept) in kept.into_iter().enumerate() {
            self.elect(shard, kept);
        }
        // These elections do not count against the limit.
        self.elections -= 2;
    }

    /// R24: one conditional set of both records begins a migration.
    fn begin_migration(&mut self, source: usize) {
        let target = other(source);
        let Some(since) = self.shards[source].record.since else {
            return;
        };

        self.migrations.push(Migration { source, target, since, is_flipping: false });
        let id = MigrationId(self.migrations.len() as u64);
        self.shards[source].record.leaving = Some(id);
        self.shards[target].record.arriving = Some(id);
        self.record_changed(source);
        self.record_changed(target);
    }

    /// R24: one conditional set of both records removes a migration.
    fn end_migration(&mut self, id: MigrationId) {
        let Migration { source, target, .. } = *self.migration(id);
        self.shards[source].record.leaving = None;
        self.shards[target].record.arriving = None;
        self.record_changed(source);
        self.record_changed(target);
    }

    /// R27: one conditional set of both records gives the slot to the target.
    fn flip(&mut self, id: MigrationId) {
        let Migration { source, target, .. } = *self.migration(id);
        let SlotState::Imported { frozen_in, .. } = self.whole(target).state else {
            return;
        };

        let since: Epoch = epoch_after_flip(self.shards[target].epoch, frozen_in);
        self.shards[target].epoch = since;
        self.shards[target].record.since = Some(since);
        self.shards[source].record.since = None;
        self.end_migration(id);
    }

    /// Conditional sets that are in flight fail once a record has changed.
    fn record_changed(&mut self, shard: usize) {
        for migration in &mut self.migrations {
            if [migration.source, migration.target].contains(&shard) {
                migration.is_flipping = false;
            }
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write { shard, key } => write!(f, "a client writes key {key} in shard {shard}"),
            Self::Commit(shard) => write!(f, "shard {shard} commits an entry"),
            Self::Refresh(shard) => write!(f, "the writer of shard {shard} reads its record"),
            Self::Elect { shard, kept } => {
                write!(f, "shard {shard} elects a writer that has {kept} entries")
            }
            Self::BeginMigration { source } => {
                write!(f, "a migration of the slot from shard {source} begins")
            }
            Self::Abort(MigrationId(id)) => write!(f, "migration {id} is aborted"),
            Self::Append(shard) => {
                write!(f, "the writer of shard {shard} changes the slot's state")
            }
            Self::BeginImport { target, at } => {
                write!(f, "shard {target} begins to import at offset {at} of the source")
            }
            Self::Import { target, at } => {
                write!(f, "shard {target} imports from offset {at} of the source")
            }
            Self::RequestFlip(MigrationId(id)) => {
                write!(f, "the target requests the flip of migration {id}")
            }
            Self::Flip(MigrationId(id)) => write!(f, "the flip of migration {id} takes effect"),
            Self::LoseRecords { .. } => f.write_str(
                "all records are lost and restored from the logs, and both shards elect writers",
            ),
        }
    }
}
