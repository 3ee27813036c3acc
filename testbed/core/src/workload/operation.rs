//! An operation of a client: its invocation, its completion, and the client that performs it.

use async_trait::async_trait;
use checker::{EventKind, Level, Refusal, Value, Version};

use crate::name::Name;

/// The prefix that Maelstrom gives to the name of a final read.
const FINAL: &str = "final-";

/// Kind of an operation. The common ones are here. A workload defines its others in its own file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Function {
    name: Name,
    is_read: bool,
}

impl Function {
    /// Returns the value of the key, or all of the workload's one object.
    pub const READ: Self = Self::reading("read");
    /// Sets the value of the key.
    pub const WRITE: Self = Self::writing("write");
    /// Removes the key.
    pub const DELETE: Self = Self::writing("delete");
    /// Sets the value of the key if it has a given one.
    pub const CAS: Self = Self::writing("cas");
    /// Returns the keys that begin with a prefix, and their values.
    pub const SCAN: Self = Self::reading("scan");
    /// Adds an element to a set, or an amount to a counter.
    pub const ADD: Self = Self::writing("add");
    /// Runs a transaction.
    pub const TXN: Self = Self::writing("txn");
    /// Runs a command of the user.
    pub const RUN: Self = Self::writing("run");
    /// A final read of one of Maelstrom's workloads. Its request is `read`.
    pub const FINAL_READ: Self = Self::reading("final-read");

    /// A function that changes nothing.
    #[must_use]
    pub const fn reading(name: &str) -> Self {
        Self { name: Name::new(name), is_read: true }
    }

    /// A function that may change something.
    #[must_use]
    pub const fn writing(name: &str) -> Self {
        Self { name: Name::new(name), is_read: false }
    }

    /// Name in a history.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The `type` of its request.
    #[must_use]
    pub fn request_type(&self) -> &str {
        self.name.trim_prefix(FINAL)
    }

    /// Whether a name in a history is that of this function, or of its final read.
    pub(super) fn is_called(&self, name: &str) -> bool {
        name == self.name() || name.strip_prefix(FINAL) == Some(self.name())
    }

    /// Whether the operation changes nothing.
    #[must_use]
    pub fn is_read(self) -> bool {
        self.is_read
    }
}

/// Invocation of an operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Invocation {
    /// Function of the operation.
    pub function: Function,
    /// The key. A set and a transaction have none.
    pub key: Option<String>,
    /// The argument: a value, `[from, to]`, an element, or the steps of a transaction.
    pub value: Value,
    /// Consistency level of a read.
    pub level: Option<Level>,
    /// Version that a replica must have applied to answer a read.
    pub token: Option<Version>,
    /// Whether it is one of the reads that show what is left after healing.
    pub is_final: bool,
}

impl Invocation {
    /// An invocation without a level.
    pub fn new(function: Function, key: Option<&str>, value: impl Into<Value>) -> Self {
        Self {
            function,
            key: key.map(str::to_owned),
            value: value.into(),
            level: None,
            token: None,
            is_final: false,
        }
    }

    /// Whether the operation counts as a read. A transaction does if it begins with one.
    #[must_use]
    pub fn is_read(&self) -> bool {
        let first = || self.value.as_list()?.first()?.as_list()?.first()?.as_str();
        self.function.is_read() || (self.function == Function::TXN && first() == Some("r"))
    }
}

/// Completion of an operation. `checker/FORMAT.md` describes the optional fields.
#[derive(Clone, Debug, PartialEq)]
pub struct Completion {
    /// Outcome: `ok`, `fail` or `info`.
    pub kind: EventKind,
    /// Result of a read or a transaction.
    pub value: Value,
    /// Version of the entry that wrote the value.
    pub version: Option<Version>,
    /// Shard whose log has that version, if the key has moved since.
    pub version_shard: Option<u32>,
    /// Last version that the answering node had applied.
    pub token: Option<Version>,
    /// Shard that answered.
    pub shard: Option<u32>,
    /// Slot of the key.
    pub slot: Option<u32>,
    /// Node that answered.
    pub node: Option<u64>,
    /// Reason for `fail` or `info`.
    pub error: Option<String>,
    /// What a refused `cas` has found. The checks verify this claim.
    pub refusal: Option<Refusal>,
    /// Invariant of the client that the operation has broken. It continues a sentence that begins
    /// with the name of the client.
    pub violation: Option<String>,
}

impl Completion {
    /// Returns a completion that has only an outcome.
    #[must_use]
    pub fn of(kind: EventKind) -> Self {
        Self {
            kind,
            value: Value::Null,
            version: None,
            version_shard: None,
            token: None,
            shard: None,
            slot: None,
            node: None,
            error: None,
            refusal: None,
            violation: None,
        }
    }

    /// The operation took effect, with this result.
    pub fn ok(value: impl Into<Value>) -> Self {
        Self { value: value.into(), ..Self::of(EventKind::Ok) }
    }

    /// The operation did not happen, and never will.
    pub fn fail(why: impl ToString) -> Self {
        Self { error: Some(why.to_string()), ..Self::of(EventKind::Fail) }
    }

    /// A `cas` did not happen, because the key did not have the expected value.
    pub fn refused(refusal: Refusal, why: impl ToString) -> Self {
        Self { refusal: Some(refusal), ..Self::fail(why) }
    }

    /// The operation may have happened, or may still happen.
    pub fn info(why: impl ToString) -> Self {
        Self { error: Some(why.to_string()), ..Self::of(EventKind::Info) }
    }
}

/// Client of a session.
#[async_trait]
pub trait Client: Send {
    /// Does what must not count as the time of an operation, such as the start of a process. Called
    /// before each operation.
    async fn prepare(&mut self) {}

    /// Performs an operation. Returns at its completion, or soon after the workload's deadline.
    async fn invoke(&mut self, invocation: &Invocation) -> Completion;
}
