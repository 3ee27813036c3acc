//! `reply`: where an HTTP reply has the result of its operation.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::problem::Problem;

/// The sources of the fields of a result, by their names.
pub type Reply = BTreeMap<String, Source>;

/// The source of one field: a JSON pointer, a table, or a constant.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub enum Source {
    /// A part of the reply.
    Selected(Selector),
    /// The same value for every reply.
    Constant(Value),
}

/// A part of a reply. The default is the whole body.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Selector {
    /// A JSON pointer (RFC 6901), in which `*` stands for each row of a list.
    pub at: String,
    /// A header that takes the place of the body.
    pub header: Option<String>,
    /// Only the rows count that have these values at these pointers.
    #[serde(rename = "where")]
    pub filter: BTreeMap<String, Value>,
    /// Turns each match into the list of the values at these pointers.
    pub columns: Vec<String>,
    /// Whether the strings are in Base64.
    pub base64: bool,
    /// Whether a reply may lack this part. It is then `null`.
    pub optional: bool,
}

impl TryFrom<Value> for Source {
    type Error = Problem;

    fn try_from(written: Value) -> Result<Self, Problem> {
        let selector = match written {
            Value::String(at) => Selector { at, ..Selector::default() },
            Value::Object(_) => serde_json::from_value(written).map_err(Problem::invalid)?,
            constant => return Ok(Self::Constant(constant)),
        };

        let mut pointers =
            selector.columns.iter().chain(selector.filter.keys()).chain(Some(&selector.at));
        if let Some(wrong) = pointers.find(|text| !text.is_empty() && !text.starts_with('/')) {
            let meant = wrong.trim_start_matches(['$', '.']).replace('.', "/");
            return Err(Problem::Invalid(format!(
                "\"{wrong}\" is not a JSON pointer; did you mean \"/{meant}\"?"
            )));
        }
        if !selector.filter.is_empty() && selector.at.matches("/*").count() != 1 {
            let why = "selects rows, so `at` needs exactly one `*`, as in \"/orders/*/id\"";
            return Err(Problem::contradiction("where", why));
        }
        Ok(Self::Selected(selector))
    }
}
