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
    let mut problems = Vec::new();
    for key in history.key_ids() {
        let is_covered =
            |it: &&Operation| (it.is_write() && !it.is_failed()) || it.is_strong_read();
        let register = Register::new(history.on_key(key).filter(is_covered));
        let compares = |it: &Operation| it.access == Access::Cas || is_mismatch(history, it);
        let decision = match zones::decide(&register) {
            Decision::Linearizable => Decision::Linearizable,
            other => stale::find(&register).map_or(other, Decision::Refuted),
        };
        match decision {
            Decision::Refuted(conflict) => {
                return Verdict::Violated(explanation::evidence(
                    history, key, &register, &conflict,
                ));
            }
            _ if history.has("cas") && history.on_key(key).any(compares) => {
                problems.push(problem(history, key))
            }
            Decision::Unknown if !witness::versions_explain(&register) => {
                problems.push(problem(history, key));
            }
            _ => {}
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
pub(super) fn problem(history: &History, key: KeyId) -> Problem<Interned> {
    let call = |it: &Operation| match it.access {
        Access::FailedCas => is_mismatch(history, it).then_some(Call::Mismatch(it.expected)),
        _ => Call::of(it),
    };
    let calls = history.on_key(key).filter_map(|operation| Some((operation, call(operation)?)));
    let mut problem = Problem::new(key, Interned, calls);
    expire_open_calls(&mut problem);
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
fn expire_open_calls(problem: &mut Problem<Interned>) {
    let mut noticed: Map<ValueId, Position> = Map::default();
    let mut any_noticed = 0;
    for entry in &problem.entries {
        let until = match problem.calls[entry.call as usize] {
            Call::Read(value) | Call::Cas { from: value, .. } => noticed.entry(value).or_default(),
            Call::Mismatch(_) => &mut any_noticed,
            Call::Write(_) => continue,
        };
        *until = entry.deadline.max(*until);
    }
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
pub(super) struct Interned;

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
        let (from, value) = (operation.expected, operation.value);
        match operation.access {
            _ if operation.is_failed() => None,
            Access::Read if operation.is_strong_read() => Some(Self::Read(value)),
            Access::Write | Access::Delete => Some(Self::Write(value)),
            Access::Cas if from == value => Some(Self::Read(value)),
            Access::Cas => Some(Self::Cas { from, to: value }),
            _ => None,
        }
    }
}

impl Model for Interned {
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
