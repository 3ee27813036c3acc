//! `statuses`: what the status of a reply says about its operation.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::problem::{Problem, did_you_mean, listed};

/// Meanings by status, such as `404`, or by class, such as `5xx`.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "BTreeMap<String, Meaning>")]
pub struct Statuses(pub(super) BTreeMap<String, Meaning>);

impl Statuses {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The meaning of a status, or else that of its class.
    #[must_use]
    pub fn get(&self, status: u16) -> Option<&Meaning> {
        self.0.get(&status.to_string()).or_else(|| self.0.get(&format!("{}xx", status / 100)))
    }
}

impl TryFrom<BTreeMap<String, Meaning>> for Statuses {
    type Error = Problem;

    fn try_from(meanings: BTreeMap<String, Meaning>) -> Result<Self, Problem> {
        let is_valid = |status: &str| {
            matches!(
                status.as_bytes(),
                [b'2'..=b'5', b'x', b'x'] | [b'2'..=b'5', b'0'..=b'9', b'0'..=b'9']
            )
        };
        match meanings.keys().find(|status| !is_valid(status)) {
            Some(status) => Err(Problem::range("the status", status, "200 to 599, or 2xx to 5xx")),
            None => Ok(Self(meanings)),
        }
    }
}

/// What a reply says about its operation.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(try_from = "Value")]
pub enum Meaning {
    /// It has happened, and the reply has the result.
    Ok,
    /// It has happened, with these fields as its result.
    Fixed(Map<String, Value>),
    /// It has not happened, and never will.
    Fail,
    /// It may have happened, or may still happen.
    Info,
    /// The key, the element or the lock does not exist.
    Missing,
    /// A `cas` has found another value.
    Mismatch,
}

/// The words for a [`Meaning`].
pub(crate) const OUTCOMES: [&str; 5] = ["ok", "fail", "info", "missing", "mismatch"];

impl TryFrom<Value> for Meaning {
    type Error = Problem;

    fn try_from(written: Value) -> Result<Self, Problem> {
        if let Value::Object(fields) = written {
            return Ok(Self::Fixed(fields));
        }

        match written.as_str() {
            Some("ok") => Ok(Self::Ok),
            Some("fail") => Ok(Self::Fail),
            Some("info") => Ok(Self::Info),
            Some("missing") => Ok(Self::Missing),
            Some("mismatch") => Ok(Self::Mismatch),
            _ => {
                let allowed = listed(OUTCOMES) + ", or a result such as { granted = false }";
                let advice = did_you_mean(written.as_str().unwrap_or_default(), OUTCOMES);
                Err(Problem::range("the outcome", written, allowed + &advice))
            }
        }
    }
}
