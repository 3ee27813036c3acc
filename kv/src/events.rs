//! Sinks for a node's events.

pub mod clock;

use std::time::Duration;

use kv_core::{Effect, Input, Replica, SessionId, ShardEvent};

use crate::store::{Applied, View};

/// Receiver of events. The simulator puts them into one global order; in production, each node
/// writes its own file.
pub trait Events: Send + Sync {
    /// Records an event. `replica` is the state of the node after the step that caused it.
    fn record(&self, event: ShardEvent, replica: &Replica);

    /// The replica is about to handle an input. The simulator checks each step against the rules of
    /// the protocol.
    fn before_step(&self, _input: &Input, _replica: &Replica) {}

    /// The replica has handled the input. None of the effects is performed yet.
    fn after_step(&self, _effects: &[Effect], _replica: &Replica) {}

    /// The lease of a session now holds until this time on the node's clock. The simulator verifies
    /// that the session lives longer (R16).
    fn lease_extended(&self, _session: SessionId, _until: Duration) {}

    /// The store has this content at a position of the log: when it is opened, when a checkpoint
    /// begins, and when a snapshot is installed. The simulator verifies that the content at a
    /// position is always the same.
    fn stored(&self, _at: Applied, _content: &View) {}
}

/// Discards every event.
#[derive(Debug, Clone, Copy)]
pub struct NoEvents;

impl Events for NoEvents {
    fn record(&self, _event: ShardEvent, _replica: &Replica) {}
}
