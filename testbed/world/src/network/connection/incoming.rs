//! The stream that one end receives: segments are put in order, and wait to be read.

use std::collections::BTreeMap;
use std::time::Duration;

use super::buffer::Buffer;
use crate::network::packet::{MSS, Segment};

#[derive(Debug, Default)]
pub(super) struct Incoming {
    buffer: Buffer,
    /// The sequence numbers of the peer's SYN, of the next byte, and of the peer's FIN.
    first: u64,
    next: u64,
    fin: Option<u64>,
    /// The payloads beyond a gap, by their sequence numbers.
    early: BTreeMap<u64, Vec<u8>>,
    /// The acknowledgement and the end of the window that the peer was last sent.
    acknowledged: u64,
    window_end: u64,
    /// The timestamp of the last segment that needed an acknowledgement.
    echo: Duration,
}

impl Incoming {
    pub(super) fn after(syn: &Segment) -> Self {
        Self { first: syn.sequence, next: syn.end(), echo: syn.timestamp, ..Self::default() }
    }

    pub(super) fn unread(&self) -> usize {
        self.buffer.len()
    }

    /// The sequence number up to which all has arrived.
    pub(super) fn received_until(&self) -> u64 {
        self.next
    }

    /// Whether the FIN has arrived, and everything before it.
    pub(super) fn has_ended(&self) -> bool {
        self.fin.is_some_and(|fin| fin < self.next)
    }

    /// Whether a segment is of this stream, and not of another one between the same addresses.
    pub(super) fn contains(&self, segment: &Segment) -> bool {
        (self.first..=self.window_end + 1).contains(&segment.sequence)
    }

    pub(super) fn is_old(&self, segment: &Segment) -> bool {
        segment.sequence < self.next
    }

    pub(super) fn has_gap(&self) -> bool {
        !self.early.is_empty() || self.fin.is_some_and(|fin| fin > self.next)
    }

    /// Takes in the payload and the FIN of a segment.
    pub(super) fn insert(&mut self, segment: &Segment) {
        self.echo = self.echo.max(segment.timestamp);
        if segment.fin {
            self.fin = Some(segment.end() - 1);
        }

        if segment.sequence <= self.next {
            self.append(segment.sequence, &segment.payload);
        } else if segment.payload.len() > self.early.get(&segment.sequence).map_or(0, Vec::len) {
            self.early.insert(segment.sequence, segment.payload.clone());
        }

        // The segment may have closed a gap.
        while let Some(entry) = self.early.first_entry().filter(|entry| *entry.key() <= self.next) {
            let (sequence, payload) = entry.remove_entry();
            self.append(sequence, &payload);
        }

        // The FIN has a sequence number of its own.
        if self.fin == Some(self.next) {
            self.next += 1;
        }
    }

    /// Adds the part of a payload that is new. It must not begin beyond a gap.
    fn append(&mut self, sequence: u64, payload: &[u8]) {
        let new = payload.get((self.next - sequence) as usize..).unwrap_or_default();
        self.buffer.push(new);
        self.next += new.len() as u64;
    }

    pub(super) fn read(&mut self, limit: usize, peeks: bool) -> Vec<u8> {
        let bytes = self.buffer.copy(0..limit.min(self.unread()));
        if !peeks {
            self.buffer.consume(bytes.len());
        }
        bytes
    }

    /// Fills in what a segment tells the peer about this stream. A window never shrinks.
    pub(super) fn advertise(&mut self, segment: &mut Segment, capacity: usize) {
        self.acknowledged = self.next;
        self.window_end = self.window_end.max(self.next + self.room(capacity));

        segment.ack = Some(self.next);
        segment.window = self.window_end - self.next;
        segment.reports_gap = self.has_gap();
        segment.echo = self.echo;
    }

    /// Whether more than one frame waits for its acknowledgement, which is then not delayed.
    pub(super) fn is_ack_urgent(&self) -> bool {
        self.next - self.acknowledged > MSS as u64
    }

    /// Whether reads have made so much more room than the peer knows of that it must be told.
    pub(super) fn has_window_reopened(&self, capacity: usize) -> bool {
        let known = self.window_end.saturating_sub(self.next);
        !self.has_ended() && self.room(capacity) >= known + capacity as u64 / 2
    }

    fn room(&self, capacity: usize) -> u64 {
        capacity.saturating_sub(self.unread()) as u64
    }
}
