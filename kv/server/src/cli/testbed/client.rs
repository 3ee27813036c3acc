//! `kv testbed client`: one session as a client process of the test bed
//! (`docs/testbed/systems.md`).

use std::io::BufRead as _;
use std::time::Duration;

use anyhow::Context as _;
use kv::client::Client;
use kv_testbed::data::DataShape;
use kv_testbed::session::{Operation, Session};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::arguments::Level;
use crate::cli::print;

/// Error codes of the protocol.
const UNKNOWN: u32 = 13;
const UNAVAILABLE: u32 = 11;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Request {
    Init { timeout_ms: u64, value_bytes: usize },
    Read { key: String, level: Option<Level> },
    Write { key: String, value: i64 },
    Delete { key: String },
    Cas { key: String, from: Option<i64>, to: i64 },
    Scan { key: String, level: Option<Level> },
}

/// Answers the requests on stdin until it ends.
pub(super) async fn serve(base: &Client, seed: u64) -> anyhow::Result<()> {
    let mut session = None;
    loop {
        let mut line = String::new();
        if std::io::stdin().lock().read_line(&mut line)? == 0 {
            return Ok(());
        }

        let request: Value = serde_json::from_str(&line).context("a request is not JSON")?;
        let operation = match Request::deserialize(&request).context("a request is invalid")? {
            Request::Init { timeout_ms, value_bytes } => {
                let timeout = Duration::from_millis(timeout_ms);
                let shape = DataShape { value_bytes, ..DataShape::default() };
                session = Some(Session::new(base, seed, timeout, shape));
                None
            }
            Request::Read { key, level } => {
                Some((key, Operation::Read(level.unwrap_or(Level::Lease).into())))
            }
            Request::Write { key, value } => Some((key, Operation::Write(value))),
            Request::Delete { key } => Some((key, Operation::Delete)),
            Request::Cas { key, from, to } => Some((key, Operation::Cas(from, to))),
            Request::Scan { key, level } => {
                Some((key, Operation::Scan(level.unwrap_or(Level::Lease).into())))
            }
        };

        let mut reply = json!({});
        let mut kind = format!("{}_ok", request["type"].as_str().unwrap_or_default());
        if let Some((key, operation)) = operation {
            let session = session.as_mut().context("the first request must be init")?;
            let answer = session.perform(&key, operation).await;
            reply = json!(answer);
            if let Some(rows) = &answer.rows {
                reply["value"] = json!(rows);
            }
            if answer.error.is_some() {
                kind = "error".to_owned();
                reply["code"] = json!(if answer.is_unknown { UNKNOWN } else { UNAVAILABLE });
            }
        }

        reply["type"] = kind.into();
        reply["in_reply_to"] = request["msg_id"].clone();
        print(&reply.to_string());
    }
}
