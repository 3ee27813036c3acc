//! A key-value store of strings, as in Porcupine and MIT's labs.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use super::model::{Effect, Model};
use crate::{
    error::Invalid,
    history::{Access, Operation},
    value::Value,
};

/// A string with the operations `get`, `put`, `append` and `delete`. A missing key reads as the
/// empty string or as nil.
#[derive(Clone, Debug, Default)]
pub struct Kv {
    /// The results of all reads.
    results: BTreeSet<Arc<str>>,
}

/// An operation of [`Kv`].
#[derive(Debug, Eq, Hash, PartialEq)]
pub enum KvCall {
    /// A read with its result.
    Get(Arc<str>),
    /// A write, or a delete as a write of the empty string.
    Put(Arc<str>),
    /// An append.
    Append(Arc<str>),
}

impl Kv {
    /// The state of a string. All strings with which no result begins behave the same, whatever is
    /// appended. They are one state, so that the search does not try the orders of unread appends.
    fn state(&self, text: Arc<str>) -> Option<Arc<str>> {
        // The results that begin with the text sort directly after it, so one look-up suffices.
        let next = self.results.range::<str, _>((Bound::Included(&*text), Bound::Unbounded)).next();
        next?.starts_with(&*text).then_some(text)
    }
}

impl Model for Kv {
    /// The string; `None` if no read can follow before the next `put`.
    type State = Option<Arc<str>>;
    type Call = KvCall;

    fn parse(&mut self, operation: &Operation) -> Result<Option<KvCall>, Invalid> {
        const EXPECTED: &str = "a string, since the history has appends";
        let text = |value: &Value| match value {
            Value::Null => Some("".into()),
            Value::String(text) => Some(text.clone()),
            _ => None,
        };
        let input = || text(operation.input()).ok_or_else(|| operation.invalid_input(EXPECTED));

        Ok(Some(match (operation.access, operation.output()) {
            (Access::Read, None) => return Ok(None),
            (Access::Read, Some(output)) => {
                let result = text(output).ok_or_else(|| operation.invalid_output(EXPECTED))?;
                self.results.insert(result.clone());
                KvCall::Get(result)
            }
            (Access::Write, _) => KvCall::Put(input()?),
            (Access::Delete, _) => KvCall::Put("".into()),
            _ if operation.f() == "append" => KvCall::Append(input()?),
            _ => return Err(operation.unknown_function("get, put, append or delete")),
        }))
    }

    fn init(&self) -> Self::State {
        self.state("".into())
    }

    fn step(&self, state: &Self::State, call: &KvCall) -> Option<Self::State> {
        match (call, state) {
            (KvCall::Get(result), _) => (state.as_ref() == Some(result)).then(|| state.clone()),
            (KvCall::Put(text), _) => Some(self.state(text.clone())),
            (KvCall::Append(end), Some(text)) => Some(self.state([&**text, end].concat().into())),
            (KvCall::Append(_), None) => Some(None),
        }
    }

    fn effect(&self, call: &KvCall) -> Effect {
        match call {
            KvCall::Get(_) => Effect::Read,
            KvCall::Put(_) => Effect::Overwrite,
            KvCall::Append(_) => Effect::Update,
        }
    }
}
