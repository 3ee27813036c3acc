//! A pipelined stream to one node, shared by many clients. Replies are matched to requests by
//! number.
//!
//! A unary gRPC call costs more than the store spends on the request. On a stream, a request is one
//! message, and messages that are ready together are sent together.
//!
//! A stopping node answers the requests that it has accepted and then ends the stream without an
//! error, so the remaining requests were not accepted. If the stream breaks, the outcome of every
//! unanswered request is unknown.
//!
//! If the link to the node is too slow, requests queue up here. One that has used a third of its
//! time is refused instead of sent: it would take the link from others, and end as unknown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::identity::Identity;
use crate::request::Request;
use crate::wire::proto::kv_client::KvClient;
use crate::wire::{self, proto};

/// Maximum number of requests that wait to be written.
const QUEUE_MAX: usize = 1024;

/// A stream. It ends when its last clone is dropped, or when it breaks.
#[derive(Clone, Debug)]
pub(super) struct RequestStream {
    requests: mpsc::Sender<QueuedRequest>,
    pending: Arc<Mutex<PendingRequests>>,
}

/// A request that waits to be written.
#[derive(Debug)]
struct QueuedRequest {
    number: u64,
    request: Request,
    queued_at: Instant,
    timeout: Duration,
}

/// The requests that wait for a reply, by number.
#[derive(Debug, Default)]
struct PendingRequests {
    last_number: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Result<proto::PipelineReply, StreamError>>>,
    is_over: bool,
}

/// Reason why there is no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamError {
    /// The request was not sent, or the node ended the stream without an error and without having
    /// accepted it.
    NotTaken,
    /// The stream broke after the request had been handed to it.
    Broken,
    /// The request was not sent, because it has waited for too long behind others.
    Congested,
}

impl RequestStream {
    /// Opens a stream. The node has accepted it when this returns.
    pub(super) async fn open(
        mut client: KvClient<Channel>,
        identity: &Identity,
    ) -> Result<Self, Status> {
        let (requests, outgoing) = mpsc::channel(QUEUE_MAX);
        let pending = Arc::new(Mutex::new(PendingRequests::default()));

        let outgoing =
            stream::unfold((outgoing, pending.clone()), |(mut outgoing, pending)| async {
                let request = next_request(&mut outgoing, &pending).await?;
                Some((request, (outgoing, pending)))
            });

        let replies = client.pipeline(identity.request(outgoing)).await?.into_inner();
        tokio::spawn(receive(replies, Arc::clone(&pending)));
        Ok(Self { requests, pending })
    }

    /// Sends a request and waits for the reply. The node gets what is left of the timeout.
    pub(super) async fn send(
        &self,
        request: Request,
        timeout: Duration,
    ) -> Result<proto::PipelineReply, StreamError> {
        let (reply, replied) = oneshot::channel();
        let guard = {
            let mut pending = self.pending.lock();
            if pending.is_over {
                return Err(StreamError::NotTaken);
            }
            pending.last_number += 1;
            let number = pending.last_number;
            pending.waiting.insert(number, reply);
            PendingGuard { number, pending: &self.pending }
        };

        let request =
            QueuedRequest { number: guard.number, request, queued_at: Instant::now(), timeout };
        // A request that the queue no longer accepts was not sent.
        self.requests.send(request).await.map_err(|_| StreamError::NotTaken)?;

        let reply = replied.await;
        drop(guard);
        reply.unwrap_or(Err(StreamError::Broken))
    }
}

/// Removes a pending request when its caller stops waiting.
struct PendingGuard<'a> {
    number: u64,
    pending: &'a Mutex<PendingRequests>,
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.pending.lock().waiting.remove(&self.number);
    }
}

/// Takes the next request that still has time, and refuses those before it.
async fn next_request(
    outgoing: &mut mpsc::Receiver<QueuedRequest>,
    pending: &Mutex<PendingRequests>,
) -> Option<proto::PipelineRequest> {
    loop {
        let QueuedRequest { number, request, queued_at, timeout } = outgoing.recv().await?;
        let waited = queued_at.elapsed();
        if waited <= timeout / 3 {
            let request = wire::pipeline_request_to_proto(request, timeout - waited);
            return Some(proto::PipelineRequest { number, ..request });
        }

        if let Some(waiting) = pending.lock().waiting.remove(&number) {
            let _ = waiting.send(Err(StreamError::Congested)); // The caller may have stopped waiting.
        }
    }
}

/// Passes replies to their callers until the stream ends.
async fn receive(
    mut replies: Streaming<proto::PipelineReply>,
    pending: Arc<Mutex<PendingRequests>>,
) {
    let error = loop {
        match replies.message().await {
            Ok(Some(reply)) => {
                let waiting = pending.lock().waiting.remove(&reply.number);
                if let Some(waiting) = waiting {
                    let _ = waiting.send(Ok(reply)); // The caller may have stopped waiting.
                }
            }
            Ok(None) => break StreamError::NotTaken,
            Err(_) => break StreamError::Broken,
        }
    };

    let mut pending = pending.lock();
    pending.is_over = true;
    for waiting in std::mem::take(&mut pending.waiting).into_values() {
        let _ = waiting.send(Err(error));
    }
}
