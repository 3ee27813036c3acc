//! Simulated network, with these faults:
//!
//! - cut links: one direction between two endpoints (a node, a client, the coordination service).
//!   This affects messages between nodes, RPCs of clients and the coordination service alike;
//! - lost, duplicated, delayed and reordered messages between nodes, with configured probabilities.
//!   They are injected in the transport. A few messages are late by up to seconds even on a healthy
//!   network;
//! - links between nodes that have a bandwidth and a queue (`network/bottleneck.rs`).
//!
//! Messages between nodes are encoded and decoded in the wire format. A message that was in flight
//! when its link was cut still arrives.

mod bottleneck;
mod grpc;
mod held;
mod transfers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::environment::{MessageHandler, Transport};
use kv::message::PeerMessage;
use kv_core::NodeId;
use madsim::net::NetSim;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use bottleneck::Bottleneck;
pub use bottleneck::Capacity;
pub use held::Held;
pub use transfers::Transfers;

use crate::tail::Tail;

/// Tail latency of every link. A late message may arrive after an election or a rollback.
const LATE: Tail = Tail { one_in: 400, doublings: 13 };

/// Delay of a reordered message. It may arrive after several elections.
const HELD: Tail = Tail { one_in: 1, doublings: 12 };

/// Maximum number of messages in a run; a typical run has tens of thousands. More indicates a
/// livelock, and the run would never end.
const MESSAGES_MAX: u64 = 500_000;

/// Endpoint of the simulated network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Endpoint {
    Node(NodeId),
    /// A client session.
    Client(u64),
    Coordination,
}

/// Link conditions for messages between nodes. Probabilities are between 0 and 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LinkConditions {
    pub latency_min: Duration,
    pub latency_max: Duration,
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message arrives twice.
    pub duplicate: f64,
    /// Probability that a message is held back for 1 ms to 4 s, so that later messages overtake it.
    pub reorder: f64,
    /// The limits of the link, if it has any.
    pub capacity: Option<Capacity>,
}

impl Default for LinkConditions {
    fn default() -> Self {
        Self {
            latency_min: Duration::from_micros(300),
            latency_max: Duration::from_millis(3),
            loss: 0.0,
            duplicate: 0.0,
            reorder: 0.0,
            capacity: None,
        }
    }
}

/// The simulated network. Clones share one state.
#[derive(Clone)]
pub struct Network(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Wakes the task that delivers messages.
    sent: Notify,
}

struct State {
    rng: StdRng,
    /// Conditions of the links that do not have the default ones.
    links: BTreeMap<(NodeId, NodeId), LinkConditions>,
    /// The queues of the links that have a capacity.
    bottlenecks: BTreeMap<(NodeId, NodeId), Bottleneck>,
    transfers: Transfers,
    /// Whether a few messages are very late.
    tail_latency: bool,
    /// The links that are cut, from sender to receiver.
    cut: BTreeSet<(Endpoint, Endpoint)>,
    machines: BTreeMap<Endpoint, madsim::task::NodeId>,
    /// The processes that receive messages, by address.
    listeners: BTreeMap<String, (NodeId, MessageHandler)>,
    /// The messages on their way, earliest arrival first.
    in_flight: BinaryHeap<Reverse<InFlight>>,
    next_sequence: u64,
    /// Every message between nodes since messages are held; `None` if they are delivered as usual.
    held: Option<Vec<Held>>,
    /// The task that delivers messages.
    deliveries: Option<AbortHandle>,
}

/// A message on its way. The order of the fields is the order of delivery.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct InFlight {
    arrives: Instant,
    /// Orders the messages that arrive at the same time.
    sequence: u64,
    from: NodeId,
    /// The address of the receiver.
    to: Arc<str>,
    bytes: Bytes,
}

impl Network {
    /// Creates a network whose random decisions come from `seed`. Its deliveries run on the current
    /// machine of the simulator.
    pub fn new(seed: u64) -> Self {
        let state = State {
            rng: StdRng::seed_from_u64(seed),
            links: BTreeMap::new(),
            bottlenecks: BTreeMap::new(),
            transfers: Transfers::default(),
            tail_latency: true,
            cut: BTreeSet::new(),
            machines: BTreeMap::new(),
            listeners: BTreeMap::new(),
            in_flight: BinaryHeap::new(),
            next_sequence: 0,
            held: None,
            deliveries: None,
        };
        let network = Self(Arc::new(Shared { state: Mutex::new(state), sent: Notify::new() }));

        let task = tokio::spawn(network.clone().deliver());
        network.state().deliveries = Some(task.abort_handle());
        network
    }

    /// Assigns a machine of the simulator to an endpoint.
    pub fn place(&self, endpoint: Endpoint, machine: madsim::task::NodeId) {
        self.state().machines.insert(endpoint, machine);
    }

    /// Cuts one direction of a link.
    pub fn cut(&self, from: Endpoint, to: Endpoint) {
        let mut state = self.state();
        if from != to
            && state.cut.insert((from, to))
            && let Some((from, to)) = state.link(from, to)
        {
            NetSim::current().clog_link(from, to);
        }
    }

    /// Restores one direction of a link.
    pub fn heal(&self, from: Endpoint, to: Endpoint) {
        let mut state = self.state();
        if state.cut.remove(&(from, to))
            && let Some((from, to)) = state.link(from, to)
        {
            NetSim::current().unclog_link(from, to);
        }
    }

    /// Sets the conditions of one direction of a link; `None` restores the default.
    pub fn set_link_conditions(
        &self,
        from: NodeId,
        to: NodeId,
        conditions: Option<LinkConditions>,
    ) {
        let mut state = self.state();
        match conditions {
            Some(conditions) => state.links.insert((from, to), conditions),
            None => state.links.remove(&(from, to)),
        };
    }

    /// Sets whether a few messages are late by up to seconds on healthy links. By default they are.
    pub fn set_tail_latency(&self, tail_latency: bool) {
        self.state().tail_latency = tail_latency;
    }

    /// The data that was sent over links with a capacity.
    pub fn transfers(&self) -> Transfers {
        self.state().transfers.clone()
    }

    /// Transport of one incarnation of a node. It receives messages at this address.
    pub fn transport(&self, node: NodeId, address: String) -> Arc<dyn Transport> {
        Arc::new(SimTransport { network: self.clone(), node, address, addresses: Mutex::default() })
    }

    fn listen(&self, node: NodeId, address: &str, deliver: MessageHandler) {
        self.state().listeners.insert(address.to_owned(), (node, deliver));
    }

    /// Disconnects a process that was stopped. It receives no further messages.
    pub fn disconnect(&self, address: &str) {
        self.state().listeners.remove(address);
    }

    /// Stops all deliveries.
    pub fn end(&self) {
        let mut state = self.state();
        state.listeners.clear();
        if let Some(deliveries) = state.deliveries.take() {
            deliveries.abort();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Sends a message. `healthy` are the conditions of a link without a fault.
    fn send(
        &self,
        from: NodeId,
        to: NodeId,
        address: Option<Arc<str>>,
        message: &PeerMessage,
        healthy: LinkConditions,
    ) {
        let bytes = kv::wire::encode(message);
        let mut state = self.state();
        let link = (Endpoint::Node(from), Endpoint::Node(to));
        if state.hold(from, to, &bytes) || state.cut.contains(&link) {
            return;
        }
        let Some(address) = address else {
            return; // The receiver has never been registered.
        };

        let mut conditions = state.links.get(&(from, to)).copied().unwrap_or(healthy);
        if let Some(capacity) = conditions.capacity {
            let bottleneck = state.bottlenecks.entry((from, to)).or_default();
            let period = bottleneck.push(capacity, message.lane(), bytes.len() as u64);
            let wait = period.end - Instant::now();
            state.transfers.count(to, message, period);
            conditions.latency_min += wait;
            conditions.latency_max += wait;
        }

        if conditions.loss > 0.0 && state.rng.random_bool(conditions.loss) {
            return;
        }
        if conditions.duplicate > 0.0 && state.rng.random_bool(conditions.duplicate) {
            state.launch(conditions, from, address.clone(), bytes.clone());
        }
        state.launch(conditions, from, address, bytes);

        drop(state);
        self.0.sent.notify_one();
    }

    /// Delivers each message at its time of arrival. Runs until [`Network::end`].
    async fn deliver(self) {
        loop {
            let next = self.state().in_flight.peek().map(|Reverse(next)| next.arrives);
            match next {
                Some(at) if at <= Instant::now() => self.deliver_next(),
                // A message that is sent meanwhile may arrive earlier.
                Some(at) => tokio::select! {
                    biased;
                    () = self.0.sent.notified() => {}
                    () = sleep_until(at) => {}
                },
                None => self.0.sent.notified().await,
            }
        }
    }

    fn deliver_next(&self) {
        let mut state = self.state();
        let Some(Reverse(next)) = state.in_flight.pop() else {
            return;
        };
        let Some((_, deliver)) = state.listeners.get(&*next.to).cloned() else {
            return; // No process listens there any more.
        };
        drop(state);

        let message = kv::wire::decode(next.bytes).expect("the wire format reads what it writes");
        deliver(next.from, message);
    }
}

impl State {
    /// The link that a cut clogs in the simulator. Between two nodes there is none:
    /// [`Network::send`] drops their messages.
    fn link(
        &self,
        from: Endpoint,
        to: Endpoint,
    ) -> Option<(madsim::task::NodeId, madsim::task::NodeId)> {
        if let (Endpoint::Node(_), Endpoint::Node(_)) = (from, to) {
            return None;
        }
        Some((*self.machines.get(&from)?, *self.machines.get(&to)?))
    }

    /// Draws the latency of a message, and queues it for delivery.
    fn launch(&mut self, conditions: LinkConditions, from: NodeId, to: Arc<str>, bytes: Bytes) {
        let mut latency = self.draw(conditions.latency_min, conditions.latency_max);
        if self.tail_latency {
            latency += LATE.draw(&mut self.rng);
        }
        if conditions.reorder > 0.0 && self.rng.random_bool(conditions.reorder) {
            latency += HELD.draw(&mut self.rng);
        }

        let arrives = Instant::now() + latency;
        let sequence = self.next_sequence;
        assert!(sequence < MESSAGES_MAX, "livelock: the nodes exceeded the message limit of a run");
        self.next_sequence += 1;
        self.in_flight.push(Reverse(InFlight { arrives, sequence, from, to, bytes }));
    }

    fn draw(&mut self, min: Duration, max: Duration) -> Duration {
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.rng.random_range(nanos(min)..=nanos(max.max(min))))
    }
}

/// The [`Transport`] of one process.
struct SimTransport {
    network: Network,
    node: NodeId,
    address: String,
    /// The addresses of the registered nodes.
    addresses: Mutex<BTreeMap<NodeId, Arc<str>>>,
}

impl Transport for SimTransport {
    fn listen(&self, deliver: MessageHandler) -> MessageHandler {
        self.network.listen(self.node, &self.address, deliver.clone());
        deliver
    }

    fn set_addresses(&self, addresses: &BTreeMap<NodeId, String>) {
        let addresses = addresses.iter().map(|(node, address)| (*node, address.as_str().into()));
        *self.addresses.lock() = addresses.collect();
    }

    fn send(&self, to: NodeId, message: PeerMessage) {
        let address = self.addresses.lock().get(&to).cloned();
        self.network.send(self.node, to, address, &message, LinkConditions::default());
    }
}
