//! One line of a history: an invocation or a completion of an operation.
//!
//! The format is Jepsen's, plus a few optional fields of Splitbrain that make the checks more
//! precise. Only Jepsen's own fields are required, so that histories of other stores can be
//! checked. Events are written with a fixed order of fields and without empty ones, so that the
//! same events give the same bytes.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString};

use crate::value::Value;

/// Version of a log entry, `(epoch, offset)`; written as `[epoch, offset]`, ordered
/// lexicographically.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct Version {
    /// The configuration in which the entry was created.
    pub epoch: u64,
    /// Offset of the entry in its shard's log, from 1.
    pub offset: u64,
}

impl From<(u64, u64)> for Version {
    fn from((epoch, offset): (u64, u64)) -> Self {
        Self { epoch, offset }
    }
}

impl From<Version> for (u64, u64) {
    fn from(version: Version) -> Self {
        (version.epoch, version.offset)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {})", self.epoch, self.offset)
    }
}

/// Type of an event: the invocation of an operation, or its outcome.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize, Display, EnumString)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum EventKind {
    /// The process invokes an operation.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not happen and never will.
    Fail,
    /// The outcome is indeterminate: the operation may take effect at any time from its invocation
    /// on, or never.
    Info,
}

/// Consistency level of a read.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize, Display, EnumString)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum Level {
    /// At any node that believes to be the writer.
    Local,
    /// At the writer, while its lease is valid.
    Lease,
    /// At the writer, after a quorum confirmed its epoch.
    Quorum,
    /// At any replica.
    Replica,
}

/// Reason why a node refused a compare-and-set. Unlike other failures, it is a claim about the key.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize, EnumString)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum Refusal {
    /// The comparison failed: the key does not have the expected value.
    Mismatch,
    /// The key does not exist.
    Absent,
}

/// Prefix of the `error` of an operation that failed with Maelstrom's code 20.
pub const KEY_DOES_NOT_EXIST: &str = "key-does-not-exist";

/// Prefix of the `error` of an operation that failed with Maelstrom's code 22.
pub const PRECONDITION_FAILED: &str = "precondition-failed";

impl Refusal {
    /// The refusal in a history without the field `refusal`, whose errors have Maelstrom's names.
    pub(crate) fn of_error(error: &str) -> Option<Self> {
        if error.starts_with(KEY_DOES_NOT_EXIST) {
            Some(Self::Absent)
        } else if error.starts_with(PRECONDITION_FAILED) {
            Some(Self::Mismatch)
        } else {
            None
        }
    }
}

/// One event of a history, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Position in the global order that the history shares with `events.jsonl`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The logical client; it has at most one open operation.
    pub process: u64,
    /// The client's session, which outlives a process that ended in `info`. Without it, the process
    /// is the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// Invocation, or outcome.
    #[serde(rename = "type")]
    pub kind: EventKind,
    /// Name of the operation, such as `read`.
    pub f: Arc<str>,
    /// The key; null if the whole history is about one object.
    pub key: Option<String>,
    /// The argument of an invocation, or the result of an `ok` completion.
    pub value: Value,
    /// Time in nanoseconds. It orders the events only in a file without `index`.
    #[serde(default)]
    pub time: u64,
    /// The slot of the key, in a system that assigns slots to shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u32>,
    /// The shard that replied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// The node that replied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The level of a read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// Version of the entry that wrote the returned value, or that this write became.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// The shard whose log has that version, if the key has moved to another shard since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_shard: Option<u32>,
    /// On an invocation: the log position that the reply must include. On a completion: the one
    /// that it includes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Version>,
    /// Reason for the outcome `fail` or `info`, as text for users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// On the `fail` of a compare-and-set: what the node found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Refusal>,
    /// Whether this is one of the reads that run after all faults have healed. The functions
    /// `final-read` and `final-poll` are final without it.
    #[serde(rename = "final", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
}

impl Event {
    /// Creates an event with Jepsen's fields only. Callers set the others if they are known.
    pub fn new(process: u64, kind: EventKind, f: &str, key: &str, value: Value) -> Self {
        Self {
            index: None,
            process,
            session: None,
            kind,
            f: f.into(),
            key: Some(key.to_owned()),
            value,
            time: 0,
            slot: None,
            shard: None,
            node: None,
            level: None,
            version: None,
            version_shard: None,
            token: None,
            error: None,
            refusal: None,
            is_final: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_event_keeps_its_bytes_through_a_round_trip() {
        let line = concat!(
            r#"{"index":7,"process":3,"session":1,"type":"ok","f":"read","key":"a","value":4,"#,
            r#""time":12,"shard":0,"node":2,"level":"lease","version":[2,17],"token":[2,20]}"#
        );
        let event: Event = serde_json::from_str(line).unwrap();
        assert_eq!(event.version, Some(Version { epoch: 2, offset: 17 }));
        assert_eq!(serde_json::to_string(&event).unwrap(), line);
    }

    #[test]
    fn key_and_value_are_written_even_when_there_are_none() {
        let mut event = Event::new(0, EventKind::Invoke, "read", "a", Value::Null);
        event.key = None;
        let line = serde_json::to_string(&event).unwrap();
        assert_eq!(
            line,
            r#"{"process":0,"type":"invoke","f":"read","key":null,"value":null,"time":0}"#
        );
    }

    #[test]
    fn versions_are_ordered_by_epoch_first() {
        assert!(Version { epoch: 1, offset: 9 } < Version { epoch: 2, offset: 1 });
    }
}
