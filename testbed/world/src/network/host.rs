//! A host: its addresses, its ports, and whether it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use super::socket::SocketId;

/// The netmask of every host's interface.
pub const NETMASK: Ipv4Addr = Ipv4Addr::new(255, 255, 255, 0);

/// Linux's default `ip_local_port_range`.
const EPHEMERAL_PORTS: Range<u16> = 32768..61000;

/// The broadcast address of a host's subnet.
#[must_use]
pub fn broadcast_address(host: Ipv4Addr) -> Ipv4Addr {
    host | !NETMASK
}

#[derive(Debug)]
pub(super) struct Host {
    address: Ipv4Addr,
    pub(super) is_powered: bool,
    /// The bound sockets of both protocols, by port. Accepted sockets are not among them.
    pub(super) ports: BTreeSet<(u16, SocketId)>,
    /// The TCP connections that are not closed, by their local address and that of their peer.
    pub(super) connections: BTreeMap<(SocketAddr, SocketAddr), SocketId>,
    /// When a connection has last entered `TIME-WAIT`, by its local address.
    pub(super) time_wait: BTreeMap<SocketAddr, Duration>,
    next_port: u16,
    suspended_at: Option<Duration>,
    /// Total length of the suspensions that have ended.
    suspended_for: Duration,
}

impl Host {
    pub(super) fn new(address: Ipv4Addr) -> Self {
        // Hosts start at different ports, so that a capture tells their loopback traffic apart.
        let offset = address.to_bits() as usize * 2000 % EPHEMERAL_PORTS.len();
        Self {
            address,
            is_powered: true,
            ports: BTreeSet::new(),
            connections: BTreeMap::new(),
            time_wait: BTreeMap::new(),
            next_port: EPHEMERAL_PORTS.start + offset as u16,
            suspended_at: None,
            suspended_for: Duration::ZERO,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_powered && self.suspended_at.is_none()
    }

    pub(super) fn set_suspended(&mut self, is_suspended: bool, now: Duration) {
        if is_suspended {
            self.suspended_at.get_or_insert(now);
        } else if let Some(start) = self.suspended_at.take() {
            self.suspended_for += now - start;
        }
    }

    /// The clock of the host's timers at a time of the run.
    pub(super) fn uptime(&self, now: Duration) -> Duration {
        self.suspended_at.unwrap_or(now) - self.suspended_for
    }

    /// The time of the run at which that clock shows `uptime`, unless the clock stands still.
    pub(super) fn run_time(&self, uptime: Duration) -> Option<Duration> {
        self.suspended_at.is_none().then(|| uptime + self.suspended_for)
    }

    pub(super) fn owns(&self, address: IpAddr) -> bool {
        address.is_loopback() || address == self.address
    }

    pub(super) fn is_broadcast(&self, address: IpAddr) -> bool {
        address == Ipv4Addr::BROADCAST || address == broadcast_address(self.address)
    }

    /// Whether an address stands for several hosts.
    pub(super) fn is_group(&self, address: IpAddr) -> bool {
        self.is_broadcast(address) || address.is_multicast()
    }

    /// The host that gets the packets for a reachable address.
    pub(super) fn next_hop(&self, destination: IpAddr) -> Ipv4Addr {
        match destination {
            IpAddr::V4(address) if !address.is_loopback() => address,
            _ => self.address,
        }
    }

    /// The source address of packets from a socket that is bound to `bound`.
    pub(super) fn source(&self, bound: IpAddr, destination: IpAddr) -> IpAddr {
        if self.owns(bound) {
            return bound;
        }
        match destination {
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            IpAddr::V4(address) if address.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V4(_) => self.address.into(),
        }
    }

    pub(super) fn bound_to(&self, port: u16) -> impl Iterator<Item = SocketId> {
        self.ports.range((port, SocketId(0))..=(port, SocketId(u64::MAX))).map(|(_, id)| *id)
    }

    /// An unused port that `is_suitable`. Ports take turns, so that each rests as long as possible.
    pub(super) fn ephemeral_port(
        &mut self,
        is_suitable: impl Fn(&Self, u16) -> bool,
    ) -> Option<u16> {
        let port = (self.next_port..EPHEMERAL_PORTS.end)
            .chain(EPHEMERAL_PORTS.start..self.next_port)
            .find(|port| self.bound_to(*port).next().is_none() && is_suitable(self, *port))?;
        self.next_port = port + 1;
        Some(port)
    }
}
