//! Held messages between nodes. None is delivered by itself: a directed run delivers each one as
//! often as it needs, in any order.

use bytes::Bytes;
use kv::message::PeerMessage;
use kv_core::{Message, NodeId};

use super::{Network, State};

/// Message that was sent and is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub from: NodeId,
    pub to: NodeId,
    pub message: Message,
}

impl Network {
    /// Holds every message of the protocol from now on. Snapshots are not transferred.
    pub fn hold(&self) {
        self.state().held.get_or_insert_default();
    }

    /// Delivers new messages as usual again. The held ones are lost.
    pub fn stop_holding(&self) {
        self.state().held = None;
    }

    /// Messages sent since messages are held, each once, in the order in which they were last sent.
    /// A delivered message stays in the list.
    pub fn held(&self) -> Vec<Held> {
        self.state().held.clone().unwrap_or_default()
    }

    /// Delivers a message. Returns whether the receiver accepts messages.
    pub fn deliver_held(&self, held: Held) -> bool {
        let state = self.state();
        let receiver = state.listeners.values().find(|(node, _)| *node == held.to).cloned();
        drop(state);

        if let Some((_, deliver)) = &receiver {
            deliver(held.from, held.message.into());
        }
        receiver.is_some()
    }
}

impl State {
    /// Holds a message if messages are held. Returns whether it did.
    pub(super) fn hold(&mut self, from: NodeId, to: NodeId, bytes: &Bytes) -> bool {
        let Some(held) = &mut self.held else {
            return false;
        };

        if let Ok(PeerMessage::Protocol(message)) = kv::wire::decode(bytes.clone()) {
            let message = Held { from, to, message };
            held.retain(|known| *known != message);
            held.push(message);
        }
        true
    }
}
