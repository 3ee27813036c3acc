//! State of the model: two shards, their records, and the migrations.

use std::fmt;

use kv_core::migration::{MigrationId, SlotChange, SlotRecord, SlotState};
use kv_core::{Epoch, Offset, Version};

use super::violation::Violation;

pub(super) const SHARDS: usize = 2;
/// Keys of the slot. A snapshot has two parts, one for each key.
pub(super) const KEYS: usize = 2;

/// The last write of each key, by its number; 0 if there is none.
pub(super) type Rows = [u8; KEYS];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    pub shards: [Shard; SHARDS],
    /// All migrations so far. The first one has the number 1.
    pub migrations: Vec<Migration>,
    pub writes: u8,
    pub elections: u8,
    pub restarts: u8,
    pub losses: u8,
    /// The last committed write of each key in any shard.
    pub latest: Rows,
    /// Version of the last committed write, and the shard whose log it is in.
    pub latest_version: Option<(usize, Version)>,
    /// The first property that a step has violated.
    pub violation: Option<Violation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shard {
    /// The record's epoch.
    pub epoch: Epoch,
    pub record: SlotRecord,
    /// The epoch and the record that the writer has read.
    pub writer_epoch: Epoch,
    pub view: SlotRecord,
    pub log: Vec<Entry>,
    /// Number of committed entries.
    pub committed: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub epoch: Epoch,
    pub operation: Operation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// A write of a client. Even numbers are deletes.
    Write { key: usize, number: u8 },
    /// A change of the slot, and the write that it copies.
    Change { migration: MigrationId, change: SlotChange, copied: Option<(usize, u8)> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Migration {
    pub source: usize,
    pub target: usize,
    /// The epoch in which the source got the slot.
    pub since: Epoch,
    /// The flip is requested, and takes effect unless a record changes before.
    pub is_flipping: bool,
}

/// State and data of the slot after a part of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    pub state: SlotState,
    pub rows: Rows,
}

impl State {
    /// The first shard owns the slot since epoch 1.
    pub fn initial() -> Self {
        let shard = |since| {
            let record = SlotRecord { since, ..SlotRecord::default() };
            Shard {
                epoch: Epoch(1),
                record,
                writer_epoch: Epoch(1),
                view: record,
                log: Vec::new(),
                committed: 0,
            }
        };
        Self {
            shards: [shard(Some(Epoch(1))), shard(None)],
            migrations: Vec::new(),
            writes: 0,
            elections: 0,
            restarts: 0,
            losses: 0,
            latest: [0; KEYS],
            latest_version: None,
            violation: None,
        }
    }

    /// State and data of the slot after the first `count` entries of a shard's log.
    pub fn content(&self, shard: usize, count: usize) -> Content {
        let state = match shard {
            0 => SlotState::Owned { since: Epoch(1) },
            _ => SlotState::Absent,
        };
        self.shards[shard]
            .log
            .iter()
            .take(count)
            .fold(Content { state, rows: [0; KEYS] }, Content::after)
    }

    /// The slot's content according to the whole log of a shard.
    pub fn whole(&self, shard: usize) -> Content {
        self.content(shard, self.shards[shard].log.len())
    }

    /// The slot's content according to the committed log of a shard.
    pub fn committed(&self, shard: usize) -> Content {
        self.content(shard, self.shards[shard].committed)
    }

    pub fn migration(&self, id: MigrationId) -> &Migration {
        &self.migrations[index(id)]
    }

    /// Whether both records name the migration.
    pub fn is_listed(&self, id: MigrationId) -> bool {
        let Migration { source, target, .. } = *self.migration(id);
        let leaving = self.shards[source].record.leaving;
        leaving == Some(id) && self.shards[target].record.arriving == Some(id)
    }
}

/// Position of a migration in the list.
pub(super) fn index(id: MigrationId) -> usize {
    usize::try_from(id.0 - 1).unwrap_or(usize::MAX)
}

impl Content {
    fn after(mut self, entry: &Entry) -> Self {
        match entry.operation {
            Operation::Write { key, number } => self.rows[key] = number,
            Operation::Change { migration, change, copied } => {
                let state = self.state.after(entry.epoch, migration, change);
                self.state = state.unwrap_or(self.state); // `State::append` has reported it.
                if matches!(change, SlotChange::Begin { .. } | SlotChange::Drop) {
                    self.rows = [0; KEYS];
                }
                if let Some((key, number)) = copied {
                    self.rows[key] = number;
                }
            }
        }
        self
    }
}

impl Shard {
    pub fn end(&self) -> Offset {
        Offset(self.log.len() as u64)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, shard) in self.shards.iter().enumerate() {
            let record = shard.record;
            write!(f, "       shard {number}  e{}", shard.epoch.0)?;
            match record.since {
                Some(since) => write!(f, ", owns the slot since e{}", since.0)?,
                None => f.write_str(", does not own the slot")?,
            }
            for (what, migration) in [("leaving", record.leaving), ("arriving", record.arriving)] {
                if let Some(MigrationId(id)) = migration {
                    write!(f, ", {what} by migration {id}")?;
                }
            }
            if (shard.view, shard.writer_epoch) != (record, shard.epoch) {
                f.write_str("; the writer has an older record")?;
            }

            f.write_str("\n                log:")?;
            for (place, entry) in shard.log.iter().enumerate() {
                if place == shard.committed {
                    f.write_str(" |")?;
                }
                write!(f, " {entry}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.operation {
            Operation::Write { key, number } => write!(f, "{}", WriteText { key, number }),
            Operation::Change { change, copied, .. } => {
                match change {
                    SlotChange::Begin { at } => write!(f, "Begin@{}", at.0)?,
                    SlotChange::Copy { upto } => write!(f, "Copy@{}", upto.0)?,
                    SlotChange::Adopt { since } => write!(f, "Adopt(e{})", since.0)?,
                    SlotChange::Finish { .. } => f.write_str("Finish")?,
                    other => write!(f, "{other:?}")?,
                }

                match copied {
                    Some((key, number)) if number > 0 => {
                        write!(f, "({})", WriteText { key, number })
                    }
                    _ => Ok(()),
                }
            }
        }
    }
}

/// Text of a write: its key, and its value or nothing.
struct WriteText {
    key: usize,
    number: u8,
}

impl fmt::Display for WriteText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, number } = self;
        match number % 2 {
            0 => write!(f, "k{key}:deleted"),
            _ => write!(f, "k{key}={number}"),
        }
    }
}
