//! Interface between a node and its environment. All I/O of a node goes through it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_core::NodeId;

use crate::coordination::Coordination;
use crate::events::Events;
use crate::fs::FileSystem;
use crate::message::PeerMessage;

/// Environment of a node. Production builds it from the config; the simulator provides its own.
#[derive(Clone)]
pub struct Environment {
    /// The node's data directory.
    pub file_system: Arc<dyn FileSystem>,
    /// The service that holds the sessions and the shard records.
    pub coordination: Arc<dyn Coordination>,
    /// Links to the other members.
    pub transport: Arc<dyn Transport>,
    /// The node's own clock.
    pub clock: Arc<dyn Clock>,
    /// Receiver of the node's events.
    pub events: Arc<dyn Events>,
    /// Seed for the jitter of timers and retries.
    pub seed: u64,
}

/// Handler for incoming messages. Receives the sender and the message.
pub type MessageHandler = Arc<dyn Fn(NodeId, PeerMessage) + Send + Sync>;

/// Links to the other members. Delivery is not guaranteed.
///
/// Contract: `send` never blocks. It may drop, duplicate, delay or reorder messages. The protocol
/// tolerates that. Flow control works best if each [`PeerMessage::lane`] keeps the order of its
/// messages, and does not wait for the other lane.
pub trait Transport: Send + Sync {
    /// Starts passing incoming messages to `deliver`. Returns the handler for messages that arrive
    /// through the node's server.
    fn listen(&self, deliver: MessageHandler) -> MessageHandler {
        deliver
    }

    /// Sets the id of the node's cluster, once it is known. For transports that send it to the
    /// peer.
    fn set_cluster_id(&self, _cluster: u64) {}

    /// Sets the addresses of the cluster's nodes. Called whenever they change.
    fn set_addresses(&self, addresses: &BTreeMap<NodeId, String>);

    /// Sends a message; it may be lost.
    fn send(&self, to: NodeId, message: PeerMessage);

    /// The peers to which this node cannot connect, each with the last error.
    fn failures(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    /// The peers that keep refusing this node's messages, each with its reason.
    fn refusals(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }
}

/// A node's own monotonic clock. It may start at any value and drift. Readings of two nodes are not
/// comparable. It must continue while the machine is suspended, since it measures leases (R16).
pub trait Clock: Send + Sync {
    /// Returns the time since an arbitrary fixed moment.
    fn now(&self) -> Duration;
}
