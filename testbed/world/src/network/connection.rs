//! One end of a TCP connection (RFC 9293), with the errors and timeouts of Linux.
//!
//! It has sequence numbers, acknowledgements and windows, because they decide what a program sees
//! under faults. It has no congestion control, no Nagle's algorithm and no urgent data. This file
//! has the calls of the program; `input.rs` handles segments, and `timers.rs` their absence.
//! `pacing.rs` keeps it within the bandwidth of its link.

mod buffer;
mod incoming;
mod input;
mod outgoing;
mod pacing;
mod timers;

use std::net::Shutdown;
use std::ops::Range;
use std::time::Duration;

use self::incoming::Incoming;
use self::outgoing::Outgoing;
pub(super) use self::pacing::Uplink;
use self::timers::Timers;
use super::journal::Content;
use super::options::Options;
use super::packet::Segment;
use super::status::{Readiness, SocketError, Status, TcpState, bits_if};

/// The inputs and effects of one step of a connection.
pub(super) struct Context<'a> {
    /// The clock of the host.
    now: Duration,
    options: &'a Options,
    uplink: Uplink,
    /// The segments to send.
    pub(super) segments: Vec<Segment>,
    /// Whether to wake the threads that wait for the socket.
    pub(super) wakes: bool,
    /// Whether this end has closed first, and the peer has followed.
    pub(super) enters_time_wait: bool,
    /// For the journal: what the program has sent, and the sequence numbers that it can now read.
    pub(super) written: Option<Written>,
    pub(super) received: Option<Range<u64>>,
}

/// A part of the outgoing stream that one call has added.
pub(super) struct Written {
    pub(super) content: Content,
    pub(super) sequence: Range<u64>,
}

impl<'a> Context<'a> {
    pub(super) fn new(now: Duration, options: &'a Options, uplink: Uplink) -> Self {
        Self {
            now,
            options,
            uplink,
            segments: Vec::new(),
            wakes: false,
            enters_time_wait: false,
            written: None,
            received: None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    state: TcpState,
    outgoing: Outgoing,
    incoming: Incoming,
    timers: Timers,
    /// The error that the next call returns, once.
    pub(super) error: Option<SocketError>,
    /// Whether a read of the empty socket returns the end of the stream.
    is_read_shut: bool,
    /// Whether the program has closed the socket.
    is_orphan: bool,
}

impl Connection {
    pub(super) fn new(initial_sequence: u64) -> Self {
        Self {
            state: TcpState::SynSent,
            outgoing: Outgoing::new(initial_sequence),
            incoming: Incoming::default(),
            timers: Timers::default(),
            error: None,
            is_read_shut: false,
            is_orphan: false,
        }
    }

    /// Sends the SYN.
    pub(super) fn connect(&mut self, context: &mut Context) {
        let syn = self.outgoing.syn();
        if self.state == TcpState::SynSent {
            let sequence = syn.sequence..syn.end();
            context.written = Some(Written { content: Content::Connect, sequence });
        }

        self.emit(syn, context);
        self.expect_ack(context);
    }

    /// Replies to the SYN that a listener has received.
    pub(super) fn answer(&mut self, syn: &Segment, context: &mut Context) {
        self.state = TcpState::SynReceived;
        self.incoming = Incoming::after(syn);
        self.connect(context);
    }

    /// Takes the bytes for which the send buffer has room, and returns their number.
    pub(super) fn write(
        &mut self,
        bytes: &[u8],
        context: &mut Context,
    ) -> Result<usize, SocketError> {
        if self.is_write_shut() {
            return Err(self.error.take().unwrap_or(SocketError::BrokenPipe));
        }

        let length = bytes.len().min(self.room(context.options));
        if self.is_in_handshake() || (length == 0 && !bytes.is_empty()) {
            return Err(SocketError::WouldBlock);
        }

        let sequence = self.outgoing.push(&bytes[..length]);
        if length > 0 {
            context.written = Some(Written { content: Content::of(&bytes[..length]), sequence });
        }
        self.flush(context);
        Ok(length)
    }

    /// Returns at most `limit` bytes, and none at the end of the stream.
    pub(super) fn read(
        &mut self,
        limit: usize,
        peeks: bool,
        context: &mut Context,
    ) -> Result<Vec<u8>, SocketError> {
        // The bytes and the FIN that came before a reset are still read.
        if self.incoming.unread() == 0 && !self.incoming.has_ended() {
            if let Some(error) = self.error.take() {
                return Err(error);
            }
            if !self.is_read_shut {
                return Err(SocketError::WouldBlock);
            }
        }

        let bytes = self.incoming.read(limit, peeks);
        if !self.is_closed() && self.incoming.has_window_reopened(context.options.receive_buffer) {
            self.acknowledge(context);
        }
        Ok(bytes)
    }

    pub(super) fn shutdown(
        &mut self,
        how: Shutdown,
        context: &mut Context,
    ) -> Result<(), SocketError> {
        match self.state {
            TcpState::Closed => return Err(SocketError::NotConnected),
            TcpState::SynSent => self.abort(context),
            _ => {
                self.is_read_shut |= how != Shutdown::Write;
                if how != Shutdown::Read {
                    self.send_fin(context);
                }
            }
        }
        Ok(())
    }

    pub(super) fn close(&mut self, context: &mut Context) {
        self.is_orphan = true;
        self.is_read_shut = true;
        self.timers.quiet_since = context.now;

        // A reset tells the peer that its bytes were not read (RFC 2525, 2.17).
        let resets = self.incoming.unread() > 0 || context.options.linger == Some(Duration::ZERO);
        if resets || self.is_in_handshake() {
            self.abort(context);
        } else {
            self.send_fin(context);
        }
    }

    /// Ends the connection at once, and tells the peer.
    pub(super) fn abort(&mut self, context: &mut Context) {
        if !matches!(self.state, TcpState::Closed | TcpState::SynSent) {
            self.emit(Segment { rst: true, ..self.outgoing.empty() }, context);
        }
        self.end(Some(SocketError::Reset), context);
    }

    fn end(&mut self, error: Option<SocketError>, context: &mut Context) {
        self.state = TcpState::Closed;
        self.error = error;
        self.is_read_shut = true;
        self.outgoing.discard();
        context.wakes = true;
    }

    fn send_fin(&mut self, context: &mut Context) {
        self.state = match self.state {
            TcpState::Established => TcpState::FinWait1,
            TcpState::CloseWait => TcpState::LastAck,
            _ => return,
        };
        self.outgoing.finish();
        self.flush(context);
    }

    /// Sends what is new, as far as the peer's window and the link allow.
    fn flush(&mut self, context: &mut Context) {
        // After a timeout, Linux keeps one segment in flight until the peer acknowledges it.
        while self.timers.retries() == 0
            && self.timers.send_at.is_none()
            && let Some(segment) = self.outgoing.take_new(context.uplink.segment_max())
        {
            self.emit(segment, context);
            self.timers.send_at = context.uplink.excess().map(|excess| context.now + excess);
        }
        self.expect_ack(context);
    }

    fn acknowledge(&mut self, context: &mut Context) {
        self.emit(self.outgoing.empty(), context);
    }

    /// Sends a segment, with the state of the opposite direction.
    fn emit(&mut self, mut segment: Segment, context: &mut Context) {
        segment.timestamp = context.now;
        self.incoming.advertise(&mut segment, context.options.receive_buffer);
        if self.state == TcpState::SynSent {
            segment.ack = None;
        }

        self.timers.ack_at = None;
        context.uplink.count(&segment);
        context.segments.push(segment);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state == TcpState::Closed
    }

    /// The sequence number that comes next from the peer, while the connection is open.
    pub(super) fn next_expected(&self) -> Option<u64> {
        let is_open = !matches!(self.state, TcpState::SynSent | TcpState::Closed);
        is_open.then(|| self.incoming.received_until())
    }

    fn is_in_handshake(&self) -> bool {
        matches!(self.state, TcpState::SynSent | TcpState::SynReceived)
    }

    fn is_write_shut(&self) -> bool {
        self.is_closed() || self.outgoing.is_finished()
    }

    /// Free bytes of the send buffer.
    pub(super) fn room(&self, options: &Options) -> usize {
        options.send_buffer.saturating_sub(self.outgoing.buffered())
    }

    /// Linux wakes a writer only when a third of the buffer is free.
    fn is_writable(&self, options: &Options) -> bool {
        !self.is_in_handshake() && self.room(options) >= self.outgoing.buffered() / 2
    }

    /// The result of Linux's `tcp_poll`.
    pub(super) fn events(&self, options: &Options) -> u32 {
        bits_if(self.incoming.unread() >= options.receive_low_water, Readiness::READABLE)
            | bits_if(self.is_read_shut, Readiness::READABLE | Readiness::READ_CLOSED)
            | bits_if(self.is_write_shut() || self.is_writable(options), Readiness::WRITABLE)
            | bits_if(self.is_read_shut && self.is_write_shut(), Readiness::CLOSED)
            | bits_if(self.error.is_some(), Readiness::ERROR)
    }

    pub(super) fn status(&self) -> Status {
        Status {
            state: self.state,
            unread: self.incoming.unread(),
            unacknowledged: self.outgoing.buffered(),
            unsent: self.outgoing.unsent(),
            retries: self.timers.retries(),
            round_trip: self.timers.round_trip,
            timeout: self.timeout(),
        }
    }
}
