//! One key as a register: the operations that a linearization must order, and the possible
//! conflicts between them.

use crate::history::{NEVER, Operation, Position, Version};

/// A write or a read of a register.
#[derive(Clone, Copy, Debug)]
pub(super) struct Action {
    pub(super) is_write: bool,
    /// Interned per register: values are 0 (the initial one) up to [`Register::value_count`].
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
    /// that one had ended. `before` is missing for the initial state.
    BothSides { around: (Option<u32>, u32), between: (u32, u32) },
}

impl Register {
    /// Creates the register from the operations on a key that linearizability covers.
    pub(super) fn new<'h>(operations: impl Iterator<Item = &'h Operation>) -> Self {
        let actions = operations.map(|operation| Action {
            is_write: operation.is_write(),
            value: operation.value.0,
            invoked: operation.invoked,
            completed: operation.completed,
            version: operation.version(),
        });
        let actions: Vec<Action> = actions.collect();
        let value_count = actions.iter().map(|action| action.value as usize).max().unwrap_or(0) + 1;
        let mut register = Self { actions, value_count };
        register.drop_unread_open_writes();
        register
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
