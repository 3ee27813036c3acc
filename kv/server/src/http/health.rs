//! Endpoints for operators' tools: health, readiness, state of the cluster, and metrics.

use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use kv::agent::AgentState;
use kv::metrics::as_prometheus_text;
use kv::status::{ClusterMap, Status};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{HttpState, as_json, refused};

/// Time for which other nodes may take to report their status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which their reports are used again, since anyone may call `/readyz`.
const CACHE_TTL: Duration = Duration::from_millis(250);

/// The result of the last poll of the members.
#[derive(Debug, Default)]
pub(super) struct OutageCache(tokio::sync::Mutex<Option<OutagePoll>>);

#[derive(Debug)]
struct OutagePoll {
    at: Instant,
    /// The first outage that the members reported.
    outage: Option<String>,
}

impl OutageCache {
    /// The reason that some slots cannot be served. The records do not show a writer that is cut
    /// from its replicas, and may be old.
    async fn outage(&self, state: &HttpState) -> Option<String> {
        // The lock is held during the poll, so concurrent requests share one poll.
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|poll| poll.at.elapsed() > CACHE_TTL) {
            let map = state.node.cluster();
            let statuses = match state.session(STATUS_TIMEOUT).await {
                Ok(client) => client.statuses(&map).await,
                Err(_) => std::collections::BTreeMap::new(),
            };
            let outage = map.outages_by(|node| statuses.get(node)).into_iter().next();
            *last = Some(OutagePoll { at: Instant::now(), outage });
        }

        last.as_ref()?.outage.clone()
    }
}

/// Reports whether the node's driver responds.
pub(super) async fn health(State(state): State<HttpState>) -> Response {
    match state.node.status_soon().await {
        Some(_) => "ok\n".into_response(),
        None => not_ready("the node does not respond, or has stopped"),
    }
}

/// The slots that must be served for a node to be ready.
#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Scope {
    /// Those of its shard.
    Node,
    #[default]
    Cluster,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Readiness {
    #[serde(default)]
    scope: Scope,
}

/// Reports whether the node is registered and not shutting down, and whether all slots of the scope
/// are served.
pub(super) async fn readiness(
    State(state): State<HttpState>,
    Query(Readiness { scope }): Query<Readiness>,
) -> Response {
    let agent = *state.agent.borrow();
    // A node without contact to the service continues with the state that it knows.
    let (AgentState::Registered(_) | AgentState::Disconnected(_)) = agent else {
        return not_ready("the node is not registered with the coordination service");
    };

    let ready = match state.node.readiness().await {
        Ok(ready) if scope == Scope::Cluster => {
            state.outages.outage(&state).await.map_or(Ok(ready), Err)
        }
        result => result,
    };
    match ready {
        Ok(ready) => format!("{ready}\n").into_response(),
        Err(why) => not_ready(&why),
    }
}

fn not_ready(why: &str) -> Response {
    refused(StatusCode::SERVICE_UNAVAILABLE, "not-ready", why)
}

/// The metrics in the format that the caller accepts: OpenMetrics, or the older text format.
pub(super) async fn metrics(State(state): State<HttpState>, headers: HeaderMap) -> Response {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let metrics = state.security.metrics() + &state.node.metrics().await;

    let (kind, text) = if accepted.is_some_and(|kinds| kinds.contains("openmetrics-text")) {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", metrics)
    } else {
        ("text/plain; version=0.0.4; charset=utf-8", as_prometheus_text(&metrics))
    };
    ([("content-type", kind)], text).into_response()
}

pub(super) async fn info(State(state): State<HttpState>) -> Response {
    let body = json!({
        "node": state.node.node.0,
        "cluster": cluster(&state.node.cluster()),
        "status": state.node.status_soon().await.as_ref().map(status),
    });
    as_json(StatusCode::OK, &body)
}

fn cluster(map: &ClusterMap) -> Value {
    let nodes: Vec<Value> = map
        .nodes
        .iter()
        .map(|(node, address)| json!({ "node": node.0, "address": address }))
        .collect();
    let id = map.id.map(kv::credentials::cluster_name);
    json!({ "id": id, "nodes": nodes, "shards": map.shards_as_json(), "outages": map.outages() })
}

fn status(status: &Status) -> Value {
    let gauges = &status.gauges;
    let followers = gauges.followers.iter().map(|follower| {
        json!({
            "node": follower.node.0,
            "matched": follower.matched.0,
            "committed": follower.committed.0,
            "lag": status.lag(follower),
        })
    });

    json!({
        "shard": status.shard.map(|shard| shard.0),
        "writer_of": status.writer_of.map(|epoch| epoch.0),
        "promised": status.promised.0,
        "end": { "epoch": status.end.epoch.0, "offset": status.end.offset.0 },
        "committed": status.committed.0,
        "applied": gauges.applied.0,
        "checkpoint": gauges.checkpoint.0,
        "suspect": status.is_repairing,
        "replicas": followers.collect::<Vec<_>>(),
        "log_bytes": gauges.log_bytes,
        "engine_bytes": gauges.engine_bytes,
        "requests_queued": gauges.requests_queued,
        "requests_waiting": gauges.requests_in_flight,
        "messages_queued": gauges.messages_queued,
    })
}
