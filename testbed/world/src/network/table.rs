//! The sockets of a host, as `netstat` lists them.

use std::net::{Ipv4Addr, SocketAddr};

use super::socket::Owner;
use super::{Family, Network, Protocol, SocketId, Status, TcpState};

/// A line in the table of a host's sockets.
#[derive(Clone, Copy, Debug)]
pub struct SocketEntry {
    /// Its own address.
    pub local: SocketAddr,
    /// That of its peer, or the unspecified one.
    pub peer: SocketAddr,
    /// A UDP socket with a peer counts as established.
    pub status: Status,
    /// The number of its file. 0 if no program has it.
    pub inode: u64,
}

impl Network {
    /// Sets the [`SocketEntry::inode`] of a socket.
    pub fn set_inode(&mut self, id: SocketId, inode: u64) {
        self.socket_mut(id).inode = inode;
    }

    /// The sockets of a host that can receive packets, the oldest first.
    pub fn entries(
        &self,
        host: Ipv4Addr,
        protocol: Protocol,
        family: Family,
    ) -> impl Iterator<Item = SocketEntry> {
        let sockets = self.sockets.values().filter(move |socket| {
            socket.host == host && socket.protocol() == protocol && socket.family == family
        });

        sockets.filter_map(move |socket| {
            let mut status = socket.status();
            match protocol {
                Protocol::Tcp if status.state == TcpState::Closed => return None,
                Protocol::Udp if socket.local.port() == 0 => return None,
                Protocol::Udp if socket.peer.is_some() => status.state = TcpState::Established,
                _ => {}
            }

            Some(SocketEntry {
                local: socket.shown(socket.local),
                peer: socket.peer.map_or(family.unspecified(), |peer| socket.shown(peer)),
                status,
                inode: if socket.owner == Owner::Program { socket.inode } else { 0 },
            })
        })
    }
}
