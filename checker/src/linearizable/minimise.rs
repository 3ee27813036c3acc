//! Reduces a register without a linearization to a few operations that contradict each other.
//!
//! Three parts of a history can be removed without turning a linearizable history into one that is
//! not: its end, any read, and any write of a value that no remaining read returned. After removing
//! the end, operations that had not ended by then become open, or lose their result. So the rest is
//! checked again after each removal. As long as it has no linearization, neither has the whole
//! history.

use super::{
    decide,
    register::{Conflict, Decision, Register},
};
use crate::{
    history::{NEVER, Position},
    limits::Limits,
};

/// Maximum total cost of all attempts, in visited actions. A small proof is worth a second or two,
/// not minutes.
const WORK_MAX: usize = 10_000_000;

/// Cost of one search state, in the same unit.
const WORK_PER_STATE: usize = 16;

/// Returns a small part of the register that has no linearization, with the conflict in it.
pub(super) fn minimise(register: Register, limits: &Limits) -> (Register, Conflict) {
    let mut shrink =
        Shrink { core: register, conflict: Conflict::Search, work_left: WORK_MAX, limits: *limits };
    shrink.cut_end();
    shrink.drop_values();
    shrink.drop_actions();
    (shrink.core, shrink.conflict)
}

struct Shrink {
    core: Register,
    conflict: Conflict,
    work_left: usize,
    limits: Limits,
}

impl Shrink {
    /// Accepts the smaller register if it has no linearization either.
    fn accept(&mut self, mut smaller: Register) -> bool {
        if self.work_left == 0 {
            return false;
        }
        smaller.drop_unread_open_writes();
        let states_max = self.limits.states_max.min(self.work_left / WORK_PER_STATE);
        let (decision, states) = decide(&smaller, &Limits { states_max, ..self.limits });
        self.work_left =
            self.work_left.saturating_sub(smaller.actions.len() + states * WORK_PER_STATE);
        let Decision::Refuted(conflict) = decision else {
            return false;
        };
        self.core = smaller;
        self.conflict = conflict;
        true
    }

    /// Finds the shortest prefix without a linearization, by bisection.
    fn cut_end(&mut self) {
        let mut ends: Vec<Position> = self
            .core
            .actions
            .iter()
            .map(|action| action.completed)
            .filter(|end| *end != NEVER)
            .collect();
        ends.sort_unstable();
        let whole = self.core.clone();
        let (mut low, mut high) = (0, ends.len().saturating_sub(1));
        while low < high {
            let middle = (low + high) / 2;
            if self.accept(until(&whole, ends[middle])) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
    }

    /// Removes all operations on some values, in ever smaller groups.
    fn drop_values(&mut self) {
        let mut values: Vec<u32> = self.core.actions.iter().map(|action| action.value).collect();
        values.sort_unstable();
        values.dedup();
        let mut size = values.len().div_ceil(2);
        while size > 0 {
            let mut at = 0;
            while at < values.len() {
                let group = &values[at..values.len().min(at + size)];
                if self.accept(self.without(|_, action| group.binary_search(&action.value).is_ok()))
                {
                    values.drain(at..values.len().min(at + size));
                } else {
                    at += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Removes single operations until no further one can go.
    fn drop_actions(&mut self) {
        let mut is_smaller = true;
        while is_smaller && self.conflict == Conflict::Search {
            is_smaller = false;
            let mut at = self.core.actions.len();
            while at > 0 {
                at = (at - 1).min(self.core.actions.len() - 1);
                let action = self.core.actions[at];
                let is_read = |value| {
                    self.core.actions.iter().any(|other| !other.is_write && other.value == value)
                };
                if action.is_write && is_read(action.value) {
                    continue;
                }
                is_smaller |= self.accept(self.without(|index, _| index == at));
            }
        }
    }

    fn without(&self, goes: impl Fn(usize, &super::register::Action) -> bool) -> Register {
        let kept =
            self.core.actions.iter().enumerate().filter(|(index, action)| !goes(*index, action));
        Register {
            actions: kept.map(|(_, action)| *action).collect(),
            value_count: self.core.value_count,
        }
    }
}

/// The register as known at line `end`: reads that had not ended are removed, and writes that had
/// not ended are open.
fn until(register: &Register, end: Position) -> Register {
    let known = register.actions.iter().filter(|action| action.invoked <= end).copied().filter_map(
        |mut action| {
            if action.completed > end {
                action.completed = NEVER;
            }
            (action.is_write || !action.is_open()).then_some(action)
        },
    );
    Register { actions: known.collect(), value_count: register.value_count }
}
