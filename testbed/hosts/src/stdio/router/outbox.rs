//! The messages that wait in their sender, because the queue of their link is full.
//!
//! Their times of arrival are still open, so they flow at once when the limit of the link ends.

use std::collections::VecDeque;
use std::time::Duration;

use world::network::MSS;
use world::{Arrivals, Link, Loss};

/// Bytes that may wait for one link: Linux's largest send buffer. A node cannot be made to wait for
/// one of its peers, since it has one pipe for all. So further messages are lost.
const BYTES_MAX: usize = 4 << 20;

/// The messages for one direction of a link, the oldest first.
pub(super) struct Outbox<T> {
    waiting: VecDeque<Waiting<T>>,
    unsent_bytes: usize,
}

struct Waiting<T> {
    message: T,
    unsent_bytes: usize,
}

impl<T> Outbox<T> {
    pub(super) fn new() -> Self {
        Self { waiting: VecDeque::new(), unsent_bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.unsent_bytes >= BYTES_MAX
    }

    pub(super) fn push(&mut self, message: T, bytes: usize) {
        self.unsent_bytes += bytes;
        self.waiting.push_back(Waiting { message, unsent_bytes: bytes });
    }

    /// Gives the link as much of the oldest message as it has room for. With the last byte, it
    /// returns the message and its fate.
    pub(super) fn send_next(
        &mut self,
        link: &mut Link,
        now: Duration,
    ) -> Option<(T, Result<Arrivals, Loss>)> {
        let portion = link.conditions.capacity.map_or(usize::MAX, |limit| limit.portion(MSS));

        while link.room_at() <= now {
            let oldest = self.waiting.front_mut()?;
            let bytes = oldest.unsent_bytes.min(portion);
            oldest.unsent_bytes -= bytes;
            self.unsent_bytes -= bytes;

            if oldest.unsent_bytes == 0 {
                return Some((self.waiting.pop_front()?.message, link.send(now, bytes)));
            }
            link.enqueue(now, bytes);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use world::{Capacity, Latency};

    use super::*;

    #[test]
    fn messages_wait_for_the_bandwidth_only_while_it_is_limited() {
        let queue = Duration::from_millis(50);
        let mut link = Link::new(1, Latency::Constant(Duration::ZERO), false);
        link.conditions.capacity = Some(Capacity { bits_per_second: 8_000_000, queue });
        let mut outbox = Outbox::new();
        while !outbox.is_full() {
            outbox.push((), 1_000_000);
        }

        let mut arrivals = Vec::new();
        let mut now = Duration::ZERO;
        while !outbox.is_empty() {
            if now > Duration::from_millis(2500) {
                link.conditions.capacity = None;
            }
            arrivals
                .extend(outbox.send_next(&mut link, now).map(|(_, fate)| fate.unwrap().original));
            now = now.max(link.room_at());
        }
        assert_eq!(arrivals[..2], [1, 2].map(Duration::from_secs));
        assert_eq!(arrivals[2..], [now + queue; 3]);
    }
}
