//! The production [`Transport`]: links to the other members over gRPC.
//!
//! There is a link for each peer and [`Lane`], with a bounded queue and a connection of its own,
//! so that a heartbeat never waits in a socket behind data (R45). Only the control link can tell
//! a slow peer from a dead one. Links open at their first message, and the data link reconnects
//! whenever the control link does. Only the control links to a few peers open at once.
//!
//! Messages that do not fit into a queue are dropped. So are those in the queue while the peer is
//! unreachable: they would be stale on arrival, and the protocol repeats the important ones.
//! Incoming messages arrive through the server's `Peer` service, on streams that the other members
//! opened.

pub mod recording;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use kv_core::NodeId;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::backoff::Backoff;
use crate::credentials::{Credentials, error_chain, for_cluster};
use crate::environment::Transport;
use crate::message::{Lane, PeerMessage};
use crate::wire::proto::Envelope;
use crate::wire::proto::peer_client::PeerClient;
use crate::wire::{MESSAGE_BYTES_MAX, envelope_to_proto};

/// Maximum number of messages that wait for one peer.
const QUEUE_MESSAGES_MAX: usize = 256;

/// Maximum number of messages that have been passed to the connection but not written yet.
const STREAM_MESSAGES_MAX: usize = 4;

/// Number of peers, the next ones by id, whose links open without a message. They show a wrong
/// address or certificate of any node early. Links between all nodes would cost the square of their
/// number, although most messages stay within a shard.
const PROBED_PEERS: usize = 5;

/// First wait before reconnecting.
const BACKOFF_FIRST: Duration = Duration::from_millis(50);

/// Longest wait before reconnecting. It is well below the quorum timeout.
const BACKOFF_MAX: Duration = Duration::from_millis(250);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval of keepalive pings on an idle link.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// Time after which a link is reconnected if it answers no ping or accepts no message. It can hang
/// without an error, for example after a member restarts.
const CONTROL_STALLED_AFTER: Duration = Duration::from_secs(2);

/// The same for a data link, where both wait behind large messages.
const DATA_STALLED_AFTER: Duration = Duration::from_secs(30);

/// Time after which a new connection counts as working. A peer refuses a certificate or a token
/// only after the handshake.
const ESTABLISHED_AFTER: Duration = Duration::from_millis(200);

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

#[derive(Debug, Default)]
struct PeerLink {
    queues: BTreeMap<Lane, mpsc::Sender<PeerMessage>>,
    address: String,
    /// Tell each link the address. One channel would wake the links in a random order, and
    /// simulated runs would not repeat.
    address_senders: Vec<watch::Sender<String>>,
    state: Arc<PeerState>,
}

impl PeerLink {
    /// Makes the links reconnect, if this is a new address.
    fn move_to(&mut self, address: &str) {
        if self.address != address {
            address.clone_into(&mut self.address);
            for sender in &self.address_senders {
                sender.send_replace(address.to_owned());
            }
        }
    }
}

/// What the links to one peer have found out.
#[derive(Debug, Default)]
struct PeerState {
    refusal: Mutex<Option<Refusal>>,
    control: Mutex<ControlState>,
    /// Changes when the control link loses a connection.
    control_lost: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct ControlState {
    /// Start of the present connection.
    connected_at: Option<Instant>,
    /// The error that ended the last connection, or the last attempt.
    error: Option<String>,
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

    /// Starts a link to a peer, unless it exists.
    fn open(&self, to: NodeId, lane: Lane, peer: &mut PeerLink, rng: &mut StdRng) {
        if peer.queues.contains_key(&lane) {
            return;
        }

        let (queue, messages) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let (address_sender, address) = watch::channel(peer.address.clone());
        let link = Link {
            from: self.node,
            to,
            lane,
            messages,
            address,
            access: self.access.clone(),
            cluster: self.cluster.subscribe(),
            last_error: None,
            state: Arc::clone(&peer.state),
            rng: StdRng::seed_from_u64(rng.random()),
        };
        tokio::spawn(link.run());
        peer.queues.insert(lane, queue);
        peer.address_senders.push(address_sender);
    }
}

impl Transport for GrpcTransport {
    fn set_cluster_id(&self, cluster: u64) {
        self.cluster.send_replace(Some(cluster));
    }

    fn set_addresses(&self, addresses: &BTreeMap<NodeId, String>) {
        let Peers { links, rng } = &mut *self.peers.lock();
        links.retain(|peer, _| addresses.contains_key(peer));

        let ring = addresses.range(self.node..).chain(addresses.range(..self.node));
        let others = ring.map(|(peer, _)| peer).filter(|peer| **peer != self.node);
        let probed: Vec<&NodeId> = others.take(PROBED_PEERS).collect();

        for (peer, address) in addresses.iter().filter(|(peer, _)| **peer != self.node) {
            let link = links.entry(*peer).or_default();
            link.move_to(address);
            if probed.contains(&peer) {
                self.open(*peer, Lane::Control, link, rng);
            }
        }
    }

    fn failures(&self) -> BTreeMap<NodeId, String> {
        let failure = |(peer, link): (&NodeId, &PeerLink)| {
            let control = link.state.control.lock();
            let works = control.connected_at.is_some_and(|at| at.elapsed() >= ESTABLISHED_AFTER);
            Some((*peer, printable(control.error.as_ref().filter(|_| !works)?)))
        };
        self.peers.lock().links.iter().filter_map(failure).collect()
    }

    fn refusals(&self) -> BTreeMap<NodeId, String> {
        let peers = self.peers.lock();
        let lasting = |(peer, link): (&NodeId, &PeerLink)| {
            let refusal = link.state.refusal.lock();
            let refusal = refusal.as_ref().filter(|last| last.is_repeated && last.is_recent())?;
            Some((*peer, refusal.why.clone()))
        };
        peers.links.iter().filter_map(lasting).collect()
    }

    fn send(&self, to: NodeId, message: PeerMessage) {
        let Peers { links, rng } = &mut *self.peers.lock();
        let Some(link) = links.get_mut(&to) else { return };

        let lane = message.lane();
        self.open(to, Lane::Control, link, rng);
        self.open(to, lane, link, rng);
        // If the queue is full, the message is dropped, as the contract allows.
        let _ = link.queues[&lane].try_send(message);
    }
}

/// Removes control characters from a text that a peer has chosen, and limits its length, so that it
/// is safe to show in an operator's terminal.
fn printable(reason: &str) -> String {
    reason.chars().filter(|letter| !letter.is_control()).take(REASON_CHARS_MAX).collect()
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

/// Reason why a link could not connect.
#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("{}", error_chain(.0))]
    Transport(#[from] tonic::transport::Error),
    #[error("timeout")]
    Timeout,
}

/// The task that sends the messages of one lane to one peer.
struct Link {
    from: NodeId,
    to: NodeId,
    lane: Lane,
    messages: mpsc::Receiver<PeerMessage>,
    address: watch::Receiver<String>,
    access: Credentials,
    cluster: watch::Receiver<Option<u64>>,
    /// Last error, so that each one is logged once.
    last_error: Option<String>,
    state: Arc<PeerState>,
    rng: StdRng,
}

impl Link {
    async fn run(mut self) {
        let mut backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);

        loop {
            let address = self.address.borrow_and_update().clone();
            let renewed = self.access.renewed();
            let end = match self.connect(&address).await {
                Ok(peer) => {
                    tracing::debug!(to = %self.to, %address, "connected to another node");
                    let connected_at = Instant::now();
                    if self.lane == Lane::Control {
                        self.state.control.lock().connected_at = Some(connected_at);
                    }

                    let end = tokio::select! {
                        biased;
                        () = renewed => LinkEnd::Moved,
                        end = self.forward(peer) => end,
                    };
                    if connected_at.elapsed() >= ESTABLISHED_AFTER {
                        backoff.reset();
                    }
                    end
                }
                Err(error) => LinkEnd::Lost(Some(error.to_string())),
            };

            match end {
                LinkEnd::Moved => {}
                LinkEnd::Closed => {
                    tracing::debug!(to = %self.to, "closed the link to another node");
                    return;
                }
                LinkEnd::Lost(error) => {
                    self.note_loss(error.as_deref());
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
    ) -> Result<PeerClient<tonic::transport::Channel>, ConnectError> {
        let endpoint = self
            .access
            .endpoint(address)?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(self.stalled_after())
            .keep_alive_while_idle(true);

        let channel = timeout(CONNECT_TIMEOUT, endpoint.connect())
            .await
            .map_err(|_| ConnectError::Timeout)??;
        Ok(PeerClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn stalled_after(&self) -> Duration {
        match self.lane {
            Lane::Control => CONTROL_STALLED_AFTER,
            Lane::Data => DATA_STALLED_AFTER,
        }
    }

    /// Notes that a connection, or an attempt to make one, has failed.
    fn note_loss(&self, error: Option<&str>) {
        if self.lane == Lane::Control {
            let mut control = self.state.control.lock();
            control.error = error.map(str::to_owned).or(control.error.take());
            if control.connected_at.take().is_some() {
                self.state.control_lost.send_replace(());
            }
        }
    }

    /// Logs an error, unless it is the same as the last one.
    fn log_new(&mut self, error: Option<String>) {
        if let Some(text) = &error
            && error != self.last_error
        {
            let address = self.address.borrow().clone();
            tracing::warn!(to = %self.to, %address, lane = ?self.lane, error = %text, "lost the link to another node; reconnecting");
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
            let mut refusal = self.state.refusal.lock();
            let is_repeated = refusal.as_ref().is_some_and(Refusal::is_recent);
            *refusal =
                Some(Refusal { at: Instant::now(), why: printable(status.message()), is_repeated });
        }
    }

    /// Passes messages to the stream until it ends.
    async fn forward(&mut self, mut peer: PeerClient<tonic::transport::Channel>) -> LinkEnd {
        let (to_stream, queued) = mpsc::channel::<Envelope>(STREAM_MESSAGES_MAX);
        let envelopes = stream::unfold(queued, |mut queued| async {
            let envelope = queued.recv().await?;
            Some((envelope, queued))
        });

        let request = for_cluster(self.access.request(envelopes), *self.cluster.borrow());
        let mut call = std::pin::pin!(peer.deliver(request));

        let stalled_after = self.stalled_after();
        let mut control_lost = self.state.control_lost.subscribe();

        loop {
            // Passes one message to the stream, or returns why the connection has ended.
            let next = async {
                let permit = match timeout(stalled_after, to_stream.reserve()).await {
                    Ok(Ok(permit)) => permit,
                    Ok(Err(_)) => return Some(LinkEnd::Lost(None)),
                    Err(_) => {
                        let error = "the stream accepts no messages".to_owned();
                        return Some(LinkEnd::Lost(Some(error)));
                    }
                };
                let Some(message) = self.messages.recv().await else {
                    return Some(LinkEnd::Closed);
                };
                permit.send(envelope_to_proto(self.from, self.to, &message));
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
                _ = control_lost.changed() => return LinkEnd::Lost(None),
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

    #[tokio::test]
    async fn links_open_to_the_next_peers_and_at_a_message() {
        let transport = GrpcTransport::new(NodeId(97), 7);
        let nowhere = || "127.0.0.1:0".to_owned();
        transport.set_addresses(&(1..=99).map(|id| (NodeId(id), nowhere())).collect());
        let message = Message { epoch: Epoch(1), body: Body::Commit { upto: Offset(1) } };
        transport.send(NodeId(50), message.into());

        let peers = transport.peers.lock();
        let open = peers.links.iter().filter(|(_, link)| !link.queues.is_empty());
        assert_eq!(open.map(|(peer, _)| peer.0).collect::<Vec<_>>(), [1, 2, 3, 50, 98, 99]);
    }
}
