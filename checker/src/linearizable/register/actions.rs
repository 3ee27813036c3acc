//! One key as a register: the operations that a linearization must order, and the possible
//! conflicts between them.

use std::ops::Range;

use crate::history::{NEVER, Operation, Position, ValueId, Version};

/// The value of a register before its first write, as [`Action::value`] has it.
pub(super) const INITIAL: u32 = ValueId::INITIAL.0;

/// A write or a read of a register.
#[derive(Clone, Copy, Debug)]
pub(super) struct Action {
    pub(super) is_write: bool,
    /// Interned per register: values go from [`INITIAL`] up to [`Register::value_count`].
    pub(super) value: u32,
    pub(super) invoked: Position,
    /// [`NEVER`] for a write that may take effect at any time, or never.
    pub(super) completed: Position,
    pub(super) version: Option<Version>,
}

impl Action {
    pub(super) fn is_open(&self) -> bool {
        self.completed == NEVER
    }
}

/// All operations to be ordered on one key, by invocation. Open writes whose value no read returned
/// are left out, since they may never have happened.
#[derive(Clone, Debug)]
pub(super) struct Register {
    pub(super) actions: Vec<Action>,
    pub(super) value_count: usize,
}

/// Result of a fast path for a register.
#[derive(Debug)]
pub(super) enum Decision {
    Linearizable,
    Refuted(Conflict),
    /// The fast path cannot decide.
    Unknown,
}

/// Reason why no order exists. Operations are given by their index in [`Register::actions`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Conflict {
    /// A read of a value that no client had begun to write when the read ended.
    NeverWritten { read: u32 },
    /// A read that ended before the only write of its value began.
    ReadBeforeWrite { read: u32 },
    /// A read of a value that the write `over` had overwritten before the read began. `source` is
    /// the last write of that value; it is missing if the register's initial state explains the
    /// value.
    Stale { source: Option<u32>, over: u32, read: u32 },
    /// A value that was written once was present before another operation began, and again after
    /// that one had ended.
    BothSides(BothSides),
}

/// Two operations on one value, and two on another value that came between them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct BothSides {
    /// The first operation on the outer value to end; `None` for the initial state.
    pub(super) before: Option<u32>,
    /// The last operation on the outer value to begin.
    pub(super) after: u32,
    /// An operation on the inner value that began after `before` had ended.
    pub(super) begun: u32,
    /// An operation on the inner value that ended before `after` began.
    pub(super) ended: u32,
}

impl Register {
    /// Creates the register from the operations on a key that linearizability covers.
    pub(super) fn new<'h>(operations: impl Iterator<Item = &'h Operation>) -> Self {
        let actions: Vec<Action> = operations
            .map(|operation| Action {
                is_write: operation.is_write(),
                value: operation.value.0,
                invoked: operation.invoked,
                completed: operation.completed,
                version: operation.version(),
            })
            .collect();
        let value_count = actions.iter().map(|action| action.value as usize).max().unwrap_or(0) + 1;

        let mut register = Self { actions, value_count };
        register.drop_unread_open_writes();
        register
    }

    /// The action with this index.
    pub(super) fn action(&self, index: u32) -> &Action {
        &self.actions[index as usize]
    }

    /// The indexes of all actions.
    pub(super) fn indexes(&self) -> Range<u32> {
        0..self.actions.len() as u32
    }

    /// Removes open writes whose values no read can have returned. In any order that explains the
    /// rest, they did not happen.
    fn drop_unread_open_writes(&mut self) {
        let mut read_until = vec![0; self.value_count];
        for read in self.actions.iter().filter(|action| !action.is_write) {
            let until: &mut Position = &mut read_until[read.value as usize];
            *until = read.completed.max(*until);
        }

        self.actions.retain(|action| {
            !action.is_open() || action.invoked < read_until[action.value as usize]
        });
    }
}
