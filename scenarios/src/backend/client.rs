//! Client of a session for every backend: calls the store's client, and converts its results for
//! the history. Also converts the status of a node.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use checker::EventKind;
use kv::error::Outcome;
use kv::request::Reply;
use kv::status::Status;
use kv_core::{Level, ShardId, slot_of};

use super::{Client, Completion, Invocation, NodeStatus};
use crate::backend::version;
use crate::scenario::Function;
use crate::scenario::{Workload, key_bytes};
use crate::seed::stream;

/// Client of the store, for one session.
pub struct StoreClient {
    client: kv::client::Client,
    /// Minimum size of a value.
    value_bytes: usize,
    /// The bytes of each key that was used.
    keys: BTreeMap<String, Bytes>,
}

impl StoreClient {
    /// Creates the client of a session. It shares the config and the connections of `base`. Its
    /// jitter comes from the run's seed.
    #[must_use]
    pub fn new(
        base: &kv::client::Client,
        workload: &Workload,
        (seed, session): (u64, u64),
    ) -> Self {
        let mut client = base.new_session(rand::Rng::random(&mut stream(seed, "client", session)));
        client.set_timeout(workload.deadline);
        Self {
            client,
            value_bytes: usize::try_from(workload.value_bytes).expect("a value fits into memory"),
            keys: BTreeMap::new(),
        }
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
}

#[async_trait]
impl Client for StoreClient {
    async fn perform(&mut self, invocation: &Invocation) -> Completion {
        let key = self.keys.entry(invocation.key.clone());
        let key = key.or_insert_with_key(|name| key_bytes(name).into()).clone();
        let client = &mut self.client;
        let owner = client.cluster().owner(slot_of(&key));
        let had = client.token(&key).filter(|_| invocation.level == Some(checker::Level::Replica));
        let outcome = match invocation.function {
            Function::Read => client.get(key.clone(), level(invocation.level)).await,
            Function::Write => {
                let value = text(invocation.value.expect("a write has a value"), self.value_bytes);
                client.set(key.clone(), value.into()).await
            }
            Function::Delete => client.delete(key.clone()).await,
        };
        let had = |reply: &Reply| had.filter(|_| owner == Some(reply.shard));
        let checked = match &outcome {
            Outcome::Ok(reply) => self.check_token(&key, reply, had(reply)),
            Outcome::Fail(_) | Outcome::Info(_) => Ok(()),
        };
        Completion { violation: checked.err(), ..completion(outcome) }
    }
}

pub(super) fn level(level: Option<checker::Level>) -> Level {
    match level {
        Some(checker::Level::Local) => Level::Local,
        Some(checker::Level::Quorum) => Level::Quorum,
        Some(checker::Level::Replica) => Level::Replica,
        Some(checker::Level::Lease) | None => Level::Lease,
    }
}

/// Converts an outcome for the history.
pub(super) fn completion(outcome: Outcome<Reply>) -> Completion {
    match outcome {
        Outcome::Ok(reply) => Completion {
            value: reply.value.as_deref().map(integer),
            version: reply.version.map(version),
            version_shard: (reply.version_shard != reply.shard)
                .then(|| number(reply.version_shard)),
            token: Some(version(reply.token)),
            shard: Some(number(reply.shard)),
            node: Some(reply.node.0),
            ..Completion::of(EventKind::Ok)
        },
        Outcome::Fail(why) => {
            Completion { error: Some(why.to_string()), ..Completion::of(EventKind::Fail) }
        }
        Outcome::Info(why) => {
            Completion { error: Some(why.to_string()), ..Completion::of(EventKind::Info) }
        }
    }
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

/// Number of a shard in a history.
#[must_use]
fn number(shard: ShardId) -> u32 {
    u32::try_from(shard.0).unwrap_or(u32::MAX)
}

pub(super) fn status(status: Status) -> NodeStatus {
    let runs = status.runs.into_iter();
    NodeStatus {
        shard: status.shard.map(number),
        writer_of: status.writer_of.map(|epoch| epoch.0),
        committed: status.committed.0,
        runs: runs.map(|(epoch, first, last)| (epoch.0, first.0, last.0)).collect(),
        digest: status.digest,
    }
}
