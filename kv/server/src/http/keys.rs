//! `/kv/{key}`: the key is the path after `/kv/`, percent-decoded: any bytes, slashes included. The
//! value is the unchanged body.
//!
//! | query parameter, header | meaning |
//! |---|---|
//! | `level`, `Kv-Level` | consistency level of a read: `writer` (the same as `lease`, the default), `quorum`, `local`, `replica` |
//! | `token`, `Kv-Token` | session token `SHARD:EPOCH:OFFSET`; a `replica` that has not applied this entry refuses the read |
//! | `timeout`, `Kv-Timeout` | maximum time for the request, such as `500ms`; 5 s by default |
//!
//! | status | meaning |
//! |---|---|
//! | 200 | done; headers: `Kv-Version` (version read or written), `Kv-Token` (new session token), `Kv-Node` (node that answered) |
//! | 404 | the key does not exist |
//! | 400, 413 | the request is invalid, and had no effect |
//! | 421 | the request names a host that the node does not know as its own, and had no effect |
//! | 503 | refused: it did not happen and will not; try again, after `Retry-After` |
//! | 504 | unknown whether the write happened or will happen |

use std::str::FromStr;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{FromRequestParts, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use kv::admission::ReplyPermit;
use kv::error::{ClientError, Outcome, client_outcome};
use kv::request::{Reply, Request};
use kv::server::{DEADLINE_DEFAULT, DEADLINE_MAX};
use kv::units::HumanDuration;
use kv::wire::{check_key, check_value};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::{Epoch, Level, NodeId, Offset, ShardId, Version};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::json;

use super::{HttpState, as_json, ended, refused};

/// Query parameters. Headers of the same names have the same meaning.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyParams {
    level: Option<String>,
    token: Option<String>,
    timeout: Option<String>,
}

/// Parsed request: its path, query and headers.
#[derive(Debug)]
pub(super) struct KeyRequest {
    key: Bytes,
    level: Level,
    token: Option<(ShardId, Version)>,
    deadline: Duration,
}

impl<S: Send + Sync> FromRequestParts<S> for KeyRequest {
    type Rejection = BadRequest;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, BadRequest> {
        let key = key_of(&parts.uri)?;
        let query = Query::from_request_parts(parts, state).await;
        let Query(params) = query.map_err(|rejection| BadRequest(rejection.body_text()))?;
        parse(key, params, &parts.headers)
    }
}

/// Reason that a request is invalid. It had no effect.
pub(super) struct BadRequest(String);

impl IntoResponse for BadRequest {
    fn into_response(self) -> Response {
        refused(StatusCode::BAD_REQUEST, "bad-request", &self.0)
    }
}

pub(super) async fn read(State(state): State<HttpState>, request: KeyRequest) -> Response {
    let (outcome, permit) = state.read(request).await;
    let mut response = answered(outcome, found);
    if let Some(permit) = permit {
        response.extensions_mut().insert(permit); // Held until the reply has been sent.
    }
    response
}

pub(super) async fn write(
    State(state): State<HttpState>,
    request: KeyRequest,
    value: Result<Bytes, BytesRejection>,
) -> Result<Response, BadRequest> {
    let value = match value {
        Ok(value) => value,
        Err(rejection) if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE => {
            let message = format!("a value has at most {VALUE_BYTES_MAX} bytes");
            return Ok(refused(StatusCode::PAYLOAD_TOO_LARGE, "limits", &message));
        }
        Err(rejection) => return Err(BadRequest(rejection.body_text())),
    };
    check_value(&value).map_err(|error| BadRequest(error.to_string()))?;
    Ok(answered(state.write(request, Some(value)).await, written))
}

pub(super) async fn delete(State(state): State<HttpState>, request: KeyRequest) -> Response {
    answered(state.write(request, None).await, written)
}

impl HttpState {
    /// Reads from this node, or else from the node that serves the key. The reply may need a permit
    /// until it has been sent.
    async fn read(&self, request: KeyRequest) -> (Outcome<Reply>, Option<ReplyPermit>) {
        let KeyRequest { key, level, token: session, deadline } = request;
        let request = Request::Get {
            key: key.clone(),
            level,
            token: session.map(|(_, version)| version),
            since: Epoch(0),
        };
        let (outcome, permit) = self.node.request(request, deadline).await;
        // The key may have moved since the session got its token (R30). A token of another shard
        // does not apply to the replicas of this one.
        let is_of_session = |reply: &Reply| {
            level != Level::Replica || session.is_none_or(|(shard, _)| shard == reply.shard)
        };
        let reply = outcome.ok();
        if let Some(reply) = reply.clone().filter(is_of_session) {
            return (Outcome::Ok(reply), permit);
        }
        // A read has no effect, so after any refusal another node may answer it.
        let mut client = self.session(deadline);
        if let Some((shard, version)) = session {
            client.resume(shard, version);
        }
        if reply.is_none() {
            let outcome = client.get(key.clone(), level).await;
            if outcome.clone().ok().is_none_or(|reply| is_of_session(&reply)) {
                return self.node.forward(outcome);
            }
        }
        self.node.forward(client.get(key, Level::Lease).await)
    }

    /// Sets or deletes a key, at this node or else at the one that serves the key.
    async fn write(&self, request: KeyRequest, value: Option<Bytes>) -> Outcome<Reply> {
        let KeyRequest { key, deadline, .. } = request;
        let request = match value.clone() {
            Some(value) => Request::Set { key: key.clone(), value },
            None => Request::Delete { key: key.clone() },
        };
        let (outcome, _) = self.node.request(request, deadline).await;
        if !outcome.may_retry() {
            return client_outcome(outcome);
        }
        let mut client = self.session(deadline);
        match value {
            Some(value) => client.set(key, value).await,
            None => client.delete(key).await,
        }
    }
}

/// The key that a path names.
fn key_of(uri: &Uri) -> Result<Bytes, BadRequest> {
    let encoded = uri.path().strip_prefix("/kv/").unwrap_or_default();
    let is_escape = |text: &str| {
        let digits = text.as_bytes().get(..2);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !encoded.split('%').skip(1).all(is_escape) {
        let message = "the path has a `%` without two hexadecimal digits after it; write `%25` for a percent sign";
        return Err(BadRequest(message.to_owned()));
    }
    let key = Bytes::from(percent_decode_str(encoded).collect::<Vec<u8>>());
    check_key(&key).map_err(|error| BadRequest(error.to_string()))?;
    Ok(key)
}

/// Parses the query and the headers. The query takes precedence.
fn parse(key: Bytes, params: KeyParams, headers: &HeaderMap) -> Result<KeyRequest, BadRequest> {
    let header = |name: &str| -> Result<Option<String>, BadRequest> {
        let value = headers.get(name).map(|value| value.to_str());
        let value = value.transpose();
        let value = value.map_err(|_| BadRequest(format!("the header {name} is not text")))?;
        Ok(value.map(str::to_owned))
    };
    let level = params.level.or(header("kv-level")?);
    let token = params.token.or(header("kv-token")?);
    let timeout = params.timeout.or(header("kv-timeout")?);
    Ok(KeyRequest {
        key,
        level: level.map_or(Ok(Level::Lease), |name| level_named(&name))?,
        token: token.map(|text| token_of(&text)).transpose()?,
        deadline: timeout.map_or(Ok(DEADLINE_DEFAULT), |text| deadline_of(&text))?,
    })
}

fn level_named(name: &str) -> Result<Level, BadRequest> {
    match name {
        "writer" | "lease" => Ok(Level::Lease),
        "quorum" => Ok(Level::Quorum),
        "local" => Ok(Level::Local),
        "replica" => Ok(Level::Replica),
        other => Err(BadRequest(format!(
            "there is no level `{other}`; use writer (or lease), quorum, local or replica"
        ))),
    }
}

fn token_of(text: &str) -> Result<(ShardId, Version), BadRequest> {
    let parts: Option<Vec<u64>> = text.split(':').map(|part| part.parse().ok()).collect();
    match parts.as_deref() {
        Some([shard, epoch, offset]) => {
            Ok((ShardId(*shard), Version::new(Epoch(*epoch), Offset(*offset))))
        }
        _ => Err(BadRequest(format!(
            "the token `{text}` is invalid; expected SHARD:EPOCH:OFFSET, such as 0:3:117"
        ))),
    }
}

fn deadline_of(text: &str) -> Result<Duration, BadRequest> {
    match HumanDuration::from_str(text) {
        Ok(HumanDuration(time)) if (Duration::from_millis(1)..=DEADLINE_MAX).contains(&time) => {
            Ok(time)
        }
        _ => Err(BadRequest(format!(
            "the timeout `{text}` is invalid; expected 1ms to {} s, such as 500ms or 2s",
            DEADLINE_MAX.as_secs()
        ))),
    }
}

fn token_text(shard: ShardId, token: Version) -> String {
    format!("{}:{}:{}", shard.0, token.epoch.0, token.offset.0)
}

fn answer_headers(
    version: Option<Version>,
    shard: ShardId,
    token: Version,
    node: NodeId,
) -> [(&'static str, String); 3] {
    let version = version.map(|version| format!("{}:{}", version.epoch.0, version.offset.0));
    [
        ("kv-version", version.unwrap_or_else(|| "none".to_owned())),
        ("kv-token", token_text(shard, token)),
        ("kv-node", node.0.to_string()),
    ]
}

fn found(read: Reply) -> Response {
    let headers = answer_headers(read.version, read.shard, read.token, read.node);
    match read.value {
        Some(value) => {
            let kind = [("content-type", "application/octet-stream")];
            (StatusCode::OK, headers, kind, value).into_response()
        }
        None => {
            let message = "the key does not exist";
            let response = refused(StatusCode::NOT_FOUND, "not-found", message);
            (headers, response).into_response()
        }
    }
}

fn written(written: Reply) -> Response {
    let Reply { token: version, shard, node, .. } = written;
    let body = json!({
        "outcome": "ok",
        "version": { "epoch": version.epoch.0, "offset": version.offset.0 },
        "shard": shard.0,
        "node": node.0,
        "token": token_text(shard, version),
    });
    let headers = answer_headers(Some(version), shard, version, node);
    (headers, as_json(StatusCode::OK, &body)).into_response()
}

fn answered(outcome: Outcome<Reply>, done: impl FnOnce(Reply) -> Response) -> Response {
    match outcome {
        Outcome::Ok(reply) => done(reply),
        Outcome::Fail(error) => {
            let (name, message) = (error.name(), error.to_string());
            match error {
                ClientError::Limits(_) => refused(StatusCode::BAD_REQUEST, name, &message),
                _ => {
                    let response = refused(StatusCode::SERVICE_UNAVAILABLE, name, &message);
                    ([("retry-after", "1")], response).into_response()
                }
            }
        }
        Outcome::Info(reason) => {
            let status = StatusCode::GATEWAY_TIMEOUT;
            ended(status, "info", reason.name(), &reason.to_string())
        }
    }
}
