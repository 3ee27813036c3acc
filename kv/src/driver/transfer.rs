//! The pace of snapshots and moves (R47). Their receiver requests one part after the other.
//!
//! A timeout cannot tell a lost part from a slow one, and each repetition makes a slow link slower.
//! So a receiver that is waiting sends pings, which the sender answers on both connections:
//!
//! ```text
//!   receiver                          sender
//!     ├──── request ───────────────────►│
//!     ├──── Ping ──────────────────────►│
//!     │◄─── Pong (control) ─────────────┤  the sender is alive
//!     │◄─── the part (data) ────────────┤
//!     │◄─── Pong (data) ────────────────┤  if the part has not arrived by now, it was lost
//! ```
//!
//! Clients come first: a part is only as large as the link delivers in a fraction of a second, and
//! the receiver pauses after each one that has delayed their requests.

use std::time::Duration;

use kv_core::{Epoch, Input, NodeId};
use tokio::time::Instant;

use super::Driver;
use crate::error::NodeError;
use crate::message::{Lane, PeerMessage};
use crate::window::Window;

/// Interval of the pings while a part is overdue.
const PING_INTERVAL: Duration = Duration::from_millis(75);
/// Time without a pong after which the sender counts as failed, beyond what its last part took.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// Longest pause for clients. The sender keeps its log only for a receiver that keeps asking.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Period over which the requests of clients are counted.
const RATE_PERIOD: Duration = Duration::from_millis(250);

/// The receiver's side of a snapshot or a move.
pub(super) struct Transfer {
    /// The request without a reply.
    pending: Option<PartRequest>,
    /// Time of the next request or ping.
    pub(super) next_at: Instant,
    window: Window,
    /// Time that the last part took.
    latency: Duration,
}

struct PartRequest {
    sender: NodeId,
    /// Identifies the pings that followed this request.
    nonce: u64,
    requested_at: Instant,
    heard_at: Instant,
}

impl Transfer {
    pub(super) fn new() -> Self {
        Self {
            pending: None,
            next_at: Instant::now(),
            window: Window::default(),
            latency: Duration::ZERO,
        }
    }

    /// Returns a ping and its receiver, if a part may still be on its way. Otherwise the caller
    /// requests it. Call this at `next_at`.
    pub(super) fn ping(&mut self, epoch: Epoch) -> Option<(NodeId, PeerMessage)> {
        self.pending.take_if(|pending| pending.heard_at.elapsed() > SILENCE_MAX + self.latency);

        let PartRequest { sender, nonce, .. } = *self.pending.as_ref()?;
        self.next_at = Instant::now() + PING_INTERVAL;
        Some((sender, PeerMessage::Ping { epoch, nonce }))
    }

    /// Notes a request. Returns the size of the part to ask for, in bytes.
    pub(super) fn request(&mut self, sender: NodeId, nonce: u64) -> usize {
        let now = Instant::now();
        self.pending = Some(PartRequest { sender, nonce, requested_at: now, heard_at: now });
        self.next_at = now + PING_INTERVAL;
        self.part_bytes()
    }

    pub(super) fn part_bytes(&self) -> usize {
        self.window.bytes()
    }

    pub(super) fn on_pong(&mut self, nonce: u64, lane: Lane) {
        let Some(pending) = self.pending.as_mut().filter(|pending| pending.nonce == nonce) else {
            return;
        };

        pending.heard_at = Instant::now();
        if lane == Lane::Data {
            self.next_at = pending.heard_at;
            self.pending = None;
        }
    }

    /// Notes that the requested part has arrived, so the next one is due. Returns the time that the
    /// part took.
    pub(super) fn on_part(&mut self, bytes: usize) -> Duration {
        self.next_at = Instant::now();
        if let Some(pending) = self.pending.take() {
            self.latency = pending.requested_at.elapsed();
            self.window.adapt(bytes, self.latency, self.window.is_smallest());
        }
        self.latency
    }

    /// Pauses after a part that `took` some time of the links and the nodes. The pause is `took`
    /// for each request that clients made meanwhile, and at most `factor_max` times `took`.
    pub(super) fn yield_to_clients(&mut self, took: Duration, client_rate: u32, factor_max: u32) {
        let delayed_requests = (took.as_secs_f64() * f64::from(client_rate)) as u32;
        let pause = (took * delayed_requests.min(factor_max)).min(PAUSE_MAX);
        self.next_at = self.next_at.max(Instant::now() + pause);
    }
}

/// Measures how many requests of clients a node gets.
pub(super) struct RequestRate {
    since: Instant,
    count: usize,
    /// The rate in the last period.
    per_second: u32,
}

impl RequestRate {
    pub(super) fn new() -> Self {
        Self { since: Instant::now(), count: 0, per_second: 0 }
    }

    pub(super) fn add(&mut self, requests: usize) {
        self.count += requests;
        let elapsed = self.since.elapsed();
        if elapsed >= RATE_PERIOD {
            let per_second = (self.count as f64 / elapsed.as_secs_f64()) as u32;
            *self = Self { per_second, ..Self::new() };
        }
    }
}

impl Driver {
    /// The requests per second to which a transfer should yield.
    pub(super) fn client_rate(&mut self) -> u32 {
        // This ends the period if it is over, so the rate also falls when no requests arrive.
        self.request_rate.add(0);

        // The clients of a writer that commits nothing may be waiting for this very transfer.
        let is_stuck = self.replica.role_of() != self.replica.writer_of() || self.is_commit_late();
        if is_stuck {
            0
        } else if self.backlog.is_congested() {
            u32::MAX
        } else {
            self.request_rate.per_second
        }
    }

    pub(super) fn on_ping(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        nonce: u64,
    ) -> Result<(), NodeError> {
        // A part that is still being read is not lost.
        self.transport.send(from, PeerMessage::Pong { epoch, nonce, lane: Lane::Control });
        if !self.copies.reading.values().any(|receiver| *receiver == from) {
            self.transport.send(from, PeerMessage::Pong { epoch, nonce, lane: Lane::Data });
        }

        // The ping of a follower is about a snapshot, and counts like its request.
        if self.replica.accepts_from(from) && self.replica.role_of().is_some() {
            if let Some(offered) = &mut self.snapshots.offered {
                offered.last_asked = Instant::now();
            }
            self.step(Input::SnapshotRequested { by: from, epoch })?;
        }
        Ok(())
    }

    pub(super) fn on_pong(&mut self, nonce: u64, lane: Lane) {
        for transfer in self.imports.transfers().chain(self.snapshots.transfer()) {
            transfer.on_pong(nonce, lane);
        }
    }
}
