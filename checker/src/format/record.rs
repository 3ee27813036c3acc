//! The fields of an event as a file has them, and their interpretation.

use std::str::FromStr;

use crate::{
    error::Problem,
    history::{
        Builder, ClientEvent, Details, EventKind, Mark, Name, Nemesis, Refusal, Source, Version,
        invalid,
    },
    value::Value,
};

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

    /// Adds the event to a history, and notes in `source` what it shows about the file.
    pub(super) fn add_to(
        &mut self,
        builder: &mut Builder,
        line: usize,
        source: &mut Source,
    ) -> Result<(), Problem> {
        let line = u32::try_from(line).unwrap_or(u32::MAX);
        let time = self.time.as_u64().unwrap_or(0);
        let mark = Mark { index: self.index.as_u64(), time, line, position: 0 };

        if self.process.as_str().is_some_and(|name| name.starts_with("nemesis")) {
            let value = self.value.take().unwrap_or_default();
            builder.push_nemesis(Nemesis { f: self.f.to_value().name(), value, mark });
            return Ok(());
        }

        let Some(kind) = self.kind.as_str().and_then(|name| name.parse().ok()) else {
            return Err(expected("type", &self.kind.to_value(), "invoke, ok, fail or info"));
        };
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
        let details = details(&self.others, mark, source);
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

/// Interprets the optional fields. One of a wrong type counts as missing.
fn details(fields: &[(String, Value)], mark: Mark, source: &mut Source) -> Option<Box<Details>> {
    const NUMBER: &str = "a non-negative integer";
    const VERSION: &str = "[epoch, offset], two non-negative integers";
    const LEVEL: &str = "local, lease, quorum or replica";

    let mut details = Details::default();
    let mut has_any = false;
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        let small = value.as_u64().and_then(|number| u32::try_from(number).ok());

        let (field, expected, is_valid) = match &**name {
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
            "refusal" => {
                ("refusal", "mismatch or absent", set(&mut details.refusal, variant(value)))
            }
            "final" => {
                details.is_final = *value == Value::Bool(true);
                ("final", "true or false", matches!(value, Value::Bool(_)))
            }
            // Jepsen marks its final reads, and the `assign` before its final polls.
            "final?" | "seek-to-beginning?" if *value == Value::Bool(true) => {
                details.is_final = true;
                source.has_jepsen_finals = true;
                ("final", "true or false", true)
            }
            // Jepsen names its nodes, so one that is no number is not an error.
            "node" if set(&mut details.node, value.as_u64()) => ("node", NUMBER, true),
            _ => continue,
        };

        has_any |= is_valid;
        if !is_valid && source.ignored.is_none() {
            source.ignored = Some(invalid(mark, field, value, expected));
        }
    }

    has_any.then(|| Box::new(details))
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
