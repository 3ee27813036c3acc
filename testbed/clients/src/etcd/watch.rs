//! A watch of all keys. It stays open between requests, and passes on whatever the server sends.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::{Config, Etcd, Key, all_within, decoded, number, value};

/// Time for which a request collects changes.
const COLLECTS_FOR: Duration = Duration::from_millis(20);

/// An open watch.
pub(super) struct Stream {
    /// The highest revision that it has returned, or after which it began.
    pub(super) revision: i64,
    body: Incoming,
    /// The bytes of responses that are not returned yet. Each response is a line.
    received: Vec<u8>,
}

impl Stream {
    /// Watches for the changes after a revision.
    pub(super) async fn open(config: &Config, after: i64) -> anyhow::Result<Self> {
        let mut range = all_within("keys");
        range["start_revision"] = after.saturating_add(1).into();

        let mut connection = Etcd::connect(config).await?;
        let body = connection.post(config, "watch", json!({ "create_request": range })).await?;
        Ok(Self { revision: after, body, received: Vec::new() })
    }

    /// The changes since the last call, each as `[revision, key, value]`.
    pub(super) async fn changes(&mut self) -> anyhow::Result<checker::Value> {
        let until = Instant::now() + COLLECTS_FOR;
        while let Ok(frame) = timeout_at(until, self.body.frame()).await {
            let frame = frame.context("the watch has ended")??;
            self.received.extend(frame.into_data().unwrap_or_default());
        }

        // An incomplete response stays for the next call.
        let end = self.received.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
        let lines = Vec::from_iter(self.received.drain(..end));

        let mut changes = Vec::new();
        for response in serde_json::Deserializer::from_slice(&lines).into_iter() {
            let response: Value = response?;
            let result = &response["result"];
            ensure!(
                result.is_object() && result["canceled"] != true,
                "the watch has ended: {response}"
            );

            for event in result["events"].as_array().into_iter().flatten() {
                changes.push(self.change(&event["kv"])?);
            }
        }
        Ok(changes.into_iter().collect())
    }

    /// Converts the key-value pair of an event, and advances the revision.
    fn change(&mut self, pair: &Value) -> anyhow::Result<checker::Value> {
        let revision = number(&pair["mod_revision"]).context("a change has no revision")?;
        self.revision = self.revision.max(revision);

        let key = String::from_utf8(decoded(&pair["key"])?)?;
        let key = key.trim_start_matches(&Key(String::new()).within("keys"));
        Ok([revision.into(), key.into(), value(decoded(&pair["value"])?)].into())
    }
}
