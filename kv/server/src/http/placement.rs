//! Placement of slots and replicas, for operators.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use kv::admission::{Caller, ONLY_OPERATORS};
use kv::operator::CommandError;
use serde::Deserialize;
use serde_json::json;

use super::{HttpState, as_json, error_reply, refused};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    /// Whether nothing changes, and only the plan is returned.
    #[serde(default)]
    dry_run: bool,
    /// A random idempotency token. A change that is resent with the same token takes effect once.
    token: Option<u64>,
}

/// The shards, the nodes without a role, and the requests.
pub(super) async fn read(
    State(state): State<HttpState>,
    Extension(caller): Extension<Caller>,
) -> Response {
    if !caller.is_operator() {
        return refused(StatusCode::FORBIDDEN, "forbidden", ONLY_OPERATORS);
    }

    match async { state.node.commands()?.overview().await }.await {
        Ok(overview) => as_json(StatusCode::OK, &json!(overview)),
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

    // A browser does not let a page of another site send this content type without permission
    // (CORS), so such a page cannot change the cluster.
    if headers.get(CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        let why = "send the change as JSON, with `content-type: application/json`";
        return refused(StatusCode::UNSUPPORTED_MEDIA_TYPE, "invalid", why);
    }

    let command = match serde_json::from_slice(&body) {
        Ok(command) => command,
        Err(error) => {
            let why =
                format!("invalid change: {error}; docs/store/resharding.md lists the valid ones");
            return refused(StatusCode::BAD_REQUEST, "invalid", &why);
        }
    };

    let Options { dry_run, token } = options;
    match async { state.node.commands()?.submit(&command, token, dry_run).await }.await {
        Ok(accepted) => {
            let mut body = json!(accepted);
            body["dry_run"] = dry_run.into();
            as_json(StatusCode::OK, &body)
        }
        Err(error) => failed(&error),
    }
}

fn failed(error: &CommandError) -> Response {
    let message = error.to_string();
    match error {
        CommandError::Refused(_) => refused(StatusCode::CONFLICT, "not-possible", &message),
        CommandError::Unavailable => {
            refused(StatusCode::SERVICE_UNAVAILABLE, "not-ready", &message)
        }
        CommandError::Unknown => {
            error_reply(StatusCode::GATEWAY_TIMEOUT, "info", "undecided", &message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It was reported as `fail`, although the change may have been accepted.
    #[tokio::test]
    async fn undecided_command_has_the_outcome_info() {
        let body = failed(&CommandError::Unknown).into_body();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let reply: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(reply["outcome"], "info");
    }
}
