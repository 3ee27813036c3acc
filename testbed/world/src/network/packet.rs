//! What travels between sockets.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Bytes of a TCP stream that fit into an Ethernet frame.
pub const MSS: usize = 1448;

/// Maximum payload of a segment. As with a network card's offloading, one stands for many frames.
pub(super) const SEGMENT_MAX: usize = 44 * MSS;

/// Bytes of the headers of a frame: those of Ethernet, IP, and TCP with timestamps or UDP.
const TCP_HEADERS: usize = 66;
const UDP_HEADERS: usize = 42;

/// The size of a payload with the headers of its frames.
fn framed(payload: &[u8], headers: usize) -> usize {
    payload.len() + payload.len().div_ceil(MSS).max(1) * headers
}

/// An IP packet. Its two addresses have the same family, and neither is v4-mapped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The host that sends it.
    pub from: Ipv4Addr,
    /// The host that receives it.
    pub to: Ipv4Addr,
    /// The address of the sending socket.
    pub source: SocketAddr,
    /// The address that it is sent to.
    pub destination: SocketAddr,
    /// Its content.
    pub body: Body,
}

/// The content of a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A TCP segment.
    Tcp(Segment),
    /// A UDP datagram.
    Udp(Vec<u8>, IpFields),
    /// ICMP's report that no UDP socket has the packet's source address.
    PortUnreachable,
}

/// The fields of an IP header that the sender of a datagram can set, and its receiver can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpFields {
    /// The hop limit, or time to live. There is no router that would lower it.
    pub hop_limit: u8,
    /// The traffic class, or type of service.
    pub traffic_class: u8,
}

impl Default for IpFields {
    fn default() -> Self {
        Self { hop_limit: 64, traffic_class: 0 }
    }
}

/// A TCP segment. Sequence numbers have 64 bits, and never wrap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    /// Sequence number of its start. SYN and FIN each count as one byte.
    pub sequence: u64,
    /// The sequence number that its sender expects next.
    pub ack: Option<u64>,
    /// Number of bytes after `ack` that its sender has room for.
    pub window: u64,
    /// Whether it opens the stream.
    pub syn: bool,
    /// Whether it ends the stream.
    pub fin: bool,
    /// Whether it resets the connection.
    pub rst: bool,
    /// Bytes of the stream.
    pub payload: Vec<u8>,
    /// Whether it is the rest of a segment that was split.
    pub(super) is_rest: bool,
    /// Whether its sender holds bytes beyond a gap. This stands for selective acknowledgements.
    pub(super) reports_gap: bool,
    /// Its sender's clock, and the last such time that its sender has received (RFC 7323).
    pub(super) timestamp: Duration,
    pub(super) echo: Duration,
}

impl Packet {
    /// The bytes that count against a bandwidth.
    pub(super) fn wire_bytes(&self) -> usize {
        match &self.body {
            Body::Tcp(segment) => segment.wire_bytes(),
            Body::Udp(payload, _) => framed(payload, UDP_HEADERS),
            Body::PortUnreachable => UDP_HEADERS,
        }
    }

    /// A packet in the opposite direction.
    pub(super) fn reply(&self, body: Body) -> Self {
        Self {
            from: self.to,
            to: self.from,
            source: self.destination,
            destination: self.source,
            body,
        }
    }
}

impl Segment {
    /// The bytes that count against a bandwidth.
    pub(super) fn wire_bytes(&self) -> usize {
        framed(&self.payload, TCP_HEADERS)
    }

    /// The sequence number after this segment.
    pub(super) fn end(&self) -> u64 {
        self.sequence + self.payload.len() as u64 + u64::from(self.syn) + u64::from(self.fin)
    }

    /// The reply to a segment that belongs to no connection (RFC 9293, 3.5.2).
    pub(super) fn reset(&self) -> Self {
        match self.ack {
            Some(sequence) => Self { rst: true, sequence, ..Self::default() },
            None => Self { rst: true, ack: Some(self.end()), ..Self::default() },
        }
    }

    /// Keeps the first `length` bytes, and returns a segment with the rest.
    pub(super) fn split_off(&mut self, length: usize) -> Self {
        let payload = self.payload.split_off(length);
        let sequence = self.sequence + length as u64;
        let rest = Self { sequence, payload, is_rest: true, ..*self };
        self.fin = false;
        rest
    }
}
