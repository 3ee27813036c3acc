//! Placement of slots and replicas, for operators.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use kv::admission::{Caller, ONLY_OPERATORS};
use kv::operator::command::CommandError;
use serde::Deserialize;
use serde_json::json;

use super::{HttpState, as_json, refused};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    /// Whether nothing changes, and only the plan is returned.
    #[serde(default)]
    dry_run: bool,
}

/// The shards, the migrations, and the idle, retired and drained nodes.
pub(super) async fn read(
    State(state): State<HttpState>,
    Extension(caller): Extension<Caller>,
) -> Response {
    if !caller.is_operator() {
        return refused(StatusCode::FORBIDDEN, "forbidden", ONLY_OPERATORS);
    }
    match state.node.placement().await {
        Ok(placement) => as_json(StatusCode::OK, &placement),
        Err(error) => failed(&error),
    }
}

/// Requests a change. The nodes carry it out after the reply.
pub(super) async fn change(
    State(state): State<HttpState>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<Options>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if !caller.is_operator() {
        return refused(StatusCode::FORBIDDEN, "forbidden", ONLY_OPERATORS);
    }
    // A web page of another site cannot send this type without permission.
    let is_json = headers.get(CONTENT_TYPE);
    if is_json.is_none_or(|kind| kind != "application/json") {
        let why = "send the change as JSON, with `content-type: application/json`";
        return refused(StatusCode::UNSUPPORTED_MEDIA_TYPE, "invalid", why);
    }
    let command = match serde_json::from_slice(&body) {
        Ok(command) => command,
        Err(error) => {
            let why = format!("not a change: {error}; docs/resharding.md lists them");
            return refused(StatusCode::BAD_REQUEST, "invalid", &why);
        }
    };
    match state.node.change(command, options.dry_run).await {
        Ok(plan) => {
            let body = json!({ "plan": plan, "dry_run": options.dry_run });
            as_json(StatusCode::OK, &body)
        }
        Err(error) => failed(&error),
    }
}

fn failed(error: &CommandError) -> Response {
    if error.is_unreachable() {
        refused(StatusCode::SERVICE_UNAVAILABLE, "not-ready", &error.to_string())
    } else {
        refused(StatusCode::CONFLICT, "not-possible", &error.to_string())
    }
}
