//! Remembers the slots in which the engine has no value under a prefix.
//!
//! A worker polls the same prefix again and again, and mostly finds nothing. Each poll would search
//! every slot, and read every tombstone under the prefix. The engine changes only at a checkpoint,
//! so only the first poll after one has to.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_core::{SLOT_COUNT, Slot};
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
pub(super) struct BarrenSlots(Mutex<VecDeque<(Bytes, SlotSet)>>);

impl BarrenSlots {
    pub(super) fn under(&self, prefix: &[u8]) -> SlotSet {
        let known = self.0.lock();
        let found = known.iter().find(|(known, _)| known == prefix);
        found.map_or(SlotSet([false; _]), |(_, slots)| *slots)
    }

    pub(super) fn note(&self, prefix: &[u8], slots: SlotSet) {
        let mut known = self.0.lock();
        known.retain(|(known, _)| known != prefix);
        known.push_front((Bytes::copy_from_slice(prefix), slots));
        known.truncate(PREFIXES_MAX);
    }
}
