//! A socket: its addresses, its owner, and which packets it takes.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::connection::Connection;
use super::mailbox::Mailbox;
use super::options::Options;
use super::status::{Readiness, Status, TcpState, bits_if};
use crate::Ticket;

/// Names a socket of a network. No id is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SocketId(pub(super) u64);

impl From<SocketId> for u64 {
    fn from(id: SocketId) -> Self {
        id.0
    }
}

/// The address family of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// `AF_INET`.
    V4,
    /// `AF_INET6`, which also speaks IPv4 through v4-mapped addresses.
    V6,
}

impl Family {
    /// The address of a socket that is not bound.
    pub(super) fn unspecified(self) -> SocketAddr {
        match self {
            Self::V4 => (Ipv4Addr::UNSPECIFIED, 0).into(),
            Self::V6 => (Ipv6Addr::UNSPECIFIED, 0).into(),
        }
    }
}

/// The transport protocol of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// `SOCK_STREAM`.
    Tcp,
    /// `SOCK_DGRAM`.
    Udp,
}

/// Who holds a socket, in the order of the life of an accepted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// This listener has received the SYN.
    Handshake(SocketId),
    /// The socket waits for `accept`.
    Backlog,
    Program,
    /// The program has closed the socket, which lasts until its connection has ended.
    Nobody,
}

#[derive(Debug)]
pub(super) enum State {
    /// A TCP socket before `listen` or `connect`.
    Idle,
    Listening(Listener),
    /// A TCP socket from its SYN on.
    Connected(Box<Connection>),
    Udp(Mailbox),
}

#[derive(Debug, Default)]
pub(super) struct Listener {
    pub(super) backlog: usize,
    /// The established connections that wait for `accept`.
    pub(super) ready: VecDeque<SocketId>,
}

impl Listener {
    /// Linux admits one connection more than the backlog.
    pub(super) fn is_full(&self) -> bool {
        self.ready.len() > self.backlog
    }
}

/// A TCP or UDP socket. Its addresses are never v4-mapped: [`Socket::shown`] maps them for the
/// program.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) host: Ipv4Addr,
    pub(super) family: Family,
    pub(super) owner: Owner,
    /// Number of calls of `close` after which it is closed.
    pub(super) references: usize,
    pub(super) state: State,
    pub(super) options: Options,
    /// The address that the program gave to `bind`.
    pub(super) requested: SocketAddr,
    /// The same with what the host has chosen since. Port zero means that it is not bound.
    pub(super) local: SocketAddr,
    pub(super) peer: Option<SocketAddr>,
    /// Whether `connect` has started a handshake, and has not yet returned its outcome.
    pub(super) is_connecting: bool,
    pub(super) has_sent: bool,
    /// The start of what the program has read from its connection since its last write.
    pub(super) request: Vec<u8>,
    pub(super) timer: Option<Ticket>,
    pub(super) wakeups: u64,
    pub(super) inode: u64,
}

impl Socket {
    pub(super) fn new(host: Ipv4Addr, family: Family, state: State) -> Self {
        let unbound = family.unspecified();
        Self {
            host,
            family,
            owner: Owner::Program,
            references: 1,
            state,
            options: Options::default(),
            requested: unbound,
            local: unbound,
            peer: None,
            is_connecting: false,
            has_sent: false,
            request: Vec::new(),
            timer: None,
            wakeups: 0,
            inode: 0,
        }
    }

    pub(super) fn protocol(&self) -> Protocol {
        if matches!(self.state, State::Udp(_)) { Protocol::Udp } else { Protocol::Tcp }
    }

    pub(super) fn is_listening(&self) -> bool {
        matches!(self.state, State::Listening(_))
    }

    /// An address in the socket's family.
    pub(super) fn shown(&self, address: SocketAddr) -> SocketAddr {
        match (self.family, address.ip()) {
            (Family::V6, IpAddr::V4(ip)) => (ip.to_ipv6_mapped(), address.port()).into(),
            _ => address,
        }
    }

    /// Whether the socket, if bound to `bound`, takes packets for `address`.
    pub(super) fn covers(&self, bound: IpAddr, address: IpAddr) -> bool {
        match bound {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.is_ipv4(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.is_ipv6() || !self.options.is_v6_only,
            _ => bound == address,
        }
    }

    /// Whether another socket on the same port keeps this one from using `address`.
    pub(super) fn conflicts(&self, address: IpAddr, other: &Self) -> bool {
        let taken = other.local.ip();
        let overlaps = self.covers(address, taken) || other.covers(taken, address);
        let shares_port = self.options.reuses_port && other.options.reuses_port;
        let shares_address =
            self.options.reuses_address && other.options.reuses_address && !other.is_listening();

        self.protocol() == other.protocol() && overlaps && !shares_port && !shares_address
    }

    pub(super) fn readiness(&self) -> Readiness {
        let events = match &self.state {
            State::Idle => Readiness::WRITABLE | Readiness::CLOSED,
            State::Listening(listener) => bits_if(!listener.ready.is_empty(), Readiness::READABLE),
            State::Connected(connection) => connection.events(&self.options),
            State::Udp(mailbox) => mailbox.events(),
        };
        Readiness { events, wakeups: self.wakeups }
    }

    pub(super) fn status(&self) -> Status {
        match &self.state {
            State::Idle => Status::default(),
            State::Listening(_) => Status { state: TcpState::Listen, ..Status::default() },
            State::Connected(connection) => connection.status(),
            State::Udp(mailbox) => Status { unread: mailbox.next_length(), ..Status::default() },
        }
    }
}
