//! Forwarding, for callers that do not find the node of a key themselves: those of the HTTP API,
//! and generated gRPC clients.
//!
//! The node uses a [`Client`], whose calls are direct: their receiver does not forward them again,
//! so there is no loop. They carry the node's credentials. That gives a caller no further
//! permissions, because a [`Request`] only reads or writes keys, which every client may.

mod gate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_core::{Epoch, Level, Refusal, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::gate::Gate;
use crate::admission::{ClientAddress, ReplyPermit, SMALL_BYTES};
use crate::client::Client;
use crate::error::{ClientError, Outcome, client_outcome};
use crate::handle::NodeHandle;
use crate::request::{Reply, ReplyKind, Request};
use crate::scan::{Join, Scan};

/// Longest wait of a write for the link to its shard. It waits at most a third of its timeout.
const GATE_WAIT_MAX: Duration = Duration::from_millis(1500);

/// Performs requests at a node, or else at the node that serves them. Clones share connections.
#[derive(Clone, Debug)]
pub struct Forwarder {
    node: NodeHandle,
    /// Connects to the other nodes. Every forwarded request has its own session.
    client: Arc<Client>,
    /// Number of these sessions so far.
    sessions: Arc<AtomicU64>,
    gates: Arc<Mutex<BTreeMap<Option<ShardId>, Arc<Gate>>>>,
}

impl Forwarder {
    /// Creates the forwarder of a node. `client` has the node's credentials.
    #[must_use]
    pub fn new(node: NodeHandle, client: Client) -> Self {
        Self { node, client: Arc::new(client), sessions: Arc::default(), gates: Arc::default() }
    }

    /// Performs a request within the deadline. A large reply has a permit, which must be held until
    /// the reply has been sent.
    pub async fn perform(
        &self,
        client: ClientAddress,
        request: Request,
        deadline: Duration,
    ) -> (Outcome<Reply>, Option<ReplyPermit>) {
        match request {
            Request::Scan(scan) => self.node.forward(self.join_pages(client, scan, deadline).await),
            request => self.perform_one(client, request, deadline).await,
        }
    }

    /// Reads consecutive pages of a scan. Returns the reply for the last one, with the rows of all.
    async fn join_pages(
        &self,
        client: ClientAddress,
        scan: Box<Scan>,
        deadline: Duration,
    ) -> Outcome<Reply> {
        let began = Instant::now();
        let mut join = Join::new(*scan);
        let mut permits = Vec::new();
        let mut last = None;

        while let Some(scan) = join.request() {
            let remaining = deadline.saturating_sub(began.elapsed());
            let (outcome, permit) =
                self.perform_one(client, Request::Scan(Box::new(scan.clone())), remaining).await;
            let mut reply = match outcome {
                Outcome::Ok(reply) => reply,
                failed if last.is_none() => return failed,
                _ => break, // The cursor leads to the page that has failed.
            };
            let ReplyKind::Page(page) = &mut reply.kind else {
                unreachable!("a scan returns a page")
            };

            join.add(std::mem::take(page));
            permits.push(permit);
            last = Some(reply);
        }

        let last = last.expect("the first page has been read");
        Outcome::Ok(Reply { kind: ReplyKind::Page(Box::new(join.finish())), ..last })
    }

    async fn perform_one(
        &self,
        client: ClientAddress,
        request: Request,
        deadline: Duration,
    ) -> (Outcome<Reply>, Option<ReplyPermit>) {
        let began = Instant::now();
        let (outcome, permit) = self.node.request_of(client, request.clone(), deadline).await;

        let remaining = deadline.saturating_sub(began.elapsed());
        if !is_worth_forwarding(&outcome) || remaining.is_zero() {
            return (client_outcome(outcome), permit);
        }

        // The future is large, and a request that this node serves should not pay for it.
        let outcome = Box::pin(self.forward(client, request, remaining)).await;
        self.node.forward(outcome)
    }

    async fn forward(
        &self,
        client: ClientAddress,
        mut request: Request,
        deadline: Duration,
    ) -> Outcome<Reply> {
        // The request stays in this node's memory, so it counts against this node's limits.
        let Some(_in_flight) = self.node.limiter.request(client, &request) else {
            return Outcome::Fail(Refusal::Busy.into());
        };

        // A token does not name its shard, and the key may have moved (R30). A linearizable read
        // satisfies every session.
        if let Request::Get { level, token, since, .. } = &mut request
            && *level == Level::Replica
            && (token.is_some() || *since > Epoch(0))
        {
            *level = Level::Lease;
            *token = None;
        }

        // A small write takes little of the link, so it need not wait behind large ones.
        if request.is_read() || request.bytes() <= SMALL_BYTES {
            return self.send(request, deadline).await;
        }

        let began = Instant::now();
        let shard = self.node.cluster.borrow().owner(request.slot());
        let gate = Arc::clone(self.gates.lock().entry(shard).or_default());
        let wait_max = GATE_WAIT_MAX.min(deadline / 3);
        match tokio::time::timeout(wait_max, gate.enter(request.bytes())).await {
            Ok(_pass) => self.send(request, deadline.saturating_sub(began.elapsed())).await,
            Err(_) => Outcome::Fail(Refusal::Busy.into()),
        }
    }

    async fn send(&self, request: Request, deadline: Duration) -> Outcome<Reply> {
        match self.session(deadline).await {
            Ok(mut client) => client.perform(request).await,
            Err(error) => Outcome::Fail(error),
        }
    }

    /// A client's session with the rest of the cluster, for one request.
    ///
    /// # Errors
    /// If the node does not join a cluster in time. Only the node can tell which one is its own.
    pub async fn session(&self, deadline: Duration) -> Result<Client, ClientError> {
        let began = Instant::now();
        let joined = async {
            self.node.cluster.clone().wait_for(|map| !map.nodes.is_empty()).await.ok()?;
            self.node.joined().await
        };
        let joined = tokio::time::timeout(deadline, joined).await;
        let cluster = joined.ok().flatten().ok_or(Refusal::NotReady)?;
        self.client.join(cluster).expect("a node never changes its cluster");

        let number = self.sessions.fetch_add(1, Ordering::Relaxed);
        let mut client = self.client.new_session(number);
        client.merge_map(self.node.cluster());
        client.set_timeout(deadline.saturating_sub(began.elapsed()));
        Ok(client)
    }
}

/// The message for a caller whose request has failed.
#[must_use]
pub fn explain(error: &ClientError) -> String {
    match error {
        // These concern the credentials of this node, not those of the caller.
        ClientError::Rejected(_) | ClientError::TlsFailed { .. } => {
            format!("this node cannot forward the request, so try another one: {error}")
        }
        _ => error.to_string(),
    }
}

/// Whether a request had no effect, and another node may serve it. Repeating a request that was
/// refused for lack of resources would only add to the load.
fn is_worth_forwarding(outcome: &kv_core::Outcome<Reply>) -> bool {
    use Refusal::{Busy, DiskFull, RolledBack};
    outcome.may_retry() && !matches!(outcome, kv_core::Outcome::Fail(Busy | DiskFull | RolledBack))
}
