//! `save`: the parts of a reply that later requests use as placeholders.

use serde::Deserialize;
use serde_json::Value;

use crate::problem::Problem;
use crate::spec::pattern::Pattern;

/// Where a reply has a value. A JSON pointer may stand for `at`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub struct Saved(pub Place);

/// The same as a table.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Place {
    /// A JSON pointer (RFC 6901) into the body.
    At(String),
    /// A header.
    Header(String),
    /// A cookie. The placeholder follows its later changes.
    Cookie(String),
    /// A regular expression for the body. Its first group has the value.
    Pattern(Pattern),
}

impl TryFrom<Value> for Saved {
    type Error = Problem;

    fn try_from(written: Value) -> Result<Self, Problem> {
        let place = match written {
            Value::String(pointer) => Place::At(pointer),
            table => serde_json::from_value(table).map_err(Problem::invalid)?,
        };

        match &place {
            Place::At(pointer) if !pointer.is_empty() && !pointer.starts_with('/') => Err(
                Problem::Invalid(format!("\"{pointer}\" is not a JSON pointer; begin it with /")),
            ),
            Place::Pattern(pattern) if !pattern.has_group() => {
                Err(Problem::invalid("put the part of the pattern that is saved in parentheses"))
            }
            _ => Ok(Self(place)),
        }
    }
}
