//! A history: the events of concurrent clients, paired into operations, as in Jepsen.
//!
//! Events are in real-time order: `a < b` (a precedes b) means that a completed before b was
//! invoked. A process has at most one operation in flight. After an `info`, that operation stays
//! open forever, so the process is never reused; the client continues as a new process in the same
//! session.

mod assumptions;
mod builder;
mod event;
mod keys;
mod labels;
mod maelstrom;
mod operation;
mod order;
mod reading;
mod recorder;
mod registers;
mod sharing;

use std::sync::Arc;

use self::keys::Independent;
pub(crate) use self::{
    assumptions::{Assumed, Leniency},
    builder::{Builder, ClientEvent, KeyTable, Name},
    labels::Label,
    operation::{
        Details, KeyId, NEVER, Session, ValueId, invalid, sort_by_completion, sort_by_invocation,
        sort_by_value,
    },
    order::Timing,
};
pub use self::{
    event::{Event, EventKind, KEY_DOES_NOT_EXIST, Level, PRECONDITION_FAILED, Refusal, Version},
    operation::{Access, Mark, Operation, Position},
    reading::{FailedCas, Keys, NilRead, Order, Reading, UnknownFields},
    recorder::{Call, Recorder},
};
use crate::{
    error::{Error, Invalid},
    map::{Map, Set},
    text::{key_name, shortened},
    value::Value,
};

/// Maximum number of characters of a key in a message.
const KEY_MAX: usize = 120;

/// The error of an `info` operation whose client a fault has killed.
pub const CLIENT_KILLED: &str = "the client was killed";

/// An event of Jepsen's nemesis.
#[derive(Clone, Debug)]
pub struct Nemesis {
    /// Name of the action.
    pub f: String,
    /// Its argument or result.
    pub value: Value,
    /// When it was recorded.
    pub mark: Mark,
}

/// A complete history, ready to be checked.
///
/// [`History::read`] reads one from a file, and a [`Recorder`] records one.
#[derive(Clone, Debug)]
pub struct History {
    operations: Vec<Operation>,
    /// The operations on each key, as indexes.
    by_key: Vec<Vec<u32>>,
    /// The keys, by their ids.
    keys: Arc<[Key]>,
    /// `keys` is `None` only if the history is ambiguous; it is then not split.
    reading: Reading,
    assumed: Assumed,
    pub(crate) source: Arc<Source>,
}

/// A key of a history.
#[derive(Debug)]
struct Key {
    value: Value,
    /// Its name in messages.
    name: String,
}

/// What is known of a history besides its operations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    /// Name of the file in errors.
    pub(crate) file: String,
    /// Name of the file's format; `None` if the history is not from a file.
    pub(crate) format: Option<&'static str>,
    pub(crate) nemesis: Vec<Nemesis>,
    /// The names of the operations, in the order of their first use.
    pub(crate) functions: Set<Arc<str>>,
    /// The optional fields that had a wrong type and so were ignored, each with its first case.
    pub(crate) ignored: Map<&'static str, Invalid>,
    /// The unknown fields that may tell objects apart.
    pub(crate) labels: Vec<Label>,
    /// Whether the events are in the order of their times, and not of their lines.
    pub(crate) is_sorted: bool,
    /// Whether the final operations are marked in Jepsen's way, and so not by the test bed.
    pub(crate) has_jepsen_finals: bool,
    /// The last line, if nothing shows that it is complete.
    pub(crate) unterminated: Option<usize>,
    /// Whether every event has the global index that node events share.
    pub(crate) is_indexed: bool,
    /// Whether the operations have invocations, which show their order in real time.
    pub(crate) has_invocations: bool,
    /// Time of the last event, in nanoseconds.
    pub(crate) end: u64,
}

impl History {
    /// Pairs events, given in real-time order, into a history.
    ///
    /// # Errors
    /// If an event contradicts an earlier one. The error names the event, counted from 1, as the
    /// line.
    pub fn from_events(events: &[Event]) -> Result<Self, Error> {
        let file = "history".to_owned();
        let mut builder = Builder::default();
        for (line, event) in (1..).zip(events) {
            let key = event.key.as_deref().map_or_else(Name::default, |key| Name::Text(key.into()));
            builder
                .push(ClientEvent::new(event, &key, line))
                .map_err(|problem| Error::in_line(&file, line as usize, &problem))?;
        }

        let reading = Reading { keys: Some(Keys::None), ..Reading::default() };
        let mut history = Self::new(builder, Source { file, ..Source::default() }, reading);
        history.index();
        Ok(history)
    }

    /// Completes a history from a file. After an error, its keys may not all be split.
    pub(crate) fn build(
        builder: Builder,
        source: Source,
        reading: Reading,
        assumed: Assumed,
        timing: Option<&Timing>,
    ) -> (Self, Option<Invalid>) {
        let mut history = Self { assumed, ..Self::new(builder, source, reading) };

        let ordered = history.order(timing);
        if ordered == Ok(true) {
            let source = Arc::make_mut(&mut history.source);
            source.is_sorted = true;
            source.nemesis.sort_by_key(|nemesis| nemesis.mark.time);
        }

        // The field `key` takes precedence over keys in the values.
        let has_keys = history.keys.iter().any(|key| !key.value.is_null());
        let independent = match history.reading.keys {
            Some(Keys::Independent) if !has_keys => Independent::Yes,
            None if !has_keys => keys::detect(&history.operations),
            _ => Independent::No,
        };

        let error = match independent {
            Independent::Yes => history.split_keys().err(),
            Independent::No => {
                history.reading.keys = Some(Keys::None);
                history.missing_key()
            }
            // The analysis checks both readings; see `alternative`.
            Independent::Ambiguous => None,
        };

        history.index();
        (history, ordered.err().or(error))
    }

    fn new(builder: Builder, source: Source, reading: Reading) -> Self {
        let source = Source {
            nemesis: builder.nemesis,
            functions: builder.functions,
            is_indexed: !builder.is_unindexed,
            has_invocations: builder.uninvoked.is_none(),
            end: builder.last_time,
            ..source
        };

        let keys = names(builder.keys);
        Self {
            operations: builder.operations,
            by_key: Vec::new(),
            keys,
            reading,
            assumed: Assumed::default(),
            source: source.into(),
        }
    }

    /// Moves the keys out of the values.
    fn split_keys(&mut self) -> Result<(), Invalid> {
        self.reading.keys = Some(Keys::Independent);
        match keys::split(&mut self.operations) {
            Ok(table) => {
                self.keys = names(table);
                Ok(())
            }
            Err(invalid) => {
                // The history keeps its old table, which lacks the ids that were assigned so far.
                for operation in &mut self.operations {
                    operation.key = KeyId(0);
                }
                Err(invalid)
            }
        }
    }

    /// The first operation without a key, if others have one.
    fn missing_key(&self) -> Option<Invalid> {
        let no_key = KeyId(self.keys.iter().position(|key| key.value.is_null())? as u32);
        let with = self.operations.iter().find(|operation| operation.key != no_key)?;
        let without = self.operations.iter().find(|operation| operation.key == no_key)?;

        let expected =
            format!("a key, since the operation on line {} has one", with.invocation.line);
        Some(invalid(without.invocation, "key", &Value::Null, &expected))
    }

    /// Groups the operations by key, and numbers their values.
    fn index(&mut self) {
        self.by_key = by_key(&self.operations, self.keys.len());
        self.intern_values();
    }

    /// A history with the same keys and source, but other operations. Their values keep their ids.
    pub(crate) fn with_operations(&self, operations: Vec<Operation>) -> Self {
        Self {
            by_key: by_key(&operations, self.keys.len()),
            operations,
            keys: self.keys.clone(),
            reading: self.reading.clone(),
            assumed: self.assumed,
            source: self.source.clone(),
        }
    }

    pub(crate) fn with_failed_cas(mut self, meaning: FailedCas) -> Self {
        self.reading.failed_cas = Some(meaning);
        self
    }

    /// The history with independent keys, if its values may be `[key, value]` and were not split.
    pub(crate) fn alternative(&self) -> Option<Self> {
        if self.reading.keys.is_some() {
            return None;
        }

        let mut history = self.clone();
        history.split_keys().ok()?;
        history.index();
        Some(history)
    }

    /// The operations, in the order of their invocations.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The key of an operation; null if the history is about one object.
    pub fn key(&self, operation: &Operation) -> &Value {
        &self.keys[operation.key.0 as usize].value
    }

    /// Name of the history's file, as errors show it.
    pub fn file(&self) -> &str {
        &self.source.file
    }

    /// The events of Jepsen's nemesis.
    pub fn nemesis(&self) -> &[Nemesis] {
        &self.source.nemesis
    }

    /// Whether every event has the global index that node events share.
    pub fn is_indexed(&self) -> bool {
        self.source.is_indexed
    }

    /// Whether the times of the events agree with their order.
    pub fn has_ordered_times(&self) -> bool {
        self.disorder().reversal.is_none()
    }

    /// Name of the format of the history's file.
    pub fn format(&self) -> Option<&'static str> {
        self.source.format
    }

    /// Meaning of a read of nil in this history.
    pub fn nil_read(&self) -> NilRead {
        self.reading.nil_read.unwrap_or(NilRead::Absent)
    }

    /// Meaning of a failed compare-and-set in this history.
    pub fn failed_cas(&self) -> FailedCas {
        self.reading.failed_cas.unwrap_or(FailedCas::DidNotHappen)
    }

    pub(crate) fn reading(&self) -> &Reading {
        &self.reading
    }

    /// Whether any operation has this name.
    pub fn has(&self, f: &str) -> bool {
        self.source.functions.contains(f)
    }

    /// Whether the history marks any read as final.
    pub fn has_final_reads(&self) -> bool {
        self.operations.iter().rev().any(Operation::is_final)
    }

    /// Whether any operation has the field `final`. A history that only has the function
    /// `final-read`, or Jepsen's `:final?`, may have read a sample of its data.
    pub(crate) fn has_final_field(&self) -> bool {
        if self.source.has_jepsen_finals {
            return false;
        }

        self.operations
            .iter()
            .rev()
            .filter_map(|operation| operation.details.as_ref())
            .any(|details| details.is_final)
    }

    /// Reason why no check can show anything, if no operation ended as `ok` or `fail`.
    pub(crate) fn emptiness(&self) -> Option<&'static str> {
        if self.operations.is_empty() {
            return Some("the history has no operations");
        }

        let is_open = |operation: &Operation| operation.completed == NEVER;
        self.operations.iter().all(is_open).then_some("no operation has completed")
    }

    /// The operations on one key, in the order of their invocations.
    pub(crate) fn on_key(&self, key: KeyId) -> impl DoubleEndedIterator<Item = &Operation> + Clone {
        self.by_key[key.0 as usize].iter().map(|&index| &self.operations[index as usize])
    }

    /// Every key.
    pub(crate) fn key_ids(&self) -> impl Iterator<Item = KeyId> + use<> {
        (0..self.keys.len() as u32).map(KeyId)
    }

    /// Whether a key is this string.
    pub(crate) fn is_key(&self, key: KeyId, text: &str) -> bool {
        self.keys[key.0 as usize].value.as_str() == Some(text)
    }

    /// Name of a key for messages: "key 1".
    pub(crate) fn key_name(&self, key: KeyId) -> &str {
        &self.keys[key.0 as usize].name
    }

    /// " on KEY" for messages; empty if the history has no keys.
    pub(crate) fn on(&self, key: KeyId) -> String {
        let Key { value, name } = &self.keys[key.0 as usize];
        if value.is_null() { String::new() } else { format!(" on {name}") }
    }

    /// The operation that was invoked at a position, and its index in [`Self::operations`].
    pub fn invoked_at(&self, position: Position) -> Option<(usize, &Operation)> {
        let index =
            self.operations.binary_search_by_key(&position, |operation| operation.invoked).ok()?;
        Some((index, &self.operations[index]))
    }

    /// The invocation of an operation, and its completion if there is one.
    pub fn events(&self, operation: &Operation) -> (Event, Option<Event>) {
        let details = operation.details.as_deref().cloned().unwrap_or_default();
        let key = self.key(operation);

        // The shard and the node are those that replied, so they go with the completion, if any.
        let is_alone = operation.completion.is_none();
        let invocation = Event {
            index: operation.invocation.index,
            process: operation.process,
            session: details.session,
            kind: EventKind::Invoke,
            f: operation.f.clone(),
            key: (!key.is_null()).then(|| key.name()),
            value: operation.input.clone(),
            time: operation.invocation.time,
            slot: details.slot,
            shard: details.shard.filter(|_| is_alone),
            node: details.node.filter(|_| is_alone),
            level: details.level,
            version: None,
            version_shard: None,
            token: details.token,
            error: None,
            refusal: None,
            is_final: details.is_final,
        };

        let completion = operation.completion.map(|mark| Event {
            index: mark.index,
            kind: operation.outcome,
            value: operation.output.clone(),
            time: mark.time,
            slot: None,
            shard: details.shard,
            node: details.node,
            version: details.version,
            version_shard: details.version_shard,
            token: details.reply_token,
            error: details.error,
            refusal: details.refusal,
            ..invocation.clone()
        });
        (invocation, completion)
    }
}

/// Gives each key its name for messages.
fn names(table: KeyTable) -> Arc<[Key]> {
    let name = |key: &Value| match key {
        Value::Null => "the register".to_owned(),
        _ => key_name(&shortened(&key.name(), KEY_MAX)),
    };
    table.keys.into_iter().map(|value| Key { name: name(&value), value }).collect()
}

/// The indexes of the operations on each key.
fn by_key(operations: &[Operation], keys: usize) -> Vec<Vec<u32>> {
    let mut by_key = vec![Vec::new(); keys];
    for (index, operation) in operations.iter().enumerate() {
        by_key[operation.key.0 as usize].push(index as u32);
    }
    by_key
}
