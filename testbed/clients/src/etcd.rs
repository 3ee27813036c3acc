//! Client of etcd's JSON gateway (version 3.3 and later). Keys and values are in Base64 there, and
//! numbers are texts.

mod watch;

use anyhow::{Context as _, bail};
use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use testbed::workload::Completion;
use tokio::net::TcpStream;
use tokio::time::timeout;

use self::watch::Stream;
use super::request::{Key, PREFIX, Request, value};
use super::{Config, Connection, Unsupported, swapped};

/// The part of its deadline for which a client waits in line for a lock.
const LOCK_WAIT_SHARE: f64 = 0.15;

/// The start of the gateway's paths, and the same in version 3.3.
const API: &str = "/v3";
const BETA_API: &str = "/v3beta";

/// A connection to one member.
pub(super) struct Etcd {
    sender: SendRequest<String>,
    api: &'static str,
    /// The watch of the last request `watch`, on a connection of its own.
    stream: Option<Stream>,
}

fn encoded(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

fn decoded(field: &Value) -> anyhow::Result<Vec<u8>> {
    Ok(BASE64_STANDARD.decode(field.as_str().unwrap_or_default())?)
}

fn number(field: &Value) -> Option<i64> {
    field.as_str()?.parse().ok()
}

/// The range of all keys of a purpose.
fn all_within(purpose: &str) -> Value {
    // `0` follows `/` in ASCII, so the range has exactly the keys with the prefix.
    let bound = |last: char| encoded(&format!("{PREFIX}/{purpose}{last}"));
    json!({ "key": bound('/'), "range_end": bound('0') })
}

/// The id of an owner's lease. It is far from those that etcd and other clients choose.
fn lease_of(owner: i64) -> String {
    (0x5B17_0000_0000_i64.saturating_add(owner)).to_string()
}

impl Etcd {
    pub(super) async fn connect(config: &Config) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(&config.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self { sender, api: API, stream: None })
    }

    /// Returns the body of a successful reply.
    async fn post(
        &mut self,
        config: &Config,
        method: &str,
        body: Value,
    ) -> anyhow::Result<Incoming> {
        let request =
            hyper::Request::post(format!("{}/{method}", self.api)).header("host", &config.address);
        self.sender.ready().await?;
        let reply = self.sender.send_request(request.body(body.to_string())?).await?;

        let status = reply.status();
        if status.is_success() {
            return Ok(reply.into_body());
        }

        // The gateway's own errors are JSON, so a request that gets a text has had no effect.
        let is_text = reply
            .headers()
            .get("content-type")
            .is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
        let error = read_json(reply.into_body()).await;
        if status == hyper::StatusCode::NOT_FOUND && is_text && self.api == API {
            self.api = BETA_API;
            return Box::pin(self.post(config, method, body)).await;
        }

        let error = error.with_context(|| format!("HTTP {status}"))?;
        let message = error["message"].as_str().unwrap_or(status.as_str()).to_owned();
        bail!(ServerError { status, message })
    }

    async fn call(&mut self, config: &Config, method: &str, body: Value) -> anyhow::Result<Value> {
        read_json(self.post(config, method, body).await?).await
    }

    /// The values of a range of keys.
    async fn range(
        &mut self,
        config: &Config,
        mut range: Value,
    ) -> anyhow::Result<Vec<checker::Value>> {
        range["serializable"] = config.options.serializable.into();
        let reply = self.call(config, "kv/range", range).await?;
        let pairs = reply["kvs"].as_array().into_iter().flatten();
        pairs.map(|pair| decoded(&pair["value"]).map(value)).collect()
    }

    /// Asks etcd's lock service. The fencing token is the revision that has created the owner's
    /// key.
    async fn lock(
        &mut self,
        config: &Config,
        key: &Key,
        owner: i64,
        lease_ms: u64,
    ) -> anyhow::Result<checker::Value> {
        let lease = json!({ "ID": lease_of(owner), "TTL": lease_ms.div_ceil(1000) });
        self.call(config, "lease/grant", lease).await?;

        let request = json!({ "name": encoded(&key.within("locks")), "lease": lease_of(owner) });
        let wait_max = config.deadline.mul_f64(LOCK_WAIT_SHARE);
        let Ok(reply) = timeout(wait_max, self.call(config, "lock/lock", request)).await else {
            // Only the end of its connection withdraws a request.
            *self = Self::connect(config).await?;
            self.unlock(config, owner).await?;
            return Ok(false.into());
        };

        let own_key = json!({ "key": reply?["key"] });
        if config.options.unfenced {
            return Ok(true.into());
        }

        // If the key is gone, the lease has expired already, and the lock with it.
        let found = self.call(config, "kv/range", own_key).await?;
        Ok(number(&found["kvs"][0]["create_revision"]).map_or(false.into(), Into::into))
    }

    /// Revokes an owner's lease, which deletes its key and so releases the lock.
    async fn unlock(&mut self, config: &Config, owner: i64) -> anyhow::Result<()> {
        let has_expired = |error: &ServerError| error.status == hyper::StatusCode::NOT_FOUND;
        match self.call(config, "lease/revoke", json!({ "ID": lease_of(owner) })).await {
            Err(error) if error.downcast_ref().is_some_and(has_expired) => Ok(()),
            reply => reply.map(drop),
        }
    }
}

/// A reply with an error status.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ServerError {
    status: hyper::StatusCode,
    message: String,
}

async fn read_json(body: Incoming) -> anyhow::Result<Value> {
    Ok(serde_json::from_slice(&body.collect().await?.to_bytes())?)
}

#[async_trait]
impl Connection for Etcd {
    async fn perform(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion> {
        let name = |key: &Key| encoded(&key.within("keys"));
        let pair = |key: &Key, value: &i64| {
            let value = encoded(&config.text(*value));
            json!({ "key": name(key), "value": value })
        };

        Ok(match request {
            Request::Read { key } => {
                Completion::ok(self.range(config, json!({ "key": name(key) })).await?.pop())
            }
            Request::Write { key, value } => {
                self.call(config, "kv/put", pair(key, value)).await?;
                Completion::ok(())
            }
            Request::Delete { key } => {
                self.call(config, "kv/deleterange", json!({ "key": name(key) })).await?;
                Completion::ok(())
            }
            Request::Cas { key, from, to } => {
                let (mut compare, target) = match from {
                    // A key that does not exist has version 0.
                    None => (json!({ "key": name(key), "version": 0 }), "VERSION"),
                    Some(from) => (pair(key, from), "VALUE"),
                };
                compare["target"] = target.into();
                compare["result"] = "EQUAL".into();

                let body =
                    json!({ "compare": [compare], "success": [{ "request_put": pair(key, to) }] });
                swapped(self.call(config, "kv/txn", body).await?["succeeded"] == true)
            }

            Request::Add { element } => {
                let key = Key(element.to_string());
                let pair = json!({ "key": encoded(&key.within("set")), "value": encoded(&key.0) });
                self.call(config, "kv/put", pair).await?;
                Completion::ok(())
            }
            Request::ReadSet => {
                let elements = self.range(config, all_within("set")).await?;
                Completion::ok(checker::Value::from_iter(elements))
            }

            Request::Lock { key, owner, lease_ms } => {
                Completion::ok(self.lock(config, key, *owner, *lease_ms).await?)
            }
            Request::Unlock { owner, .. } => {
                self.unlock(config, *owner).await?;
                Completion::ok(())
            }

            Request::Watch { after } => {
                // The open watch serves only a request that continues where it stands.
                let stream = match self.stream.take().filter(|stream| stream.revision == *after) {
                    Some(stream) => stream,
                    None => Stream::open(config, *after).await?,
                };
                Completion::ok(self.stream.insert(stream).changes().await?)
            }
            _ => bail!(Unsupported),
        })
    }
}
