//! Which socket gets a packet that has arrived, and what the host replies if there is none.

use super::Network;
use super::connection::Connection;
use super::journal::{EntryId, Obstacle};
use super::mailbox::Received;
use super::packet::{Body, IpFields, Packet, Segment};
use super::socket::{Family, Listener, Owner, Socket, SocketId, State};
use super::status::{SocketError, TcpState};

impl Network {
    pub(super) fn deliver(&mut self, packet: Packet, entry: Option<EntryId>) {
        if let Body::Udp(bytes, _) = &packet.body {
            self.route(packet.from, packet.to).on_datagram_arrival(bytes.len());
        }
        if !self.hosts[&packet.to].is_running() {
            return self.journal.on_loss(&packet, entry, Obstacle::HostDown);
        }
        self.journal.on_arrival(&packet, entry, self.now);
        if packet.from == packet.to {
            self.looped_bytes += packet.wire_bytes() as u64;
        }

        match &packet.body {
            Body::Tcp(segment) => self.deliver_segment(&packet, segment),
            Body::Udp(bytes, fields) => self.deliver_datagram(&packet, bytes, *fields),
            Body::PortUnreachable => self.deliver_refusal(&packet),
        }
    }

    fn deliver_segment(&mut self, packet: &Packet, segment: &Segment) {
        let connections = &self.hosts[&packet.to].connections;
        if let Some(&id) = connections.get(&(packet.destination, packet.source)) {
            if let Owner::Handshake(listener) = self.sockets[&id].owner {
                self.continue_handshake(listener, id, segment);
            } else {
                self.drive(id, |connection, context| connection.on_segment(segment, context));
            }
        } else if segment.syn
            && segment.ack.is_none()
            && let Some(listener) = self.best_receiver(packet)
        {
            self.answer_syn(listener, packet, segment);
        } else if !segment.rst {
            self.transmit(packet.reply(Body::Tcp(segment.reset())));
        }
    }

    fn answer_syn(&mut self, listener: SocketId, packet: &Packet, syn: &Segment) {
        // A full listener is silent, and the client tries again.
        if self.listener(listener).is_some_and(|listener| listener.is_full()) {
            return;
        }

        let state = State::Connected(Box::new(Connection::new(self.initial_sequence())));
        let parent = &self.sockets[&listener];
        let id = self.insert(Socket {
            owner: Owner::Handshake(listener),
            options: parent.options.clone(),
            local: packet.destination,
            peer: Some(packet.source),
            ..Socket::new(packet.to, parent.family, state)
        });

        self.host_mut(packet.to).connections.insert((packet.destination, packet.source), id);
        self.drive(id, |connection, context| connection.answer(syn, context));
    }

    /// Passes a segment to a half-open connection. Once established, that joins the backlog.
    fn continue_handshake(&mut self, listener: SocketId, id: SocketId, segment: &Segment) {
        match self.listener(listener) {
            None => self.drive(id, Connection::abort),
            Some(listener) if listener.is_full() && !segment.rst => return,
            Some(_) => {
                self.drive(id, |connection, context| connection.on_segment(segment, context))
            }
        };

        if let Some(socket) = self.sockets.get_mut(&id)
            && socket.status().state != TcpState::SynReceived
        {
            socket.owner = Owner::Backlog;
            self.listener(listener).expect("it has let the handshake end").ready.push_back(id);
            self.wake(listener);
        }
    }

    /// The queue of a socket, if it is still open and listens.
    fn listener(&mut self, id: SocketId) -> Option<&mut Listener> {
        match &mut self.sockets.get_mut(&id)?.state {
            State::Listening(listener) => Some(listener),
            _ => None,
        }
    }

    fn deliver_datagram(&mut self, packet: &Packet, bytes: &[u8], fields: IpFields) {
        let destination = packet.destination.ip();
        let mut receivers = Vec::new();
        if self.hosts[&packet.to].is_group(destination) {
            receivers.extend(self.receivers(packet).filter(|id| {
                !destination.is_multicast() || self.options(*id).groups.contains(&destination)
            }));
        } else if let Some(id) = self.best_receiver(packet) {
            receivers.push(id);
        } else {
            self.transmit(packet.reply(Body::PortUnreachable));
        }

        let arrived = self.now;
        for id in receivers {
            let socket = self.socket_mut(id);
            let datagram = Received {
                bytes: bytes.to_vec(),
                truncated: 0,
                source: Some(socket.shown(packet.source)),
                destination: Some(destination),
                fields,
                arrived,
            };
            if let State::Udp(mailbox) = &mut socket.state
                && mailbox.push(datagram, socket.options.receive_buffer)
            {
                self.wake(id);
            }
        }
    }

    /// A socket learns that its datagram found no receiver if it is connected, or has asked for it.
    fn deliver_refusal(&mut self, packet: &Packet) {
        if let Some(id) = self.best_receiver(packet)
            && let Socket { state: State::Udp(mailbox), peer, options, .. } = self.socket_mut(id)
            && (peer.is_some() || options.reports_errors)
        {
            mailbox.has_queued_error |= options.reports_errors;
            mailbox.error = Some(SocketError::Refused);
            self.wake(id);
        }
    }

    /// The listeners or UDP sockets whose addresses fit a packet.
    fn receivers(&self, packet: &Packet) -> impl Iterator<Item = SocketId> {
        self.hosts[&packet.to].bound_to(packet.destination.port()).filter(|id| {
            let socket = &self.sockets[id];
            let has_protocol = match packet.body {
                Body::Tcp(_) => socket.is_listening(),
                Body::Udp(..) | Body::PortUnreachable => matches!(socket.state, State::Udp(_)),
            };

            has_protocol
                && socket.covers(socket.local.ip(), packet.destination.ip())
                && socket.peer.is_none_or(|peer| peer == packet.source)
        })
    }

    /// The receiver with the most specific addresses. Among equal ones, `SO_REUSEPORT` spreads the
    /// senders, and otherwise the newest gets all.
    fn best_receiver(&self, packet: &Packet) -> Option<SocketId> {
        let rank = |id: &SocketId| {
            let socket = &self.sockets[id];
            let has_address = !socket.local.ip().is_unspecified();
            (socket.peer.is_some(), has_address, socket.family == Family::V4)
        };
        let best = self.receivers(packet).max_by_key(rank)?;
        if !self.options(best).reuses_port {
            return Some(best);
        }

        let equals: Vec<_> = self.receivers(packet).filter(|id| rank(id) == rank(&best)).collect();
        Some(equals[usize::from(packet.source.port()) % equals.len()])
    }
}
