//! The addresses on which a host listens.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use procfs_core::net::TcpNetEntries;
use procfs_core::{ExplicitSystemInfo, FromReadSI as _};
use world::network::{Family, Network, Protocol};

/// A TCP socket that accepts connections, or a UDP socket without a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Listener {
    Tcp(SocketAddr),
    Udp(SocketAddr),
}

impl Listener {
    /// Whether other hosts can reach it.
    pub(crate) fn is_reachable(self) -> bool {
        let (Self::Tcp(address) | Self::Udp(address)) = self;
        !address.ip().to_canonical().is_loopback()
    }

    /// Those of a host in virtual time.
    pub(crate) fn in_network(network: &Network, host: Ipv4Addr) -> BTreeSet<Self> {
        let without_peer = |protocol| {
            let families = [Family::V4, Family::V6].into_iter();
            let entries = families.flat_map(move |family| network.entries(host, protocol, family));
            entries.filter(|entry| entry.peer.port() == 0).map(|entry| entry.local)
        };
        without_peer(Protocol::Tcp)
            .map(Self::Tcp)
            .chain(without_peer(Protocol::Udp).map(Self::Udp))
            .collect()
    }

    /// Those in the network namespace of the calling thread, unless `/proc` hides them.
    pub(crate) fn in_namespace() -> Option<BTreeSet<Self>> {
        let without_peer = |protocol: &str| {
            let of_ipv6 = addresses_without_peer(&format!("{protocol}6")).unwrap_or_default();
            Some(addresses_without_peer(protocol)?.into_iter().chain(of_ipv6))
        };
        Some(
            without_peer("tcp")?
                .map(Self::Tcp)
                .chain(without_peer("udp")?.map(Self::Udp))
                .collect(),
        )
    }
}

/// The local addresses of the sockets without a peer in a table of `/proc/net`.
fn addresses_without_peer(table: &str) -> Option<Vec<SocketAddr>> {
    // The parser uses only the byte order.
    let machine = ExplicitSystemInfo {
        is_little_endian: cfg!(target_endian = "little"),
        boot_time_secs: 0,
        ticks_per_second: 0,
        page_size: 0,
    };

    // The tables of UDP have the columns and the states of TCP.
    let path = format!("/proc/thread-self/net/{table}");
    let TcpNetEntries(sockets) = TcpNetEntries::from_file(path, &machine).ok()?;
    let without_peer = sockets.iter().filter(|socket| socket.remote_address.port() == 0);
    Some(without_peer.map(|socket| socket.local_address).collect())
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Udp(address) => write!(f, "{address} (UDP)"),
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn only_sockets_without_a_peer_are_listeners() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let connected = UdpSocket::bind("127.0.0.1:0").unwrap();
        connected.connect(udp.local_addr().unwrap()).unwrap();

        let listeners = Listener::in_namespace().unwrap();
        assert!(listeners.contains(&Listener::Tcp(tcp.local_addr().unwrap())));
        assert!(listeners.contains(&Listener::Udp(udp.local_addr().unwrap())));
        assert!(!listeners.contains(&Listener::Udp(connected.local_addr().unwrap())));
    }
}
