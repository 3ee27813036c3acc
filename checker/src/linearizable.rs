//! Linearizability (Herlihy and Wing 1990): some order of the operations respects real time and
//! explains every result.
//!
//! Operations that ended `info`, or have no completion, stay open permanently: they may take effect
//! at any time after their invocation, or never. Failed operations are left out. A history is
//! linearizable if and only if it is so for each key (Horn and Kroening 2015), so each key is
//! checked alone.
//!
//! [`Linearizable`] checks any [`Model`] by a search that is exact within its [`Limits`]; beyond
//! them the verdict is `unknown`. A violation is reduced to the few operations that contradict each
//! other. [`Registers`] has fast paths that need no search for most histories.

mod keys;
mod kv;
mod minimise;
mod model;
mod mutex;
mod problem;
pub(crate) mod register;
mod search;

pub use self::{
    kv::{Kv, KvCall},
    model::{Effect, Model},
    mutex::Mutex,
};
use self::{problem::Problem, search::Meter};
use crate::{
    check::{Check, CheckResult},
    error::Invalid,
    history::{History, KeyId, Position},
    limits::Limits,
    verdict::Verdict,
};

/// Budget of the search for the longest order, in steps.
const LONGEST_ORDER_STEPS: u64 = 2_000_000;

/// Checks that a history is linearizable with respect to a [`Model`].
///
/// The search is that of Wing and Gong (1993), with the improvements of Lowe, *Testing for
/// linearizability* (2017). It takes exponential time in the worst case, and returns `unknown` at
/// its [`Limits`].
#[derive(Clone, Debug)]
pub struct Linearizable<M>(pub M);

impl<M: Model> Linearizable<M> {
    /// The operations on a key, parsed by a clone of the model.
    fn problem(&self, history: &History, key: KeyId) -> Result<Problem<M>, Invalid> {
        let mut model = self.0.clone();
        let mut calls = Vec::new();
        for operation in history.on_key(key).filter(|operation| !operation.is_failed()) {
            if let Some(call) = model.parse(operation)? {
                calls.push((operation, call));
            }
        }

        Ok(Problem::new(key, model, calls))
    }

    /// Checks only these keys.
    pub(crate) fn check_keys(
        &self,
        history: &History,
        keys: impl IntoIterator<Item = KeyId>,
        limits: &Limits,
    ) -> Result<Verdict, Invalid> {
        let problems = keys.into_iter().map(|key| self.problem(history, key));
        Ok(keys::decide(history, problems.collect::<Result<_, _>>()?, limits))
    }

    pub(crate) fn longest_order(&self, history: &History, key: KeyId) -> Option<LongestOrder> {
        LongestOrder::of(&self.problem(history, key).ok()?)
    }
}

impl<M: Model> Check for Linearizable<M> {
    fn name(&self) -> &str {
        "linearizable"
    }

    fn examine(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid> {
        Ok(self.check_keys(history, history.key_ids(), limits)?.into())
    }
}

/// Checks that each key is a linearizable register with `read`, `write`, `delete` and `cas`.
///
/// It covers reads without a level, and those at the levels `lease` and `quorum`. The history's
/// [`Reading`](crate::Reading) defines what a read of nil and a failed `cas` mean. Keys with unique
/// values need no search (Gibbons and Korach, *Testing shared memories*, 1997).
#[derive(Clone, Copy, Debug, Default)]
pub struct Registers;

impl Registers {
    pub(crate) fn longest_order(history: &History, key: KeyId) -> Option<LongestOrder> {
        LongestOrder::of(&register::problem(&history.registers(), key))
    }
}

impl Check for Registers {
    fn name(&self) -> &str {
        "linearizable"
    }

    fn examine(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid> {
        history.validate_registers()?;
        Ok(register::check(&history.registers(), limits).into())
    }
}

/// The longest beginning of an order that a short search finds for a key, and the operation that
/// cannot follow it. Operations are given by their invocations.
pub struct LongestOrder {
    /// The operations of the order.
    pub placed: Vec<Position>,
    /// The operation that cannot follow them.
    pub misfit: Position,
}

impl LongestOrder {
    fn of<M: Model>(problem: &Problem<M>) -> Option<Self> {
        let mut meter = Meter::new(None, Limits::default().memory, &|| false);
        search::longest_order(problem, LONGEST_ORDER_STEPS, &mut meter)
    }
}
