//! How a connection shares a link that has a bandwidth.
//!
//! It adds portions to the queue of the link until one does not fit, and then waits until that one
//! does. So connections take turns, the queue stays about full, and the rest waits in the send
//! buffers. That is the state which congestion control approaches, without its losses.

use std::time::Duration;

use crate::network::packet::{MSS, SEGMENT_MAX, Segment};
use crate::{Capacity, Link};

/// The link to the peer, during one step of a connection.
#[derive(Default)]
pub(in crate::network) struct Uplink {
    capacity: Option<Capacity>,
    /// Time until it has sent all that is queued, including the segments of this step.
    pub(super) backlog: Duration,
}

impl Uplink {
    pub(in crate::network) fn of(link: &Link, now: Duration) -> Self {
        Self { capacity: link.conditions.capacity, backlog: link.backlog(now) }
    }

    /// Maximum payload of a segment, in bytes.
    pub(super) fn segment_max(&self) -> usize {
        self.capacity.map_or(SEGMENT_MAX, |capacity| capacity.portion(MSS).min(SEGMENT_MAX))
    }

    pub(super) fn count(&mut self, segment: &Segment) {
        if let Some(capacity) = self.capacity {
            self.backlog += capacity.time_for(segment.wire_bytes());
        }
    }

    /// Time until the queue has room, if it is full.
    pub(super) fn excess(&self) -> Option<Duration> {
        self.backlog.checked_sub(self.capacity?.queue)
    }
}
