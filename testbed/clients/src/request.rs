//! The requests that the built-in clients know, and how numbers are stored as texts.

use std::collections::BTreeMap;

use checker::Value;
use serde::{Deserialize, Deserializer};
use testbed::workload::settings::EMPTY_VALUE;

/// The beginning of the name of every key, table and stream. A client touches no other.
pub(super) const PREFIX: &str = "splitbrain";

/// A request as `docs/testbed/systems.md` and `docs/testbed/workloads.md` describe it.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Request {
    Read { key: Key },
    Write { key: Key, value: i64 },
    Delete { key: Key },
    Cas { key: Key, from: Option<i64>, to: i64 },

    Add { element: i64 },
    ReadSet,

    Txn { txn: Vec<Step> },
    Transfer { from: i64, to: i64, amount: i64 },
    ReadAccounts { accounts: Vec<i64> },
    Sql { statements: Vec<String> },

    Enqueue { element: i64 },
    Dequeue,
    Ack { element: i64 },

    Lock { key: Key, owner: i64, lease_ms: u64 },
    Unlock { key: Key, owner: i64 },

    Watch { after: i64 },

    Send { key: Key, msg: i64 },
    Poll { offsets: BTreeMap<Key, u64> },
    CommitOffsets { offsets: BTreeMap<Key, u64> },
    ListCommittedOffsets { keys: Vec<Key> },
}

/// A step of a transaction. In JSON it is an array of its fields.
#[derive(Debug, Hash, Deserialize)]
#[serde(from = "(String, i64, Option<i64>)")]
pub(super) struct Step {
    /// `r`, `w` or `append`.
    pub(super) function: String,
    pub(super) key: i64,
    /// `None` if it reads.
    pub(super) argument: Option<i64>,
}

impl From<(String, i64, Option<i64>)> for Step {
    fn from((function, key, argument): (String, i64, Option<i64>)) -> Self {
        Self { function, key, argument }
    }
}

/// A key as a text. The servers have no other keys.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(pub(super) String);

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Value::deserialize(deserializer)?.name()))
    }
}

impl Key {
    /// Its name at the server, among the keys of one purpose.
    pub(super) fn within(&self, purpose: &str) -> String {
        format!("{PREFIX}/{purpose}/{}", self.0)
    }
}

impl Request {
    pub(super) fn parse(mut body: serde_json::Value) -> serde_json::Result<Self> {
        // Three workloads have a request `read`.
        if body["type"] == "read" && body["key"].is_null() {
            let kind = if body["accounts"].is_null() { "read_set" } else { "read_accounts" };
            body["type"] = kind.into();
        }
        serde_json::from_value(body)
    }

    /// The field of the reply that has the result.
    pub(super) fn result_field(&self) -> Option<&'static str> {
        Some(match self {
            Self::Read { .. } | Self::ReadSet | Self::ReadAccounts { .. } => "value",
            Self::Txn { .. } => "txn",
            Self::Transfer { .. } => "done",
            Self::Sql { .. } => "results",
            Self::Dequeue => "element",
            Self::Lock { .. } => "granted",
            Self::Watch { .. } => "changes",
            Self::Send { .. } => "offset",
            Self::Poll { .. } => "msgs",
            Self::ListCommittedOffsets { .. } => "offsets",
            _ => return None,
        })
    }

    /// Whether it is known to change nothing.
    pub(super) fn is_read(&self) -> bool {
        match self {
            Self::Txn { txn } => txn.iter().all(|step| step.argument.is_none()),
            Self::Read { .. }
            | Self::ReadSet
            | Self::ReadAccounts { .. }
            | Self::Watch { .. }
            | Self::Poll { .. }
            | Self::ListCommittedOffsets { .. } => true,
            _ => false,
        }
    }
}

impl crate::Config {
    /// The text that stores a number, padded with spaces to `value_bytes`.
    pub(super) fn text(&self, value: i64) -> String {
        if value == EMPTY_VALUE {
            return String::new();
        }
        let digits = value.to_string();
        " ".repeat(self.value_bytes.saturating_sub(digits.len())) + &digits
    }
}

/// The number in a stored text. Any other text stays one, which no session has written.
pub(super) fn value(stored: impl AsRef<[u8]>) -> Value {
    let text = String::from_utf8_lossy(stored.as_ref());
    if text.is_empty() {
        return EMPTY_VALUE.into();
    }
    text.trim_start().parse::<i64>().map_or_else(|_| Value::from(&*text), Value::from)
}
