//! The states of the slots follow from the log, and a frozen slot takes no write (R23, R26).

use std::collections::BTreeMap;

use kv_core::migration::{SlotChange, SlotEntry, SlotTable};
use kv_core::{Effect, Operation, Replica, Version, slot_of};

use crate::{Checked, Incarnation, Step, require};

/// The states of the slots after each committed entry of a shard, and the process that had them
/// first.
#[derive(Debug, Default)]
pub(crate) struct Tables(BTreeMap<Version, (Incarnation, SlotTable)>);

impl Tables {
    /// All members agree, whether they have the states from entries, a checkpoint or a snapshot.
    pub(crate) fn committed(&mut self, process: Incarnation, replica: &Replica) -> Checked {
        let (version, slots) = (replica.applied(), replica.committed_slots());
        let (first, expected) = self.0.entry(version).or_insert_with(|| (process, slots.clone()));
        require!(
            23,
            slots == expected,
            "{process} has other states of the slots at {version} than {first} had there"
        );
        Ok(())
    }
}

/// The `Freeze` entries that a writer has appended in its epoch, until their migrations end.
#[derive(Debug, Default)]
pub(crate) struct Frozen(Vec<SlotEntry>);

impl Frozen {
    pub(crate) fn on_effect(&mut self, step: &Step<'_>, effect: &Effect) -> Checked {
        let (Effect::Append(entries), Some(_)) = (effect, step.replica.role_of()) else {
            return Ok(());
        };
        for entry in entries {
            match &entry.operation {
                Operation::EpochStart => self.0.clear(),
                Operation::Slots(it) if it.change == SlotChange::Freeze => self.0.push(*it.clone()),
                Operation::Slots(it) => self.0.retain(|freeze| freeze.migration != it.migration),
                Operation::Set { key, .. } | Operation::Delete { key } => {
                    let mut frozen = self.0.iter().flat_map(|freeze| &freeze.slots);
                    require!(
                        26,
                        !frozen.any(|range| range.contains(slot_of(key))),
                        "{} appends the write {} after the `Freeze` of its slot",
                        step.process,
                        entry.version
                    );
                }
            }
        }
        Ok(())
    }
}
