//! Jepsen's EDN: one map after the other, or one vector or list of maps. Tags are ignored, so a
//! record such as `#jepsen.history.Op{…}` is a map.

use std::borrow::Cow;

use clojure_reader::{
    edn::{self, Edn},
    error::{Code, Error},
};

use super::{BYTE_ORDER_MARK, Fatal, Place, Places, Sink, record::Record};
use crate::{error::Problem, history::Name, value::Value};

/// Maximum depth of a value, as for JSON.
const DEPTH_MAX: usize = 128;

/// Passes on the events of a text, until it ends or the sink has had enough.
pub(super) fn read(text: &str, sink: &mut Sink<'_>) -> Result<(), Fatal> {
    let text = &*standard(text);
    let mut places = Places::new(text);
    let mut rest = skip_blank(text);

    // The outer list is not left to the parser, which would hold all events at once and does not
    // tell their lines.
    let closing = match rest.chars().next() {
        Some('[') => Some(']'),
        Some('(') => Some(')'),
        _ => None,
    };
    if closing.is_some() {
        rest = &rest[1..];
    }

    loop {
        rest = skip_blank(rest);
        if rest.is_empty() {
            return match closing {
                Some(_) => Err(places.next(rest).fatal(Problem::Unclosed)),
                None => Ok(()),
            };
        }
        if let Some(after) = closing.and_then(|closing| rest.strip_prefix(closing)) {
            return match skip_blank(after) {
                "" => Ok(()),
                more => Err(places.next(more).fatal(syntax("text after the end of the history"))),
            };
        }

        let here = places.next(rest);
        let (event, after) = edn::read(rest).map_err(|error| malformed(here, rest, &error))?;
        if !sink(here, record(&event).as_mut().map_err(|problem| problem.clone())) {
            return Ok(());
        }
        rest = after;
    }
}

/// Locates an error of the parser in the event with which `text` begins.
fn malformed(event: Place, text: &str, error: &Error) -> Fatal {
    // The event that never ends is the one to correct.
    if is_cut(text, error) {
        return event.fatal(Problem::Cut);
    }

    let line = event.line + error.line.unwrap_or(1) - 1;
    Place { line, ..event }.fatal(problem(error))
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
        text = text
            .trim_start_matches(|c: char| c.is_whitespace() || c == ',' || c == BYTE_ORDER_MARK);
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
    if !text.contains('\\') && !["##", "#'", "#\"", "#<"].iter().any(|form| text.contains(form)) {
        return text.into();
    }

    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(['\\', '"', ';', '#']) {
        plain.push_str(&rest[..at]);
        rest = &rest[at..];

        let mut copy = |length: usize| {
            plain.push_str(&rest[..length]);
            length
        };
        let length = match rest.as_bytes() {
            // A quote in a comment or in a character literal begins no string.
            [b';', ..] => copy(rest.find('\n').unwrap_or(rest.len())),
            [b'\\', ..] => copy(1 + rest[1..].chars().next().map_or(0, char::len_utf8)),
            // Without its prefix, the rest is a symbol.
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
        let escape = if c == '\\' { unescape(&text[at..]) } else { None };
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

/// The character that the escape at the start of a text stands for, and the length of the escape.
fn unescape(text: &str) -> Option<(char, usize)> {
    // The escapes are those of JSON: `\n`, `\u00e9`, or two of the latter as a surrogate pair.
    [2, 6, 12].into_iter().find_map(|length| {
        let json = format!("\"{}\"", text.get(..length)?);
        Some((serde_json::from_str(&json).ok()?, length))
    })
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

    // In Clojure, a missing field is the same as nil.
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
            Edn::Str(_) | Edn::Symbol(_) => {
                record.others.push((value(key, 0)?.name(), value(field, 0)?));
            }
            _ => {}
        }
    }
    Ok(record)
}

/// Converts a value that is nested `depth` levels deep.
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
        // Big integers, big decimals and ratios.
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

/// Writes a value as EDN.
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
