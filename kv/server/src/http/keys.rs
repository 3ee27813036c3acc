//! `/kv/{key}`: the key is the path after `/kv/`, percent-decoded: any bytes, slashes included. The
//! value is the unchanged body.
//!
//! | query parameter, header | meaning |
//! |---|---|
//! | `level`, `Kv-Level` | consistency level of a read: `writer` (the same as `lease`, the default), `quorum`, `local`, `replica` |
//! | `token`, `Kv-Token` | session token `SHARD:EPOCH:OFFSET`; a `replica` that has not applied this entry refuses the read |
//! | `timeout`, `Kv-Timeout` | maximum time for the request, such as `500ms`; 5 s by default |
//! | `If-Match` | only if the key has this `ETag`; with `*`, if it exists |
//! | `If-None-Match` | only if the key does not have this `ETag`; with `*`, if it does not exist |
//! | `if_value` | only if the key has this value |
//!
//! | status | meaning |
//! |---|---|
//! | 200 | done; headers: `ETag`, `Kv-Version` (version read or written), `Kv-Token` (new session token), `Kv-Node` (node that answered) |
//! | 304 | a read with `If-None-Match`: the value has not changed |
//! | 404 | the key does not exist |
//! | 400, 413 | the request is invalid, and had no effect |
//! | 412 | the condition does not hold, and nothing was written; `ETag` is the current version |
//! | 421 | the request names a host that the node does not know as its own, and had no effect |
//! | 503 | refused: it did not happen and will not; try again, after `Retry-After` |
//! | 504 | unknown whether the write happened or will happen |

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{FromRequestParts, State};
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use kv::admission::{ClientAddress, ReplyPermit};
use kv::error::{ClientError, Outcome};
use kv::request::{Reply, Request};
use kv::wire::{WireError, check_key, check_value};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::{Condition, Epoch, Etag, Level, Offset, ShardId, Version};
use serde_json::json;

use super::query::{BadRequest, Parameters, decoded};
use super::{HttpState, as_json, error_reply, refused};

/// Parsed request: its path, query and headers.
#[derive(Debug)]
pub(super) struct KeyRequest {
    client: ClientAddress,
    key: Bytes,
    level: Level,
    token: Option<SessionToken>,
    deadline: Duration,
    condition: Option<Condition>,
}

/// The last entry that a client's session has seen in a shard.
#[derive(Clone, Copy, Debug)]
struct SessionToken {
    shard: ShardId,
    version: Version,
}

impl<S: Send + Sync> FromRequestParts<S> for KeyRequest {
    type Rejection = BadRequest;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, BadRequest> {
        let key = decoded(parts.uri.path().strip_prefix("/kv/").unwrap_or_default())?;
        check_key(&key)?;

        let parameters = Parameters::of(parts, &["level", "token", "timeout", "if_value"])?;
        Ok(Self {
            client: parts.extensions.get().copied().unwrap_or_default(),
            key,
            level: parameters.level()?,
            token: parameters.text("token").map(|text| token_of(&text)).transpose()?,
            deadline: parameters.deadline()?,
            condition: condition_of(&parts.headers, parameters.bytes("if_value"))?,
        })
    }
}

pub(super) async fn read(State(state): State<HttpState>, mut request: KeyRequest) -> Response {
    let condition = request.condition.take();
    let (outcome, permit) = state.read(request).await;
    let mut response = respond(outcome, |reply| read_response(reply, condition));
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

    check_value(&value)?;
    Ok(respond(state.write(request, Some(value)).await, write_response))
}

pub(super) async fn delete(State(state): State<HttpState>, request: KeyRequest) -> Response {
    respond(state.write(request, None).await, write_response)
}

impl HttpState {
    /// Reads from this node, or else from the node that serves the key. The reply may need a permit
    /// until it has been sent.
    async fn read(&self, request: KeyRequest) -> (Outcome<Reply>, Option<ReplyPermit>) {
        let KeyRequest { client, key, level, token: session, deadline, .. } = request;
        let request = Request::Get {
            key: key.clone(),
            level,
            token: session.map(|session| session.version),
            since: Epoch(0),
        };
        let (outcome, permit) = self.node.request_of(client, request, deadline).await;

        // The key may have moved since the session got its token (R30). A token of another shard
        // does not apply to the replicas of this one.
        let is_of_session = |reply: &Reply| {
            level != Level::Replica || session.is_none_or(|session| session.shard == reply.shard)
        };
        let reply = outcome.ok();
        if let Some(reply) = reply.clone().filter(is_of_session) {
            return (Outcome::Ok(reply), permit);
        }

        // A read has no effect, so after any refusal another node may answer it.
        let mut client = match self.session(deadline).await {
            Ok(client) => client,
            Err(error) => return (Outcome::Fail(error), None),
        };
        if let Some(SessionToken { shard, version }) = session {
            client.resume(shard, version);
        }

        if reply.is_none() {
            let outcome = client.get(key.clone(), level).await;
            if outcome.clone().ok().is_none_or(|reply| is_of_session(&reply)) {
                return self.node.forward(outcome);
            }
        }

        // The reply came from another shard than the token, so only the writer can give a value
        // that is new enough.
        self.node.forward(client.get(key, Level::Lease).await)
    }

    /// Sets or deletes a key, at this node or else at the one that serves the key.
    async fn write(&self, request: KeyRequest, value: Option<Bytes>) -> Outcome<Reply> {
        let KeyRequest { client, key, deadline, condition, .. } = request;
        let request = match (value, condition) {
            (value, Some(condition)) => Request::WriteIf { key, value, condition },
            (Some(value), None) => Request::Set { key, value },
            (None, None) => Request::Delete { key },
        };
        let (outcome, _) = self.forwarder.perform(client, request, deadline).await;
        outcome
    }
}

/// The condition of a request (RFC 9110, 13.1). It may have at most one.
fn condition_of(
    headers: &HeaderMap,
    value: Option<Bytes>,
) -> Result<Option<Condition>, BadRequest> {
    let mut stated = Vec::from_iter(value.map(Condition::Value));
    for etag in etags(headers, &IF_MATCH)? {
        stated.push(etag.map_or(Condition::Exists, Condition::Version));
    }
    for etag in etags(headers, &IF_NONE_MATCH)? {
        stated.push(etag.map_or(Condition::Absent, Condition::OtherVersion));
    }

    if stated.len() > 1 {
        return Err(WireError::Conditions(stated.len()).into());
    }
    Ok(stated.pop())
}

/// The entity tags in a header. `None` is `*`.
fn etags(headers: &HeaderMap, name: &HeaderName) -> Result<Vec<Option<Etag>>, BadRequest> {
    let parse = |text: &[u8]| {
        let text = String::from_utf8_lossy(text.trim_ascii());
        let quoted = text.strip_circumfix('"', '"');
        let why = match quoted.map(str::parse) {
            _ if text == "*" => return Ok(None),
            Some(Ok(etag)) => return Ok(Some(etag)),
            _ if text.starts_with("W/") => "a weak ETag, which does not identify an exact version",
            _ => "a malformed ETag",
        };
        Err(BadRequest(format!(
            "{name} has {why}; copy the ETag of a reply with its quotes, such as \"e3.o117-5f0c91d2a7b3e468\", or use *"
        )))
    };

    headers
        .get_all(name)
        .into_iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
        .map(parse)
        .collect()
}

fn token_of(text: &str) -> Result<SessionToken, BadRequest> {
    let parts: Option<Vec<u64>> = text.split(':').map(|part| part.parse().ok()).collect();
    match parts.as_deref() {
        Some([shard, epoch, offset]) => {
            let version = Version::new(Epoch(*epoch), Offset(*offset));
            Ok(SessionToken { shard: ShardId(*shard), version })
        }
        _ => Err(BadRequest(format!(
            "the token `{text}` is invalid; expected SHARD:EPOCH:OFFSET, such as 0:3:117"
        ))),
    }
}

fn token_text(shard: ShardId, token: Version) -> String {
    format!("{}:{}:{}", shard.0, token.epoch.0, token.offset.0)
}

/// The headers that describe a key.
fn headers_of(reply: &Reply) -> HeaderMap {
    let version = reply.version.map(|version| format!("{}:{}", version.epoch.0, version.offset.0));
    let headers = [
        (HeaderName::from_static("kv-version"), version.unwrap_or_else(|| "none".to_owned())),
        (HeaderName::from_static("kv-token"), token_text(reply.shard, reply.token)),
        (HeaderName::from_static("kv-node"), reply.node.0.to_string()),
    ];
    headers
        .into_iter()
        .chain(reply.etag.map(|etag| (ETAG, format!("\"{etag}\""))))
        .map(|(name, text)| (name, HeaderValue::try_from(text).expect("it is ASCII")))
        .collect()
}

fn read_response(read: Reply, condition: Option<Condition>) -> Response {
    let headers = headers_of(&read);
    let Some(value) = read.value.clone() else {
        let response = refused(StatusCode::NOT_FOUND, "not-found", "the key does not exist");
        return (headers, response).into_response();
    };

    let present = read.etag.map(|etag| (etag, value.clone()));
    match condition.filter(|condition| !condition.holds(present.as_ref())) {
        // `If-None-Match` has failed: the caller's copy is up to date.
        Some(Condition::Absent | Condition::OtherVersion(_)) => {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        }
        Some(_) => failed(&ClientError::Mismatch(Box::new(read))),
        None => (headers, [("content-type", "application/octet-stream")], value).into_response(),
    }
}

fn write_response(reply: Reply) -> Response {
    let Reply { token: version, shard, node, etag, .. } = reply;
    let body = json!({
        "outcome": "ok",
        "version": { "epoch": version.epoch.0, "offset": version.offset.0 },
        "etag": etag.map(|etag| etag.to_string()),
        "shard": shard.0,
        "node": node.0,
        "token": token_text(shard, version),
    });
    (headers_of(&reply), as_json(StatusCode::OK, &body)).into_response()
}

/// Reply to a request that had no effect.
pub(super) fn failed(error: &ClientError) -> Response {
    let name = error.name();
    let message = kv::forward::explain(error);
    match error {
        ClientError::Mismatch(present) => {
            let response = refused(StatusCode::PRECONDITION_FAILED, name, &message);
            (headers_of(present), response).into_response()
        }
        ClientError::Limits(_) => refused(StatusCode::BAD_REQUEST, name, &message),
        _ => {
            let response = refused(StatusCode::SERVICE_UNAVAILABLE, name, &message);
            ([("retry-after", "1")], response).into_response()
        }
    }
}

fn respond(outcome: Outcome<Reply>, done: impl FnOnce(Reply) -> Response) -> Response {
    match outcome {
        Outcome::Ok(reply) => done(reply),
        Outcome::Fail(error) => failed(&error),
        Outcome::Info(reason) => {
            let status = StatusCode::GATEWAY_TIMEOUT;
            error_reply(status, "info", reason.name(), &reason.to_string())
        }
    }
}
