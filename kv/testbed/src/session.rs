//! The client of one session: calls the store's client, and converts its results for a history.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv::client::Client;
use kv::error::Outcome;
use kv::request::Reply;
use kv_core::{Level, slot_of};
use serde::Serialize;

use crate::number;

/// An operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Returns its value.
    Read(Level),
    /// Sets it to this number.
    Write(i64),
    /// Removes it.
    Delete,
}

/// Result of an operation. Its fields are those of a client's reply (`docs/systems.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Answer {
    /// Why the operation is not `ok`.
    #[serde(rename = "text")]
    pub error: Option<String>,
    /// Whether it may have happened despite the error.
    #[serde(skip)]
    pub is_unknown: bool,
    /// Value that a read returned.
    pub value: Option<i64>,
    /// Epoch and offset of the entry that wrote the value.
    pub version: Option<(u64, u64)>,
    /// Shard whose log has that version, if the key has moved since.
    pub version_shard: Option<u32>,
    /// Last version that the answering node had applied.
    pub token: Option<(u64, u64)>,
    /// Shard that answered.
    pub shard: Option<u32>,
    /// Slot of the key.
    pub slot: u32,
    /// Node that answered.
    pub node: Option<u64>,
    /// Invariant of the client that the operation has broken.
    pub violation: Option<String>,
}

/// Client of the store, for one session.
pub struct Session {
    client: Client,
    /// Minimum size of a value.
    value_bytes: usize,
    /// The bytes of each key that was used.
    keys: BTreeMap<String, Bytes>,
}

impl Session {
    /// Creates a session that shares the config and the connections of `base`. `seed` decides its
    /// jitter.
    #[must_use]
    pub fn new(base: &Client, seed: u64, deadline: Duration, value_bytes: usize) -> Self {
        let mut client = base.new_session(seed);
        client.set_timeout(deadline);
        Self { client, value_bytes, keys: BTreeMap::new() }
    }

    /// Checks that the session token of a reply is not older than the one that the client had, and
    /// that the client keeps it. A history shows that only if a read goes to a replica that is
    /// behind.
    fn check_token(
        &self,
        key: &[u8],
        reply: &Reply,
        had: Option<kv_core::Version>,
    ) -> Result<(), String> {
        let (node, token) = (reply.node, reply.token);
        if let Some(had) = had.filter(|had| *had > token) {
            return Err(format!(
                "has the session token {had}, and reads at {node} with the older {token}"
            ));
        }
        let is_known = self.client.cluster().owner(slot_of(key)) == Some(reply.shard);
        if is_known && self.client.token(key) < Some(token) {
            Err(format!("does not keep the session token {token} of {node}"))
        } else {
            Ok(())
        }
    }

    /// Performs an operation. Returns at the deadline at the latest.
    pub async fn perform(&mut self, key: &str, operation: Operation) -> Answer {
        let key = self.keys.entry(key.to_owned());
        let key = key.or_insert_with_key(|name| key_bytes(name).into()).clone();
        let client = &mut self.client;
        let owner = client.cluster().owner(slot_of(&key));
        let had = client.token(&key).filter(|_| operation == Operation::Read(Level::Replica));
        let outcome = match operation {
            Operation::Read(level) => client.get(key.clone(), level).await,
            Operation::Write(value) => {
                client.set(key.clone(), text(value, self.value_bytes).into()).await
            }
            Operation::Delete => client.delete(key.clone()).await,
        };
        let had = |reply: &Reply| had.filter(|_| owner == Some(reply.shard));
        let checked = match &outcome {
            Outcome::Ok(reply) => self.check_token(&key, reply, had(reply)),
            Outcome::Fail(_) | Outcome::Info(_) => Ok(()),
        };
        Answer { violation: checked.err(), ..Answer::new(&key, outcome) }
    }
}

impl Answer {
    /// Converts the outcome of an operation on a key.
    #[must_use]
    pub fn new(key: &[u8], outcome: Outcome<Reply>) -> Self {
        let pair = |version: kv_core::Version| (version.epoch.0, version.offset.0);
        let plain = Self { slot: slot_of(key).number().into(), ..Self::default() };
        match outcome {
            Outcome::Ok(reply) => Self {
                value: reply.value.as_deref().map(integer),
                version: reply.version.map(pair),
                version_shard: (reply.version_shard != reply.shard)
                    .then(|| number(reply.version_shard)),
                token: Some(pair(reply.token)),
                shard: Some(number(reply.shard)),
                node: Some(reply.node.0),
                ..plain
            },
            Outcome::Fail(why) => Self { error: Some(why.to_string()), ..plain },
            Outcome::Info(why) => Self { error: Some(why.to_string()), is_unknown: true, ..plain },
        }
    }
}

/// The bytes that a client sends for a key of the history. A history has text only, so this is
/// where long keys get an end that is not UTF-8. Length and slot stay the same.
#[must_use]
pub fn key_bytes(name: &str) -> Vec<u8> {
    let Some(start) = name.strip_suffix("longlong") else {
        return name.into();
    };
    let slot = slot_of(name.as_bytes());
    let with_end = |end: u32| [start.as_bytes(), b"\0\xff\n\x80", &end.to_le_bytes()].concat();
    let bytes = (0..=u32::MAX).map(with_end).find(|key| slot_of(key) == slot);
    bytes.expect("four bytes can give any checksum")
}

/// The stored value for a number. The first one is empty, and some are long.
fn text(number: i64, bytes_min: usize) -> String {
    let bytes = match number {
        1 => return String::new(),
        _ if number % 16 == 0 => bytes_min.max(2000),
        _ => bytes_min,
    };
    let digits = number.to_string();
    " ".repeat(bytes.saturating_sub(digits.len())) + &digits
}

/// Parses the number that a session wrote. Any other value becomes -1, which no session writes.
fn integer(value: &[u8]) -> i64 {
    if value.is_empty() {
        return 1;
    }
    let text = std::str::from_utf8(value.trim_ascii_start()).ok();
    text.and_then(|text| text.parse().ok()).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_key_is_not_text_and_keeps_its_slot() {
        let name = format!("k7-{}", "long".repeat(20));
        assert_eq!(slot_of(&key_bytes(&name)), slot_of(name.as_bytes()));
        assert!(String::from_utf8(key_bytes(&name)).is_err());
    }
}
