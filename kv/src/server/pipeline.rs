//! Pipelining: many requests on one stream, each answered as soon as its result is known, in any
//! order.
//!
//! A unary call needs headers, a task and several frames, which cost more than the store spends on
//! the request. On a stream, a request is one message, and messages that are ready together are
//! sent together.
//!
//! If a stream ends without an error, all requests that were accepted from it have been answered.
//! The client may repeat the others. So a stopping server accepts no more requests. It ends the
//! stream when all accepted ones are answered, or with an error if that takes too long.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered, Stream};
use futures::{FutureExt as _, StreamExt as _};
use tonic::{Status, Streaming};

use super::shutdown::stopping;
use crate::admission::ReplyPermit;
use crate::wire::proto;

/// Maximum number of requests in flight on one stream. Further ones wait in the connection.
const IN_FLIGHT_MAX: usize = 1024;

/// Time that a stopping server waits for the last replies. If the node has stopped before, all
/// requests are already answered.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_millis(500);

/// The reply to a request, once it is known.
pub(super) type Answer = BoxFuture<'static, (proto::PipelineReply, Option<ReplyPermit>)>;

/// State of a stream. It only moves forward.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Accepting,
    /// The client has sent its last request.
    Draining,
    /// The server is stopping, and waits a short time for the last replies.
    Stopping,
}

/// Server side of one stream.
struct Requests<F> {
    /// Begins a request.
    answer: F,
    incoming: Streaming<proto::PipelineRequest>,
    /// The requests in flight. Each reply holds its permit until it is part of the stream, which
    /// counts its bytes from then on.
    in_flight: FuturesUnordered<Answer>,
    phase: Phase,
    /// Completes when the server stops, and again when the time for the last replies is over.
    stop: BoxFuture<'static, ()>,
}

/// Returns the replies to a stream of requests. The stream ends when the requests have ended and
/// all are answered.
pub(super) fn replies(
    incoming: Streaming<proto::PipelineRequest>,
    stop: BoxFuture<'static, ()>,
    answer: impl Fn(proto::PipelineRequest) -> Answer,
) -> impl Stream<Item = Result<proto::PipelineReply, Status>> {
    let requests = Requests {
        answer,
        incoming,
        in_flight: FuturesUnordered::new(),
        phase: Phase::Accepting,
        stop,
    };
    stream::unfold(requests, Requests::next)
}

impl<F: Fn(proto::PipelineRequest) -> Answer> Requests<F> {
    async fn next(mut self) -> Option<(Result<proto::PipelineReply, Status>, Self)> {
        loop {
            let is_accepting = self.phase == Phase::Accepting;
            if !is_accepting && self.in_flight.is_empty() {
                return None;
            }

            let takes_more = is_accepting && self.in_flight.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                Some((reply, _permit)) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    return Some((Ok(reply), self));
                }
                () = &mut self.stop => {
                    if self.phase == Phase::Stopping {
                        self.in_flight.clear(); // Dropped without a reply, like a separate call.
                        self.stop = std::future::pending().boxed();
                        return Some((Err(stopping()), self));
                    }
                    self.phase = Phase::Stopping;
                    self.stop = tokio::time::sleep(LAST_REPLIES_TIMEOUT).boxed();
                }
                request = self.incoming.message(), if takes_more => match request {
                    Ok(Some(request)) => self.in_flight.push((self.answer)(request)),
                    Ok(None) => self.phase = Phase::Draining,
                    Err(status) => {
                        // The client has ended the stream and reads no more replies.
                        self.phase = Phase::Draining;
                        self.in_flight.clear();
                        return Some((Err(status), self));
                    }
                },
            }
        }
    }
}
