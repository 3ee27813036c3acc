//! The production transport over madsim's gRPC, followed by the faults of the simulated network.
//!
//! ```text
//! sender ──▶ GrpcTransport ──▶ stream ──▶ the receiver's server ──▶ cuts, loss, duplicates, delays ──▶ receiver
//! ```
//!
//! A stream breaks when one of its processes ends. A partition does not break it
//! (`docs/decisions/0003-peers-messages-in-the-simulator.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use kv::environment::{MessageHandler, Transport};
use kv::message::PeerMessage;
use kv::transport::GrpcTransport;
use kv_core::NodeId;

use super::{LinkConditions, Network};

impl Network {
    /// Like [`transport`](Self::transport), but with the production gRPC transport. `seed`
    /// determines the jitter of reconnects.
    pub fn grpc_transport(&self, node: NodeId, address: &str, seed: u64) -> Arc<dyn Transport> {
        Arc::new(GrpcLinks {
            network: self.clone(),
            node,
            address: address.into(),
            links: GrpcTransport::new(node, seed),
        })
    }
}

struct GrpcLinks {
    network: Network,
    node: NodeId,
    address: Arc<str>,
    links: Arc<GrpcTransport>,
}

impl Transport for GrpcLinks {
    fn listen(&self, deliver: MessageHandler) -> MessageHandler {
        let network = self.network.clone();
        let node = self.node;
        let address = self.address.clone();
        network.listen(node, &address, deliver);

        // The stream has its own latency. Random delays behind it would reorder most messages of a
        // burst, which no connection does.
        let mut healthy = LinkConditions::default();
        healthy.latency_max = healthy.latency_min;
        self.links.listen(Arc::new(move |from, message| {
            network.send(from, node, Some(address.clone()), &message, healthy);
        }))
    }

    fn set_cluster_id(&self, cluster: u64) {
        self.links.set_cluster_id(cluster);
    }

    fn set_addresses(&self, addresses: &BTreeMap<NodeId, String>) {
        self.links.set_addresses(addresses);
    }

    fn send(&self, to: NodeId, message: PeerMessage) {
        self.links.send(to, message);
    }
}
