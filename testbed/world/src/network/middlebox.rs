//! Faults of single TCP connections, as a firewall or a load balancer on their path causes them.
//!
//! Both act only on packets, so the two ends react as they do to any reset or delay.

use std::net::{Ipv4Addr, SocketAddr};

use super::journal::{EntryId, Path};
use super::packet::{Body, Packet, Segment};
use super::socket::{Owner, SocketId, State};
use super::{Event, Network};

/// Maximum length of [`Exchange::request`].
pub(super) const REQUEST_MAX: usize = 4096;

/// The context of a write to a TCP connection.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// The connection, from the writer to its peer.
    pub path: Path,
    /// The first 4 KiB of what the program has read from it since its last write.
    pub request: Vec<u8>,
}

/// A connection whose packets are held back.
#[derive(Debug)]
pub(super) struct Hold {
    path: Path,
    packets: Vec<(Packet, Option<EntryId>)>,
}

impl Path {
    fn reversed(self) -> Self {
        Self { from: self.to, to: self.from, source: self.destination, destination: self.source }
    }
}

impl Network {
    /// The context of the next write to a socket, if that has an open TCP connection.
    #[must_use]
    pub fn exchange(&self, id: SocketId) -> Option<Exchange> {
        Some(Exchange { path: self.path(id)?, request: self.sockets[&id].request.clone() })
    }

    /// The open connections that the programs of a host have with other hosts.
    pub fn connections(&self, host: Ipv4Addr) -> impl Iterator<Item = Path> {
        let sockets = self.hosts[&host].connections.values();
        sockets
            .filter(|id| self.sockets[id].owner == Owner::Program)
            .filter_map(|id| self.path(*id))
            .filter(|path| path.from != path.to)
    }

    fn path(&self, id: SocketId) -> Option<Path> {
        let socket = &self.sockets[&id];
        let State::Connected(connection) = &socket.state else { return None };
        connection.next_expected()?;

        let destination = socket.peer?;
        let to = self.hosts[&socket.host].next_hop(destination.ip());
        Some(Path { from: socket.host, to, source: socket.local, destination })
    }

    /// Gives each end of a connection a reset in the name of the other, at once.
    pub fn reset(&mut self, path: Path) {
        for Path { from, to, source, destination } in [path, path.reversed()] {
            let Some(sequence) = self.next_expected(to, destination, source) else { continue };
            let body = Body::Tcp(Segment { rst: true, sequence, ..Segment::default() });
            let packet = Packet { from, to, source, destination, body };

            self.record(&packet);
            let entry = if from == to { None } else { self.journal.add_packet(&packet, self.now) };
            self.deliver(packet, entry);
        }
    }

    fn next_expected(&self, host: Ipv4Addr, local: SocketAddr, peer: SocketAddr) -> Option<u64> {
        let id = self.hosts[&host].connections.get(&(local, peer))?;
        let State::Connected(connection) = &self.sockets[id].state else { return None };
        connection.next_expected()
    }

    /// Holds back the packets of a connection, in both directions, until [`Self::release`].
    pub fn hold(&mut self, path: Path) {
        if self.holds.iter().all(|hold| hold.path != path) {
            self.holds.push(Hold { path, packets: Vec::new() });
        }
    }

    /// Lets the held packets arrive in their order, even if their sender has given up meanwhile.
    pub fn release(&mut self, path: Path) {
        for hold in self.holds.extract_if(.., |hold| hold.path == path) {
            for (packet, entry) in hold.packets {
                self.events.schedule(self.now, Event::Arrival(packet, entry));
            }
        }
    }

    /// Delivers a packet, unless its connection is held.
    pub(super) fn arrive(&mut self, packet: Packet, entry: Option<EntryId>) {
        let Packet { from, to, source, destination, .. } = packet;
        let path = Path { from, to, source, destination };
        let hold = self.holds.iter_mut().find(|hold| [path, path.reversed()].contains(&hold.path));

        match hold {
            Some(hold) if matches!(packet.body, Body::Tcp(_)) => hold.packets.push((packet, entry)),
            _ => self.deliver(packet, entry),
        }
    }
}
