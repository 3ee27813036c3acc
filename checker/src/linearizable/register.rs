//! Registers, with fast paths that decide most histories without a search.
//!
//! The verdict depends on values and real time only: versions guide, but prove nothing. A key goes
//! through these steps until one decides:
//! 1. *Zones* (`zones`): this step decides every key whose values are unique and that has no reads
//!    of a deleted key. It also finds most violations of the others, together with the evidence.
//! 2. *Stale reads* (`stale`): the most common violation, and the one with the plainest evidence.
//! 3. *Versions* (`witness`): if the completions carry versions, their order is tried as the
//!    linearization.
//! 4. The general search.
//!
//! The fast paths see a compare-and-set as a read and a write that need not be adjacent. That
//! allows more orders. So with compare-and-set they can refute a key, but not accept it.

mod actions;
mod explanation;
mod stale;
mod witness;
mod zones;

use self::actions::{Decision, Register};
use super::{
    keys,
    model::{Effect, Model},
    problem::{Need, Problem},
};
use crate::{
    error::Invalid,
    history::{Access, FailedCas, History, KeyId, Operation, Position, ValueId},
    limits::Limits,
    map::Map,
    verdict::Verdict,
};

/// Checks a history of reads and writes, as [`History::registers`] returns it.
pub(crate) fn check(history: &History, limits: &Limits) -> Verdict {
    let is_covered = |operation: &&Operation| {
        (operation.is_write() && !operation.is_failed()) || operation.is_strong_read()
    };
    let compares =
        |operation: &Operation| operation.access == Access::Cas || is_mismatch(history, operation);

    let mut problems = Vec::new();
    for key in history.key_ids() {
        let register = Register::new(history.on_key(key).filter(is_covered));
        let decision = match zones::decide(&register) {
            Decision::Linearizable => Decision::Linearizable,
            // Even if the zones have found a conflict, a stale read is the plainer evidence.
            other => stale::find(&register).map_or(other, Decision::Refuted),
        };

        let needs_search = match decision {
            Decision::Refuted(conflict) => {
                let evidence = explanation::evidence(history, key, &register, &conflict);
                return Verdict::Violated(evidence);
            }
            // The fast paths do not check that a compare-and-set is atomic.
            _ if history.has("cas") && history.on_key(key).any(compares) => true,
            Decision::Unknown => !witness::versions_explain(&register),
            Decision::Linearizable => false,
        };
        if needs_search {
            problems.push(problem(history, key));
        }
    }

    keys::decide(history, problems, limits)
}

/// Whether an operation is a failed compare-and-set that found another value. A completion that has
/// a reason instead of its value is none.
fn is_mismatch(history: &History, operation: &Operation) -> bool {
    operation.access == Access::FailedCas
        && (history.failed_cas() == FailedCas::Mismatch || operation.has_observed())
        && (operation.output.is_null() || operation.output == operation.input)
}

/// A key as the input of the general search.
pub(super) fn problem(history: &History, key: KeyId) -> Problem<InternedRegister> {
    let call = |operation: &Operation| match operation.access {
        Access::FailedCas => {
            is_mismatch(history, operation).then_some(Call::Mismatch(operation.expected))
        }
        _ => Call::of(operation),
    };
    let calls = history.on_key(key).filter_map(|operation| Some((operation, call(operation)?)));
    let mut problem = Problem::new(key, InternedRegister, calls);
    expire_open_calls(&mut problem);

    // A plain write of the new value can do whatever a compare-and-set can.
    for entry in problem.entries.iter().filter(|entry| entry.need == Need::Open) {
        if let Call::Cas { to, .. } = problem.calls[entry.call as usize] {
            let (write, _) = problem.calls.insert_full(Call::Write(to));
            problem.overwrites.insert(entry.call, write as u32);
        }
    }
    problem
}

/// Ends each open call with the last operation that can notice its value. With unique values, few
/// are then open at any time.
fn expire_open_calls(problem: &mut Problem<InternedRegister>) {
    let mut noticed: Map<ValueId, Position> = Map::default();
    let mut any_noticed = 0;
    for entry in &problem.entries {
        let until = match problem.calls[entry.call as usize] {
            Call::Read(value) | Call::Cas { from: value, .. } => noticed.entry(value).or_default(),
            // Any other value explains a mismatch.
            Call::Mismatch(_) => &mut any_noticed,
            Call::Write(_) => continue,
        };
        *until = entry.deadline.max(*until);
    }

    // An open call that begins after the last chance to notice it is dropped.
    problem.entries.retain_mut(|entry| {
        if let (Need::Open, Call::Write(value) | Call::Cas { to: value, .. }) =
            (entry.need, problem.calls[entry.call as usize])
        {
            entry.deadline = noticed.get(&value).copied().unwrap_or(0).max(any_noticed);
        }
        entry.invoked <= entry.deadline
    });
}

/// The model of a register whose values are interned.
#[derive(Clone, Copy, Debug)]
pub(super) struct InternedRegister;

/// An operation of [`InternedRegister`].
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) enum Call {
    Read(ValueId),
    Write(ValueId),
    Cas {
        from: ValueId,
        to: ValueId,
    },
    /// A read of any other value.
    Mismatch(ValueId),
}

impl Call {
    fn of(operation: &Operation) -> Option<Self> {
        let from = operation.expected;
        let value = operation.value;

        match operation.access {
            _ if operation.is_failed() => None,
            Access::Read if operation.is_strong_read() => Some(Self::Read(value)),
            Access::Write | Access::Delete => Some(Self::Write(value)),
            // It changes nothing, and the search places reads without branching.
            Access::Cas if from == value => Some(Self::Read(value)),
            Access::Cas => Some(Self::Cas { from, to: value }),
            _ => None,
        }
    }
}

impl Model for InternedRegister {
    type State = ValueId;
    type Call = Call;

    fn parse(&mut self, operation: &Operation) -> Result<Option<Call>, Invalid> {
        Ok(Call::of(operation))
    }

    fn init(&self) -> ValueId {
        ValueId::INITIAL
    }

    fn step(&self, &state: &ValueId, call: &Call) -> Option<ValueId> {
        match *call {
            Call::Read(value) => (state == value).then_some(state),
            Call::Write(value) => Some(value),
            Call::Cas { from, to } => (state == from).then_some(to),
            Call::Mismatch(value) => (state != value).then_some(state),
        }
    }

    fn effect(&self, call: &Call) -> Effect {
        match call {
            Call::Read(_) | Call::Mismatch(_) => Effect::Read,
            Call::Write(_) => Effect::Overwrite,
            Call::Cas { .. } => Effect::Conditional,
        }
    }
}
