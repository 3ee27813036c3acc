//! Arguments and results of operations.
//!
//! `serde_json::Value` does not fit: it has no order, no keywords and only strings as the keys of
//! maps, and it is three times as large.

mod list;

use std::{fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub use self::list::List;
use crate::{map::Set, text::shortened};

/// Maximum number of characters of a value in a message.
const TEXT_MAX: usize = 120;

/// A value of JSON or EDN. Clones share their contents.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Value {
    /// `null` or `nil`.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// An integer. `1.0` is read as 1.
    Int(i64),
    /// Any other number, as text.
    Number(Arc<str>),
    /// A string.
    String(Arc<str>),
    /// A keyword of EDN, without its colon. JSON gets it as a string.
    Keyword(Arc<str>),
    /// An array, a vector, a list, or a sorted set.
    List(List<Self>),
    /// An object or a map, sorted by key.
    Map(Arc<[(Self, Self)]>),
}

// A large history consists mostly of values.
const _: () = assert!(size_of::<Value>() <= 24);

impl Value {
    /// Creates a map. The order of the entries makes no difference.
    pub fn map(entries: impl IntoIterator<Item = (Self, Self)>) -> Self {
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.sort();
        Self::Map(entries.into())
    }

    /// Whether the value is `null`.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns the value if it is an integer that fits an `i64`.
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the value if it is a non-negative integer.
    pub fn as_u64(&self) -> Option<u64> {
        match self {
            Self::Number(text) => text.parse().ok(),
            _ => self.as_i64()?.try_into().ok(),
        }
    }

    /// The text of a string or a keyword.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) | Self::Keyword(text) => Some(text),
            _ => None,
        }
    }

    /// The elements of a list.
    pub fn as_list(&self) -> Option<&[Self]> {
        match self {
            Self::List(elements) => Some(elements),
            _ => None,
        }
    }

    /// The entries of a map, sorted by key.
    pub fn as_map(&self) -> Option<&[(Self, Self)]> {
        match self {
            Self::Map(entries) => Some(entries),
            _ => None,
        }
    }

    /// The elements of a list of two.
    pub fn as_pair(&self) -> Option<(&Self, &Self)> {
        match self.as_list()? {
            [first, second] => Some((first, second)),
            _ => None,
        }
    }

    /// What was expected instead, if the value cannot be compared exactly with others.
    pub(crate) fn flaw(&self) -> Option<&'static str> {
        match self {
            // A parser has made a float of it, and may have lost digits.
            Self::Number(text) if text.contains('e') && !text.parse().is_ok_and(is_exact) => {
                Some("numbers of at most 64 bits; write larger ones as strings")
            }
            Self::List(elements) => elements.iter().find_map(Self::flaw),
            // The entries are sorted, so equal keys are adjacent.
            Self::Map(entries) if entries.windows(2).any(|pair| pair[0].0 == pair[1].0) => {
                Some("each field of an object once")
            }
            Self::Map(entries) => entries.iter().find_map(|(_, value)| value.flaw()),
            _ => None,
        }
    }

    /// Adds the value, and the elements of a list at any depth, to a set.
    pub(crate) fn collect_parts<'v>(&'v self, parts: &mut Set<&'v Self>) {
        if parts.insert(self) {
            for element in self.as_list().unwrap_or_default() {
                element.collect_parts(parts);
            }
        }
    }

    /// Whether the value is a list of steps, each `[f, key, value]`.
    pub(crate) fn is_transaction(&self) -> bool {
        let is_step = |step: &Self| match step.as_list() {
            Some([f, _, _]) => matches!(f.as_str(), Some("r" | "read" | "w" | "write" | "append")),
            _ => false,
        };
        self.as_list().is_some_and(|steps| steps.iter().all(is_step))
    }

    /// The value as the name of a key or an account: strings have no quotes.
    pub fn name(&self) -> String {
        self.as_str().map_or_else(|| self.to_string(), str::to_owned)
    }

    /// The value for a message: printable, and of bounded length.
    pub fn brief(&self) -> String {
        shortened(&self.to_string(), TEXT_MAX)
    }
}

/// Writes JSON, except that keywords keep their colon and the keys of maps their type.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |place| if place == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => write!(f, "{}", serde_json::Value::from(&**text)),
            Self::Keyword(name) => write!(f, ":{name}"),
            Self::List(elements) => {
                f.write_str("[")?;
                for (place, element) in elements.iter().enumerate() {
                    write!(f, "{}{element}", comma(place))?;
                }
                f.write_str("]")
            }
            Self::Map(entries) => {
                f.write_str("{")?;
                for (place, (key, value)) in entries.iter().enumerate() {
                    // A keyword brings its own colon.
                    let colon = if matches!(value, Self::Keyword(_)) { " " } else { ":" };
                    write!(f, "{}{key}{colon}{value}", comma(place))?;
                }
                f.write_str("}")
            }
        }
    }
}

macro_rules! from_integers {
    ($($integer:ty),*) => {$(
        impl From<$integer> for Value {
            fn from(number: $integer) -> Self {
                let large = |_| Self::Number(number.to_string().into());
                i64::try_from(number).map_or_else(large, Self::Int)
            }
        }
    )*};
}

from_integers!(i32, i64, u32, u64, usize);

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        if number.fract() == 0.0 && is_exact(number) {
            Self::Int(number as i64)
        } else {
            Self::Number(format!("{number:?}").into())
        }
    }
}

impl From<()> for Value {
    fn from((): ()) -> Self {
        Self::Null
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text.into())
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Self>, const N: usize> From<[T; N]> for Value {
    fn from(elements: [T; N]) -> Self {
        elements.into_iter().collect()
    }
}

impl<T: Into<Self>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Self::List(elements.into_iter().map(Into::into).collect())
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => to.serialize_unit(),
            Self::Bool(value) => to.serialize_bool(*value),
            Self::Int(number) => to.serialize_i64(*number),
            // A number that JSON cannot hold exactly becomes a string.
            Self::Number(text) => match (text.parse::<u64>(), text.parse::<f64>()) {
                (Ok(number), _) => to.serialize_u64(number),
                (_, Ok(number)) if is_exact(number) => to.serialize_f64(number),
                _ => to.serialize_str(text),
            },
            Self::String(text) | Self::Keyword(text) => to.serialize_str(text),
            Self::List(elements) => to.collect_seq(elements.iter()),
            Self::Map(entries) => {
                to.collect_map(entries.iter().map(|(key, value)| (key.name(), value)))
            }
        }
    }
}

/// Whether a parsed number cannot be an integer that has lost digits.
fn is_exact(number: f64) -> bool {
    number.abs() < 2f64.powi(63)
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Visitor)
    }
}

/// Builds a value from any input of serde.
pub(crate) struct Visitor;

impl<'de> de::Visitor<'de> for Visitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Int(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        // The length is not known in advance. With a buffer on the stack, a short list is allocated
        // only once.
        let mut elements = smallvec::SmallVec::<Value, 16>::new();
        while let Some(element) = list.next_element()? {
            elements.push(element);
        }
        Ok(Value::List(elements.drain(..).collect()))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Value::map(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(json: &str) -> Value {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn values_are_equal_whatever_the_order_of_fields_and_the_spelling_of_numbers() {
        assert_eq!(parsed(r#"{"a":1,"b":[2,null]}"#), parsed(r#"{"b":[2.0,null],"a":1}"#));
        assert_ne!(parsed("1"), parsed("\"1\""));
        assert_ne!(parsed("18446744073709551615"), parsed("18446744073709551614"));
    }

    #[test]
    fn json_survives_a_round_trip() {
        let json = r#"[null,true,-1,1.5,18446744073709551615,"a\n",{"k":[]}]"#;
        assert_eq!(serde_json::to_string(&parsed(json)).unwrap(), json);
        assert_eq!(parsed(json).to_string(), json);
    }

    #[test]
    fn values_that_cannot_be_compared_have_a_flaw() {
        assert!(parsed("[123456789012345678901234567890]").flaw().is_some());
        assert!(parsed(r#"{"a":1,"a":2}"#).flaw().is_some());
        assert!(parsed("[1e-30,18446744073709551615]").flaw().is_none());
        assert_ne!(parsed("950.2890310743691"), parsed("950.2890310743692"));
    }
}
