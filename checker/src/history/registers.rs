//! A history as reads and writes of registers: the input of the guarantees.
//!
//! A successful compare-and-set appears twice, with the same invocation and completion: as a read
//! of the value that it expected, and as a write. One with an unknown outcome is only a write, and
//! a failed one is neither.

use std::borrow::Cow;

use super::{Access, EventKind, History, KeyId, NEVER, NilRead, Operation, ValueId, Version};
use crate::{
    error::Invalid,
    map::{Map, Set},
    value::Value,
};

/// A version, and the shard whose log has it.
type Entry = (Version, Option<u32>);

impl History {
    /// Numbers the values of each register.
    pub(super) fn intern_values(&mut self) {
        let mut values = Set::default();
        for operations in &self.by_key {
            values.clear();
            let mut intern = |value: Value| ValueId(values.insert_full(value).0 as u32);
            intern(self.reading.initial.clone());
            // A loop of its own lets the processor fetch many operations at once.
            let found: Vec<_> = operations
                .iter()
                .map(|&it| register_values(&self.operations[it as usize]))
                .collect();
            for (&index, (expected, value)) in operations.iter().zip(found) {
                let operation = &mut self.operations[index as usize];
                operation.expected = expected.map_or(ValueId::INITIAL, &mut intern);
                operation.value = intern(value);
            }
        }
    }

    /// Checks that all operations are those of registers.
    pub(crate) fn validate_registers(&self) -> Result<(), Invalid> {
        for operation in &self.operations {
            let is_changed =
                || operation.output().is_some_and(|it| !it.is_null() && *it != operation.input);
            match operation.access {
                Access::Other => {
                    return Err(operation.unknown_function("read, write, delete or cas"));
                }
                Access::Cas if operation.input.as_pair().is_none() => {
                    return Err(operation.invalid_input("[from, to]"));
                }
                Access::Write | Access::Cas if is_changed() => {
                    let (input, line) = (operation.input.brief(), operation.invocation.line);
                    let expected = format!("{input}, as in the invocation on line {line}");
                    return Err(operation.invalid_output(&expected));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether an operation is a read of nil that says nothing.
    pub(crate) fn is_blind(&self, operation: &Operation) -> bool {
        self.nil_read() == NilRead::Any
            && operation.access == Access::Read
            && operation.f() == "read"
            && operation.output().is_some_and(Value::is_null)
    }

    /// The history as reads and writes.
    pub(crate) fn registers(&self) -> Cow<'_, Self> {
        let has_blind = || {
            self.nil_read() == NilRead::Any && self.operations.iter().any(|it| self.is_blind(it))
        };
        if !self.has("cas") && !has_blind() {
            return Cow::Borrowed(self);
        }
        let versions = self.versions_of_unique_values();
        let mut operations = Vec::with_capacity(self.operations.len());
        for operation in self.operations.iter().filter(|it| !self.is_blind(it)) {
            let mut operation = operation.clone();
            match (operation.access, operation.outcome) {
                (Access::Cas, EventKind::Fail) => operation.access = Access::FailedCas,
                (Access::Cas, EventKind::Ok) => {
                    let mut read = operation.clone();
                    (read.access, read.value) = (Access::Compare, read.expected);
                    if let Some(details) = &mut read.details {
                        let source = versions.get(&(read.key, read.value)).copied().flatten();
                        let source = source.filter(|_| read.value != operation.value);
                        details.version = source.map(|(version, _)| version);
                        details.version_shard = source.and_then(|(_, shard)| shard);
                        details.level = None;
                    }
                    operations.push(read);
                }
                _ => {}
            }
            operations.push(operation);
        }
        Cow::Owned(self.with_operations(operations))
    }

    /// The version of each value that only one operation can have written.
    fn versions_of_unique_values(&self) -> Map<(KeyId, ValueId), Option<Entry>> {
        let mut versions = Map::default();
        if self.operations.iter().any(|operation| operation.version().is_some()) {
            for write in self.operations.iter().filter(|it| it.is_write() && !it.is_failed()) {
                let version = write.version().filter(|_| write.value != ValueId::INITIAL);
                let entry = versions.entry((write.key, write.value));
                entry
                    .and_modify(|known| *known = None)
                    .or_insert(version.map(|it| (it, write.version_shard())));
            }
        }
        versions
    }

    /// The same registers, where some operations show nothing: writes among them are indeterminate,
    /// and reads have failed.
    pub(crate) fn without_outcomes(&self, is_chosen: impl Fn(&Operation) -> bool) -> Self {
        let mut operations = self.operations.clone();
        operations.retain(|it| {
            !(matches!(it.access, Access::Compare | Access::FailedCas) && is_chosen(it))
        });
        for operation in operations.iter_mut().filter(|operation| is_chosen(operation)) {
            if let Some(details) = &mut operation.details {
                (details.version, details.version_shard) = (None, None);
            }
            if operation.is_write() {
                (operation.outcome, operation.completed) = (EventKind::Info, NEVER);
            } else if operation.is_ok() {
                operation.outcome = EventKind::Fail;
            }
        }
        self.with_operations(operations)
    }

    /// The `ok` writes and deletes.
    pub(crate) fn acknowledged_writes(&self) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(|operation| operation.is_write() && operation.is_ok())
    }

    /// The key and its value, as text for messages.
    pub(crate) fn text(&self, operation: &Operation) -> String {
        format!("{} = {}", self.key_name(operation.key), operation.value_text())
    }

    /// What a read or a compare-and-set observed, as the beginning of a sentence.
    pub(crate) fn observation(&self, read: &Operation) -> String {
        let (key, value) = (self.key_name(read.key), read.value_text());
        match read.access {
            Access::Compare => format!("a cas of {key} found {value}"),
            _ => format!("a read of {key} returned {value}"),
        }
    }
}

/// The value that an operation expects, if it is a compare-and-set, and the one that it wrote or
/// found.
fn register_values(operation: &Operation) -> (Option<Value>, Value) {
    let expected = operation.input.as_pair().filter(|_| operation.access == Access::Cas);
    let value = match operation.register_value() {
        // In Porcupine's key-value histories, a missing key reads as the empty string.
        Value::String(text) if text.is_empty() && matches!(operation.f(), "get" | "put") => {
            Value::Null
        }
        value => value.clone(),
    };
    (expected.map(|(from, _)| from.clone()), value)
}
