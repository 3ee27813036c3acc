//! Reads of overwritten values: the most common violation, and the easiest to detect.
//!
//! A read is stale if another write lies wholly between all writes that may have written its value
//! and the read. This does not require unique values. So it finds the stale reads of deleted keys
//! and of repeated values that the zones leave to the search.

use super::actions::{Conflict, INITIAL, Register};
use crate::history::Position;

/// Finds a stale read. Of those of different values, it returns the one that began first.
pub(super) fn find(register: &Register) -> Option<Conflict> {
    let action = |index: u32| register.action(index);
    let mut by_value: Vec<u32> = register.indexes().collect();
    by_value.sort_by_key(|&index| (action(index).value, action(index).invoked));

    let overwrites = Overwrites::new(register);
    by_value
        .chunk_by(|&a, &b| action(a).value == action(b).value)
        .filter_map(|group| in_group(register, &overwrites, group))
        .min_by_key(|conflict| match conflict {
            Conflict::Stale { read, .. } => action(*read).invoked,
            _ => Position::MAX,
        })
}

/// All closed writes by invocation, and for each suffix of them the one that ends first.
struct Overwrites {
    invoked: Vec<Position>,
    first_to_end: Vec<u32>,
}

impl Overwrites {
    fn new(register: &Register) -> Self {
        let action = |index: u32| register.action(index);
        let writes: Vec<u32> = register
            .indexes()
            .filter(|&index| action(index).is_write && !action(index).is_open())
            .collect();
        let invoked = writes.iter().map(|&write| action(write).invoked).collect();

        let mut first_to_end = writes;
        for at in (1..first_to_end.len()).rev() {
            if action(first_to_end[at]).completed < action(first_to_end[at - 1]).completed {
                first_to_end[at - 1] = first_to_end[at];
            }
        }
        Self { invoked, first_to_end }
    }

    /// Of the writes that began after `begun`, the one that ended first.
    fn after(&self, begun: Option<Position>) -> Option<u32> {
        let start =
            begun.map_or(0, |begun| self.invoked.partition_point(|&invoked| invoked <= begun));
        self.first_to_end.get(start).copied()
    }
}

/// The first stale read of one value, whose operations are given by invocation.
fn in_group(register: &Register, overwrites: &Overwrites, group: &[u32]) -> Option<Conflict> {
    let action = |index: u32| register.action(index);
    let mut writes = group.iter().copied().filter(|&index| action(index).is_write).peekable();
    let mut reads: Vec<u32> =
        group.iter().copied().filter(|&index| !action(index).is_write).collect();
    reads.sort_by_key(|&read| action(read).completed);

    // Of the writes that began before the read ended, the one that ended last.
    let mut source: Option<u32> = None;
    for read in reads {
        while let Some(write) =
            writes.next_if(|&write| action(write).invoked < action(read).completed)
        {
            if source.is_none_or(|source| action(source).completed < action(write).completed) {
                source = Some(write);
            }
        }

        // A value that has not been written yet is wrong, but not stale.
        if source.is_none() && action(read).value != INITIAL {
            continue;
        }

        if let Some(over) = overwrites.after(source.map(|source| action(source).completed))
            && action(over).completed < action(read).invoked
        {
            return Some(Conflict::Stale { source, over, read });
        }
    }
    None
}
