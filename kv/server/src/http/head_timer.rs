//! Limits the time in which the head of a request must arrive to `limits.handshake_timeout`.
//!
//! `hyper` has one timeout for the pause between two requests and for the head that follows. A load
//! balancer needs a long pause, which a slow or unauthenticated caller must not get. So this timer
//! runs before the first request, from the first byte of each further one, and between the requests
//! of a caller that has not authenticated.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::Version;
use axum::middleware::Next;
use axum::response::Response;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::admission::Admission;
use crate::net::{Connection, ConnectionInfo};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// A head must be complete by this time.
    Head(Instant),
    /// A request is being served. It has its own timeouts.
    Request,
    /// A client has its reply, and has sent nothing since.
    Idle,
}

/// The timer of one connection. A clone is the same timer.
#[derive(Clone)]
pub(super) struct HeadTimer {
    phase: watch::Sender<Phase>,
    timeout: Duration,
    authenticates_clients: bool,
    info: ConnectionInfo,
}

impl HeadTimer {
    pub(super) fn start(admission: &Admission, info: ConnectionInfo) -> Self {
        let timeout = admission.limits.handshake_timeout.0;
        Self {
            phase: watch::Sender::new(Phase::Head(Instant::now() + timeout)),
            timeout,
            authenticates_clients: admission.security.authenticates_clients(),
            info,
        }
    }

    /// Completes when a head is overdue.
    pub(super) async fn expired(&self) {
        let mut phases = self.phase.subscribe();
        loop {
            let phase = *phases.borrow_and_update();
            let Phase::Head(deadline) = phase else {
                phases.changed().await.expect("the timer has the sender");
                continue;
            };
            if timeout_at(deadline, phases.changed()).await.is_err() {
                return;
            }
        }
    }

    fn expect_head(&self) {
        self.phase.send_replace(Phase::Head(Instant::now() + self.timeout));
    }
}

/// Middleware that stops the timer while a request is served.
pub(super) async fn pause_during_request(
    State(timer): State<HeadTimer>,
    request: Request,
    next: Next,
) -> Response {
    timer.phase.send_replace(Phase::Request);

    // HTTP/2 has concurrent requests, and bytes that belong to none. Pings supervise it instead.
    if request.version() == Version::HTTP_2 {
        return next.run(request).await;
    }

    let reply = next.run(request).await;
    if !timer.authenticates_clients || timer.info.permit.is_authenticated() {
        timer.phase.send_replace(Phase::Idle);
    } else {
        timer.expect_head();
    }
    reply
}

/// A connection that starts the timer with the first byte after a pause.
pub(super) struct TimedConnection {
    pub(super) connection: Connection,
    pub(super) timer: HeadTimer,
}

impl AsyncRead for TimedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.connection).poll_read(context, buffer);
        if read.is_ready() && *self.timer.phase.borrow() == Phase::Idle {
            self.timer.expect_head();
        }
        read
    }
}

impl AsyncWrite for TimedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
