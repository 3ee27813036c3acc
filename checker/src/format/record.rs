//! The fields of an event as a file has them, and their interpretation.

mod unknown;

use std::str::FromStr;

use self::unknown::{Context, UnknownFields};
use super::time::Times;
use crate::{
    error::Problem,
    history::{
        self, Builder, ClientEvent, Details, EventKind, Mark, Name, Nemesis, Order, Reading,
        Refusal, Source, Timing, Version, invalid,
    },
    value::Value,
};

const NUMBER: &str = "a non-negative integer";

/// The fields of an event. One that is missing is null.
#[derive(Debug, Default)]
pub(super) struct Record<'a> {
    pub(super) index: Value,
    pub(super) process: Value,
    pub(super) kind: Name<'a>,
    pub(super) f: Name<'a>,
    pub(super) key: Name<'a>,
    /// `None` if it is missing in a format that distinguishes this from null.
    pub(super) value: Option<Value>,
    pub(super) time: Value,
    /// All other fields, with their names.
    pub(super) others: Vec<(String, Value)>,
}

impl Record<'_> {
    /// The fields that are there, in the order in which they are written.
    pub(super) fn fields(&self) -> Vec<(&str, Value)> {
        let known = [
            ("index", self.index.clone()),
            ("process", self.process.clone()),
            ("type", self.kind.to_value()),
            ("f", self.f.to_value()),
            ("key", self.key.to_value()),
            ("value", self.value.clone().unwrap_or_default()),
            ("time", self.time.clone()),
        ];

        let known = known.into_iter().filter(|(name, value)| *name == "value" || !value.is_null());
        known.chain(self.others.iter().map(|(name, value)| (&**name, value.clone()))).collect()
    }
}

/// Turns the records of a file into the events of a history.
pub(super) struct Interpreter {
    builder: Builder,
    /// What the records show about the file.
    pub(super) source: Source,
    times: Times,
    /// `None` if they are ignored.
    unknown: Option<UnknownFields>,
    order: Option<Order>,
}

impl Interpreter {
    pub(super) fn new(source: Source, reading: &Reading) -> Self {
        let checks_unknown = reading.unknown_fields == history::UnknownFields::Check;
        Self {
            builder: Builder::default(),
            source,
            times: Times::new(reading.order == Some(Order::Lines)),
            unknown: checks_unknown.then(UnknownFields::default),
            order: reading.order,
        }
    }

    /// The events, and what is known of the file and of its times.
    pub(super) fn finish(mut self) -> (Builder, Source, Option<Timing>) {
        self.source.labels = self.unknown.map(UnknownFields::into_labels).unwrap_or_default();
        let timing = self.times.finish(&mut self.builder);
        (self.builder, self.source, timing)
    }

    /// Adds the event on this line.
    pub(super) fn add(&mut self, record: &mut Record<'_>, line: usize) -> Result<(), Problem> {
        let line = u32::try_from(line).unwrap_or(u32::MAX);
        let is_nemesis = record.process.as_str().is_some_and(|name| name.starts_with("nemesis"));
        let position = self.builder.next_position();
        let time = self.times.read(&record.time, line, position, !is_nemesis)?;
        let mark = Mark { index: record.index.as_u64(), time, line, position };

        if is_nemesis {
            let value = record.value.take().unwrap_or_default();
            self.builder.push_nemesis(Nemesis { f: record.f.to_value().name(), value, mark });
            return Ok(());
        }

        // Jepsen gives the index -1 to an event that has none.
        if mark.index.is_none() && !matches!(record.index, Value::Null | Value::Int(-1)) {
            return Err(expected("index", &record.index, NUMBER));
        }

        // These come first, since a misspelled field explains why another one is missing.
        let kind = record.kind.as_str().and_then(|name| name.parse().ok());
        let details = self.details(record, kind, mark)?;
        let Some(kind) = kind else {
            return Err(expected("type", &record.kind.to_value(), "invoke, ok, fail or info"));
        };
        record.add_to(&mut self.builder, kind, mark, details)
    }

    /// Interprets the optional fields, and inspects the unknown ones.
    fn details(
        &mut self,
        record: &Record<'_>,
        kind: Option<EventKind>,
        mark: Mark,
    ) -> Result<Option<Box<Details>>, Problem> {
        if record.others.is_empty() {
            return Ok(None);
        }

        let needs_value = kind.zip(record.f.as_str()).is_some_and(|(kind, f)| needs_value(kind, f));
        let is_ordered = self.order.map_or(mark.index.is_some(), |order| order == Order::Lines);
        let context = Context {
            record,
            line: mark.line,
            invokes: (kind == Some(EventKind::Invoke)).then(|| self.builder.next_number()),
            lacks_value: needs_value && record.value.as_ref().is_none_or(Value::is_null),
            lacks_time: !is_ordered && record.time.is_null(),
            is_valid: |name, value| {
                set_optional(&mut Details::default(), name, value).is_some_and(|set| set.is_valid)
            },
        };

        let mut details = Details::default();
        let mut has_any = false;
        for (index, (name, value)) in record.others.iter().enumerate() {
            if value.is_null() {
                continue;
            }
            let Some(Optional { field, expected, is_valid }) =
                set_optional(&mut details, name, value)
            else {
                if let Some(unknown) = &mut self.unknown {
                    unknown.add(name, value, &context)?;
                }
                continue;
            };

            if record.others[..index].iter().any(|(earlier, _)| earlier == name) {
                return Err(Problem::Field { detail: format!("duplicate field {name}") });
            }
            // Every model treats final reads differently. The other fields matter to few checks.
            if !is_valid && field == "final" {
                return Err(self::expected(field, value, expected));
            }
            if !is_valid && !expected.is_empty() {
                let ignored = || invalid(mark, field, value, expected);
                self.source.ignored.entry(field).or_insert_with(ignored);
            }
            self.source.has_jepsen_finals |= name.ends_with('?') && is_valid;
            has_any |= is_valid;
        }
        Ok(has_any.then(|| Box::new(details)))
    }
}

impl Record<'_> {
    /// Adds the event of a client to a history.
    fn add_to(
        &mut self,
        builder: &mut Builder,
        kind: EventKind,
        mark: Mark,
        details: Option<Box<Details>>,
    ) -> Result<(), Problem> {
        if let Some(written) = &self.value
            && let Some(value) = respelled(&self.f, kind, written)
        {
            self.value = Some(value);
        }

        // Elle needs neither the name nor the process of a transaction.
        let is_transaction = || self.value.as_ref().is_some_and(Value::is_transaction);
        let f = match self.f.as_str() {
            Some(f) => f,
            None if self.f.is_null() && is_transaction() => "txn",
            None => return Err(expected("f", &self.f.to_value(), "the name of the operation")),
        };
        let process = match self.process.as_u64() {
            Some(process) => process,
            None if self.process.is_null() && is_transaction() => 0,
            None => {
                let valid = "a non-negative integer, or nemesis";
                return Err(expected("process", &self.process, valid));
            }
        };

        if self.value.is_none() && needs_value(kind, f) {
            let what = if kind == EventKind::Ok { "result" } else { "argument" };
            return Err(expected("value", &Value::Null, &format!("the {what} of the {f}")));
        }
        let value = self.value.take().unwrap_or_default();

        // The completion of a `fail` or an `info` may hold anything.
        if matches!(kind, EventKind::Invoke | EventKind::Ok)
            && let Some(flaw) = value.flaw()
        {
            return Err(expected("value", &value, flaw));
        }
        if let Name::Other(key) = &self.key
            && let Some(flaw) = key.flaw()
        {
            return Err(expected("key", key, flaw));
        }

        builder.push(ClientEvent { process, kind, f, key: &self.key, value, mark, details })
    }
}

/// Whether an event makes no sense without the field `value`.
fn needs_value(kind: EventKind, f: &str) -> bool {
    match kind {
        EventKind::Invoke => matches!(f, "write" | "put" | "cas" | "append" | "add" | "txn"),
        EventKind::Ok => matches!(f, "read" | "get" | "txn"),
        EventKind::Fail | EventKind::Info => false,
    }
}

/// The value as the checks expect it, if another tool spells it differently.
fn respelled(f: &Name<'_>, kind: EventKind, value: &Value) -> Option<Value> {
    match (f.as_str(), kind) {
        (Some("echo"), EventKind::Ok) => echoed(value),
        (Some("txn") | None, _) | (Some("read"), EventKind::Invoke) => {
            with_whole_reads(value).or_else(|| {
                // A history with independent keys has `[key, steps]`.
                let (key, steps) = value.as_pair().filter(|(key, _)| key.as_list().is_none())?;
                Some([key.clone(), with_whole_reads(steps)?].into())
            })
        }
        _ => None,
    }
}

/// The payload of a reply to `echo`. Maelstrom records the whole reply.
fn echoed(reply: &Value) -> Option<Value> {
    let fields = reply.as_map()?;
    let field = |wanted| fields.iter().find(|(name, _)| name.as_str() == Some(wanted));

    let (_, kind) = field("type")?;
    let payload = field("echo").map(|(_, payload)| payload.clone());
    (kind.as_str() == Some("echo_ok")).then(|| payload.unwrap_or_default())
}

/// The steps with `[:r key nil]` in place of Elle's `[:r key]`, if there is such a step.
fn with_whole_reads(steps: &Value) -> Option<Value> {
    let whole = |step: &Value| {
        let (f, key) = step.as_pair().filter(|(f, _)| matches!(f.as_str(), Some("r" | "read")))?;
        Some(Value::from([f.clone(), key.clone(), Value::Null]))
    };

    let steps = steps.as_list()?;
    if steps.iter().all(|step| whole(step).is_none()) {
        return None;
    }
    Some(steps.iter().map(|step| whole(step).unwrap_or_else(|| step.clone())).collect())
}

fn expected(field: &'static str, found: &Value, expected: &str) -> Problem {
    let found = if found.is_null() { "missing".to_owned() } else { found.brief() };
    Problem::Expected { field, found, expected: expected.to_owned() }
}

/// An optional field that an event has.
struct Optional {
    field: &'static str,
    /// Describes a valid value. It is empty if others are usual, too, and mean nothing.
    expected: &'static str,
    is_valid: bool,
}

/// Sets the optional field with this name, if its value is valid. `None` if there is no such field.
fn set_optional(details: &mut Details, name: &str, value: &Value) -> Option<Optional> {
    const VERSION: &str = "[epoch, offset], two non-negative integers";
    const LEVEL: &str = "local, lease, quorum or replica";

    let small = value.as_u64().and_then(|number| u32::try_from(number).ok());
    let (field, expected, is_valid) = match name {
        "session" => ("session", NUMBER, set(&mut details.session, value.as_u64())),
        "slot" => ("slot", NUMBER, set(&mut details.slot, small)),
        "shard" => ("shard", NUMBER, set(&mut details.shard, small)),
        "version_shard" => ("version_shard", NUMBER, set(&mut details.version_shard, small)),
        "version" => ("version", VERSION, set(&mut details.version, version(value))),
        "token" => ("token", VERSION, set(&mut details.token, version(value))),
        "level" => ("level", LEVEL, set(&mut details.level, variant(value))),
        "error" => {
            // Maelstrom writes an error as `[name text]`.
            let name = value.as_pair().and_then(|(name, _)| name.as_str());
            details.refusal = details.refusal.or(name.and_then(Refusal::of_error));
            ("error", "", set(&mut details.error, Some(value.name())))
        }
        "refusal" => ("refusal", "mismatch or absent", set(&mut details.refusal, variant(value))),
        "final" => {
            details.is_final = *value == Value::Bool(true);
            ("final", "true or false", matches!(value, Value::Bool(_)))
        }
        // Jepsen marks its final reads, and the `assign` before its final polls.
        "final?" | "seek-to-beginning?" => {
            let is_final = *value == Value::Bool(true);
            details.is_final |= is_final;
            ("final?", "", is_final)
        }
        // Jepsen names its nodes, so one that is no number is not an error.
        "node" => ("node", "", set(&mut details.node, value.as_u64())),
        _ => return None,
    };
    Some(Optional { field, expected, is_valid })
}

/// Sets a field, and returns whether it has a value.
fn set<T>(field: &mut Option<T>, value: Option<T>) -> bool {
    *field = value;
    field.is_some()
}

fn version(value: &Value) -> Option<Version> {
    let (epoch, offset) = value.as_pair()?;
    Some(Version { epoch: epoch.as_u64()?, offset: offset.as_u64()? })
}

/// The variant of an enum that a string or a keyword names.
fn variant<T: FromStr>(value: &Value) -> Option<T> {
    value.as_str()?.parse().ok()
}
