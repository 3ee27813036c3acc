//! Which servers have replied to which hosts, and which connections programs still hold. Nothing in
//! the network reads this, so it cannot change a run.

use std::net::Ipv4Addr;

use super::journal::{Content, Path};
use super::socket::{Owner, State};
use super::{Network, SocketId};

/// A TCP port of a server, as one other host uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Upstream {
    /// The host that connects.
    pub client: Ipv4Addr,
    /// The host that listens.
    pub server: Ipv4Addr,
    /// The port on which it listens.
    pub port: u16,
}

impl Network {
    /// Each upstream to which a host has tried to connect, with the number of the server's writes
    /// to that host.
    pub fn replies(&self) -> impl Iterator<Item = (Upstream, u64)> {
        self.replies.iter().map(|(upstream, count)| (*upstream, *count))
    }

    /// Each host that has tried to connect to another one or has sent it a datagram, and that host.
    pub fn uses(&self) -> impl Iterator<Item = (Ipv4Addr, Ipv4Addr)> {
        let streams = self.replies.keys().map(|upstream| (upstream.client, upstream.server));
        streams.chain(self.datagram_paths.iter().copied())
    }

    /// The sockets that programs have connected to other hosts and not closed, also those whose
    /// connection is broken.
    pub fn held_connections(&self) -> impl Iterator<Item = SocketId> {
        self.sockets.iter().filter_map(|(id, socket)| {
            let is_held =
                socket.owner == Owner::Program && matches!(socket.state, State::Connected(_));
            let peer = socket.peer.filter(|_| is_held)?;

            let server = self.hosts[&socket.host].next_hop(peer.ip());
            let upstream = Upstream { client: socket.host, server, port: peer.port() };
            self.replies.contains_key(&upstream).then_some(*id)
        })
    }

    /// Counts a write to a stream between two hosts.
    pub(super) fn note_use(&mut self, path: Path, content: &Content) {
        if *content == Content::Connect {
            let port = path.destination.port();
            self.replies.entry(Upstream { client: path.from, server: path.to, port }).or_default();
            return;
        }

        let upstream = Upstream { client: path.to, server: path.from, port: path.source.port() };
        self.replies.entry(upstream).and_modify(|count| *count += 1);
    }
}
