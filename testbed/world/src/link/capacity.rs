//! The bandwidth of a link, and the queue in front of it.
//!
//! ```text
//!   senders ──▶ queue (FIFO) ──▶ bandwidth ──▶ loss, delay, latency
//! ```
//!
//! The link takes whatever it is given. Its senders decide what a full queue means: a stream waits,
//! and a datagram is dropped.

use std::time::Duration;

/// A sender hands over as much at once as the link sends in this time. Then others get their turn.
const TURN: Duration = Duration::from_millis(2);

/// The limits of a link.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The bandwidth, above zero.
    pub bits_per_second: u64,
    /// Time that the link takes to empty a full queue.
    pub queue: Duration,
}

impl Capacity {
    /// Time that it takes to send this many bytes.
    #[must_use]
    pub fn time_for(self, bytes: usize) -> Duration {
        let bit_seconds = Duration::from_secs(8 * bytes as u64);
        Duration::from_nanos((bit_seconds.as_nanos() / u128::from(self.bits_per_second)) as u64)
    }

    /// Number of bytes of a long message that a sender adds to the queue at once, in whole frames
    /// of this size. There are at least two, since TCP acknowledges a single frame late.
    #[must_use]
    pub fn portion(self, frame_bytes: usize) -> usize {
        let frames = TURN.as_nanos() / self.time_for(frame_bytes).as_nanos().max(1);
        frame_bytes * frames.max(2) as usize
    }
}
