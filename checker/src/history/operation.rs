//! An operation: an invocation and its completion.

use std::{fmt, sync::Arc};

use super::event::{EventKind, Level, Refusal, Version};
use crate::{
    error::{Invalid, Problem},
    value::Value,
};

/// Position in the order of events, counted from 0.
pub type Position = u32;

/// Completion of an operation that stays open permanently.
pub(crate) const NEVER: Position = Position::MAX;

/// A key, as its index in the history.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct KeyId(pub(crate) u32);

/// An interned value of a register: equal values of one key have equal ids.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct ValueId(pub(crate) u32);

impl ValueId {
    /// The value before the first write. Usually that is no value, which a delete writes, too.
    pub(crate) const INITIAL: Self = Self(0);
}

/// What an operation is to a register.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Access {
    /// A read.
    Read,
    /// A write of a value.
    Write,
    /// A write of no value.
    Delete,
    /// A compare-and-set that has not failed, as a write.
    Cas,
    /// A successful compare-and-set, as a read of the value that it expected.
    Compare,
    /// A failed compare-and-set. It is neither a write nor a read of a known value.
    FailedCas,
    /// A list of the keys with a prefix, and their values.
    Scan,
    /// No operation of a register.
    Other,
}

impl Access {
    /// The access of the operation with this name.
    pub(crate) fn of(f: &str) -> Self {
        match f {
            "read" | "get" | "final-read" => Self::Read,
            "write" | "put" => Self::Write,
            "delete" => Self::Delete,
            "cas" => Self::Cas,
            "scan" => Self::Scan,
            _ => Self::Other,
        }
    }
}

/// The client that an operation belongs to. All output names it as `Display` does.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum Session {
    Named(u64),
    /// A process without a session; it is a session of its own.
    Process(u64),
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(session) => write!(f, "client {session}"),
            Self::Process(process) => write!(f, "process {process}"),
        }
    }
}

/// When and where an event was recorded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mark {
    /// Position in the global order that the history shares with the node events.
    pub index: Option<u64>,
    /// In nanoseconds; 0 if it is unknown.
    pub time: u64,
    /// Line in the file, counted from 1.
    pub line: u32,
    /// Position among the events of the history.
    pub position: Position,
}

/// The optional fields of an operation, which `Event` describes. Most histories have none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    pub(crate) session: Option<u64>,
    pub(crate) slot: Option<u32>,
    pub(crate) shard: Option<u32>,
    pub(crate) node: Option<u64>,
    pub(crate) level: Option<Level>,
    pub(crate) version: Option<Version>,
    pub(crate) version_shard: Option<u32>,
    /// The token of the invocation.
    pub(crate) token: Option<Version>,
    pub(crate) reply_token: Option<Version>,
    pub(crate) error: Option<String>,
    pub(crate) refusal: Option<Refusal>,
    pub(crate) is_final: bool,
}

/// An operation: an invocation and its completion.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Its place among the invocations in the order of their lines.
    pub(crate) number: u32,
    pub(crate) process: u64,
    pub(crate) f: Arc<str>,
    pub(crate) key: KeyId,
    pub(crate) input: Value,
    /// Value of the completion, whatever the outcome.
    pub(crate) output: Value,
    /// `Ok`, `Fail`, or `Info`, which is also the outcome without a completion.
    pub(crate) outcome: EventKind,
    /// Position of the invocation.
    pub(crate) invoked: Position,
    /// Position of the `ok` or `fail`; [`NEVER`] if there is none.
    pub(crate) completed: Position,
    pub(crate) invocation: Mark,
    pub(crate) completion: Option<Mark>,
    pub(crate) details: Option<Box<Details>>,
    pub(crate) access: Access,
    /// Of a register: the written value, or the result of an `ok` read.
    pub(crate) value: ValueId,
    /// Of a compare-and-set: the value that it expects.
    pub(crate) expected: ValueId,
}

impl Operation {
    /// The process that invoked the operation: Jepsen's logical client.
    pub fn process(&self) -> u64 {
        self.process
    }

    /// Name of the operation, such as `read`.
    pub fn f(&self) -> &str {
        &self.f
    }

    /// What the operation is to a register.
    pub fn access(&self) -> Access {
        self.access
    }

    /// When the operation was invoked.
    pub fn invocation(&self) -> Mark {
        self.invocation
    }

    /// When the completion was recorded, if there is one.
    pub fn completion(&self) -> Option<Mark> {
        self.completion
    }

    /// Name of the client in messages: its session, or else its process.
    pub fn client(&self) -> String {
        self.session().to_string()
    }

    /// The value of the invocation, without the key.
    pub fn input(&self) -> &Value {
        &self.input
    }

    /// The result, without the key; `None` unless the operation is `ok`.
    pub fn output(&self) -> Option<&Value> {
        self.is_ok().then_some(&self.output)
    }

    /// The outcome: `Ok`, `Fail` or `Info`. An operation without a completion is `Info`.
    pub fn outcome(&self) -> EventKind {
        self.outcome
    }

    /// Whether the operation was acknowledged.
    pub fn is_ok(&self) -> bool {
        self.outcome == EventKind::Ok
    }

    /// Whether the operation definitely did not take effect.
    pub fn is_failed(&self) -> bool {
        self.outcome == EventKind::Fail
    }

    /// Whether the operation changes a register: a write, a delete, or a compare-and-set.
    pub fn is_write(&self) -> bool {
        matches!(self.access, Access::Write | Access::Delete | Access::Cas)
    }

    /// Whether the operation is one of the reads that run after all faults have healed.
    pub fn is_final(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_final)
            || matches!(self.f(), "final-read" | "final-poll")
    }

    /// What the node found, if it refused the operation for that reason.
    pub fn refusal(&self) -> Option<Refusal> {
        self.details.as_ref()?.refusal.filter(|_| self.is_failed())
    }

    /// Whether this operation completed, as `ok` or `fail`, before `other` was invoked.
    pub fn precedes(&self, other: &Self) -> bool {
        self.completed < other.invoked
    }

    /// Creates the error for an operation that a check does not support. `expected` lists the
    /// supported ones.
    pub fn unknown_function(&self, expected: &str) -> Invalid {
        invalid(self.invocation, "f", &Value::String(self.f.clone()), expected)
    }

    /// Creates the error for an invalid argument. `expected` describes a valid one.
    pub fn invalid_input(&self, expected: &str) -> Invalid {
        invalid(self.invocation, "value", &self.input, expected)
    }

    /// Creates the error for an invalid result. `expected` describes a valid one.
    pub fn invalid_output(&self, expected: &str) -> Invalid {
        invalid(self.completion.unwrap_or(self.invocation), "value", &self.output, expected)
    }

    /// The result of a read of a set. Null is the empty set.
    pub(crate) fn elements(&self) -> Result<&[Value], Invalid> {
        match &self.output {
            Value::Null => Ok(&[]),
            output => output.as_list().ok_or_else(|| self.invalid_output("a list of elements")),
        }
    }

    pub(crate) fn session(&self) -> Session {
        let named = self.details.as_ref().and_then(|details| details.session);
        named.map_or(Session::Process(self.process), Session::Named)
    }

    pub(crate) fn slot(&self) -> Option<u32> {
        self.details.as_ref()?.slot
    }

    /// The node that replied, or else the one that the client was attached to.
    pub fn node(&self) -> Option<u64> {
        self.details.as_ref()?.node
    }

    /// The shard that replied.
    pub(crate) fn shard(&self) -> Option<u32> {
        self.details.as_ref()?.shard
    }

    pub(crate) fn level(&self) -> Option<Level> {
        self.details.as_ref()?.level
    }

    /// Version of the entry that wrote the returned value, or that this write became.
    pub(crate) fn version(&self) -> Option<Version> {
        self.details.as_ref()?.version
    }

    /// The shard whose log has that version.
    pub(crate) fn version_shard(&self) -> Option<u32> {
        self.details.as_ref()?.version_shard.or(self.shard())
    }

    /// Whether the invocation carried a session token.
    pub(crate) fn has_token(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.token.is_some())
    }

    /// Whether the completion has a token. A failed compare-and-set has then found another value.
    pub(crate) fn has_observed(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.reply_token.is_some())
    }

    /// Whether it is an `ok` read of a level that is to be linearizable.
    pub(crate) fn is_strong_read(&self) -> bool {
        let is_strong = matches!(self.level(), None | Some(Level::Lease | Level::Quorum));
        !self.is_write() && self.is_ok() && is_strong
    }

    /// The value that it wrote to a register, or found there.
    pub(crate) fn register_value(&self) -> &Value {
        match (self.access, self.input.as_pair()) {
            (Access::Write, _) => &self.input,
            (Access::Read, _) if self.is_ok() => &self.output,
            (Access::Compare, Some((from, _))) => from,
            (Access::Cas | Access::FailedCas, Some((_, to))) => to,
            _ => &Value::Null,
        }
    }

    /// The written or returned value of a register, as text for messages.
    pub(crate) fn value_text(&self) -> String {
        match self.register_value() {
            Value::Null => "no value".to_owned(),
            value => value.brief(),
        }
    }

    /// What leaves a key with that value, without an article: "write of 1", or "delete".
    pub(crate) fn source_text(&self) -> String {
        match self.register_value() {
            Value::Null if self.access == Access::Delete || !self.is_write() => "delete".to_owned(),
            value => format!("write of {}", value.brief()),
        }
    }
}

/// Sorts operations by their invocations. Like the other sorts here, it is stable. The checks share
/// them, because the compiler generates a whole sort for each closure.
pub(crate) fn sort_by_invocation(operations: &mut [&Operation]) {
    operations.sort_by_key(|operation| operation.invoked);
}

/// Sorts operations by their completions. Open ones come last.
pub(crate) fn sort_by_completion(operations: &mut [&Operation]) {
    operations.sort_by_key(|operation| operation.completed);
}

/// Sorts the operations on one register by value, and then by invocation.
pub(crate) fn sort_by_value(operations: &mut [&Operation]) {
    operations.sort_by_key(|operation| (operation.value, operation.invoked));
}

/// Creates the error for a field of an event. `expected` describes a valid value.
pub(crate) fn invalid(at: Mark, field: &'static str, found: &Value, expected: &str) -> Invalid {
    let problem = Problem::Expected { field, found: found.brief(), expected: expected.to_owned() };
    Invalid { line: at.line as usize, problem: problem.to_string() }
}
