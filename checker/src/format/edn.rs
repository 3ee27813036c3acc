//! Jepsen's EDN: one map after the other, or one vector or list of maps. Tags are ignored, so a
//! record such as `#jepsen.history.Op{…}` is a map.

use std::borrow::Cow;

use clojure_reader::{
    edn::{self, Edn},
    error::{Code, Error},
};

use super::{Place, Places, Sink, record::Record};
use crate::{error::Problem, history::Name, value::Value};

/// Maximum depth of a value, as for JSON.
const DEPTH_MAX: usize = 128;

pub(super) fn read(text: &str, sink: &mut Sink<'_>) {
    let text = &*standard(text);
    let mut places = Places::default();
    let mut place = |rest: &str| places.next(text.as_bytes(), text.len() - rest.len());
    let mut rest = skip_blank(text);
    let end = [('[', ']'), ('(', ')')].into_iter().find(|(start, _)| rest.starts_with(*start));
    let end = end.map(|(_, end)| end);
    rest = &rest[usize::from(end.is_some())..];
    let (place, problem) = loop {
        rest = skip_blank(rest);
        match end.map(|end| rest.strip_prefix(end).map(skip_blank)) {
            None if rest.is_empty() => return,
            Some(Some("")) => return,
            Some(Some(more)) => break (place(more), syntax("text after the end of the history")),
            Some(None) if rest.is_empty() => break (place(rest), Problem::Unclosed),
            _ => {}
        }
        let here = place(rest);
        match edn::read(rest) {
            Ok((event, after)) => {
                if !sink(here, record(&event).as_mut().map_err(|problem| problem.clone())) {
                    return;
                }
                rest = after;
            }
            // The event that never ends is the one to correct.
            Err(error) if is_cut(rest, &error) => break (here, Problem::Cut),
            Err(error) => {
                let line = here.line + error.line.unwrap_or(1) - 1;
                break (Place { line, ..here }, problem(&error));
            }
        }
    };
    sink(place, Err(problem));
}

/// Parses the first value of a text, and returns the rest.
pub(super) fn first_value(text: &str) -> Result<(Value, &str), Problem> {
    let (first, rest) = edn::read(text).map_err(|error| problem(&error))?;
    Ok((value(&first, 0)?, rest))
}

/// Whether an error is in the last word of a text that does not close its event.
fn is_cut(text: &str, error: &Error) -> bool {
    let after = error.ptr.and_then(|at| text.get(at..)).unwrap_or_default();
    !after.trim_end().contains([' ', '\n', '}'])
}

fn syntax(detail: &str) -> Problem {
    Problem::Syntax { format: "EDN", detail: detail.to_owned() }
}

fn problem(error: &Error) -> Problem {
    match error.code {
        Code::UnexpectedEOF => syntax("a value is missing"),
        Code::HashMapDuplicateKey => syntax("a map has a duplicate key"),
        Code::SetDuplicateKey => syntax("a set has a duplicate element"),

        Code::InvalidKeyword => syntax("an invalid keyword"),
        Code::InvalidNumber | Code::InvalidRadix(_) => syntax("an invalid number"),
        Code::InvalidTag => syntax("an invalid tag"),
        Code::UnmatchedDelimiter(bracket) => syntax(&format!("an unmatched `{bracket}`")),
        _ => syntax("an invalid character"),
    }
}

/// Skips white space, commas, comments and discarded values.
fn skip_blank(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
        if text.starts_with(';') {
            text = text.split_once('\n').map_or("", |(_, rest)| rest);
        } else if let Some(Ok((_, rest))) = text.strip_prefix("#_").map(edn::read) {
            text = rest;
        } else {
            return text;
        }
    }
}

/// Replaces what Clojure prints and the parser lacks: the escapes `\u`, `\b` and `\f` by their
/// characters; `##NaN` and `#'var` by symbols; `#"regex"` and `#<object>` by strings.
fn standard(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') && !["##", "#'", "#\"", "#<"].iter().any(|it| text.contains(it)) {
        return text.into();
    }
    let (mut plain, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find(['\\', '"', ';', '#']) {
        plain.push_str(&rest[..at]);
        rest = &rest[at..];

        let mut copy = |length: usize| {
            plain.push_str(&rest[..length]);
            length
        };
        let length = match rest.as_bytes() {
            [b';', ..] => copy(rest.find('\n').unwrap_or(rest.len())),
            [b'\\', ..] => copy(1 + rest[1..].chars().next().map_or(0, char::len_utf8)),
            [b'#', b'#' | b'\'', ..] => 2,
            [b'#', b'<', ..] => {
                plain.push_str("\"object\"");
                rest.find(['>', '\n']).map_or(rest.len(), |end| end + 1)
            }
            [b'#', b'"', ..] => 1 + copy_string(&rest[1..], &mut plain),
            [b'"', ..] => copy_string(rest, &mut plain),
            _ => copy(1),
        };
        rest = &rest[length..];
    }
    plain.push_str(rest);
    plain.into()
}

/// Copies the string at the start of a text with the escapes that the parser knows, and returns its
/// length. A backslash that begins no escape, as in a regex, stands for itself.
fn copy_string(text: &str, plain: &mut String) -> usize {
    plain.push('"');
    let mut at = 1;
    while let Some(c) = text[at..].chars().next() {
        let decode = |length: usize| {
            let json = format!("\"{}\"", text.get(at..at + length)?);
            Some((serde_json::from_str::<char>(&json).ok()?, length))
        };
        let escape = [2, 6, 12].into_iter().filter(|_| c == '\\').find_map(decode);
        let (meant, length) = escape.unwrap_or((c, c.len_utf8()));
        match meant {
            '"' | '\\' | '\n' | '\r' if c == '\\' => plain.extend(meant.escape_default()),
            _ => plain.push(meant),
        }
        at += length;
        if c == '"' {
            break;
        }
    }
    at
}

fn record<'a>(mut event: &'a Edn<'_>) -> Result<Record<'a>, Problem> {
    while let Edn::Tagged(_, inner) = event {
        event = inner;
    }
    let Edn::Map(fields) = event else {
        return Err(syntax("expected an event as a map"));
    };
    let name = |field: &'a Edn<'_>| match field {
        Edn::Key(text) => Ok(Name::Text(Cow::Borrowed(text))),
        other => value(other, 0).map(Name::Other),
    };
    let mut record = Record { value: Some(Value::Null), ..Record::default() };
    for (key, field) in fields {
        match key {
            Edn::Key(key) => match &**key {
                "index" => record.index = value(field, 0)?,
                "process" => record.process = value(field, 0)?,
                "type" => record.kind = name(field)?,
                "f" => record.f = name(field)?,
                "key" => record.key = Name::Other(value(field, 0)?),
                "value" => record.value = Some(value(field, 0)?),
                "time" => record.time = value(field, 0)?,
                other => record.others.push((other.to_owned(), value(field, 0)?)),
            },
            Edn::Str(key) if key == "type" => return Err(syntax("a field is named as in JSON")),
            _ => {}
        }
    }
    Ok(record)
}

fn value(edn: &Edn<'_>, depth: usize) -> Result<Value, Problem> {
    if depth > DEPTH_MAX {
        return Err(syntax("a value is nested too deeply"));
    }
    let inner = |edn| value(edn, depth + 1);
    Ok(match edn {
        Edn::Nil => Value::Null,
        Edn::Bool(value) => Value::Bool(*value),
        Edn::Int(number) => Value::Int(*number),
        Edn::Double(number) => number.0.into(),
        Edn::Str(text) => Value::from(&**text),
        Edn::Char(c) => c.to_string().into(),
        Edn::Key(name) | Edn::Symbol(name) => Value::Keyword((**name).into()),
        Edn::Vector(list) | Edn::List(list) => list.iter().map(inner).collect::<Result<_, _>>()?,
        Edn::Set(set) => set.iter().map(inner).collect::<Result<_, _>>()?,
        Edn::Map(map) => {
            let entries = map.iter().map(|(key, value)| Ok((inner(key)?, inner(value)?)));
            Value::map(entries.collect::<Result<Vec<_>, Problem>>()?)
        }
        Edn::Tagged(_, tagged) => inner(tagged)?,
        number => {
            let text = number.to_string();
            let text = text.trim_end_matches(['N', 'M']);
            text.parse().map_or_else(|_| Value::Number(text.into()), Value::Int)
        }
    })
}

/// Writes an event as a map. Strings become keywords where Jepsen's checkers expect those.
pub(super) fn write(record: &Record<'_>) -> String {
    let field = |(name, value): (&str, Value)| {
        let value = match name {
            "process" | "type" | "f" => keyword(&value),
            "value" => with_keywords(&value, record.f.as_str()),
            _ => value,
        };
        format!("{} {}", text(&keyword(&name.into())), text(&value))
    };
    let fields: Vec<String> = record.fields().into_iter().map(field).collect();
    format!("{{{}}}", fields.join(", "))
}

/// The value as a keyword, if it is a string that can be one.
fn keyword(value: &Value) -> Value {
    let is_name = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_?.".contains(c))
    };
    match value {
        Value::String(text) if is_name(text) => Value::Keyword(text.clone()),
        _ => value.clone(),
    }
}

/// Turns the names in the steps of a transaction and in a transfer into keywords.
fn with_keywords(value: &Value, f: Option<&str>) -> Value {
    match (value, f) {
        (Value::List(list), None | Some("txn")) => match &**list {
            [f @ Value::String(_), key, value] => [keyword(f), key.clone(), value.clone()].into(),
            _ => list.iter().map(|step| with_keywords(step, f)).collect(),
        },
        (Value::Map(fields), Some("transfer")) => {
            Value::map(fields.iter().map(|(name, value)| (keyword(name), value.clone())))
        }
        _ => value.clone(),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::List(list) => format!("[{}]", list.iter().map(text).collect::<Vec<_>>().join(" ")),
        Value::Map(entries) => {
            let entries =
                entries.iter().map(|(key, value)| format!("{} {}", text(key), text(value)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
        scalar => scalar.to_string(),
    }
}
