//! Serves HTTP/1.1 and HTTP/2 on admitted connections.
//!
//! An HTTP/1.1 connection is closed after `limits.http_idle_timeout` without a request. Slow and
//! unauthenticated callers get less time (`head_timer.rs`).

use std::time::Duration;

use axum::{Extension, Router, middleware};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use kv::server::Shutdown;
use tokio::task::JoinSet;

use super::head_timer::{HeadTimer, TimedConnection, pause_during_request};
use crate::admission::Admission;
use crate::net::{Connection, Listener};

/// Time without data after which an HTTP/2 connection is pinged, and maximum time for the reply.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Maximum size of the head of a request.
const HEAD_BYTES_MAX: u32 = 16 * 1024;

/// Buffer of a connection of HTTP/1.1. A head must fit into it.
const HTTP1_BUFFER_BYTES: usize = 64 * 1024;

/// Serves connections until `stop` is set and the requests in flight have been answered. Aborting
/// the task closes all connections.
pub(super) async fn serve(
    mut listener: Listener,
    admission: Admission,
    routes: Router,
    stop: Shutdown,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = connections.join_next() => {}
            () = stop.clone().wait() => break,
            connection = listener.accept() => match connection {
                Some(connection) => {
                    let admission = admission.clone();
                    let stop = stop.clone();
                    connections.spawn(serve_one(connection, admission, routes.clone(), stop));
                }
                None => return,
            },
        }
    }

    // The port closes first, so that no new caller waits while the open requests finish.
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn serve_one(connection: Connection, admission: Admission, routes: Router, stop: Shutdown) {
    let timer = HeadTimer::start(&admission, connection.info());
    let routes = routes
        .layer(Extension(connection.info()))
        .layer(middleware::from_fn_with_state(timer.clone(), pause_during_request));
    let connection = TimedConnection { connection, timer: timer.clone() };

    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(admission.limits.http_idle_timeout.0)
        .max_buf_size(HTTP1_BUFFER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(admission.limits.requests_per_connection)
        .max_header_list_size(HEAD_BYTES_MAX)
        .keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE);

    let service = TowerToHyperService::new(routes);
    let mut serving = std::pin::pin!(builder.serve_connection(TokioIo::new(connection), service));

    // Errors are ignored: the client has sent invalid data or has disconnected.
    tokio::select! {
        biased;
        _ = &mut serving => {}
        () = timer.expired() => {}
        () = stop.wait() => {
            serving.as_mut().graceful_shutdown();
            let _ = serving.await;
        }
    }
}
