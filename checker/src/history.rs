//! A history: the events of many clients, paired into operations, with keys and values interned.
//!
//! The order of the lines is real time: `a < b`, a precedes b, means that the line of a's
//! completion comes before the line of b's invocation. A process has at most one open operation. A
//! process that ended in `info` never returns, since its operation stays open permanently; the
//! client continues as a new process in the same session.

mod builder;
mod event;
pub(crate) mod parse;

use std::fmt;

use serde_json::Value;

pub use self::event::{Event, EventKind, Function, Level, Version};
use crate::error::Error;

/// Position in the order of lines, counted from 0.
pub(crate) type Position = u32;

/// Completion of an operation that stays open permanently.
pub(crate) const NEVER: Position = Position::MAX;

/// A key, as the index of its name in the history.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct KeyId(pub(crate) u32);

/// An interned value: equal values have equal ids.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct ValueId(pub(crate) u32);

impl ValueId {
    /// No value: the result of reading a missing key, and the state that a delete writes.
    pub(crate) const ABSENT: Self = Self(0);
}

/// The client that an operation belongs to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Session {
    Named(u64),
    /// A process without a session; it is a session of its own.
    Process(u64),
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(session) => write!(f, "session {session}"),
            Self::Process(process) => write!(f, "process {process}"),
        }
    }
}

/// An operation: an invocation and its completion.
#[derive(Clone, Debug)]
pub struct Operation {
    pub(crate) session: Session,
    pub(crate) function: Function,
    pub(crate) key: KeyId,
    /// The written value ([`ValueId::ABSENT`] for a delete), or the result of an `ok` read.
    pub(crate) value: ValueId,
    pub(crate) invoked: Position,
    /// Position of the `ok` or `fail`; [`NEVER`] if there is none.
    pub(crate) completed: Position,
    /// `Ok`, `Fail`, or `Info`, which is also the outcome without a completion.
    pub(crate) outcome: EventKind,
    /// The node that replied.
    pub(crate) node: Option<u64>,
    /// The shard that replied.
    pub(crate) shard: Option<u32>,
    pub(crate) level: Option<Level>,
    /// Version of the entry that wrote the returned value, or that this write became.
    pub(crate) version: Option<Version>,
    /// The shard whose log has that version.
    pub(crate) version_shard: Option<u32>,
    /// Whether the invocation carried a session token.
    pub(crate) token_sent: bool,
    /// Position of the completion, if there is one.
    completion: Option<Position>,
}

impl Operation {
    /// Whether it changes the key: a write or a delete.
    pub fn is_write(&self) -> bool {
        self.function != Function::Read
    }

    /// Whether it was acknowledged.
    pub fn is_ok(&self) -> bool {
        self.outcome == EventKind::Ok
    }

    /// `self < other`: this operation was completed before the other was invoked.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        self.completed < other.invoked
    }
}

/// A complete history, ready to be checked.
#[derive(Clone, Debug)]
pub struct History {
    events: Vec<Event>,
    operations: Vec<Operation>,
    /// Names of the keys; `None` for the single register of a history without keys.
    keys: Vec<Option<String>>,
    by_key: Vec<Vec<u32>>,
    indexed: bool,
}

impl History {
    /// Pairs events, given in real-time order, into a history. Errors name the event, counted from
    /// 1, as the line.
    pub fn from_events(events: Vec<Event>) -> Result<Self, Error> {
        Self::build("history", (1..).zip(events))
    }

    /// All events, in their order.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// The operations, in the order of their invocations.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The same history in which some operations show nothing: writes among them are indeterminate,
    /// and reads have failed.
    pub(crate) fn without_outcomes(&self, is_chosen: impl Fn(&Operation) -> bool) -> Self {
        let mut history = self.clone();
        for operation in history.operations.iter_mut().filter(|operation| is_chosen(operation)) {
            (operation.version, operation.version_shard) = (None, None);
            if operation.is_write() {
                (operation.outcome, operation.completed) = (EventKind::Info, NEVER);
            } else if operation.is_ok() {
                (operation.outcome, operation.value) = (EventKind::Fail, ValueId::ABSENT);
            }
        }
        history
    }

    /// The `ok` writes and deletes.
    pub(crate) fn acknowledged_writes(&self) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(|operation| operation.is_write() && operation.is_ok())
    }

    /// Time of the last event, in nanoseconds.
    pub(crate) fn end(&self) -> u64 {
        self.events.last().map_or(0, |event| event.time)
    }

    /// The operations on one key, in the order of their invocations.
    pub(crate) fn on_key(&self, key: KeyId) -> impl DoubleEndedIterator<Item = &Operation> + Clone {
        self.by_key[key.0 as usize].iter().map(|&index| &self.operations[index as usize])
    }

    /// Every key.
    pub(crate) fn key_ids(&self) -> impl Iterator<Item = KeyId> + use<> {
        (0..self.keys.len() as u32).map(KeyId)
    }

    /// The key with this name; `None` is the single register.
    pub(crate) fn key_id(&self, name: Option<&str>) -> Option<KeyId> {
        let place = self.keys.iter().position(|key| key.as_deref() == name)?;
        Some(KeyId(place as u32))
    }

    /// Name of a key for messages.
    pub(crate) fn key_name(&self, key: KeyId) -> &str {
        self.keys[key.0 as usize].as_deref().unwrap_or("the register")
    }

    /// Whether every event has the global index that node events share.
    pub(crate) fn is_indexed(&self) -> bool {
        self.indexed
    }

    /// The event that began an operation.
    pub(crate) fn invocation(&self, operation: &Operation) -> &Event {
        &self.events[operation.invoked as usize]
    }

    /// The event that ended an operation, if there is one.
    pub(crate) fn completion(&self, operation: &Operation) -> Option<&Event> {
        Some(&self.events[operation.completion? as usize])
    }

    /// The written or returned value, as text for messages.
    pub(crate) fn value_text(&self, operation: &Operation) -> String {
        let invocation = self.invocation(operation);
        let event = match operation.function {
            Function::Delete => return "nothing (a delete)".to_owned(),
            Function::Write => invocation,
            Function::Read => self.completion(operation).unwrap_or(invocation),
        };
        match &event.value {
            Value::Null => "nothing".to_owned(),
            value => value.to_string(),
        }
    }

    /// The key and its value, as text for messages.
    pub(crate) fn text(&self, operation: &Operation) -> String {
        let value = self.value_text(operation);
        format!("{} = {value}", self.key_name(operation.key))
    }
}
