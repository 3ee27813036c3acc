//! Jepsen's log: `INFO  jepsen.util - 3 :ok :cas [1 2]`, with or without the logger's part.
//!
//! The columns are the process, the type, the name, the value in EDN, and an optional error. Errors
//! and the messages of other loggers may continue over several lines.

use std::borrow::Cow;

use super::{Format, edn::first_value, record::Record};
use crate::{error::Problem, history::Name, value::Value};

const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];
const LEVELS: [&str; 4] = ["INFO", "WARN", "ERROR", "DEBUG"];

/// Recognises a log by its first event, or by its first message.
pub(super) fn detect(start: &str) -> Option<Format> {
    let Some(line) = start.lines().find(|line| columns(line).is_some()) else {
        return is_message(start).then_some(Format::JepsenLog);
    };
    let is_porcupines = line.split_whitespace().take(3).eq(["INFO", "jepsen.util", "-"]);
    Some(if is_porcupines { Format::PorcupineLog } else { Format::JepsenLog })
}

/// Whether a line begins like that of a logger.
fn is_message(line: &str) -> bool {
    line.split(|c: char| !c.is_ascii_alphanumeric()).take(10).any(|word| LEVELS.contains(&word))
}

/// Parses the lines of a log, one after the other.
#[derive(Default)]
pub(super) struct Parser {
    /// Whether the last line was text that may continue.
    is_in_text: bool,
}

impl Parser {
    /// Parses a line into a record. Returns whether it is an event.
    pub(super) fn line<'a>(
        &mut self,
        text: &'a str,
        event: &mut Record<'a>,
    ) -> Result<bool, Problem> {
        let cut_or = |problem| if text.ends_with('\n') { problem } else { Problem::Cut };
        if let Some(columns) = columns(text) {
            *event = record(columns).map_err(cut_or)?;
            self.is_in_text = !event.others.is_empty() || event.process.as_i64().is_none();
            return Ok(true);
        }
        let mut words = text.split_whitespace();
        let is_like_event = text.contains("jepsen.util - ")
            || words.next().is_some_and(|it| it.parse::<u64>().is_ok())
                && words.next().is_none_or(|it| it.starts_with(':'));
        self.is_in_text |= is_message(text);
        if self.is_in_text && !is_like_event && text.ends_with('\n') {
            return Ok(false);
        }
        Err(cut_or(syntax("expected the process, the type, f and the value")))
    }
}

fn syntax(detail: &str) -> Problem {
    Problem::Syntax { format: "a line of Jepsen's log", detail: detail.to_owned() }
}

/// Splits off the next word.
fn word(text: &str) -> (&str, &str) {
    let text = text.trim_ascii_start();
    text.split_at(text.find(|c: char| c.is_ascii_whitespace()).unwrap_or(text.len()))
}

/// The process, the type, f, and the rest of a line.
fn columns(line: &str) -> Option<(Value, &str, &str, &str)> {
    let ((mut before, mut rest), mut is_first) = (word(line), true);
    loop {
        let (next, after) = word(rest);
        if next.is_empty() || before.starts_with('{') {
            return None;
        }
        if TYPES.contains(&next) && (is_first || is_message(line)) {
            let nemesis = || (before == ":nemesis").then(|| Value::Keyword("nemesis".into()));
            let process = before.parse().ok().map(Value::Int).or_else(nemesis)?;
            let (f, rest) = word(after);
            return Some((process, &next[1..], f.strip_prefix(':')?, rest.trim_ascii()));
        }
        (before, rest, is_first) = (next, after, false);
    }
}

fn record<'a>(
    (process, kind, f, rest): (Value, &'a str, &'a str, &str),
) -> Result<Record<'a>, Problem> {
    let (mut value, error) = match (rest, rest.parse()) {
        ("nil", _) => (Value::Null, ""),
        (_, Ok(number)) => (Value::Int(number), ""),
        // The nemesis logs any text.
        _ if process.as_i64().is_none() => (rest.into(), ""),
        _ => first_value(rest)?,
    };
    let error = Some(error.trim()).filter(|error| !error.is_empty());
    match (error, kind) {
        (Some(_), "invoke" | "ok") => return Err(syntax("text after the value")),
        // A cas that fails with a reason has not found another value.
        (Some(reason), "fail") if f == "cas" => value = reason.into(),
        _ => {}
    }
    Ok(Record {
        process,
        kind: Name::Text(Cow::Borrowed(kind)),
        f: Name::Text(Cow::Borrowed(f)),
        value: Some(value),
        others: error.map(|error| ("error".to_owned(), error.into())).into_iter().collect(),
        ..Record::default()
    })
}
