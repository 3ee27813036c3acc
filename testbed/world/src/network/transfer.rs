//! The calls that send and receive, and those that tell whether they would succeed.

use std::mem;
use std::net::{Ipv4Addr, SocketAddr};

use super::Network;
use super::mailbox::{Corked, Framing, Mailbox, Received};
use super::middlebox::REQUEST_MAX;
use super::packet::{Body, Packet};
use super::setup::destination;
use super::socket::{Protocol, SocketId, State};
use super::status::{Readiness, SocketError, Status};
use crate::Flows;

/// Maximum payload of a UDP datagram.
const DATAGRAM_MAX: usize = 65_507;

impl Network {
    /// What `poll` and `epoll` report.
    #[must_use]
    pub fn readiness(&self, id: SocketId) -> Readiness {
        self.sockets[&id].readiness()
    }

    /// What `ioctl` and `TCP_INFO` report.
    #[must_use]
    pub fn status(&self, id: SocketId) -> Status {
        self.sockets[&id].status()
    }

    /// Returns and clears the pending error, as `SO_ERROR` does.
    pub fn take_error(&mut self, id: SocketId) -> Option<SocketError> {
        match &mut self.socket_mut(id).state {
            State::Connected(connection) => connection.error.take(),
            State::Udp(mailbox) => mailbox.error.take(),
            State::Idle | State::Listening(_) => None,
        }
    }

    /// Number of bytes beyond which a longer write makes no difference to [`Self::send`], so that
    /// the caller need not fetch them.
    #[must_use]
    pub fn send_limit(&self, id: SocketId) -> usize {
        let socket = &self.sockets[&id];
        match &socket.state {
            State::Connected(connection) => connection.room(&socket.options) + 1,
            _ => DATAGRAM_MAX + 1,
        }
    }

    /// `sendto`. Returns the number of bytes that were taken. TCP ignores `to`.
    pub fn send(
        &mut self,
        id: SocketId,
        bytes: &[u8],
        to: Option<SocketAddr>,
    ) -> Result<usize, SocketError> {
        self.send_with(id, bytes, to, Framing::default())
    }

    /// The same with the details of a datagram.
    pub fn send_with(
        &mut self,
        id: SocketId,
        bytes: &[u8],
        to: Option<SocketAddr>,
        framing: Framing,
    ) -> Result<usize, SocketError> {
        if self.storms.is_storm(self.now) {
            return Err(SocketError::Storm);
        }

        let sent = match self.protocol(id) {
            Protocol::Udp => self.send_datagram(id, bytes, to, framing),
            Protocol::Tcp => self
                .drive(id, |connection, context| connection.write(bytes, context))
                .unwrap_or(Err(SocketError::BrokenPipe)),
        }?;

        let socket = self.socket_mut(id);
        socket.request.clear();
        let has_sent = mem::replace(&mut socket.has_sent, true);
        let host = socket.host;
        let Some(peer) = to.map(destination).or(socket.peer) else { return Ok(sent) };
        self.count_flow(id, peer);

        // Loopback takes the time of its sender, and a write that only fills the buffer is no
        // message.
        if !self.hosts[&host].owns(peer.ip()) && self.status(id).unsent <= sent {
            self.storms.count(sent, !has_sent && self.protocol(id) == Protocol::Tcp, self.now);
        }
        Ok(sent)
    }

    /// The writes and the attempts to connect, by their hosts.
    #[must_use]
    pub fn flows(&self) -> &Flows<Ipv4Addr> {
        &self.flows
    }

    pub(super) fn count_flow(&mut self, id: SocketId, peer: SocketAddr) {
        let from = self.sockets[&id].host;
        self.flows.count(from, self.hosts[&from].next_hop(peer.ip()), self.now);
    }

    /// The destination of the datagram that waits in a socket for more bytes, if there is one.
    #[must_use]
    pub fn corked_for(&self, id: SocketId) -> Option<SocketAddr> {
        let State::Udp(mailbox) = &self.sockets[&id].state else { return None };
        Some(mailbox.corked.as_ref()?.destination)
    }

    /// Whether Linux would have queued an error for `MSG_ERRQUEUE`. The model has no such queue.
    #[must_use]
    pub fn has_queued_error(&self, id: SocketId) -> bool {
        matches!(&self.sockets[&id].state, State::Udp(mailbox) if mailbox.has_queued_error)
    }

    fn mailbox(&mut self, id: SocketId) -> &mut Mailbox {
        let State::Udp(mailbox) = &mut self.socket_mut(id).state else { panic!("it is for UDP") };
        mailbox
    }

    fn send_datagram(
        &mut self,
        id: SocketId,
        bytes: &[u8],
        to: Option<SocketAddr>,
        framing: Framing,
    ) -> Result<usize, SocketError> {
        // The first datagram binds a socket that has no port.
        self.occupy(id, self.sockets[&id].local, |_, _| true)?;

        // An error discards what was corked.
        let corked = self.mailbox(id).corked.take();
        if let Some(error) = self.take_error(id) {
            return Err(error);
        }

        let mut datagram = match corked {
            Some(corked) => corked,
            None => {
                let to = to.map(destination).or(self.sockets[&id].peer);
                let destination = to.ok_or(SocketError::NoDestination)?;
                Corked { bytes: Vec::new(), destination, framing }
            }
        };
        datagram.bytes.extend_from_slice(bytes);

        let source = self.source(id, datagram.destination.ip())?;
        if datagram.destination.port() == 0 {
            return Err(SocketError::Invalid);
        }
        if datagram.bytes.len() > DATAGRAM_MAX {
            return Err(SocketError::TooLong);
        }
        if self.mailbox(id).is_write_shut {
            return Err(SocketError::BrokenPipe);
        }

        let receivers = self.hosts_reached(id, source, &datagram)?;
        if framing.is_corked {
            self.mailbox(id).corked = Some(datagram);
            return Ok(bytes.len());
        }

        // Even a write without bytes makes a datagram.
        let Corked { bytes: payload, destination, framing } = datagram;
        let mut parts =
            Vec::from_iter(payload.chunks(framing.segment.map_or(usize::MAX, usize::from)));
        parts.resize(parts.len().max(1), &[]);

        let from = self.sockets[&id].host;
        for part in parts {
            for &to in &receivers {
                let body = Body::Udp(part.to_vec(), framing.fields);
                self.transmit(Packet { from, to, source, destination, body });
            }
        }
        Ok(bytes.len())
    }

    /// The hosts to which a datagram of a socket goes.
    fn hosts_reached(
        &self,
        id: SocketId,
        source: SocketAddr,
        datagram: &Corked,
    ) -> Result<Vec<Ipv4Addr>, SocketError> {
        let socket = &self.sockets[&id];
        let host = &self.hosts[&socket.host];
        let destination = datagram.destination.ip();

        if host.is_group(destination) {
            let loops = socket.options.loops_multicast || host.is_broadcast(destination);
            let leaves = !source.ip().is_loopback() && datagram.framing.fields.hop_limit > 0;
            let gets_it = |to: &Ipv4Addr| if *to == socket.host { loops } else { leaves };
            Ok(self.hosts.keys().copied().filter(gets_it).collect())
        } else if self.is_inside(destination) {
            Ok(vec![host.next_hop(destination)])
        } else {
            // An error, and not silence, so that a DNS lookup fails at once.
            Err(SocketError::Unreachable)
        }
    }

    /// `recvfrom` of at most `limit` bytes. With `peeks`, they stay in the socket.
    pub fn receive(
        &mut self,
        id: SocketId,
        limit: usize,
        peeks: bool,
    ) -> Result<Received, SocketError> {
        if let State::Udp(mailbox) = &mut self.socket_mut(id).state {
            return mailbox.read(limit, peeks);
        }

        let bytes = self
            .drive(id, |connection, context| connection.read(limit, peeks, context))
            .unwrap_or(Err(SocketError::NotConnected))?;

        if !peeks && let Some(socket) = self.sockets.get_mut(&id) {
            let room = REQUEST_MAX - socket.request.len();
            socket.request.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
        Ok(Received { bytes, ..Received::default() })
    }
}
