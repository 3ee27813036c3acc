//! Client of a session for every backend: calls the store's client, and converts its results for the history. Also
//! converts the status of a node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use checker::{EventKind, Function};
use kv::client::ClientConfig;
use kv::error::Outcome;
use kv::request::Reply;
use kv::status::Status;
use kv_core::{Epoch, Level, ShardId};

use super::{Client, Completion, Invocation, NodeStatus};
use crate::scenario::key_bytes;
use crate::seed::stream;

/// Client of the store, for one session.
pub struct StoreClient {
    client: kv::client::Client,
    /// The newest epoch of each shard that the client has known.
    epochs: BTreeMap<ShardId, Epoch>,
    /// The bytes of each key that was used.
    keys: BTreeMap<String, Bytes>,
}

impl StoreClient {
    /// Creates the client of a session, which knows these nodes. Its jitter comes from the run's seed.
    #[must_use]
    pub fn new(
        nodes: Arc<[String]>,
        deadline: Duration,
        (seed, session): (u64, u64),
        config: ClientConfig,
    ) -> Self {
        let config = ClientConfig {
            timeout: deadline,
            seed: rand::Rng::random(&mut stream(seed, "client", session)),
            ..config
        };
        Self {
            client: kv::client::Client::new(nodes.to_vec(), config),
            epochs: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }

    /// # Panics
    /// If the client has replaced its cluster map by an older one. It would heal that by another request, so no history shows it.
    fn check_map(&mut self) {
        for (shard, view) in &self.client.cluster().shards {
            let newest = self.epochs.entry(*shard).or_default();
            assert!(
                view.epoch >= *newest,
                "a client went back to {} of {shard}",
                view.epoch
            );
            *newest = view.epoch;
        }
    }
}

#[async_trait]
impl Client for StoreClient {
    async fn perform(&mut self, invocation: &Invocation) -> Completion {
        let key = self.keys.entry(invocation.key.clone());
        let key = key
            .or_insert_with_key(|name| key_bytes(name).into())
            .clone();
        let client = &mut self.client;
        let before = client.attempt_count();
        let outcome = match invocation.function {
            Function::Read => client.get(key, level(invocation.level)).await,
            Function::Write => {
                let value = text(invocation.value.expect("a write has a value"));
                client.set(key, value.into()).await
            }
            Function::Delete => client.delete(key).await,
        };
        let attempts = client.attempt_count() - before;
        self.check_map();
        Completion {
            attempts,
            ..completion(outcome)
        }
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
        Outcome::Fail(why) => Completion {
            error: Some(why.to_string()),
            ..Completion::of(EventKind::Fail)
        },
        Outcome::Info(why) => Completion {
            error: Some(why.to_string()),
            ..Completion::of(EventKind::Info)
        },
    }
}

/// The stored value for a number. The first one is empty, and some are long.
fn text(number: i64) -> String {
    match number {
        1 => String::new(),
        _ if number % 16 == 0 => format!("{number:2000}"),
        _ => number.to_string(),
    }
}

/// Parses the number that a session wrote. Any other value becomes -1, which no session writes.
fn integer(value: &[u8]) -> i64 {
    if value.is_empty() {
        return 1;
    }
    let text = std::str::from_utf8(value).ok().map(str::trim_start);
    text.and_then(|text| text.parse().ok()).unwrap_or(-1)
}

fn version(version: kv_core::Version) -> checker::Version {
    checker::Version {
        epoch: version.epoch.0,
        offset: version.offset.0,
    }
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
        runs: runs
            .map(|(epoch, first, last)| (epoch.0, first.0, last.0))
            .collect(),
        digest: status.digest,
    }
}
