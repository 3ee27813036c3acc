//! The datagrams that wait in a UDP socket: to be read, or for the rest of their bytes.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::time::Duration;

use super::packet::IpFields;
use super::status::{Readiness, SocketError, bits_if};

/// Bytes of the receive buffer that a datagram takes besides its payload.
const OVERHEAD: usize = 512;

/// The result of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// The bytes that fit. None at the end of a stream.
    pub bytes: Vec<u8>,
    /// Number of further bytes of a datagram, which did not fit.
    pub truncated: usize,
    /// The sender of a datagram.
    pub source: Option<SocketAddr>,
    /// The address that a datagram was sent to.
    pub destination: Option<IpAddr>,
    /// What else its IP header has.
    pub fields: IpFields,
    /// The time of the network at which a datagram has arrived.
    pub arrived: Duration,
}

/// How the bytes of one write to a UDP socket become datagrams.
#[derive(Clone, Copy, Debug, Default)]
pub struct Framing {
    /// Whether they wait for those of the next write, as with `MSG_MORE` and `UDP_CORK`.
    pub is_corked: bool,
    /// The length at which they are cut into several, as with `UDP_SEGMENT`.
    pub segment: Option<NonZeroUsize>,
    /// What the IP headers have.
    pub fields: IpFields,
}

/// A datagram that is not sent yet. Its first write decides all but its bytes.
#[derive(Debug)]
pub(super) struct Corked {
    pub(super) bytes: Vec<u8>,
    pub(super) destination: SocketAddr,
    pub(super) framing: Framing,
}

#[derive(Debug, Default)]
pub(super) struct Mailbox {
    datagrams: VecDeque<Received>,
    /// Bytes of the receive buffer that the datagrams take.
    used: usize,
    pub(super) error: Option<SocketError>,
    /// Whether Linux would have put anything into the queue of errors.
    pub(super) has_queued_error: bool,
    pub(super) corked: Option<Corked>,
    pub(super) is_read_shut: bool,
    pub(super) is_write_shut: bool,
}

impl Mailbox {
    /// Adds a datagram, unless `capacity` bytes are used. Returns whether it was added.
    pub(super) fn push(&mut self, datagram: Received, capacity: usize) -> bool {
        let has_room = self.used < capacity;
        if has_room {
            self.used += datagram.bytes.len() + OVERHEAD;
            self.datagrams.push_back(datagram);
        }
        has_room
    }

    pub(super) fn read(&mut self, limit: usize, peeks: bool) -> Result<Received, SocketError> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }

        let next = if peeks { self.datagrams.front().cloned() } else { self.datagrams.pop_front() };
        let Some(mut datagram) = next else {
            return if self.is_read_shut {
                Ok(Received::default())
            } else {
                Err(SocketError::WouldBlock)
            };
        };
        if !peeks {
            self.used -= datagram.bytes.len() + OVERHEAD;
        }

        datagram.truncated = datagram.bytes.len().saturating_sub(limit);
        datagram.bytes.truncate(limit);
        Ok(datagram)
    }

    pub(super) fn next_length(&self) -> usize {
        self.datagrams.front().map_or(0, |datagram| datagram.bytes.len())
    }

    pub(super) fn events(&self) -> u32 {
        Readiness::WRITABLE
            | bits_if(!self.datagrams.is_empty(), Readiness::READABLE)
            | bits_if(self.is_read_shut, Readiness::READABLE | Readiness::READ_CLOSED)
            | bits_if(self.is_read_shut && self.is_write_shut, Readiness::CLOSED)
            | bits_if(self.error.is_some(), Readiness::ERROR)
    }
}
