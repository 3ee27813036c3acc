//! Recording of the messages between members, at the [`Transport`].

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_core::{Message, NodeId};

use crate::environment::{MessageHandler, Transport};
use crate::message::PeerMessage;

/// Receiver of a node's messages.
pub trait Messages: Send + Sync {
    /// Records a message that the node is about to send.
    fn sent(&self, to: NodeId, message: &Message);
    /// Records a message that has arrived at the node.
    fn received(&self, from: NodeId, message: &Message);
}

/// Transport that records the messages of the protocol.
pub struct RecordingTransport<M> {
    messages: Arc<M>,
    transport: Arc<dyn Transport>,
}

impl<M> RecordingTransport<M> {
    #[must_use]
    pub fn new(messages: Arc<M>, transport: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self { messages, transport })
    }
}

impl<M: Messages + 'static> Transport for RecordingTransport<M> {
    fn listen(&self, deliver: MessageHandler) -> MessageHandler {
        let messages = self.messages.clone();
        self.transport.listen(Arc::new(move |from, message| {
            if let PeerMessage::Protocol(message) = &message {
                messages.received(from, message);
            }
            deliver(from, message);
        }))
    }

    fn set_cluster_id(&self, cluster: u64) {
        self.transport.set_cluster_id(cluster);
    }

    fn failures(&self) -> BTreeMap<NodeId, String> {
        self.transport.failures()
    }

    fn refusals(&self) -> BTreeMap<NodeId, String> {
        self.transport.refusals()
    }

    fn set_addresses(&self, addresses: &BTreeMap<NodeId, String>) {
        self.transport.set_addresses(addresses);
    }

    fn send(&self, to: NodeId, message: PeerMessage) {
        if let PeerMessage::Protocol(message) = &message {
            self.messages.sent(to, message);
        }
        self.transport.send(to, message);
    }
}
