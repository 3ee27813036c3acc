//! A history as reads and writes of registers: the input of the guarantees.
//!
//! A successful compare-and-set appears twice, with the same invocation and completion: as a read
//! of the value that it expected, and as a write. One with an unknown outcome is only a write, and
//! a failed one is neither, unless it reports the version that it found.
//!
//! A scan appears as a read of each key with its prefix: of the value that it returned, or of none.
//! That is the promise of Redis's `SCAN`: a key that exists during the whole scan is returned, and
//! one that is absent all the time is not.

use std::{borrow::Cow, cell::LazyCell};

use super::{
    Access, EventKind, FailedCas, History, KeyId, NEVER, NilRead, Operation, Refusal, ValueId,
    Version,
};
use crate::{
    error::Invalid,
    map::{Map, Set},
    value::Value,
};

/// A version, and the shard whose log has it.
#[derive(Clone, Copy)]
struct LogEntry {
    version: Version,
    shard: Option<u32>,
}

/// The log entry of each value of a key; `None` if it is unknown, or if there may be several.
type LogEntries = Map<(KeyId, ValueId), Option<LogEntry>>;

/// An `ok` operation with each version of a key; `None` if they disagree on its value.
type Sources<'h> = Map<(KeyId, Version), Option<&'h Operation>>;

/// Name of the operation that lists the keys with a prefix.
const SCAN: &str = "scan";

/// The values that a scan has returned for each key.
fn rows(result: &Value) -> Option<Map<&Value, Vec<&Value>>> {
    let mut rows: Map<_, Vec<_>> = Map::default();
    for row in result.as_list()? {
        let (key, value) = row.as_pair()?;
        rows.entry(key).or_default().push(value);
    }
    Some(rows)
}

/// The read that a failed compare-and-set is, if the value of the version that it found is known.
/// If that differs from the expected one, the read says everything, and the failure nothing more.
fn take_observation(failed: &mut Operation, sources: &Sources<'_>) -> Option<Operation> {
    let (value, output) = match failed.version() {
        Some(version) => {
            let source = (*sources.get(&(failed.key, version))?)?;
            (source.value, source.register_value().clone())
        }
        None => (ValueId::INITIAL, Value::Null),
    };
    let read =
        Operation { access: Access::Read, outcome: EventKind::Ok, value, output, ..failed.clone() };

    if value != failed.expected
        && let Some(details) = &mut failed.details
    {
        details.reply_token = None;
    }
    Some(read)
}

/// A successful compare-and-set as a read of the value that it expected.
fn comparison(cas: &Operation, entries: &LogEntries) -> Operation {
    let mut read = cas.clone();
    read.access = Access::Compare;
    read.value = cas.expected;

    // The reply has the version of the write. That of the read is known only if a single operation
    // has written the expected value, and that is not this one.
    if let Some(details) = &mut read.details {
        let source = entries.get(&(cas.key, cas.expected)).copied().flatten();
        let source = source.filter(|_| cas.expected != cas.value);
        details.version = source.map(|entry| entry.version);
        details.version_shard = source.and_then(|entry| entry.shard);
        details.level = None;
    }
    read
}

impl History {
    /// Numbers the values of each register.
    pub(super) fn intern_values(&mut self) {
        let mut values = Set::default();
        for operations in &self.by_key {
            values.clear();
            let mut intern = |value: Value| ValueId(values.insert_full(value).0 as u32);
            // It comes first, so that its id is `ValueId::INITIAL`.
            intern(self.reading.initial.clone());

            // A loop of its own lets the processor fetch many operations at once.
            let found: Vec<_> = operations
                .iter()
                .map(|&index| register_values(&self.operations[index as usize]))
                .collect();
            for (&index, RegisterValues { expected, value }) in operations.iter().zip(found) {
                let operation = &mut self.operations[index as usize];
                operation.expected = expected.map_or(ValueId::INITIAL, &mut intern);
                operation.value = intern(value);
            }
        }
    }

    /// Checks that all operations are those of registers.
    pub(crate) fn validate_registers(&self) -> Result<(), Invalid> {
        for operation in &self.operations {
            let is_changed = || {
                operation
                    .output()
                    .is_some_and(|output| !output.is_null() && *output != operation.input)
            };
            match operation.access {
                Access::Other => {
                    return Err(operation.unknown_function("read, write, delete or cas"));
                }
                Access::Scan if operation.output().is_some_and(|output| rows(output).is_none()) => {
                    return Err(operation.invalid_output("a list of [key, value]"));
                }
                Access::Cas if operation.input.as_pair().is_none() => {
                    return Err(operation.invalid_input("[from, to]"));
                }
                Access::Write | Access::Cas if is_changed() => {
                    let input = operation.input.brief();
                    let line = operation.invocation.line;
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
        if self.has(SCAN) {
            Cow::Owned(self.with_scans_as_reads().without_cas().into_owned())
        } else {
            self.without_cas()
        }
    }

    /// The history without what scans have read. Only linearizability covers them.
    pub(crate) fn without_scans(&self) -> Cow<'_, Self> {
        if !self.has(SCAN) {
            return Cow::Borrowed(self);
        }

        let others = self.operations.iter().filter(|operation| operation.f() != SCAN);
        Cow::Owned(self.with_operations(others.cloned().collect()))
    }

    /// Replaces each `ok` scan by a read of every written key with its prefix. Drops other scans.
    fn with_scans_as_reads(&self) -> Self {
        let first_write = |key| self.on_key(key).find(|operation| operation.is_write());
        let written: Vec<&Operation> = self.key_ids().filter_map(first_write).collect();

        let mut operations = Vec::with_capacity(self.operations.len());
        for operation in &self.operations {
            if operation.access != Access::Scan {
                operations.push(operation.clone());
                continue;
            }

            let Some(rows) = operation.output().and_then(rows) else { continue };
            let prefix = self.key(operation).as_str().unwrap_or_default();
            for write in written.iter().filter(|write| self.key(write).name().starts_with(prefix)) {
                let mut details = operation.details.clone().unwrap_or_default();
                details.slot = write.slot();

                // A key that the scan did not return was read as absent.
                let values = rows.get(self.key(write)).map_or(&[&Value::Null][..], Vec::as_slice);
                operations.extend(values.iter().map(|value| Operation {
                    key: write.key,
                    access: Access::Read,
                    output: (*value).clone(),
                    details: Some(details.clone()),
                    ..operation.clone()
                }));
            }
        }

        let mut history = self.with_operations(operations);
        history.intern_values();
        history
    }

    /// Splits each compare-and-set into a read and a write, and drops the reads that say nothing.
    fn without_cas(&self) -> Cow<'_, Self> {
        let has_blind = || {
            self.nil_read() == NilRead::Any
                && self.operations.iter().any(|read| self.is_blind(read))
        };
        if !self.has("cas") && !has_blind() {
            return Cow::Borrowed(self);
        }

        let entries = self.entries_of_unique_values();
        let sources = LazyCell::new(|| self.sources_of_versions());
        let mut operations = Vec::with_capacity(self.operations.len());
        for operation in self.operations.iter().filter(|operation| !self.is_blind(operation)) {
            let mut operation = operation.clone();
            match (operation.access, operation.outcome) {
                (Access::Cas, EventKind::Fail) => {
                    operation.access = Access::FailedCas;
                    if operation.has_observed() {
                        operations.extend(take_observation(&mut operation, &sources));
                    }
                }
                (Access::Cas, EventKind::Ok) => operations.push(comparison(&operation, &entries)),
                _ => {}
            }
            operations.push(operation);
        }

        Cow::Owned(self.with_operations(operations))
    }

    /// Finds the operations that show the value of each version.
    fn sources_of_versions(&self) -> Sources<'_> {
        let mut sources = Sources::default();
        for operation in self.operations.iter().filter(|operation| operation.is_ok()) {
            let Some(version) = operation.version() else { continue };
            let known = sources.entry((operation.key, version)).or_insert(Some(operation));
            known.take_if(|known| known.value != operation.value);
        }
        sources
    }

    /// The log entry of each value that only one operation can have written.
    fn entries_of_unique_values(&self) -> LogEntries {
        let mut entries = LogEntries::default();
        if self.operations.iter().all(|operation| operation.version().is_none()) {
            return entries;
        }

        for write in self.operations.iter().filter(|write| write.is_write() && !write.is_failed()) {
            // The initial value was also there before any write.
            let version = write.version().filter(|_| write.value != ValueId::INITIAL);
            let entry = version.map(|version| LogEntry { version, shard: write.version_shard() });
            entries
                .entry((write.key, write.value))
                .and_modify(|known| *known = None)
                .or_insert(entry);
        }
        entries
    }

    /// The same registers, where some operations show nothing: writes among them are indeterminate,
    /// and reads have failed.
    pub(crate) fn without_outcomes(&self, is_chosen: impl Fn(&Operation) -> bool) -> Self {
        let mut operations = self.operations.clone();
        operations.retain(|operation| {
            !(matches!(operation.access, Access::Compare | Access::FailedCas)
                && is_chosen(operation))
        });

        for operation in operations.iter_mut().filter(|operation| is_chosen(operation)) {
            if let Some(details) = &mut operation.details {
                details.version = None;
                details.version_shard = None;
            }
            if operation.is_write() {
                operation.outcome = EventKind::Info;
                operation.completed = NEVER;
            } else if operation.is_ok() {
                operation.outcome = EventKind::Fail;
            }
        }
        self.with_operations(operations)
    }

    /// The same registers, where each refusal is a claim: an operation that found no key is a read
    /// of nothing, and a compare-and-set with a mismatch has found another value. Other failures
    /// are left out.
    pub(crate) fn with_refusals_as_claims(&self) -> Self {
        let claim = |operation: &Operation| match (operation.access, operation.refusal()) {
            (Access::Read | Access::Cas, Some(Refusal::Absent)) => Some(Operation {
                outcome: EventKind::Ok,
                access: Access::Read,
                input: Value::Null,
                output: Value::Null,
                ..operation.clone()
            }),
            (Access::Cas, Some(Refusal::Mismatch)) => {
                Some(Operation { output: Value::Null, ..operation.clone() })
            }
            (Access::Cas, None) if operation.has_observed() => Some(operation.clone()),
            _ if operation.is_failed() => None,
            _ => Some(operation.clone()),
        };

        // A refusal says that the key is absent, even where a read of nil says nothing.
        let telling = self.operations.iter().filter(|operation| !self.is_blind(operation));
        let mut history = self.with_operations(telling.filter_map(claim).collect());
        history.reading.nil_read = Some(NilRead::Absent);
        history.intern_values();
        history.with_failed_cas(FailedCas::Mismatch)
    }

    /// The `ok` writes and deletes.
    pub(crate) fn acknowledged_writes(&self) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(|operation| operation.is_write() && operation.is_ok())
    }

    /// A write or a delete, for messages: "the write of 1 to key a".
    pub(crate) fn write_text(&self, write: &Operation) -> String {
        let to = if write.access == Access::Delete { "of" } else { "to" };
        format!("the {} {to} {}", write.source_text(), self.key_name(write.key))
    }

    /// What a read or a compare-and-set observed, as the beginning of a sentence.
    pub(crate) fn observation(&self, read: &Operation) -> String {
        let key = self.key_name(read.key);
        let value = read.value_text();

        match read.f() {
            "cas" => format!("a compare-and-set of {key} found {value}"),
            SCAN if read.output.is_null() => format!("a scan did not return {key}"),
            SCAN => format!("a scan returned {value} for {key}"),
            _ => format!("a read of {key} returned {value}"),
        }
    }
}

/// The values of an operation that get an id.
struct RegisterValues {
    /// The value that it expects, if it is a compare-and-set.
    expected: Option<Value>,
    /// The value that it wrote or found.
    value: Value,
}

fn register_values(operation: &Operation) -> RegisterValues {
    let expected = operation.input.as_pair().filter(|_| operation.access == Access::Cas);
    let value = match operation.register_value() {
        // In Porcupine's key-value histories, a missing key reads as the empty string.
        Value::String(text) if text.is_empty() && matches!(operation.f(), "get" | "put") => {
            Value::Null
        }
        value => value.clone(),
    };
    RegisterValues { expected: expected.map(|(from, _)| from.clone()), value }
}
