//! Remembers the slots in which no value of the engine counts under a prefix.
//!
//! A worker polls the same prefix again and again, and mostly finds nothing. Each poll would search
//! every slot, and read every deleted key under the prefix. Until the next checkpoint, new values
//! can only be in the memtables, so only the first poll has to.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_core::{Offset, SLOT_COUNT, Slot};
use parking_lot::Mutex;

/// Number of prefixes that are remembered. The one that was used longest ago is dropped.
const PREFIXES_MAX: usize = 64;

/// A flag for each slot.
#[derive(Clone, Copy)]
pub(super) struct SlotSet([bool; SLOT_COUNT as usize]);

impl SlotSet {
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.0[usize::from(slot.number())]
    }

    pub(super) fn insert(&mut self, slot: Slot) {
        self.0[usize::from(slot.number())] = true;
    }
}

/// What scans have found since the last checkpoint ended. A running one changes nothing that
/// counts, because its memtable hides every row that it writes.
#[derive(Default)]
pub(super) struct BarrenSlots(Mutex<VecDeque<Found>>);

struct Found {
    prefix: Bytes,
    slots: SlotSet,
    /// The last entry that the scan saw. A view from before it may still have the deleted values.
    applied: Offset,
}

impl BarrenSlots {
    pub(super) fn under(&self, prefix: &[u8], applied: Offset) -> SlotSet {
        let known = self.0.lock();
        let found = known.iter().find(|found| found.prefix == prefix && found.applied <= applied);
        found.map_or(SlotSet([false; _]), |found| found.slots)
    }

    pub(super) fn note(&self, prefix: &[u8], applied: Offset, slots: SlotSet) {
        let mut known = self.0.lock();
        if known.iter().any(|found| found.prefix == prefix && found.applied > applied) {
            return;
        }

        known.retain(|found| found.prefix != prefix);
        known.push_front(Found { prefix: Bytes::copy_from_slice(prefix), slots, applied });
        known.truncate(PREFIXES_MAX);
    }
}
