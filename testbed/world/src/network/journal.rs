//! The journal: what programs have sent to other hosts, and what became of it.
//!
//! An entry is a write, not a packet. TCP may split a write, hold it back and send it again, so it
//! has arrived once the receiver has its last byte in order. Nothing in the network reads the
//! journal, so it cannot change a run.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use super::packet::{Body, Packet};

/// Maximum number of entries. The newest are kept.
const ENTRIES_MAX: usize = 100_000;
/// Number of bytes that are kept of a write.
const HEAD_BYTES: usize = 256;

/// Something that one host has sent to another.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The two ends.
    pub path: Path,
    /// The [`Journal::author`] at that time.
    pub author: Option<u64>,
    /// What it is.
    pub content: Content,
    /// The time at which it was written.
    pub sent: Duration,
    /// The time from which the receiver could read it.
    pub arrived: Option<Duration>,
    /// What has first kept it from arriving. Over TCP, it may still arrive later.
    pub obstacle: Option<Obstacle>,
    /// Its sequence numbers, if it is part of a stream.
    sequence: Option<Range<u64>>,
}

/// The hosts and the sockets between which something travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Path {
    /// The host that sends.
    pub from: Ipv4Addr,
    /// The host that receives.
    pub to: Ipv4Addr,
    /// The address of the sending socket.
    pub source: SocketAddr,
    /// The address of the receiving socket.
    pub destination: SocketAddr,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A write to a stream, or a datagram.
    Data {
        /// Its first bytes.
        head: Vec<u8>,
        /// The number of all its bytes.
        length: usize,
    },
    /// An attempt to connect.
    Connect,
    /// A host's reply that no socket has the port.
    Refusal,
    /// The reset of a connection.
    Reset,
}

/// Reason why a packet does not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its link is cut.
    Cut,
    /// Its link loses packets, or has a full queue.
    BadLink,
    /// The receiving host is off or suspended.
    HostDown,
}

/// The position of an entry among all that were ever added.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryId(usize);

/// The newest traffic between the hosts of a network.
#[derive(Debug, Default)]
pub struct Journal {
    /// The caller's number for the program that is running.
    pub author: Option<u64>,
    entries: VecDeque<Entry>,
    /// Number of the entries that have made room for newer ones.
    forgotten: usize,
    /// The entries of streams that have not arrived, by the ends of their sequence numbers. No two
    /// streams share a sequence number.
    in_flight: BTreeMap<u64, EntryId>,
}

impl Content {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self::Data { head: bytes[..bytes.len().min(HEAD_BYTES)].to_vec(), length: bytes.len() }
    }
}

impl Journal {
    /// Takes the entries, in the order in which they were sent.
    pub fn take(&mut self) -> VecDeque<Entry> {
        self.forgotten += self.entries.len();
        self.in_flight.clear();
        std::mem::take(&mut self.entries)
    }

    pub(super) fn add(
        &mut self,
        path: Path,
        content: Content,
        sequence: Option<Range<u64>>,
        sent: Duration,
    ) -> EntryId {
        if self.entries.len() == ENTRIES_MAX {
            self.forgotten += 1;
            if let Some(oldest) = self.entries.pop_front().and_then(|entry| entry.sequence) {
                self.in_flight.remove(&oldest.end);
            }
        }

        let id = EntryId(self.forgotten + self.entries.len());
        if let Some(sequence) = &sequence {
            self.in_flight.insert(sequence.end, id);
        }
        let author = self.author;
        let entry = Entry { path, author, content, sent, arrived: None, obstacle: None, sequence };
        self.entries.push_back(entry);
        id
    }

    /// Adds a packet, unless it is part of a stream.
    pub(super) fn add_packet(&mut self, packet: &Packet, now: Duration) -> Option<EntryId> {
        let content = match &packet.body {
            Body::Udp(bytes, _) => Content::of(bytes),
            Body::PortUnreachable => Content::Refusal,
            Body::Tcp(segment) if !segment.rst => return None,
            // Only the reset of a SYN has no sequence number.
            Body::Tcp(segment) if segment.sequence == 0 => Content::Refusal,
            Body::Tcp(_) => Content::Reset,
        };
        let Packet { from, to, source, destination, .. } = *packet;
        Some(self.add(Path { from, to, source, destination }, content, None, now))
    }

    /// Notes that a packet has reached a running host. `id` is its own entry, if it has one.
    pub(super) fn on_arrival(&mut self, packet: &Packet, id: Option<EntryId>, now: Duration) {
        if let Some(entry) = id.and_then(|id| self.entry(id)) {
            entry.arrived.get_or_insert(now);
        } else if let Body::Tcp(segment) = &packet.body
            && segment.syn
        {
            self.on_received(segment.sequence..segment.end(), now);
        }
    }

    /// Notes that the receiver of a stream has got these sequence numbers, and all before them.
    pub(super) fn on_received(&mut self, sequence: Range<u64>, now: Duration) {
        while let Some((&end, &id)) = self.in_flight.range(sequence.start + 1..).next()
            && end <= sequence.end
        {
            self.in_flight.remove(&end);
            self.entry(id).expect("an entry in flight is kept").arrived = Some(now);
        }
    }

    /// Notes that a packet is lost. `id` is its own entry, if it has one.
    pub(super) fn on_loss(&mut self, packet: &Packet, id: Option<EntryId>, obstacle: Obstacle) {
        if let Some(id) = id {
            return self.hold_up(id, obstacle);
        }
        let Body::Tcp(segment) = &packet.body else { return };
        if segment.payload.is_empty() && !segment.syn {
            return;
        }

        for (_, id) in self.in_flight.range(segment.sequence + 1..) {
            let entry = &mut self.entries[id.0 - self.forgotten];
            if entry.sequence.as_ref().is_none_or(|sequence| sequence.start >= segment.end()) {
                break;
            }
            entry.obstacle.get_or_insert(obstacle);
        }
    }

    pub(super) fn hold_up(&mut self, id: EntryId, obstacle: Obstacle) {
        if let Some(entry) = self.entry(id).filter(|entry| entry.arrived.is_none()) {
            entry.obstacle.get_or_insert(obstacle);
        }
    }

    fn entry(&mut self, id: EntryId) -> Option<&mut Entry> {
        self.entries.get_mut(id.0.checked_sub(self.forgotten)?)
    }
}
