//! Flow control for forwarded writes (R46).
//!
//! Calls that share a slow link all arrive late, so that all their outcomes are unknown. A gate
//! lets one window of them pass. The others wait here, where they can still be refused.

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::window::Window;

/// Limits the bytes of the writes that are on their way to one shard.
#[derive(Debug, Default)]
pub(super) struct Gate {
    /// Held by the write that is next. It keeps the order of the others.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct State {
    window: Window,
    in_flight: usize,
}

/// A write that has passed a gate. Dropping it makes room for others.
pub(super) struct Pass<'a> {
    gate: &'a Gate,
    bytes: usize,
    since: Instant,
    /// The arguments of [`Window::adapt`].
    in_flight: usize,
    is_minimal: bool,
}

impl Gate {
    /// Waits until there is room for a write of this size. Cancel-safe.
    pub(super) async fn enter(&self, bytes: usize) -> Pass<'_> {
        let _turn = self.turn.lock().await;
        loop {
            if let Some(pass) = self.try_enter(bytes) {
                return pass;
            }
            self.freed.notified().await;
        }
    }

    fn try_enter(&self, bytes: usize) -> Option<Pass<'_>> {
        let mut state = self.state.lock();
        let is_alone = state.in_flight == 0;
        if !is_alone && state.in_flight + bytes / 2 > state.window.bytes() {
            return None;
        }

        state.in_flight += bytes;
        let is_minimal = is_alone || state.window.is_smallest();
        Some(Pass {
            gate: self,
            bytes,
            since: Instant::now(),
            in_flight: state.in_flight,
            is_minimal,
        })
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        let mut state = self.gate.state.lock();
        state.in_flight -= self.bytes;
        state.window.adapt(self.in_flight, self.since.elapsed(), self.is_minimal);
        self.gate.freed.notify_one();
    }
}
