//! JSON: one object a line, or one array of objects.

use std::{borrow::Cow, fmt, mem};

use serde::{Deserialize, Deserializer, de};
use strum::{Display, EnumCount, EnumString};

use super::{Fatal, Place, Places, Sink, record::Record};
use crate::{error::Problem, history::Name, value::Visitor};

/// Parses a line of JSON Lines into an empty record.
pub(super) fn line<'a>(text: &'a str, record: &mut Record<'a>) -> Result<(), Problem> {
    let mut parser = serde_json::Deserializer::from_str(text);
    match parser.deserialize_map(RecordVisitor(record)).and_then(|()| parser.end()) {
        Ok(()) => Ok(()),
        Err(error) if error.is_eof() && !text.ends_with('\n') => Err(Problem::Cut),
        // UTF-16 without a byte order mark is valid UTF-8, with many zero bytes.
        Err(_) if text.contains('\0') => Err(Problem::NotText),
        Err(_) if is_row(text) => Err(Problem::Csv),
        Err(error) => Err(Problem::of_json(&error)),
    }
}

/// Whether a line has at least three columns, and is no object.
fn is_row(text: &str) -> bool {
    !text.contains(['{', '}']) && !text.contains("\":") && text.split([',', ';', '\t']).count() >= 3
}

/// Passes on the events of an array, until it ends or the sink has had enough.
pub(super) fn array(text: &str, sink: &mut Sink<'_>) -> Result<(), Fatal> {
    let mut places = Places::new(text);
    let mut rest = text.trim_ascii_start().strip_prefix('[').unwrap_or(text).trim_ascii_start();

    loop {
        if let Some(after) = rest.strip_prefix(']') {
            return match after.trim_ascii_start() {
                "" => Ok(()),
                more => Err(places.next(more).fatal(syntax("text after its end"))),
            };
        }

        // Each event is parsed as a stream of its own, since only a stream tells where it ends.
        let here = places.next(rest);
        let mut stream = serde_json::Deserializer::from_str(rest).into_iter::<Record<'_>>();
        let goes_on = match &mut stream.next() {
            None => return Err(here.fatal(Problem::Unclosed)),
            Some(Err(error)) => return Err(malformed(here, error)),
            Some(Ok(record)) => sink(here, Ok(record)),
        };
        if !goes_on {
            return Ok(());
        }

        rest = rest[stream.byte_offset()..].trim_ascii_start();
        match rest.strip_prefix(',') {
            Some(next) => rest = next.trim_ascii_start(),
            None if rest.is_empty() || rest.starts_with(']') => {}
            None => return Err(places.next(rest).fatal(syntax("expected `,` or `]`"))),
        }
    }
}

/// Locates an error of the parser in an event of an array.
fn malformed(event: Place, error: &serde_json::Error) -> Fatal {
    if error.is_eof() {
        return event.fatal(Problem::Cut);
    }
    if error.is_data() {
        return event.fatal(Problem::of_json(error));
    }

    // The parser counts lines from the start of the event.
    let line = event.line + error.line().saturating_sub(1);
    Place { line, ..event }.fatal(syntax(&Problem::detail(error)))
}

fn syntax(detail: &str) -> Problem {
    Problem::Syntax { format: "a JSON array", detail: detail.to_owned() }
}

/// Writes an event as an object.
pub(super) fn write(record: &Record<'_>) -> String {
    let fields = record
        .fields()
        .into_iter()
        .map(|(name, value)| (name.to_owned(), serde_json::json!(value)));
    serde_json::Value::Object(fields.collect()).to_string()
}

impl<'de> Deserialize<'de> for Record<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut record = Self::default();
        from.deserialize_map(RecordVisitor(&mut record))?;
        Ok(record)
    }
}

/// Fills a record in place, since moving it would take a tenth of the time of a large check.
struct RecordVisitor<'r, 'de>(&'r mut Record<'de>);

impl<'de> de::Visitor<'de> for RecordVisitor<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an event as an object")
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let record = self.0;
        let mut seen = [false; Field::COUNT];
        let mut other = String::new();

        while let Some(field) = map.next_key_seed(FieldVisitor(&mut other))? {
            if mem::replace(&mut seen[field as usize], true) && field != Field::Other {
                return Err(de::Error::custom(format_args!("duplicate field {field}")));
            }

            match field {
                Field::Index => record.index = map.next_value()?,
                Field::Process => record.process = map.next_value()?,
                Field::Type => record.kind = map.next_value()?,
                Field::F => record.f = map.next_value()?,
                Field::Key => record.key = map.next_value()?,
                Field::Value => record.value = Some(map.next_value()?),
                Field::Time => record.time = map.next_value()?,
                Field::Other => {
                    record.others.push((mem::take(&mut other), map.next_value()?));
                }
            }
        }
        Ok(())
    }
}

/// The fields that a record has a place for.
#[derive(Clone, Copy, PartialEq, Eq, Display, EnumCount, EnumString)]
#[strum(serialize_all = "lowercase")]
enum Field {
    Index,
    Process,
    Type,
    F,
    Key,
    Value,
    Time,
    Other,
}

/// Recognises the name of a field, and stores it if it is another one.
struct FieldVisitor<'n>(&'n mut String);

impl<'de> de::DeserializeSeed<'de> for FieldVisitor<'_> {
    type Value = Field;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Field, D::Error> {
        from.deserialize_identifier(self)
    }
}

impl de::Visitor<'_> for FieldVisitor<'_> {
    type Value = Field;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E>(self, name: &str) -> Result<Field, E> {
        let field = name.parse().unwrap_or(Field::Other);
        if field == Field::Other {
            name.clone_into(self.0);
        }
        Ok(field)
    }
}

impl<'de> Deserialize<'de> for Name<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(NameVisitor)
    }
}

/// Borrows a string, and leaves everything else to the visitor of values.
struct NameVisitor;

macro_rules! as_value {
    ($($method:ident($type:ty)),*) => {$(
        fn $method<E: de::Error>(self, found: $type) -> Result<Name<'de>, E> {
            Visitor.$method(found).map(Name::Other)
        }
    )*};
}

impl<'de> de::Visitor<'de> for NameVisitor {
    type Value = Name<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Visitor.expecting(f)
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Name<'de>, E> {
        Ok(Name::Text(Cow::Borrowed(text)))
    }

    as_value!(visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_unit<E>(self) -> Result<Name<'de>, E> {
        Ok(Name::default())
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<Name<'de>, A::Error> {
        Visitor.visit_seq(list).map(Name::Other)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Name<'de>, A::Error> {
        Visitor.visit_map(map).map(Name::Other)
    }
}
