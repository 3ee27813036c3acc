//! The tasks of the runner that wait for one of its sockets.

use std::collections::BTreeMap;
use std::task::Waker;

use tracer::Tracer;
use world::{Readiness, SocketId};

/// At most one task for each socket.
#[derive(Default)]
pub(super) struct SocketWaiters(BTreeMap<SocketId, Waiter>);

struct Waiter {
    /// The state of the socket when the task began to wait.
    seen: Readiness,
    waker: Waker,
}

impl SocketWaiters {
    pub(super) fn watch(&mut self, tracer: &mut Tracer, socket: SocketId, waker: &Waker) {
        let seen = tracer.network().readiness(socket);
        self.0.insert(socket, Waiter { seen, waker: waker.clone() });
    }

    pub(super) fn forget(&mut self, socket: SocketId) {
        self.0.remove(&socket);
    }

    /// Wakes the tasks whose sockets have changed.
    pub(super) fn wake(&mut self, tracer: &mut Tracer) {
        let changed = self
            .0
            .extract_if(.., |socket, waiter| tracer.network().readiness(*socket) != waiter.seen);
        changed.for_each(|(_, waiter)| waiter.waker.wake());
    }
}
