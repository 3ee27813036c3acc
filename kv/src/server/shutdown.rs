//! Shutdown signal of a server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Signal that many tasks wait for. It wakes them in the order in which they began to wait. A
/// `watch` channel wakes them in a random order, which would make simulated runs irreproducible. A
/// clone is the same signal.
#[derive(Clone, Debug, Default)]
pub struct Shutdown(Arc<State>);

#[derive(Debug, Default)]
struct State {
    is_set: AtomicBool,
    waiting: Notify,
}

impl Shutdown {
    /// Sets the signal.
    pub fn set(&self) {
        self.0.is_set.store(true, Ordering::SeqCst);
        self.0.waiting.notify_waiters();
    }

    /// Completes once the signal is set.
    pub async fn wait(self) {
        // If the signal is set after this line, it wakes the task, even before the task waits.
        let woken = self.0.waiting.notified();
        if !self.0.is_set.load(Ordering::SeqCst) {
            woken.await;
        }
    }
}

/// The reply to a request that a stopping node does not accept.
pub(super) fn stopping() -> tonic::Status {
    tonic::Status::unavailable("the node is stopping")
}
