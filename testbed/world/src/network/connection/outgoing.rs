//! The stream that one end sends: what is written, in flight, and acknowledged.

use std::ops::Range;

use super::buffer::Buffer;
use crate::network::packet::Segment;

/// All numbers are sequence numbers.
#[derive(Debug)]
pub(super) struct Outgoing {
    /// The bytes that the peer has not acknowledged, from `start` on.
    buffer: Buffer,
    start: u64,
    /// The ends of what is acknowledged, and of what was sent. Both count SYN and FIN.
    acknowledged: u64,
    sent: u64,
    /// The end of the peer's window.
    window_end: u64,
    /// Whether a FIN follows the buffer.
    is_finished: bool,
    /// What was in flight at the last timeout counts as lost, up to here.
    lost_until: u64,
    /// The end of the last retransmission.
    resent_until: u64,
}

impl Outgoing {
    /// A stream whose SYN is in flight.
    pub(super) fn new(initial_sequence: u64) -> Self {
        Self {
            buffer: Buffer::default(),
            start: initial_sequence + 1,
            acknowledged: initial_sequence,
            sent: initial_sequence + 1,
            window_end: 0,
            is_finished: false,
            lost_until: 0,
            resent_until: 0,
        }
    }

    /// Appends bytes, and returns their sequence numbers.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Range<u64> {
        let start = self.bytes_end();
        self.buffer.push(bytes);
        start..self.bytes_end()
    }

    pub(super) fn finish(&mut self) {
        self.is_finished = true;
    }

    pub(super) fn discard(&mut self) {
        self.buffer = Buffer::default();
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished
    }

    pub(super) fn buffered(&self) -> usize {
        self.buffer.len()
    }

    pub(super) fn unsent(&self) -> usize {
        self.bytes_end().saturating_sub(self.sent) as usize
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.acknowledged < self.sent
    }

    /// Whether the peer has acknowledged everything, including a FIN.
    pub(super) fn is_delivered(&self) -> bool {
        self.acknowledged == self.bytes_end() + u64::from(self.is_finished)
    }

    /// Whether a segment acknowledges exactly what was sent.
    pub(super) fn is_confirmed_by(&self, segment: &Segment) -> bool {
        segment.ack == Some(self.sent)
    }

    fn bytes_end(&self) -> u64 {
        self.start + self.buffer.len() as u64
    }

    /// Takes in a segment's acknowledgement and window. Returns whether the stream can move on:
    /// something in flight has arrived, or a full window has opened.
    pub(super) fn on_ack(&mut self, segment: &Segment) -> bool {
        let Some(ack) = segment.ack else { return false };
        if !(self.acknowledged..=self.sent).contains(&ack) {
            return false;
        }

        let has_opened = !self.is_in_flight() && ack + segment.window > self.window_end;
        let has_arrived = ack > self.acknowledged;

        // SYN and FIN have sequence numbers, but no bytes in the buffer.
        let start = ack.clamp(self.start, self.bytes_end());
        self.buffer.consume((start - self.start) as usize);
        self.start = start;
        self.acknowledged = ack;
        self.window_end = self.window_end.max(ack + segment.window);
        has_arrived || has_opened
    }

    /// The next segment that was never sent, if the window has room for it.
    pub(super) fn take_new(&mut self, bytes_max: usize) -> Option<Segment> {
        // A FIN needs no room.
        let fits = self.bytes_end() <= self.window_end;
        let end =
            if fits { self.bytes_end() + u64::from(self.is_finished) } else { self.window_end };
        if self.sent >= end {
            return None;
        }

        let segment = self.segment(self.sent, end, bytes_max);
        self.sent = segment.end();
        Some(segment)
    }

    /// The segment to send after a timeout.
    pub(super) fn on_timeout(&mut self, bytes_max: usize) -> Segment {
        self.lost_until = self.sent;
        self.resend(bytes_max)
    }

    /// The segment to send again without waiting for a timeout, if one is known to be lost.
    pub(super) fn take_lost(&mut self, peer_has_gap: bool, bytes_max: usize) -> Option<Segment> {
        let is_lost = peer_has_gap || self.acknowledged < self.lost_until;
        let is_resent = self.acknowledged < self.resent_until;
        (self.is_in_flight() && is_lost && !is_resent).then(|| self.resend(bytes_max))
    }

    /// The first segment in flight.
    fn resend(&mut self, bytes_max: usize) -> Segment {
        let segment = if self.acknowledged < self.start {
            self.syn()
        } else {
            self.segment(self.acknowledged, self.sent, bytes_max)
        };
        self.resent_until = segment.end();
        segment
    }

    /// The SYN, while it is not acknowledged.
    pub(super) fn syn(&self) -> Segment {
        Segment { sequence: self.acknowledged, syn: true, ..Segment::default() }
    }

    pub(super) fn empty(&self) -> Segment {
        Segment { sequence: self.sent, ..Segment::default() }
    }

    /// A segment with an old number, to which a peer that is alive must reply.
    pub(super) fn probe(&self) -> Segment {
        Segment { sequence: self.acknowledged - 1, ..Segment::default() }
    }

    fn segment(&self, sequence: u64, limit: u64, bytes_max: usize) -> Segment {
        let end = limit.min(sequence + bytes_max as u64);
        let offset = |number: u64| (number.min(self.bytes_end()) - self.start) as usize;
        let payload = self.buffer.copy(offset(sequence)..offset(end));
        Segment { sequence, payload, fin: end > self.bytes_end(), ..Segment::default() }
    }
}
