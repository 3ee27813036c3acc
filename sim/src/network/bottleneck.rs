//! A link with a bandwidth and a queue.
//!
//! ```text
//!   data connection ──── waits in the sender ──┐
//!                                              ├──▶ queue (FIFO) ──▶ bandwidth ──▶ latency
//!   control connection ────────────────────────┘
//! ```
//!
//! As with TCP, a full queue loses nothing: it makes the sender wait. So a message waits for all
//! earlier ones of its own connection, but only for as much of the other one as the queue holds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use kv::message::Lane;
use testbed::units::Bandwidth;
use tokio::time::Instant;

/// Bytes that Ethernet, IP, TCP, HTTP/2 and gRPC add to a message.
const HEADER_BYTES: u64 = 80;

/// The limits of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    pub bandwidth: Bandwidth,
    /// Time that the link takes to empty its queue.
    pub queue: Duration,
}

/// The messages that wait for one direction of a link.
#[derive(Default)]
pub(super) struct Bottleneck {
    /// Time at which the link has sent all of them.
    idle_at: Option<Instant>,
    /// Time at which it has sent those of each connection.
    sent_at: BTreeMap<Lane, Instant>,
}

impl Bottleneck {
    /// Adds a message. Returns the period from its first byte to its last.
    pub(super) fn push(&mut self, capacity: Capacity, lane: Lane, bytes: u64) -> Range<Instant> {
        let now = Instant::now();
        let own_time = capacity.bandwidth.time_for(bytes + HEADER_BYTES);
        let after_all = self.idle_at.map_or(now, |at| at.max(now));
        self.idle_at = Some(after_all + own_time);

        let sent_at = self.sent_at.entry(lane).or_insert(now);
        let begins_at = match lane {
            Lane::Data => after_all,
            Lane::Control => after_all.min(now + capacity.queue).max(*sent_at),
        };
        *sent_at = begins_at + own_time;
        begins_at..*sent_at
    }
}
