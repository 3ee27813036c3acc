//! The way from one host to another: where a segment is split, and when a packet arrives.
//!
//! As in a [`Link`], each draw depends only on the two hosts and on the time.

use std::iter;
use std::net::Ipv4Addr;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::packet::{Body, MSS, Packet};
use crate::link::{self, Arrivals, Latency, Link};

/// Probability that a segment is split although it fits into one frame. Linux does that when a
/// write meets the end of a window, or of a frame that earlier writes have partly filled.
const SMALL_SPLIT: f64 = 0.02;

/// Minimum time between the parts of a split segment, so that a waiting reader sees them apart.
const SPLIT_GAP: Duration = Duration::from_micros(20);

/// Bytes in flight beyond which datagrams are dropped, as by a full queue. TCP limits itself.
const DATAGRAM_BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Route {
    pub(super) link: Link,
    split_seed: u64,
    /// The arrival that the link drew for the previous packet, and that with the gaps of splits.
    last_drawn: Duration,
    last_arrival: Duration,
    /// Bytes of the datagrams in flight.
    datagram_bytes: usize,
    /// The time from which the last datagram fits into the queue of the link.
    datagram_room_at: Duration,
}

impl Route {
    pub(super) fn new(seed: u64, from: Ipv4Addr, to: Ipv4Addr) -> Self {
        // Without mixing, neighbouring seeds would only swap the links of neighbouring addresses.
        let mixed: u64 = SplitMix64::seed_from_u64(seed).random();
        let ends = u64::from(from.to_bits()) << 32 | u64::from(to.to_bits());
        let mut seeds = SplitMix64::seed_from_u64(mixed ^ ends);

        Self {
            link: Link::new(seeds.random(), Latency::Constant(Duration::ZERO), true),
            split_seed: seeds.random(),
            last_drawn: Duration::ZERO,
            last_arrival: Duration::ZERO,
            datagram_bytes: 0,
            datagram_room_at: Duration::ZERO,
        }
    }

    pub(super) fn reseed(&mut self, salt: u64) {
        self.link.reseed(salt);
        self.split_seed ^= salt;
    }

    /// The one or two packets in which a packet travels.
    pub(super) fn split(
        &self,
        mut packet: Packet,
        now: Duration,
    ) -> impl Iterator<Item = Packet> + use<> {
        let mut rest = None;
        if let Body::Tcp(segment) = &mut packet.body
            && let Some(length) = self.draw_split(segment.payload.len(), now)
        {
            rest = Some(Packet { body: Body::Tcp(segment.split_off(length)), ..packet });
        }
        iter::once(packet).chain(rest)
    }

    /// The length of the first part, if a payload is split. A long one is split between frames.
    fn draw_split(&self, length: usize, now: Duration) -> Option<usize> {
        if length < 2 {
            return None;
        }

        let mut rng = link::stream(self.split_seed, now);
        if length > MSS {
            Some(MSS * rng.random_range(1..length.div_ceil(MSS)))
        } else {
            rng.random_bool(SMALL_SPLIT).then(|| rng.random_range(1..length))
        }
    }

    /// Decides when a packet to another host arrives, if at all.
    pub(super) fn send(&mut self, packet: &Packet, now: Duration) -> Option<Arrivals> {
        // Datagrams take turns like one more connection, or a busy one would shut them all out.
        let is_datagram = matches!(packet.body, Body::Udp(..));
        if is_datagram && now < self.datagram_room_at.min(self.link.room_at()) {
            return None;
        }
        let sent = self.link.send(now, packet.wire_bytes());
        if is_datagram {
            self.datagram_room_at = self.link.room_at();
        }

        let Arrivals { original: drawn, copy } = sent.ok()?;
        if !self.admit(packet) {
            return None;
        }

        // A gap also holds up the packets behind it, unless the link lets them overtake.
        let is_rest = matches!(&packet.body, Body::Tcp(segment) if segment.is_rest);
        let gap = if is_rest { SPLIT_GAP } else { Duration::ZERO };
        let overtakes = drawn < self.last_drawn;
        self.last_arrival = if overtakes { drawn } else { drawn.max(self.last_arrival + gap) };
        self.last_drawn = drawn;

        let copy = if copy.is_some() && self.admit(packet) { copy } else { None };
        Some(Arrivals { original: self.last_arrival, copy })
    }

    /// Counts a datagram as in flight. Returns `false` if it must be dropped.
    pub(super) fn admit(&mut self, packet: &Packet) -> bool {
        let Body::Udp(bytes, _) = &packet.body else { return true };
        let fits = self.datagram_bytes + bytes.len() <= DATAGRAM_BYTES_MAX;
        if fits {
            self.datagram_bytes += bytes.len();
        }
        fits
    }

    pub(super) fn on_datagram_arrival(&mut self, length: usize) {
        self.datagram_bytes -= length;
    }
}
