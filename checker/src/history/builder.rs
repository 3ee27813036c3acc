//! Pairs events into operations, one by one, each checked against what came before.

use std::{borrow::Cow, sync::Arc};

use super::{
    Access, Details, Event, EventKind, KeyId, Mark, NEVER, Nemesis, Operation, Position, Refusal,
    ValueId,
    sharing::{self, Sharing},
};
use crate::{
    error::Problem,
    map::{Map, Set},
    value::Value,
};

/// A field that is a short string as a rule, and then needs no allocation.
#[derive(Clone, Debug)]
pub(crate) enum Name<'a> {
    Text(Cow<'a, str>),
    Other(Value),
}

impl Default for Name<'_> {
    fn default() -> Self {
        Self::Other(Value::Null)
    }
}

impl Name<'_> {
    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Other(value) => value.as_str(),
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Other(Value::Null))
    }

    pub(crate) fn to_value(&self) -> Value {
        match self {
            Self::Text(text) => Value::from(&**text),
            Self::Other(value) => value.clone(),
        }
    }
}

/// The keys of a history, in the order of their first use. Null is the key of operations without
/// one.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTable {
    pub(super) keys: Set<Value>,
    /// Finds a key that is text without allocating a [`Value`] for it.
    by_text: Map<Box<str>, KeyId>,
}

impl KeyTable {
    /// The id of a key, which is added if it is new.
    pub(super) fn id(&mut self, key: &Name<'_>) -> KeyId {
        let mut intern = || KeyId(self.keys.insert_full(key.to_value()).0 as u32);
        let Name::Text(text) = key else { return intern() };

        match self.by_text.get(&**text) {
            Some(id) => *id,
            None => *self.by_text.entry((**text).into()).or_insert(intern()),
        }
    }
}

/// An event of a client whose fields have the right types.
pub(crate) struct ClientEvent<'a> {
    pub(crate) process: u64,
    pub(crate) kind: EventKind,
    pub(crate) f: &'a str,
    pub(crate) key: &'a Name<'a>,
    pub(crate) value: Value,
    pub(crate) mark: Mark,
    pub(crate) details: Option<Box<Details>>,
}

impl<'a> ClientEvent<'a> {
    pub(super) fn new(event: &'a Event, key: &'a Name<'a>, line: u32) -> Self {
        let details = Details {
            session: event.session,
            slot: event.slot,
            shard: event.shard,
            node: event.node,
            level: event.level,
            version: event.version,
            version_shard: event.version_shard,
            token: event.token,
            reply_token: None,
            error: event.error.clone(),
            refusal: event.refusal,
            is_final: event.is_final,
        };
        Self {
            process: event.process,
            kind: event.kind,
            f: &event.f,
            key,
            value: event.value.clone(),
            mark: Mark { index: event.index, time: event.time, line, position: 0 },
            details: Some(Box::new(details)),
        }
    }
}

/// What a process is doing, which decides what its next event may be.
#[derive(Clone, Copy, Debug)]
enum ProcessState {
    /// It may invoke an operation.
    Idle,
    /// It has an operation in flight.
    Open { operation: usize },
    /// Its operation ended in `info` on this line, so it may have no more events.
    Retired { line: usize },
}

/// A transaction without an invocation.
#[derive(Clone, Copy)]
pub(super) struct OrphanCompletion {
    line: usize,
    process: u64,
}

/// Builds a history event by event, and checks each against the earlier ones.
#[derive(Default)]
pub(crate) struct Builder {
    pub(super) operations: Vec<Operation>,
    pub(super) nemesis: Vec<Nemesis>,
    pub(super) keys: KeyTable,
    /// Whether any event of a client lacks the field `index`.
    pub(super) is_unindexed: bool,
    /// The first transaction of a history that has completions only.
    pub(super) uninvoked: Option<OrphanCompletion>,
    /// The latest time of an event of a client, in nanoseconds.
    pub(super) last_time: u64,
    pub(super) functions: Set<Arc<str>>,
    processes: Map<u64, ProcessState>,
    sharing: Sharing,
    index_max: Option<u64>,
    /// Number of events so far.
    events: Position,
}

impl Builder {
    /// The position that the next event gets.
    pub(crate) fn next_position(&self) -> Position {
        self.events
    }

    /// The number that the next operation gets.
    pub(crate) fn next_number(&self) -> usize {
        self.operations.len()
    }

    /// Replaces the time of each event.
    pub(crate) fn retime(&mut self, time_of: impl Fn(Mark) -> u64) {
        for nemesis in &mut self.nemesis {
            nemesis.mark.time = time_of(nemesis.mark);
        }
        for Operation { invocation, completion, .. } in &mut self.operations {
            for mark in [invocation].into_iter().chain(completion) {
                mark.time = time_of(*mark);
                self.last_time = self.last_time.max(mark.time);
            }
        }
    }

    pub(crate) fn push_nemesis(&mut self, mut nemesis: Nemesis) {
        nemesis.mark.position = self.events;
        self.events += 1;
        self.nemesis.push(nemesis);
    }

    /// Adds an event. One that is refused leaves the builder as it was.
    pub(crate) fn push(&mut self, mut event: ClientEvent<'_>) -> Result<(), Problem> {
        event.mark.position = self.events;
        let ClientEvent { process, mark, .. } = event;
        if let (Some(index), Some(previous)) = (mark.index, self.index_max)
            && index <= previous
        {
            return Err(Problem::IndexNotIncreasing { index, previous });
        }

        // The index of the entry saves a second look-up at the end.
        let entry = self.processes.entry(process);
        let place = entry.index();
        let state = *entry.or_insert(ProcessState::Idle);

        let next = match (event.kind, state) {
            (EventKind::Invoke, ProcessState::Idle) => {
                if let Some(OrphanCompletion { line: since, process }) = self.uninvoked {
                    return Err(Problem::Uninvoked { process, since });
                }
                ProcessState::Open { operation: self.invoke(event) }
            }
            (EventKind::Invoke, ProcessState::Open { operation }) => {
                let since = self.operations[operation].invocation.line as usize;
                return Err(Problem::StillOpen { process, since });
            }
            (EventKind::Invoke, ProcessState::Retired { line: since }) => {
                return Err(Problem::Reused { process, since });
            }
            (kind, ProcessState::Open { operation }) => {
                self.complete(operation, event)?;
                match kind {
                    EventKind::Info => ProcessState::Retired { line: mark.line as usize },
                    _ => ProcessState::Idle,
                }
            }
            // Elle accepts transactions without invocations.
            _ if event.f == "txn" && (self.uninvoked.is_some() || self.operations.is_empty()) => {
                self.uninvoked
                    .get_or_insert(OrphanCompletion { line: mark.line as usize, process });
                let value = event.value.clone();
                let operation = self.invoke(ClientEvent { value, details: None, ..event });
                self.complete(operation, event)?;
                ProcessState::Idle
            }
            _ => return Err(Problem::MissingInvoke { process }),
        };

        self.processes[place] = next;
        self.index_max = mark.index.or(self.index_max);
        self.is_unindexed |= mark.index.is_none();
        self.last_time = self.last_time.max(mark.time);
        self.events += 1;
        Ok(())
    }

    /// Adds an operation that is open until it is completed, and returns its index.
    fn invoke(&mut self, mut event: ClientEvent<'_>) -> usize {
        if self.operations.len().is_multiple_of(sharing::BATCH)
            && let Some(batch) = self.operations.rchunks_mut(sharing::BATCH).next()
        {
            self.sharing.end_batch(batch);
        }
        self.sharing.share_input(&mut event.value);

        let f = self.functions.get(event.f).cloned().unwrap_or_else(|| {
            let f: Arc<str> = event.f.into();
            self.functions.insert(f.clone());
            f
        });

        // Only a completion can have these fields.
        let mut details = event.details;
        if let Some(details) = &mut details {
            details.version = None;
            details.version_shard = None;
            details.error = None;
            details.refusal = None;
        }

        self.operations.push(Operation {
            number: self.operations.len() as u32,
            process: event.process,
            f,
            key: self.keys.id(event.key),
            input: event.value,
            output: Value::Null,
            outcome: EventKind::Info,
            invoked: event.mark.position,
            completed: NEVER,
            invocation: event.mark,
            completion: None,
            details,
            access: Access::of(event.f),
            value: ValueId::INITIAL,
            expected: ValueId::INITIAL,
        });
        self.operations.len() - 1
    }

    /// Completes the operation with this index, if the event agrees with its invocation.
    fn complete(&mut self, operation: usize, event: ClientEvent<'_>) -> Result<(), Problem> {
        let operation = &mut self.operations[operation];
        let process = event.process;
        let since = operation.invocation.line as usize;
        let mismatch = |field| Err(Problem::Mismatch { process, field, since });

        if event.f != &*operation.f {
            return mismatch("f");
        }
        let is_same_key = match (event.key, &self.keys.keys[operation.key.0 as usize]) {
            (Name::Text(here), there) => Some(&**here) == there.as_str(),
            // A completion need not repeat the key.
            (Name::Other(here), there) => here.is_null() || here == there,
        };
        if !is_same_key {
            return mismatch("key");
        }

        let invoked = operation.invocation.time;
        let completed = event.mark.time;
        if completed != 0 && completed < invoked {
            return Err(Problem::NegativeInterval { process, since });
        }

        if let Some(reply) = event.details {
            if reply.version.is_some_and(|version| version.offset == 0) {
                return Err(Problem::OffsetZero);
            }
            let known = operation.details.get_or_insert_default();
            if reply.session.zip(known.session).is_some_and(|(here, there)| here != there) {
                return mismatch("session");
            }
            **known = merged(known, *reply);
        }

        // After an `info` the operation may still take effect, so it stays open.
        if event.kind != EventKind::Info {
            operation.completed = event.mark.position;
        }
        operation.outcome = event.kind;
        operation.output = event.value;
        sharing::share_output(&mut operation.output, &operation.input);
        operation.completion = Some(event.mark);
        Ok(())
    }
}

/// The details of an operation. Those of its completion take precedence.
fn merged(invocation: &Details, reply: Details) -> Details {
    Details {
        session: reply.session.or(invocation.session),
        slot: reply.slot.or(invocation.slot),
        shard: reply.shard.or(invocation.shard),
        node: reply.node.or(invocation.node),
        level: reply.level.or(invocation.level),
        token: invocation.token,
        reply_token: reply.token,
        refusal: reply.refusal.or_else(|| Refusal::of_error(reply.error.as_ref()?)),
        is_final: reply.is_final || invocation.is_final,
        ..reply
    }
}
