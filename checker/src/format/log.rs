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
        // A malformed line without a newline is taken for the end of a truncated file.
        let cut_or = |problem| if text.ends_with('\n') { problem } else { Problem::Cut };

        if let Some(columns) = columns(text) {
            *event = record(columns).map_err(cut_or)?;
            // An error, and whatever the nemesis logs, may continue on the next line.
            self.is_in_text = !event.others.is_empty() || event.process.as_i64().is_none();
            return Ok(true);
        }

        // Text is skipped, but a damaged event must not be: that could change the verdict.
        self.is_in_text |= is_message(text);
        if self.is_in_text && !is_like_event(text) && text.ends_with('\n') {
            return Ok(false);
        }
        Err(cut_or(syntax("expected the process, the type, f and the value")))
    }
}

/// Whether a line begins like an event.
fn is_like_event(line: &str) -> bool {
    if line.contains("jepsen.util - ") {
        return true;
    }

    let mut words = line.split_whitespace();
    words.next().is_some_and(|process| process.parse::<u64>().is_ok())
        && words.next().is_none_or(|kind| kind.starts_with(':'))
}

fn syntax(detail: &str) -> Problem {
    Problem::Syntax { format: "a line of Jepsen's log", detail: detail.to_owned() }
}

/// Splits off the next word.
fn word(text: &str) -> (&str, &str) {
    let text = text.trim_ascii_start();
    text.split_at(text.find(|c: char| c.is_ascii_whitespace()).unwrap_or(text.len()))
}

/// The columns of an event. Keywords are without their colons.
struct Columns<'a> {
    process: Value,
    kind: &'a str,
    f: &'a str,
    /// The value, and the error if there is one.
    rest: &'a str,
}

/// Splits a line into its columns. `None` if it is no event.
fn columns(line: &str) -> Option<Columns<'_>> {
    // The logger's part has any number of words, so the columns are found by the type.
    let (mut before, mut rest) = word(line);
    let mut is_first = true;
    loop {
        let (next, after) = word(rest);
        if next.is_empty() || before.starts_with('{') {
            return None;
        }

        if TYPES.contains(&next) && (is_first || is_message(line)) {
            let process = match before {
                ":nemesis" => Value::Keyword("nemesis".into()),
                number => Value::Int(number.parse().ok()?),
            };
            let (f, rest) = word(after);
            let f = f.strip_prefix(':')?;
            return Some(Columns { process, kind: &next[1..], f, rest: rest.trim_ascii() });
        }

        before = next;
        rest = after;
        is_first = false;
    }
}

fn record(columns: Columns<'_>) -> Result<Record<'_>, Problem> {
    let Columns { process, kind, f, rest } = columns;
    let (mut value, error) = match (rest, rest.parse()) {
        ("nil", _) => (Value::Null, ""),
        (_, Ok(number)) => (Value::Int(number), ""),
        // The nemesis logs any text.
        _ if process.as_i64().is_none() => (rest.into(), ""),
        _ => first_value(rest)?,
    };

    // Jepsen prints the error of any event after a tab. Other text after an argument or a result
    // may be a part of it.
    let error = error.trim_ascii_start();
    let is_column = rest[..rest.len() - error.len()].ends_with('\t') || error.starts_with(':');

    let error = Some(error).filter(|error| !error.is_empty());
    match (error, kind) {
        (Some(_), "invoke" | "ok") if !is_column => return Err(syntax("text after the value")),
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
