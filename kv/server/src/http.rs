//! HTTP API of a node: keys for clients without gRPC, and endpoints for operators' tools.
//!
//! | request | result |
//! |---|---|
//! | `GET`, `PUT`, `DELETE /kv/{key}` | reads, writes or deletes a key; forwards what another node serves (`keys.rs`) |
//! | `GET /kv` | one page of keys (`scan.rs`) |
//! | `GET /info` | the cluster as this node knows it, and the node's status, as JSON |
//! | `GET /placement` | the shards, the migrations and the idle nodes, as JSON; for operators (`placement.rs`) |
//! | `POST /placement` | changes them; for operators |
//! | `GET /healthz` | whether the node responds: 200, or 503 |
//! | `GET /readyz` | whether the node can serve or forward requests: 200, or 503 with the reason |
//! | `GET /metrics` | metrics for Prometheus |
//!
//! Connections and requests pass the node's admission control, as those of gRPC do
//! (`admission.rs`). `/healthz` and `/readyz` need no authentication. A request must name a host
//! that this node is known by (`hosts.rs`). No request takes longer than its deadline.

mod head_timer;
mod health;
mod hosts;
mod keys;
mod listener;
mod placement;
mod query;
mod scan;

pub use hosts::KnownHosts;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use kv::admission::AdmissionResult;
use kv::agent::AgentState;
use kv::client::Client;
use kv::credentials::{CLUSTER_HEADER, MALFORMED_CLUSTER, parse_cluster};
use kv::error::{ClientError, OtherCluster, ServerError};
use kv::forward::Forwarder;
use kv::handle::NodeHandle;
use kv::server::{self, Shutdown};
use kv_core::limits::VALUE_BYTES_MAX;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tower_http::timeout::TimeoutLayer;

use crate::admission::Admission;
use crate::grpc::REQUEST_TIME_MAX;
use crate::net::{
    ConnectionInfo, Listener, PartialMessage, Protocol, RequestBody, TOO_MANY_REQUESTS, admit,
    count_reply,
};
use crate::security::{AllowedCallers, Security};

/// State that the handlers share.
#[derive(Clone, Debug)]
struct HttpState {
    node: NodeHandle,
    agent: watch::Receiver<AgentState>,
    forwarder: Forwarder,
    security: Arc<Security>,
    /// What the other nodes have last reported, for `/readyz`.
    outages: Arc<health::OutageCache>,
}

impl HttpState {
    /// A client's session with the rest of the cluster, for one request.
    async fn session(&self, deadline: Duration) -> Result<Client, ClientError> {
        self.forwarder.session(deadline).await
    }
}

/// A running HTTP API. Dropping it stops it.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    shutdown: Shutdown,
    task: JoinHandle<()>,
}

impl HttpServer {
    /// Starts serving a node on `listen` (`HOST:PORT`), for requests to one of the `hosts`.
    /// Requests for the keys of other nodes are forwarded through `client`.
    ///
    /// # Errors
    /// If the node cannot listen on the address.
    pub async fn start(
        listen: &str,
        admission: &Admission,
        node: NodeHandle,
        agent: watch::Receiver<AgentState>,
        client: Client,
        hosts: KnownHosts,
    ) -> Result<Self, ServerError> {
        let state = HttpState {
            forwarder: Forwarder::new(node.clone(), client),
            security: Arc::clone(&admission.security),
            node,
            agent,
            outages: Arc::default(),
        };

        let address = server::resolve(listen).await?;
        let listener = Listener::bind(address, Protocol::Http, admission)
            .await
            .map_err(|error| ServerError::from_io(listen, error))?;
        let address = listener.address();

        let routes = routes(state, admission.clone(), hosts);
        let shutdown = Shutdown::default();
        let task =
            tokio::spawn(listener::serve(listener, admission.clone(), routes, shutdown.clone()));
        Ok(Self { address, shutdown, task })
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts no further requests, and waits for the replies to those in flight, at most for
    /// `timeout`.
    pub async fn stop(mut self, timeout: Duration) {
        self.shutdown.set();
        // Requests that remain are aborted.
        let _ = tokio::time::timeout(timeout, &mut self.task).await;
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn routes(state: HttpState, admission: Admission, hosts: KnownHosts) -> Router {
    let open = Router::new()
        .route("/healthz", get(health::health))
        .route("/readyz", get(health::readiness))
        .route_layer(middleware::from_fn(limit_open));

    // A request passes the layers from the last to the first. The open routes are merged after the
    // layers that authenticate, so those do not apply to them.
    let keys = get(keys::read).put(keys::write).delete(keys::delete);
    Router::new()
        .route("/kv/{*key}", keys)
        .route("/kv", get(scan::page))
        .route("/info", get(health::info))
        .route("/metrics", get(health::metrics))
        .route("/placement", get(placement::read).post(placement::change))
        .route_layer(middleware::from_fn_with_state(state.clone(), check_cluster))
        .route_layer(middleware::from_fn_with_state(admission.clone(), authenticate))
        .merge(open)
        .fallback(async || refused(StatusCode::NOT_FOUND, "no-such-path", PATHS))
        .method_not_allowed_fallback(async || {
            refused(StatusCode::METHOD_NOT_ALLOWED, "no-such-method", PATHS)
        })
        .layer(DefaultBodyLimit::max(VALUE_BYTES_MAX))
        .layer(middleware::from_fn_with_state(admission, count_bytes))
        .layer(middleware::from_fn_with_state(hosts, hosts::check))
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, REQUEST_TIME_MAX))
        .with_state(state)
}

/// Admits a request before anything of its body has been read.
async fn authenticate(
    State(admission): State<Admission>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let Err(denied) = admit(&admission, AllowedCallers::Clients, &mut parts) else {
        return next.run(Request::from_parts(parts, body)).await;
    };

    let (status, error) = match denied.result() {
        Some(AdmissionResult::Forbidden) => (StatusCode::FORBIDDEN, "forbidden"),
        Some(_) => (StatusCode::UNAUTHORIZED, "unauthenticated"),
        None => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
    };
    refused(status, error, &denied.to_string())
}

/// Refuses a request whose header `kv-cluster` names another cluster.
async fn check_cluster(State(state): State<HttpState>, request: Request, next: Next) -> Response {
    let header = request.headers().get(CLUSTER_HEADER);
    let named = header.and_then(|name| parse_cluster(name.as_bytes()));
    if header.is_some() && named.is_none() {
        return refused(StatusCode::BAD_REQUEST, "invalid", MALFORMED_CLUSTER);
    }

    match OtherCluster::check(state.node.cluster_id(), named) {
        Ok(()) => next.run(request).await,
        Err(mismatch) => {
            refused(StatusCode::MISDIRECTED_REQUEST, "other-cluster", &mismatch.to_string())
        }
    }
}

/// Limits the requests that need no authentication.
async fn limit_open(
    Extension(info): Extension<ConnectionInfo>,
    request: Request,
    next: Next,
) -> Response {
    let Ok(_open) = info.permit.open_request() else {
        return refused(StatusCode::SERVICE_UNAVAILABLE, "busy", TOO_MANY_REQUESTS);
    };
    next.run(request).await
}

/// Counts the bytes of a request and of its reply while they are in memory.
async fn count_bytes(
    State(admission): State<Admission>,
    Extension(info): Extension<ConnectionInfo>,
    request: Request,
    next: Next,
) -> Response {
    let request = request.map(|body| {
        Body::new(RequestBody::new(body, PartialMessage::Whole(0), &admission.requests))
    });
    let reply = next.run(request).await;
    count_reply(reply, &admission, Some(&info), Body::new)
}

const PATHS: &str = "the API has GET, PUT and DELETE /kv/KEY, GET /kv, /info, /healthz, /readyz and /metrics, and GET and POST /placement";

/// Reply to a request that had no effect.
fn refused(status: StatusCode, error: &str, message: &str) -> Response {
    error_reply(status, "fail", error, message)
}

/// Reply to a request with the outcome `fail` or `info`.
fn error_reply(status: StatusCode, outcome: &str, error: &str, message: &str) -> Response {
    let body = json!({ "outcome": outcome, "error": error, "message": message });
    as_json(status, &body)
}

fn as_json(status: StatusCode, body: &Value) -> Response {
    let kind = [("content-type", "application/json")];
    (status, kind, format!("{body}\n")).into_response()
}
