//! Tries the order of versions as a linearization.
//!
//! Versions give the order in which entries went into the log, so this order explains the history
//! of a correct store: each write at its version, each read right after the write whose version it
//! saw. The versions are not trusted: their order is checked against real time and against the
//! values. If it does not explain everything, that proves nothing.
//!
//! Two gaps are filled. A version that no acknowledged write carries belongs to an open write of
//! the value that was read; of several, the one that began first gets the lowest. A read of no
//! value without a version saw the initial state or a delete that the store no longer remembers. It
//! is placed at the earliest such position that real time allows.

use std::collections::{BTreeMap, VecDeque, btree_map::Entry};

use super::actions::{Action, INITIAL, Register};
use crate::history::{Position, Version};

/// Position in the order: 0 is the initial state, and each version has its own after that.
type Slot = u32;

/// A candidate for the linearization.
struct Order {
    /// The value of the register in each slot.
    values: Vec<u32>,
    /// The slot of each action, if it has one.
    slots: Vec<Option<Slot>>,
}

/// Whether the order of the versions explains the register.
pub(super) fn versions_explain(register: &Register) -> bool {
    let actions = &register.actions;
    let is_usable = |action: &Action| {
        action.is_open()
            || action.version.is_some()
            || (!action.is_write && action.value == INITIAL)
    };
    if !actions.iter().all(is_usable) {
        return false;
    }

    let Some(writers) = writers_of_versions(register) else { return false };
    let mut order = order_by_versions(actions, writers);
    place_unversioned_reads(actions, &mut order) && is_linearization(actions, &order)
}

/// The write of each version, as its index. `None` if a version has two writes, or none.
fn writers_of_versions(register: &Register) -> Option<BTreeMap<Version, u32>> {
    let mut writers = BTreeMap::new();
    let mut open_by_value: BTreeMap<u32, VecDeque<u32>> = BTreeMap::new();
    let mut reads: Vec<&Action> = Vec::new();
    for (index, action) in (0..).zip(&register.actions) {
        if action.is_open() {
            open_by_value.entry(action.value).or_default().push_back(index);
        } else if !action.is_write {
            reads.push(action);
        } else if writers.insert(action.version?, index).is_some() {
            return None;
        }
    }

    // The lowest version without a write goes to the open write that began first.
    reads.sort_by_key(|read| read.version);
    for read in reads {
        if let Some(version) = read.version
            && let Entry::Vacant(writer) = writers.entry(version)
        {
            writer.insert(open_by_value.get_mut(&read.value)?.pop_front()?);
        }
    }
    Some(writers)
}

/// Gives each version a slot, and puts its write and its reads there.
fn order_by_versions(actions: &[Action], writers: BTreeMap<Version, u32>) -> Order {
    let mut values = vec![INITIAL];
    let mut slots = vec![None; actions.len()];
    let mut by_version: BTreeMap<Version, Slot> = BTreeMap::new();
    for (version, writer) in writers {
        slots[writer as usize] = Some(values.len() as Slot);
        by_version.insert(version, values.len() as Slot);
        values.push(actions[writer as usize].value);
    }

    for (slot, read) in slots.iter_mut().zip(actions).filter(|(_, action)| !action.is_write) {
        *slot = read.version.and_then(|version| by_version.get(&version).copied());
    }
    Order { values, slots }
}

/// Sweeps over time, keeping the highest slot of the ended actions, and gives each read of no value
/// the next matching slot. Returns whether there is one for each.
fn place_unversioned_reads(actions: &[Action], order: &mut Order) -> bool {
    let Order { values, slots } = order;
    let is_unplaced = |index: usize| !actions[index].is_write && actions[index].version.is_none();
    if !(0..actions.len()).any(is_unplaced) {
        return true;
    }

    // The next slot, from each slot on, after which the key is missing.
    let mut next: Vec<Option<Slot>> = vec![None; values.len()];
    for slot in (0..values.len()).rev() {
        let later = next.get(slot + 1).copied().flatten();
        next[slot] = if values[slot] == INITIAL { Some(slot as Slot) } else { later };
    }

    let mut moments: Vec<(Position, usize)> = Vec::new();
    for (index, action) in actions.iter().enumerate().filter(|(_, action)| !action.is_open()) {
        moments.push((action.completed, index));
        if is_unplaced(index) {
            moments.push((action.invoked, index));
        }
    }
    moments.sort_unstable();

    // A read cannot come before an action that had ended when the read began.
    let mut reached: Slot = 0;
    for (position, index) in moments {
        if position == actions[index].completed {
            reached = reached.max(slots[index].unwrap_or(0));
        } else if let Some(slot) = next[reached as usize] {
            slots[index] = Some(slot);
        } else {
            return false;
        }
    }
    true
}

/// Whether the order by slots respects real time and explains every read.
fn is_linearization(actions: &[Action], order: &Order) -> bool {
    /// Sorted by these fields, the write of a slot comes before its reads.
    #[derive(Eq, Ord, PartialEq, PartialOrd)]
    struct SortKey {
        slot: Slot,
        is_read: bool,
        invoked: Position,
        index: usize,
    }

    let mut sequence = Vec::with_capacity(actions.len());
    for (index, (action, &slot)) in actions.iter().zip(&order.slots).enumerate() {
        match slot {
            Some(slot) => {
                let is_read = !action.is_write;
                sequence.push(SortKey { slot, is_read, invoked: action.invoked, index });
            }
            // An open write whose version no read returned never happened.
            None if action.is_open() => {}
            None => return false,
        }
    }
    sequence.sort_unstable();

    // No action may have ended before one that is ordered earlier began.
    let mut last_begun: Position = 0;
    for placed in sequence {
        let action = &actions[placed.index];
        if action.completed < last_begun || action.value != order.values[placed.slot as usize] {
            return false;
        }
        last_begun = last_begun.max(placed.invoked);
    }
    true
}
