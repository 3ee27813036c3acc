//! Jepsen's log: `INFO  jepsen.util - 3 :ok :cas [1 2]`, with or without the logger's part.
//!
//! The columns are the process, the type, the name, the value in EDN, and an optional error.

use std::borrow::Cow;

use super::{Format, edn::first_value, record::Record};
use crate::{error::Problem, history::Name, value::Value};

const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];

/// Recognises a log by its first event.
pub(super) fn detect(start: &str) -> Option<Format> {
    let line = start.lines().find(|line| columns(line).is_some())?;
    let is_porcupines = line.split_whitespace().take(3).eq(["INFO", "jepsen.util", "-"]);
    Some(if is_porcupines { Format::PorcupineLog } else { Format::JepsenLog })
}

/// Parses a line into a record. Returns `false` for a message of another logger.
pub(super) fn line<'a>(text: &'a str, event: &mut Record<'a>) -> Result<bool, Problem> {
    let is_message = || {
        let mut words = text.split_whitespace();
        words.any(|word| ["INFO", "WARN", "ERROR", "DEBUG"].contains(&word))
            && !text.contains("jepsen.util")
            && text.ends_with('\n')
    };
    match columns(text) {
        Some(columns) => {
            *event = record(columns).map_err(|problem| cut_or(text, problem))?;
            Ok(true)
        }
        None if is_message() => Ok(false),
        None => {
            let detail = "expected the process, the type, f and the value".to_owned();
            Err(cut_or(text, Problem::Syntax { format: "a line of Jepsen's log", detail }))
        }
    }
}

fn cut_or(text: &str, problem: Problem) -> Problem {
    if text.ends_with('\n') { problem } else { Problem::Cut }
}

/// Splits off the next word.
fn word(text: &str) -> (&str, &str) {
    let text = text.trim_ascii_start();
    text.split_at(text.find(|c: char| c.is_ascii_whitespace()).unwrap_or(text.len()))
}

/// The process, the type, f, and the rest of a line.
fn columns(line: &str) -> Option<(Value, &str, &str, &str)> {
    let (mut before, mut rest) = word(line);
    loop {
        let (next, after) = word(rest);
        if next.is_empty() || before.starts_with('{') {
            return None;
        }
        if TYPES.contains(&next) {
            let name = || Some(Value::Keyword(before.strip_prefix(':')?.into()));
            let process = before.parse().ok().map(Value::Int).or_else(name)?;
            let (f, rest) = word(after);
            return Some((process, &next[1..], f.strip_prefix(':')?, rest.trim_ascii()));
        }
        (before, rest) = (next, after);
    }
}

fn record<'a>(
    (process, kind, f, rest): (Value, &'a str, &'a str, &str),
) -> Result<Record<'a>, Problem> {
    let (value, error) = match (rest, rest.parse()) {
        ("nil", _) => (Value::Null, ""),
        (_, Ok(number)) => (Value::Int(number), ""),
        // The nemesis logs any text.
        _ if process.as_i64().is_none() => (rest.into(), ""),
        _ => first_value(rest)?,
    };
    let error = Some(error.trim()).filter(|error| !error.is_empty());
    Ok(Record {
        process,
        kind: Name::Text(Cow::Borrowed(kind)),
        f: Name::Text(Cow::Borrowed(f)),
        value: Some(value),
        others: error.map(|error| ("error".to_owned(), error.into())).into_iter().collect(),
        ..Record::default()
    })
}
