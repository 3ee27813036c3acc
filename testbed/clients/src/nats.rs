//! Client of NATS JetStream. One stream holds all data, on up to five replicas.
//!
//! A register is the last message of a subject, as in the key-value store of NATS. A log is a
//! subject, and the queue a subject with a durable consumer. The requests are those of JetStream's
//! JSON API, so that every version of the server understands them and nothing is retried.

use std::time::Duration;

use anyhow::{Context as _, bail};
use async_nats::{ConnectOptions, HeaderMap, Message, RequestErrorKind, StatusCode, Subject};
use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use checker::Value;
use serde::Deserialize;
use serde_json::json;
use testbed::workload::Completion;

use super::request::{Key, PREFIX, Request, value};
use super::{Config, Connection, Rejection, Unsupported, swapped};

const QUEUE: &str = "splitbrain.queue";
const CONSUMER: &str = "splitbrain.workers";

/// Time after which an element without an ack is delivered again.
const ACK_WAIT: Duration = Duration::from_secs(3);

/// Maximum number of messages of one log in a poll. Each takes a round trip.
const POLLED_MAX: usize = 4;

/// Maximum number of replicas of a stream in JetStream.
const REPLICAS_MAX: usize = 5;

/// Error codes of JetStream.
const NO_CONSUMER: u32 = 10014;
const NO_MESSAGE: u32 = 10037;
const NO_STREAM: u32 = 10059;
const WRONG_SEQUENCE: u32 = 10071;

/// An error in a reply of JetStream.
#[derive(Debug, Deserialize, thiserror::Error)]
#[error("{description}")]
struct ApiError {
    #[serde(default)]
    err_code: u32,
    description: String,
}

/// Whether a result is the error of JetStream with this code.
fn has_code<T>(result: &anyhow::Result<T>, code: u32) -> bool {
    let error = result.as_ref().err().and_then(|error| error.downcast_ref::<ApiError>());
    error.is_some_and(|error| error.err_code == code)
}

/// A message of the stream.
struct StoredMessage {
    sequence: u64,
    value: Value,
}

/// A connection to one server.
pub(super) struct Nats {
    client: async_nats::Client,
    /// The last element that was dequeued, until its ack.
    unacked: Option<Delivery>,
    /// Whether this connection has checked that the consumer exists.
    has_pulled: bool,
}

/// An element that the consumer has delivered.
struct Delivery {
    element: Value,
    ack_subject: Subject,
}

/// The subject of a key. The key is encoded: a subject cannot have spaces, and dots divide it.
fn subject(purpose: &str, Key(key): &Key) -> String {
    format!("{PREFIX}.{purpose}.{}", BASE64_URL_SAFE_NO_PAD.encode(key))
}

impl Nats {
    pub(super) async fn connect(config: &Config) -> anyhow::Result<Self> {
        // The client stays with its own server, to show what that one does in a partition.
        let options = ConnectOptions::new().ignore_discovered_servers().max_reconnects(1);
        let client = options.request_timeout(None).connect(&config.address).await?;
        Ok(Self { client, unacked: None, has_pulled: false })
    }

    async fn request(
        &self,
        subject: String,
        request: async_nats::Request,
    ) -> anyhow::Result<Message> {
        match self.client.send_request(subject, request).await {
            // Nobody has received the request, so it has had no effect.
            Err(error) if error.kind() == RequestErrorKind::NoResponders => {
                bail!(Rejection(error.into()))
            }
            reply => Ok(reply?),
        }
    }

    /// Calls a method of JetStream's API.
    async fn call(&self, method: &str, body: &serde_json::Value) -> anyhow::Result<Message> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.request(format!("$JS.API.{method}"), with_body(body)).await
    }

    async fn call_for_json(
        &self,
        method: &str,
        body: &serde_json::Value,
    ) -> anyhow::Result<serde_json::Value> {
        parsed(&self.call(method, body).await?)
    }

    /// Creates the stream, or the consumer, if the cluster says that there is none.
    async fn create_missing(&self, config: &Config, request: &Request) -> anyhow::Result<()> {
        let info = match request {
            Request::Dequeue => format!("CONSUMER.INFO.{CONSUMER}"),
            _ => format!("STREAM.INFO.{PREFIX}"),
        };
        let info = self.call_for_json(&info, &json!(null)).await;

        if has_code(&info, NO_STREAM) {
            let stream = json!({
                "name": PREFIX,
                "subjects": [format!("{PREFIX}.>")],
                "num_replicas": config.nodes.min(REPLICAS_MAX),
                "allow_direct": config.options.direct,
            });
            self.call_for_json(&format!("STREAM.CREATE.{PREFIX}"), &stream).await?;
        }

        let lacks_consumer = has_code(&info, NO_STREAM) || has_code(&info, NO_CONSUMER);
        if lacks_consumer && matches!(request, Request::Dequeue) {
            let consumer = json!({
                "durable_name": "workers",
                "filter_subject": QUEUE,
                "ack_policy": "explicit",
                "ack_wait": ACK_WAIT.as_nanos(),
            });
            let body = json!({ "stream_name": PREFIX, "config": consumer });
            self.call_for_json(&format!("CONSUMER.DURABLE.CREATE.{CONSUMER}"), &body).await?;
        }
        Ok(())
    }

    /// Returns the sequence number of the message. `after` is that which the subject must have.
    async fn publish(
        &self,
        subject: String,
        text: String,
        after: Option<u64>,
    ) -> anyhow::Result<u64> {
        let mut headers = HeaderMap::new();
        if let Some(sequence) = after {
            headers.insert("Nats-Expected-Last-Subject-Sequence", sequence.to_string());
        }

        let reply = parsed(&self.request(subject, with_body(text).headers(headers)).await?)?;
        reply["seq"].as_u64().context("the reply has no sequence number")
    }

    /// Reads one message: with `direct` from any replica, and else from the leader of the stream.
    async fn get(
        &self,
        config: &Config,
        selector: &serde_json::Value,
    ) -> anyhow::Result<Option<StoredMessage>> {
        if config.options.direct {
            let reply = self.call(&format!("DIRECT.GET.{PREFIX}"), selector).await?;
            let Some(message) = with_content(reply)? else { return Ok(None) };
            let sequence =
                message.headers.as_ref().and_then(|headers| headers.get("Nats-Sequence"));
            let sequence =
                sequence.context("the reply has no sequence number")?.as_str().parse()?;
            return Ok(Some(StoredMessage { sequence, value: value(message.payload) }));
        }

        let reply = self.call_for_json(&format!("STREAM.MSG.GET.{PREFIX}"), selector).await;
        if has_code(&reply, NO_MESSAGE) {
            return Ok(None);
        }

        let message = &reply?["message"];
        Ok(Some(StoredMessage {
            sequence: message["seq"].as_u64().context("the reply has no sequence number")?,
            value: value(BASE64_STANDARD.decode(message["data"].as_str().unwrap_or_default())?),
        }))
    }

    async fn last(
        &self,
        config: &Config,
        subject: String,
    ) -> anyhow::Result<Option<StoredMessage>> {
        self.get(config, &json!({ "last_by_subj": subject })).await
    }

    /// Reads a key, and writes it on the condition that no other write has come between.
    async fn cas(
        &self,
        config: &Config,
        key: &Key,
        from: Option<i64>,
        to: i64,
    ) -> anyhow::Result<Completion> {
        let found = self.last(config, subject("keys", key)).await?;
        let found = found.unwrap_or(StoredMessage { sequence: 0, value: Value::Null });
        if found.value != from.into() {
            return Ok(swapped(false));
        }

        let written =
            self.publish(subject("keys", key), config.text(to), Some(found.sequence)).await;
        if has_code(&written, WRONG_SEQUENCE) {
            // This is no mismatch: the other write may have stored the same value.
            return Ok(Completion::fail("the key was written"));
        }
        written.map(|_| swapped(true))
    }

    /// Reads the next messages of a log. Their offsets are the sequence numbers of the stream.
    async fn poll(&self, config: &Config, key: &Key, mut offset: u64) -> anyhow::Result<Value> {
        let mut messages = Vec::new();
        while messages.len() < POLLED_MAX {
            let next = json!({ "seq": offset.max(1), "next_by_subj": subject("logs", key) });
            let Some(StoredMessage { sequence, value }) = self.get(config, &next).await? else {
                break;
            };
            messages.push(Value::from([sequence.into(), value]));
            offset = sequence + 1;
        }
        Ok(Value::from_iter(messages))
    }

    /// Pulls the next element of the queue. Returns null if there is none.
    async fn dequeue(&mut self, config: &Config) -> anyhow::Result<Value> {
        // A pull from a missing consumer gets no reply at all.
        if !self.has_pulled {
            self.has_pulled = true;
            self.create_missing(config, &Request::Dequeue).await?;
        }

        // The reply has the subject of the queue, so only a subscription of its own can match it.
        let pull = json!({ "batch": 1, "no_wait": true });
        let pull = with_body(pull.to_string()).inbox(self.client.new_inbox());
        let reply = self.request(format!("$JS.API.CONSUMER.MSG.NEXT.{CONSUMER}"), pull).await?;
        let Some(message) = with_content(reply)? else { return Ok(Value::Null) };

        let element = value(message.payload);
        let ack_subject = message.reply.context("the message takes no ack")?;
        self.unacked = Some(Delivery { element: element.clone(), ack_subject });
        Ok(element)
    }

    async fn ack(&mut self, element: i64) -> anyhow::Result<Completion> {
        let Some(delivery) = self.unacked.take_if(|delivery| delivery.element == element.into())
        else {
            return Ok(Completion::fail("this connection has not got the element"));
        };

        self.request(delivery.ack_subject.into_string(), with_body("+ACK".to_owned())).await?;
        Ok(Completion::ok(()))
    }

    /// Performs a request. It fails if the stream does not exist yet.
    async fn attempt(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion> {
        Ok(match request {
            Request::Read { key } => {
                let found = self.last(config, subject("keys", key)).await?;
                Completion::ok(found.map(|found| found.value))
            }
            Request::Write { key, value } => {
                self.publish(subject("keys", key), config.text(*value), None).await?;
                Completion::ok(())
            }
            Request::Cas { key, from, to } => self.cas(config, key, *from, *to).await?,

            Request::Enqueue { element } => {
                self.publish(QUEUE.to_owned(), config.text(*element), None).await?;
                Completion::ok(())
            }
            Request::Dequeue => Completion::ok(self.dequeue(config).await?),
            Request::Ack { element } => self.ack(*element).await?,

            Request::Send { key, msg } => {
                Completion::ok(self.publish(subject("logs", key), config.text(*msg), None).await?)
            }
            Request::Poll { offsets } => {
                let mut logs = Vec::new();
                for (key, offset) in offsets {
                    logs.push((key.0.as_str().into(), self.poll(config, key, *offset).await?));
                }
                Completion::ok(Value::map(logs))
            }
            Request::CommitOffsets { offsets } => {
                for (key, offset) in offsets {
                    // Even after a refusal, the offsets of the other keys may be stored.
                    if let Err(error) =
                        self.publish(subject("offsets", key), offset.to_string(), None).await
                    {
                        return Ok(Completion::info(error));
                    }
                }
                Completion::ok(())
            }
            Request::ListCommittedOffsets { keys } => {
                let mut offsets = Vec::new();
                for key in keys {
                    let found = self.last(config, subject("offsets", key)).await?;
                    offsets.extend(found.map(|found| (key.0.as_str().into(), found.value)));
                }
                Completion::ok(Value::map(offsets))
            }
            _ => bail!(Unsupported),
        })
    }
}

fn with_body(text: String) -> async_nats::Request {
    async_nats::Request::new().payload(text.into())
}

/// The body of a reply, or the [`ApiError`] in it.
fn parsed(reply: &Message) -> anyhow::Result<serde_json::Value> {
    let body: serde_json::Value = serde_json::from_slice(&reply.payload)?;
    match body.get("error") {
        Some(error) => bail!(ApiError::deserialize(error)?),
        None => Ok(body),
    }
}

/// `None` if the reply says that there is no message.
fn with_content(reply: Message) -> anyhow::Result<Option<Message>> {
    match reply.status {
        None => Ok(Some(reply)),
        Some(StatusCode::NOT_FOUND) => Ok(None),
        Some(status) => bail!("{status} {}", reply.description.unwrap_or_default()),
    }
}

#[async_trait]
impl Connection for Nats {
    async fn perform(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion> {
        let result = self.attempt(config, request).await;
        let lacks_stream = has_code(&result, NO_STREAM);

        match result {
            Err(error) if lacks_stream || error.is::<Rejection>() => {
                // This request has not happened. The next one should find the stream.
                let created = self.create_missing(config, request).await;
                Ok(Completion::fail(created.err().unwrap_or(error)))
            }
            result => result,
        }
    }
}
