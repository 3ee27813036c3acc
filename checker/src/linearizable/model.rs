//! The sequential specification of an object.

use std::hash::Hash;

use crate::{error::Invalid, history::Operation};

/// The sequential specification of an object. Each key of a history is a separate object.
///
/// `examples/queue.rs` has a complete model.
pub trait Model: Clone + Send + Sync {
    /// The state of the object. Equal states must behave the same.
    type State: Eq + Hash;
    /// An operation with its argument and its result. Equal calls must behave the same.
    type Call: Eq + Hash + Send + Sync;

    /// Interprets an operation that is `ok` or has an unknown outcome. `None` leaves it out, which
    /// suits a read without a result.
    ///
    /// Each key has its own clone of the model, which sees all its operations before the first
    /// [`step`](Self::step).
    ///
    /// # Errors
    /// If the model does not know the operation, or a value has a wrong type.
    fn parse(&mut self, operation: &Operation) -> Result<Option<Self::Call>, Invalid>;

    /// The state before the first operation.
    fn init(&self) -> Self::State;

    /// Applies a call to a state. Returns `None` if the call cannot have its result in this state.
    fn step(&self, state: &Self::State, call: &Self::Call) -> Option<Self::State>;

    /// What is true of a call in every state. This only makes the search faster, often by far; but
    /// a wrong answer gives wrong verdicts.
    fn effect(&self, _call: &Self::Call) -> Effect {
        Effect::Conditional
    }
}

/// What a call does regardless of the state. The search uses this to prune.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Effect {
    /// Nothing: it may be impossible, and may change the state. For instance a compare-and-set.
    Conditional,
    /// It never changes the state.
    Read,
    /// It is always possible. For instance an append.
    Update,
    /// It is always possible, and the new state does not depend on the old one.
    Overwrite,
}

impl Effect {
    pub(super) fn is_always_possible(self) -> bool {
        matches!(self, Self::Update | Self::Overwrite)
    }
}
