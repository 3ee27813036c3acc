//! The client of one session: calls the store's client, and converts its results for a history.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv::client::Client;
use kv::error::{ClientError, Outcome};
use kv::request::Reply;
use kv::scan::{Row, Scan};
use kv_core::{Condition, Etag, Level, Version, slot_of};
use serde::Serialize;

use crate::data::{DataShape, PRIVATE_PREFIX, integer, key_name};
use crate::number;

/// An operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Returns the value of the key.
    Read(Level),
    /// Sets the key to this number.
    Write(i64),
    /// Removes the key.
    Delete,
    /// Sets the key to the second number if its value is the first. `None` means no value.
    Cas(Option<i64>, i64),
    /// Returns all keys that have the key as their prefix, and their values.
    Scan(Level),
}

/// Result of an operation. Its fields are those of a client's reply (`docs/testbed/systems.md`).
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
    /// Keys and values that a scan returned.
    #[serde(skip)]
    pub rows: Option<Vec<(String, i64)>>,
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
    shape: DataShape,
    /// The bytes of each key that was used.
    keys: BTreeMap<String, Bytes>,
    /// The last value that was read or written, with its version.
    seen: Option<(i64, Etag)>,
    deadline: Duration,
}

impl Session {
    /// Creates a session that shares the config and the connections of `base`. `seed` decides its
    /// jitter.
    #[must_use]
    pub fn new(base: &Client, seed: u64, deadline: Duration, shape: DataShape) -> Self {
        let mut client = base.new_session(seed);
        client.set_timeout(deadline);
        Self { client, shape, keys: BTreeMap::new(), seen: None, deadline }
    }

    /// Checks that the session token of a reply is not older than the one that the client had, and
    /// that the client keeps it. A history shows that only if a read goes to a replica that is
    /// behind.
    fn check_token(&self, key: &[u8], reply: &Reply, had: Option<Version>) -> Result<(), String> {
        let Reply { node, token, .. } = *reply;
        if let Some(had) = had
            && had > token
        {
            return Err(format!(
                "has the session token {had}, and reads at {node} with the older {token}"
            ));
        }

        let is_from_known_owner = self.client.cluster().owner(slot_of(key)) == Some(reply.shard);
        if is_from_known_owner && self.client.token(key) < Some(token) {
            return Err(format!("does not keep the session token {token} of {node}"));
        }
        Ok(())
    }

    /// Performs an operation. Returns at the deadline at the latest.
    pub async fn perform(&mut self, key: &str, operation: Operation) -> Answer {
        let shape = self.shape;
        let key = match operation {
            Operation::Scan(_) => Bytes::copy_from_slice(key.as_bytes()),
            _ => self.keys.entry(key.to_owned()).or_insert_with(|| shape.key(key)).clone(),
        };

        // The operation may change what the client knows about the key.
        let owner_before = self.client.cluster().owner(slot_of(&key));
        let token_before = self.client.token(&key);

        let outcome = match operation {
            Operation::Read(level) => self.client.get(key.clone(), level).await,
            Operation::Write(value) => self.client.set(key.clone(), shape.value(value)).await,
            Operation::Delete => self.client.delete(key.clone()).await,
            Operation::Cas(from, to) => {
                let condition = self.cas_condition(from, to);
                self.client.set_if(key.clone(), shape.value(to), condition).await
            }
            Operation::Scan(level) => return self.scan(key, level).await,
        };
        let Outcome::Ok(reply) = &outcome else { return Answer::new(&key, outcome) };

        let value = match operation {
            Operation::Write(value) | Operation::Cas(_, value) => Some(value),
            _ => reply.value.as_deref().map(integer),
        };
        self.seen = value.zip(reply.etag);

        // Only a `replica` read depends on the token, and tokens of two shards are not comparable.
        let is_bound_by_token =
            operation == Operation::Read(Level::Replica) && owner_before == Some(reply.shard);
        let had = token_before.filter(|_| is_bound_by_token);
        let violation = self.check_token(&key, reply, had).err();
        Answer { violation, ..Answer::new(&key, outcome) }
    }

    /// The condition of a compare-and-set. A run writes each value once, so the version of a value
    /// can stand for it. An even `to` uses the version if it is known, so both kinds are tested.
    fn cas_condition(&self, from: Option<i64>, to: i64) -> Condition {
        let Some(from) = from else { return Condition::Absent };
        match self.seen {
            Some((value, etag)) if value == from && to % 2 == 0 => Condition::Version(etag),
            _ => Condition::Value(self.shape.value(from)),
        }
    }

    /// Performs a scan, and checks the order and the prefix of its rows.
    async fn scan(&mut self, prefix: Bytes, level: Level) -> Answer {
        let limit = self.shape.page_rows;
        let scan = Scan { prefix: prefix.clone(), values: true, limit, level, ..Scan::default() };
        let result = tokio::time::timeout(self.deadline, self.read_pages(scan)).await;
        let rows = match result.unwrap_or_else(|_| Err("the scan timed out".to_owned())) {
            Ok(rows) => rows,
            Err(error) => return Answer { error: Some(error), ..Answer::default() },
        };

        let is_ordered = rows.is_sorted_by(|row, next| {
            (slot_of(&row.key), &row.key) < (slot_of(&next.key), &next.key)
        });
        let is_valid = is_ordered && rows.iter().all(|row| row.key.starts_with(&prefix));
        let violation = (!is_valid)
            .then(|| "scans a key twice, out of order, or without the prefix".to_owned());

        let rows = rows
            .iter()
            .filter(|row| !row.key.starts_with(PRIVATE_PREFIX))
            .map(|row| (key_name(&row.key), row.value.as_deref().map_or(-1, integer)))
            .collect();
        Answer { rows: Some(rows), violation, ..Answer::default() }
    }

    /// Reads all pages of a scan.
    async fn read_pages(&mut self, mut scan: Scan) -> Result<Vec<Row>, String> {
        let mut rows = Vec::new();
        loop {
            let page = self.client.scan(&scan).await.map_err(|error| error.to_string())?;
            rows.extend(page.rows);

            scan.cursor = page.cursor;
            if scan.cursor.is_none() {
                return Ok(rows);
            }
        }
    }
}

impl Answer {
    /// Converts the outcome of an operation on a key.
    #[must_use]
    pub fn new(key: &[u8], outcome: Outcome<Reply>) -> Self {
        let pair = |version: Version| (version.epoch.0, version.offset.0);
        let base = Self { slot: slot_of(key).number().into(), ..Self::default() };

        match outcome {
            Outcome::Ok(reply) => Self {
                value: reply.value.as_deref().map(integer),
                version: reply.version.map(pair),
                version_shard: (reply.version_shard != reply.shard)
                    .then(|| number(reply.version_shard)),
                token: Some(pair(reply.token)),
                shard: Some(number(reply.shard)),
                node: Some(reply.node.0),
                ..base
            },
            Outcome::Fail(ClientError::Mismatch(present)) => {
                let error = Some("the key has another value".to_owned());
                Self { error, ..Self::new(key, Outcome::Ok(*present)) }
            }
            Outcome::Fail(why) => Self { error: Some(why.to_string()), ..base },
            Outcome::Info(why) => Self { error: Some(why.to_string()), is_unknown: true, ..base },
        }
    }
}
