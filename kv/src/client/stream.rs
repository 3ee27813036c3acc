//! A pipelined stream to one node, shared by many clients. Replies are matched to requests by
//! number.
//!
//! A unary gRPC call costs more than the store spends on the request. On a stream, a request is one
//! message, and messages that are ready together are sent together.
//!
//! A stopping node answers the requests that it has accepted and then ends the stream without an
//! error, so the remaining requests were not accepted. If the stream breaks, the outcome of every
//! unanswered request is unknown.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::stream;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::identity::Identity;
use crate::wire::proto;
use crate::wire::proto::kv_client::KvClient;

/// Maximum number of requests that wait to be written.
const QUEUE_MAX: usize = 1024;

/// A stream. It ends when its last clone is dropped, or when it breaks.
#[derive(Clone, Debug)]
pub(super) struct RequestStream {
    requests: mpsc::Sender<proto::PipelineRequest>,
    pending: Arc<Mutex<PendingRequests>>,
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
}

impl RequestStream {
    /// Opens a stream. The node has accepted it when this returns.
    pub(super) async fn open(
        mut client: KvClient<Channel>,
        identity: &Identity,
    ) -> Result<Self, Status> {
        let (requests, outgoing) = mpsc::channel(QUEUE_MAX);
        let outgoing = stream::unfold(outgoing, |mut outgoing| async {
            let request = outgoing.recv().await?;
            Some((request, outgoing))
        });
        let replies = client.pipeline(identity.request(outgoing)).await?.into_inner();
        let pending = Arc::new(Mutex::new(PendingRequests::default()));
        tokio::spawn(receive(replies, Arc::clone(&pending)));
        Ok(Self { requests, pending })
    }

    /// Sends a request and waits for the reply. Sets the request's number.
    pub(super) async fn send(
        &self,
        mut request: proto::PipelineRequest,
    ) -> Result<proto::PipelineReply, StreamError> {
        let (reply, replied) = oneshot::channel();
        let guard = {
            let mut pending = self.pending.lock();
            if pending.is_over {
                return Err(StreamError::NotTaken);
            }
            pending.last_number += 1;
            request.number = pending.last_number;
            pending.waiting.insert(request.number, reply);
            PendingGuard { number: request.number, pending: &self.pending }
        };
        // A request that the queue no longer accepts was not sent.
        let sent = self.requests.send(request).await;
        sent.map_err(|_| StreamError::NotTaken)?;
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
