//! Client of etcd's JSON gateway (version 3.4 and later). Keys and values are in Base64 there.

use anyhow::{Context as _, bail};
use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use testbed::workload::Completion;
use tokio::net::TcpStream;

use super::{Config, Connection, Request, swapped, value};

/// The elements of the set are the keys from the first of these up to the second.
const SET: [&str; 2] = ["set/", "set0"];

pub(super) struct Etcd(SendRequest<String>);

fn encoded(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

impl Etcd {
    async fn call(&mut self, config: &Config, method: &str, body: Value) -> anyhow::Result<Value> {
        let request =
            hyper::Request::post(format!("/v3/kv/{method}")).header("host", &config.address);
        self.0.ready().await?;
        let reply = self.0.send_request(request.body(body.to_string())?).await?;
        let (status, body) = (reply.status(), reply.into_body().collect().await?.to_bytes());
        let body: Value =
            serde_json::from_slice(&body).with_context(|| format!("HTTP {status}"))?;
        if !status.is_success() {
            bail!("{}", body["message"].as_str().unwrap_or(status.as_str()));
        }
        Ok(body)
    }

    /// The values of a range of keys.
    async fn range(
        &mut self,
        config: &Config,
        mut range: Value,
    ) -> anyhow::Result<Vec<checker::Value>> {
        range["serializable"] = config.options.serializable.into();
        let reply = self.call(config, "range", range).await?;
        let stored =
            |pair: &Value| BASE64_STANDARD.decode(pair["value"].as_str().unwrap_or_default());
        reply["kvs"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|pair| Ok(value(&stored(pair)?)))
            .collect()
    }
}

#[async_trait]
impl Connection for Etcd {
    async fn connect(config: &Config) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(&config.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    async fn perform(
        &mut self,
        config: &Config,
        request: Request<'_>,
    ) -> anyhow::Result<Completion> {
        let pair = |key: &str, value: &str| json!({ "key": encoded(key), "value": encoded(value) });
        match request {
            Request::Read(key) => {
                return Ok(Completion::ok(
                    self.range(config, json!({ "key": encoded(key) })).await?.pop(),
                ));
            }
            Request::ReadSet => {
                let range = json!({ "key": encoded(SET[0]), "range_end": encoded(SET[1]) });
                return Ok(Completion::ok(checker::Value::from_iter(
                    self.range(config, range).await?,
                )));
            }
            Request::Cas { key, from, to } => {
                let (mut compare, target) = match from.as_str() {
                    "" => (json!({ "key": encoded(key), "version": 0 }), "VERSION"),
                    from => (pair(key, from), "VALUE"),
                };
                (compare["target"], compare["result"]) = (target.into(), "EQUAL".into());
                let body =
                    json!({ "compare": [compare], "success": [{ "request_put": pair(key, &to) }] });
                return Ok(swapped(self.call(config, "txn", body).await?["succeeded"] == true));
            }
            Request::Write(key, value) => self.call(config, "put", pair(key, &value)).await?,
            Request::Delete(key) => {
                self.call(config, "deleterange", json!({ "key": encoded(key) })).await?
            }
            Request::Add(element) => {
                self.call(config, "put", pair(&format!("{}{element}", SET[0]), &element)).await?
            }
        };
        Ok(Completion::ok(()))
    }
}
