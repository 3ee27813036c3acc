//! The addresses on which a host listens.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::{fmt, fs};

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
            let path = format!("/proc/thread-self/net/{protocol}");
            let of_ipv6 = fs::read_to_string(format!("{path}6")).unwrap_or_default();
            let table = fs::read_to_string(path).ok()? + &of_ipv6;
            Some(Vec::from_iter(table.lines().filter_map(address_without_peer)).into_iter())
        };
        Some(
            without_peer("tcp")?
                .map(Self::Tcp)
                .chain(without_peer("udp")?.map(Self::Udp))
                .collect(),
        )
    }
}

/// The local address in a line of `/proc/net/tcp` or its like, unless the socket has a peer.
fn address_without_peer(line: &str) -> Option<SocketAddr> {
    let mut columns = line.split_whitespace().skip(1);
    let (ip, port) = columns.next()?.split_once(':')?;
    columns.next().filter(|peer| peer.ends_with(":0000"))?;

    // An address consists of words of 32 bits, in the byte order of the processor.
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Udp(address) => write!(f, "{address} (UDP)"),
        }
    }
}
