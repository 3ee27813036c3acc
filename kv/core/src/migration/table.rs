//! The states of a shard's slots, as derived from its log (R23).

use serde::{Deserialize, Serialize};

use super::{MigrationId, SlotChange, SlotEntry, SlotState};
use crate::record::OwnedSlots;
use crate::{Epoch, Offset, ShardRecord, Slot, SlotRange, Version};

/// Slot states derived from a log.
///
/// The log has no entry for the slots that a shard was created with. A slot without a state here
/// belongs to the shard if and only if its record lists it as the first owner, because a slot
/// cannot leave without a `Freeze`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SlotTable(Vec<(SlotRange, SlotState)>);

impl SlotTable {
    fn get(&self, slot: Slot) -> Option<SlotState> {
        let mut known = self.0.iter();
        let (_, state) = known.find(|(range, _)| range.contains(slot))?;
        Some(*state)
    }

    /// Whether no entry has changed any slot.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The state of a slot.
    #[must_use]
    pub fn state(&self, slot: Slot, record: &ShardRecord) -> SlotState {
        self.get(slot).unwrap_or_else(|| match record.since(slot) {
            Some(since) if since == OwnedSlots::FIRST => SlotState::Owned { since },
            _ => SlotState::Absent,
        })
    }

    /// The state shared by these slots, or `None` if their states differ.
    #[must_use]
    pub fn common_state(&self, slots: &[SlotRange], record: &ShardRecord) -> Option<SlotState> {
        // A state can change only where a range begins or ends.
        let known = self.0.iter().map(|(range, _)| *range);
        let known = known.chain(record.slots.iter().map(|owned| owned.range));
        let edges = known.flat_map(|range| [range.start(), range.end()]);
        let edges = edges.filter_map(Slot::new);
        let edges = edges.filter(|slot| slots.iter().any(|range| range.contains(*slot)));
        let mut states = edges
            .chain(slots.iter().map(|range| range.first()))
            .map(|slot| self.state(slot, record));
        let first = states.next()?;
        states.all(|state| state == first).then_some(first)
    }

    /// Whether a correct writer may append an entry of this epoch next. `record` may be older or
    /// newer than the entry.
    #[must_use]
    pub fn allows(&self, epoch: Epoch, entry: &SlotEntry, record: &ShardRecord) -> bool {
        let before = |slot| match self.get(slot) {
            // A newer record no longer shows that the shard was the first owner.
            None if entry.change == SlotChange::Freeze => {
                SlotState::Owned { since: OwnedSlots::FIRST }
            }
            _ => self.state(slot, record),
        };
        let slots = entry.slots.iter().flat_map(|range| range.start()..range.end());
        let mut slots = slots.filter_map(Slot::new);
        slots.all(|slot| before(slot).after(epoch, entry.migration, entry.change).is_some())
    }

    /// The slots that a migration has changed, with their state.
    #[must_use]
    pub fn changed_by(&self, migration: MigrationId) -> Option<(Vec<SlotRange>, SlotState)> {
        let changed = self.0.iter().filter(|(_, state)| state.migration() == Some(migration));
        let (_, state) = changed.clone().next()?;
        Some((changed.map(|(range, _)| *range).collect(), *state))
    }

    /// The migrations that involve any slot.
    pub fn migrations(&self) -> impl Iterator<Item = MigrationId> + '_ {
        self.0.iter().filter_map(|(_, state)| state.migration())
    }

    /// Applies an entry of this epoch. An entry that is invalid in the current state changes
    /// nothing; a correct writer never appends one.
    pub fn apply(&mut self, epoch: Epoch, entry: &SlotEntry) {
        let Some(first) = entry.slots.first() else {
            return;
        };
        let before = self.get(first.first()).unwrap_or(match entry.change {
            SlotChange::Freeze => SlotState::Owned { since: OwnedSlots::FIRST },
            _ => SlotState::Absent,
        });
        if let Some(after) = before.after(epoch, entry.migration, entry.change) {
            self.set(&entry.slots, after);
        }
    }

    fn set(&mut self, slots: &[SlotRange], state: SlotState) {
        let keep = |(range, state): (SlotRange, SlotState)| {
            SlotRange::without(&[range], slots).into_iter().map(move |range| (range, state))
        };
        let mut known: Vec<_> = std::mem::take(&mut self.0).into_iter().flat_map(keep).collect();
        known.extend(slots.iter().map(|range| (*range, state)));
        known.sort_unstable_by_key(|(range, _)| *range);
        for (range, state) in known {
            match self.0.last_mut() {
                Some((last, same)) if *same == state && last.end() == range.start() => {
                    *last = SlotRange::joined(vec![*last, range])[0];
                }
                _ => self.0.push((range, state)),
            }
        }
    }
}

/// Slot states according to the committed log and to the whole log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogSlots {
    committed: SlotTable,
    whole: SlotTable,
    /// The changes that are not committed yet, without their rows.
    changes: Vec<(Version, SlotEntry)>,
}

impl LogSlots {
    /// Creates the states for a log whose entries are all committed.
    #[must_use]
    pub fn new(committed: SlotTable) -> Self {
        Self { whole: committed.clone(), committed, changes: Vec::new() }
    }

    /// The states according to the committed log.
    #[must_use]
    pub fn committed(&self) -> &SlotTable {
        &self.committed
    }

    /// The states according to the whole log, including uncommitted entries.
    #[must_use]
    pub fn whole(&self) -> &SlotTable {
        &self.whole
    }

    /// Records that an entry was appended to the log.
    pub fn append(&mut self, version: Version, entry: &SlotEntry) {
        self.whole.apply(version.epoch, entry);
        let rows = bytes::Bytes::new();
        let entry = SlotEntry { slots: entry.slots.clone(), rows, ..*entry };
        self.changes.push((version, entry));
    }

    /// Records that all entries up to `upto` are committed.
    pub fn commit(&mut self, upto: Offset) {
        let is_committed = |(version, _): &(Version, SlotEntry)| version.offset <= upto;
        let count = self.changes.partition_point(is_committed);
        for (version, entry) in self.changes.drain(..count) {
            self.committed.apply(version.epoch, &entry);
        }
    }

    /// Records that all entries above `after` were removed.
    pub fn truncate(&mut self, after: Offset) {
        let before = self.changes.len();
        self.changes.retain(|(version, _)| version.offset <= after);
        if self.changes.len() < before {
            self.whole = self.committed.clone();
            for (version, entry) in &self.changes {
                self.whole.apply(version.epoch, entry);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn range(start: u16, end: u16) -> SlotRange {
        SlotRange::new(start, end).unwrap()
    }

    fn entry(slots: SlotRange, change: SlotChange) -> SlotEntry {
        SlotEntry {
            migration: MigrationId(1),
            slots: vec![slots],
            change,
            rows: bytes::Bytes::new(),
        }
    }

    #[test]
    fn r23_rolled_back_freeze_leaves_the_slots_to_their_owner() {
        let mut slots = LogSlots::default();
        let version = Version::new(Epoch(3), Offset(7));
        slots.append(version, &entry(range(0, 512), SlotChange::Freeze));
        let last = Slot::new(511).unwrap();
        assert_matches!(slots.whole().get(last), Some(SlotState::Frozen { .. }));
        assert_eq!(slots.whole().get(Slot::new(512).unwrap()), None);
        assert_eq!(slots.committed().get(last), None);
        let mut committed = slots.clone();
        committed.commit(Offset(7));
        committed.truncate(Offset(7));
        assert_eq!(committed.committed(), slots.whole());
        slots.truncate(Offset(6));
        assert_eq!(slots, LogSlots::default());
    }

    #[test]
    fn ranges_with_one_state_are_joined_and_others_are_split() {
        let mut table = SlotTable::default();
        table.set(&[range(0, 10), range(20, 30)], SlotState::Absent);
        table.set(&[range(10, 20)], SlotState::Absent);
        assert_eq!(table.0, [(range(0, 30), SlotState::Absent)]);
        let owned = SlotState::Owned { since: Epoch(4) };
        table.set(&[range(5, 6)], owned);
        assert_eq!(
            table.0,
            [
                (range(0, 5), SlotState::Absent),
                (range(5, 6), owned),
                (range(6, 30), SlotState::Absent)
            ]
        );
    }
}
