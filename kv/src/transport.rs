//! The production [`Transport`]: links to the other members over gRPC.
//!
//! A link has one bounded queue and one stream per peer. Messages that do not fit into the queue
//! are dropped. So are those in the queue while the peer is unreachable: they would be stale on
//! arrival, and the protocol repeats the important ones. Incoming messages arrive through the
//! server's `Peer` service, on streams that the other members opened.

pub mod recording;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use kv_core::NodeId;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::backoff::Backoff;
use crate::credentials::{Credentials, error_chain, for_cluster};
use crate::environment::Transport;
use crate::message::PeerMessage;
use crate::wire::proto::Envelope;
use crate::wire::proto::peer_client::PeerClient;
use crate::wire::{MESSAGE_BYTES_MAX, envelope_to_proto};

/// Maximum number of messages that wait for one peer.
const QUEUE_MESSAGES_MAX: usize = 256;

/// Maximum number of messages that have been passed to the connection but not written yet.
const STREAM_MESSAGES_MAX: usize = 4;

/// First and longest wait before reconnecting. The longest is well below the quorum timeout.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(250));

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval of keepalive pings on an idle link, and the timeout of each.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// Time after which a stream that accepts no messages is reconnected, even if its connection is
/// alive. A link can hang without an error, for example after a member restarts.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// A peer *keeps* refusing messages while its refusals are at most this far apart.
const REFUSALS_APART_MAX: Duration = Duration::from_secs(3);

/// Maximum length of the reason for a refusal, in characters. The peer chooses the text.
const REASON_CHARS_MAX: usize = 200;

/// Links to the other members. Dropping it closes them.
#[derive(Debug)]
pub struct GrpcTransport {
    node: NodeId,
    access: Credentials,
    cluster: watch::Sender<Option<u64>>,
    peers: Mutex<Peers>,
}

#[derive(Debug)]
struct Peers {
    links: BTreeMap<NodeId, PeerLink>,
    rng: StdRng,
}

#[derive(Debug)]
struct PeerLink {
    queue: mpsc::Sender<PeerMessage>,
    address: watch::Sender<String>,
    refusal: watch::Receiver<Option<Refusal>>,
}

/// The last time that a peer has ended a stream because of a message or its sender.
#[derive(Debug)]
struct Refusal {
    at: Instant,
    why: String,
    /// Whether it followed another one.
    is_repeated: bool,
}

impl Refusal {
    fn is_recent(&self) -> bool {
        self.at.elapsed() <= REFUSALS_APART_MAX
    }
}

impl GrpcTransport {
    /// Creates the links of `node`. `seed` is for the jitter of reconnects.
    #[must_use]
    pub fn new(node: NodeId, seed: u64) -> Arc<Self> {
        Self::with_access(node, seed, Credentials::default())
    }

    /// Creates the links of a node that authenticates to the others.
    #[must_use]
    pub fn with_access(node: NodeId, seed: u64, access: Credentials) -> Arc<Self> {
        let peers = Peers { links: BTreeMap::new(), rng: StdRng::seed_from_u64(seed) };
        Arc::new(Self { node, access, cluster: watch::channel(None).0, peers: Mutex::new(peers) })
    }
}

impl Transport for GrpcTransport {
    fn set_cluster_id(&self, cluster: u64) {
        self.cluster.send_replace(Some(cluster));
    }

    fn set_addresses(&self, addresses: &BTreeMap<NodeId, String>) {
        let mut peers = self.peers.lock();
        peers.links.retain(|peer, _| addresses.contains_key(peer));
        for (peer, address) in addresses.iter().filter(|(peer, _)| **peer != self.node) {
            if let Some(link) = peers.links.get(peer) {
                link.address.send_if_modified(|known| {
                    let moved = known != address;
                    known.clone_from(address);
                    moved
                });
            } else {
                let (queue, messages) = mpsc::channel(QUEUE_MESSAGES_MAX);
                let (sender, receiver) = watch::channel(address.clone());
                let (refused, refusal) = watch::channel(None);
                let link = Link {
                    refused,
                    from: self.node,
                    to: *peer,
                    messages,
                    address: receiver,
                    access: self.access.clone(),
                    cluster: self.cluster.subscribe(),
                    last_error: None,
                    rng: StdRng::seed_from_u64(peers.rng.random()),
                };
                tokio::spawn(link.run());
                let address = sender;
                peers.links.insert(*peer, PeerLink { queue, address, refusal });
            }
        }
    }

    fn refusals(&self) -> BTreeMap<NodeId, String> {
        let peers = self.peers.lock();
        let lasting = |(peer, link): (&NodeId, &PeerLink)| {
            let refusal = link.refusal.borrow();
            let refusal = refusal.as_ref().filter(|last| last.is_repeated && last.is_recent())?;
            Some((*peer, refusal.why.clone()))
        };
        peers.links.iter().filter_map(lasting).collect()
    }

    fn send(&self, to: NodeId, message: PeerMessage) {
        let peers = self.peers.lock();
        if let Some(link) = peers.links.get(&to) {
            // If the queue is full, the message is dropped, as the contract allows.
            let _ = link.queue.try_send(message);
        }
    }
}

/// Reason why a link's connection ended.
enum LinkEnd {
    /// The peer has another address, or this node has other credentials. Reconnect at once.
    Moved,
    /// The connection failed, with this error if there was one. Reconnect after a wait.
    Lost(Option<String>),
    /// The transport was dropped.
    Closed,
}

struct Link {
    from: NodeId,
    to: NodeId,
    messages: mpsc::Receiver<PeerMessage>,
    address: watch::Receiver<String>,
    access: Credentials,
    cluster: watch::Receiver<Option<u64>>,
    /// Last error, so that each one is logged once.
    last_error: Option<String>,
    refused: watch::Sender<Option<Refusal>>,
    rng: StdRng,
}

impl Link {
    async fn run(mut self) {
        let (first, max) = BACKOFF;
        let mut backoff = Backoff::new(first, max);
        loop {
            let address = self.address.borrow_and_update().clone();
            let renewed = self.access.renewed();
            let end = match self.connect(&address).await {
                Ok(peer) => {
                    tracing::debug!(to = %self.to, %address, "connected to another node");
                    backoff.reset();
                    tokio::select! {
                        biased;
                        () = renewed => LinkEnd::Moved,
                        end = self.forward(peer) => end,
                    }
                }
                Err(error) => LinkEnd::Lost(Some(error)),
            };
            match end {
                LinkEnd::Moved => {}
                LinkEnd::Closed => {
                    tracing::debug!(to = %self.to, "closed the link to another node");
                    return;
                }
                LinkEnd::Lost(error) => {
                    self.log_new(error);
                    let wait = backoff.draw(&mut self.rng);
                    if !self.pause(wait).await {
                        return;
                    }
                }
            }
        }
    }

    async fn connect(
        &self,
        address: &str,
    ) -> Result<PeerClient<tonic::transport::Channel>, String> {
        let endpoint = self.access.endpoint(address).map_err(|e| error_chain(&e))?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true);
        let connecting = timeout(CONNECT_TIMEOUT, endpoint.connect());
        let connected = connecting.await.map_err(|_| "timeout".to_owned())?;
        let channel = connected.map_err(|error| error_chain(&error))?;
        Ok(PeerClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Logs an error, unless it is the same as the last one.
    fn log_new(&mut self, error: Option<String>) {
        if let Some(text) = &error
            && error != self.last_error
        {
            let address = self.address.borrow().clone();
            tracing::warn!(to = %self.to, %address, error = %text, "lost the link to another node; reconnecting");
            self.last_error = error;
        }
    }

    /// Notes the end of a stream, if the peer has refused something.
    fn note_refusal(&self, status: &Status) {
        use Code::{
            FailedPrecondition, InvalidArgument, OutOfRange, PermissionDenied, Unauthenticated,
        };
        if let FailedPrecondition | InvalidArgument | OutOfRange | PermissionDenied
        | Unauthenticated = status.code()
        {
            let printable = status.message().chars().filter(|letter| !letter.is_control());
            let why = printable.take(REASON_CHARS_MAX).collect();
            let is_repeated = self.refused.borrow().as_ref().is_some_and(Refusal::is_recent);
            self.refused.send_replace(Some(Refusal { at: Instant::now(), why, is_repeated }));
        }
    }

    /// Passes messages to the stream until it ends.
    async fn forward(&mut self, mut peer: PeerClient<tonic::transport::Channel>) -> LinkEnd {
        let (written, unwritten) = mpsc::channel::<Envelope>(STREAM_MESSAGES_MAX);
        let envelopes = stream::unfold(unwritten, |mut unwritten| async {
            let envelope = unwritten.recv().await?;
            Some((envelope, unwritten))
        });
        let request = for_cluster(self.access.request(envelopes), *self.cluster.borrow());
        let call = peer.deliver(request);
        let mut call = std::pin::pin!(call);
        loop {
            let next = async {
                let place = match timeout(STALLED_AFTER, written.reserve()).await {
                    Ok(Ok(place)) => place,
                    Ok(Err(_)) => return Some(LinkEnd::Lost(None)),
                    Err(_) => {
                        let error = "the stream accepts no messages".to_owned();
                        return Some(LinkEnd::Lost(Some(error)));
                    }
                };
                let Some(message) = self.messages.recv().await else {
                    return Some(LinkEnd::Closed);
                };
                place.send(envelope_to_proto(self.from, self.to, &message));
                None
            };
            tokio::select! {
                biased;
                ended = &mut call => {
                    let Err(status) = ended else {
                        self.last_error = None;
                        return LinkEnd::Lost(None);
                    };
                    self.note_refusal(&status);
                    return LinkEnd::Lost(Some(status.message().to_owned()));
                }
                moved = self.address.changed() => {
                    return if moved.is_ok() { LinkEnd::Moved } else { LinkEnd::Closed };
                }
                end = next => if let Some(end) = end {
                    return end;
                },
            }
        }
    }

    /// Waits, and drops messages meanwhile. Returns whether the transport still exists.
    async fn pause(&mut self, wait: Duration) -> bool {
        let mut over = std::pin::pin!(tokio::time::sleep(wait));
        loop {
            tokio::select! {
                biased;
                () = &mut over => return true,
                moved = self.address.changed() => return moved.is_ok(),
                message = self.messages.recv() => if message.is_none() {
                    return false;
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream::BoxStream;
    use kv_core::{Body, Epoch, Message, Offset};
    use tonic::{Request, Response, Status, Streaming};

    use super::*;
    use crate::wire::proto::peer_server::{Peer, PeerServer};
    use crate::wire::proto::{DeliverReply, FetchSnapshotRequest, SnapshotChunk};

    /// Peer that answers every ping, accepts every call, and never reads a message.
    struct StalledPeer(mpsc::UnboundedSender<()>);

    #[tonic::async_trait]
    impl Peer for StalledPeer {
        type FetchSnapshotStream = BoxStream<'static, Result<SnapshotChunk, Status>>;

        async fn fetch_snapshot(
            &self,
            _request: Request<FetchSnapshotRequest>,
        ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
            Err(Status::unimplemented("there is nothing"))
        }

        async fn deliver(
            &self,
            request: Request<Streaming<Envelope>>,
        ) -> Result<Response<DeliverReply>, Status> {
            let _ = self.0.send(());
            let _unread = request;
            std::future::pending().await
        }
    }

    /// Regression test: a link hung for the rest of a run, although its connection was alive. No
    /// further messages of the member arrived.
    #[tokio::test]
    async fn stalled_stream_is_reconnected() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = free.local_addr().unwrap();
        drop(free);
        let (called, mut calls) = mpsc::unbounded_channel();
        let server =
            tonic::transport::Server::builder().add_service(PeerServer::new(StalledPeer(called)));
        tokio::spawn(server.serve(address));
        let transport = GrpcTransport::new(NodeId(1), 7);
        transport.set_addresses(&BTreeMap::from([(NodeId(2), address.to_string())]));
        let talking = async {
            loop {
                let body = Body::Commit { upto: Offset(1) };
                let message = Message { epoch: Epoch(1), body };
                transport.send(NodeId(2), message.into());
                tokio::task::yield_now().await;
            }
        };
        let heard_twice = async {
            calls.recv().await.unwrap();
            calls.recv().await.unwrap();
        };
        tokio::select! {
            () = talking => {}
            heard = timeout(Duration::from_secs(60), heard_twice) => heard.unwrap(),
        }
    }
}
