//! The calls that open, name, connect and close sockets. Each fails as its Linux namesake does on
//! a socket that does not block.

use std::mem;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};
use std::time::Duration;

use super::Network;
use super::connection::Connection;
use super::host::Host;
use super::mailbox::Mailbox;
use super::options::Options;
use super::socket::{Family, Listener, Owner, Protocol, Socket, SocketId, State};
use super::status::{SocketError, TcpState};

/// Linux's default `somaxconn`.
const BACKLOG_MAX: usize = 4096;

/// Linux's `TCP_TIMEWAIT_LEN`.
const TIME_WAIT: Duration = Duration::from_secs(60);

impl Network {
    /// Creates a socket on a host.
    pub fn open(&mut self, host: Ipv4Addr, family: Family, protocol: Protocol) -> SocketId {
        let state = match protocol {
            Protocol::Tcp => State::Idle,
            Protocol::Udp => State::Udp(Mailbox::default()),
        };
        self.insert(Socket::new(host, family, state))
    }

    /// The family that a socket was created with.
    #[must_use]
    pub fn family(&self, id: SocketId) -> Family {
        self.sockets[&id].family
    }

    /// The protocol that a socket was created with.
    #[must_use]
    pub fn protocol(&self, id: SocketId) -> Protocol {
        self.sockets[&id].protocol()
    }

    /// The options of a socket.
    #[must_use]
    pub fn options(&self, id: SocketId) -> &Options {
        &self.sockets[&id].options
    }

    /// Replaces the options of a socket.
    pub fn set_options(&mut self, id: SocketId, options: Options) {
        let has_grown = options.send_buffer > self.options(id).send_buffer;
        self.socket_mut(id).options = options;

        // The step also moves the timer, which depends on the options.
        self.drive(id, |_, context| context.wakes = has_grown);
    }

    /// `getsockname`.
    #[must_use]
    pub fn local_address(&self, id: SocketId) -> SocketAddr {
        let socket = &self.sockets[&id];
        socket.shown(socket.local)
    }

    /// `getpeername`.
    pub fn peer_address(&self, id: SocketId) -> Result<SocketAddr, SocketError> {
        let socket = &self.sockets[&id];
        let is_connected = socket.protocol() == Protocol::Udp
            || !matches!(socket.status().state, TcpState::SynSent | TcpState::Closed);
        match socket.peer {
            Some(peer) if is_connected => Ok(socket.shown(peer)),
            _ => Err(SocketError::NotConnected),
        }
    }

    /// `bind`. With port zero, the host chooses one.
    pub fn bind(&mut self, id: SocketId, address: SocketAddr) -> Result<(), SocketError> {
        let socket = &self.sockets[&id];
        let host = &self.hosts[&socket.host];
        let ip = address.ip().to_canonical();
        if !(ip.is_unspecified() || host.owns(ip) || host.is_group(ip)) {
            return Err(SocketError::AddressNotAvailable);
        }
        if socket.local.port() != 0 || (ip.is_ipv4() && socket.options.is_v6_only) {
            return Err(SocketError::Invalid);
        }

        let address = SocketAddr::new(ip, address.port());
        self.check_conflicts(id, address)?;
        self.occupy(id, address, |_, _| true)?;
        self.socket_mut(id).requested = address;
        Ok(())
    }

    /// Whether Linux would refuse a `bind` for lack of `SO_REUSEADDR`, since a connection on that
    /// address is open or in `TIME-WAIT`. [`Self::bind`] leaves this check to its caller.
    #[must_use]
    pub fn needs_reuse(&self, id: SocketId, address: SocketAddr) -> bool {
        let socket = &self.sockets[&id];
        let reuses = socket.options.reuses_address || socket.options.reuses_port;
        if reuses || socket.protocol() != Protocol::Tcp || address.port() == 0 {
            return false;
        }

        let host = &self.hosts[&socket.host];
        let open = host.connections.keys().map(|(local, _)| local);
        let waiting = host.time_wait.iter().filter(|(_, since)| self.now < **since + TIME_WAIT);
        open.chain(waiting.map(|(local, _)| local)).any(|local| {
            local.port() == address.port() && socket.covers(address.ip().to_canonical(), local.ip())
        })
    }

    fn check_conflicts(&self, id: SocketId, address: SocketAddr) -> Result<(), SocketError> {
        let socket = &self.sockets[&id];
        let is_taken = self.hosts[&socket.host]
            .bound_to(address.port())
            .any(|other| other != id && socket.conflicts(address.ip(), &self.sockets[&other]));
        if is_taken { Err(SocketError::AddressInUse) } else { Ok(()) }
    }

    /// Sets the local address of a socket. Port zero becomes an ephemeral port that `is_suitable`.
    pub(super) fn occupy(
        &mut self,
        id: SocketId,
        mut address: SocketAddr,
        is_suitable: impl Fn(&Host, u16) -> bool,
    ) -> Result<SocketAddr, SocketError> {
        let host = self.host_mut(self.sockets[&id].host);
        if address.port() == 0 {
            let port = host.ephemeral_port(is_suitable).ok_or(SocketError::AddressNotAvailable)?;
            address.set_port(port);
        }

        host.ports.insert((address.port(), id));
        self.socket_mut(id).local = address;
        Ok(address)
    }

    /// `listen`.
    pub fn listen(&mut self, id: SocketId, backlog: usize) -> Result<(), SocketError> {
        let backlog = backlog.min(BACKLOG_MAX);
        let socket = self.socket_mut(id);
        let local = socket.local;

        match &mut socket.state {
            State::Udp(_) => return Err(SocketError::WrongProtocol),
            State::Connected(_) => return Err(SocketError::Invalid),
            State::Listening(listener) => listener.backlog = backlog,
            State::Idle => {
                self.check_conflicts(id, local)?;
                self.occupy(id, local, |_, _| true)?;
                let listener = Listener { backlog, ..Listener::default() };
                self.socket_mut(id).state = State::Listening(listener);
            }
        }
        Ok(())
    }

    /// `accept`. Returns the new socket and the address of its peer.
    pub fn accept(&mut self, id: SocketId) -> Result<(SocketId, SocketAddr), SocketError> {
        let accepted = match &mut self.socket_mut(id).state {
            State::Listening(listener) => listener.ready.pop_front().ok_or(SocketError::WouldBlock),
            State::Udp(_) => Err(SocketError::WrongProtocol),
            State::Idle | State::Connected(_) => Err(SocketError::Invalid),
        }?;

        let socket = self.socket_mut(accepted);
        socket.owner = Owner::Program;
        Ok((accepted, socket.shown(socket.peer.expect("a connection has a peer"))))
    }

    /// `connect`. For TCP, the first call starts the handshake, and the first call after the
    /// handshake returns its outcome.
    pub fn connect(&mut self, id: SocketId, address: SocketAddr) -> Result<(), SocketError> {
        let socket = &self.sockets[&id];
        match socket.state {
            State::Idle => {
                self.start_handshake(id, destination(address))?;
                Err(SocketError::InProgress)
            }
            State::Connected(_) if socket.is_connecting => self.finish_handshake(id),
            State::Connected(_) | State::Listening(_) => Err(SocketError::AlreadyConnected),
            State::Udp(_) => {
                // An outside address is fine: programs find their own address in this way.
                let peer = destination(address);
                let source = self.source(id, peer.ip())?;
                self.occupy(id, source, |_, _| true)?;
                self.socket_mut(id).peer = Some(peer);
                Ok(())
            }
        }
    }

    fn start_handshake(&mut self, id: SocketId, peer: SocketAddr) -> Result<(), SocketError> {
        // Any other address that no host has stays silent, as behind a firewall.
        let host = self.sockets[&id].host;
        if self.hosts[&host].is_group(peer.ip()) {
            return Err(SocketError::Unreachable);
        }

        let source = self.source(id, peer.ip())?;
        if self.hosts[&host].connections.contains_key(&(source, peer)) {
            return Err(SocketError::AddressNotAvailable);
        }

        // The new port must not connect the socket to itself, nor repeat an existing connection.
        let local = self.occupy(id, source, |host, port| {
            let local = SocketAddr::new(source.ip(), port);
            local != peer && !host.connections.contains_key(&(local, peer))
        })?;
        self.host_mut(host).connections.insert((local, peer), id);

        let connection = Connection::new(self.initial_sequence());
        let socket = self.socket_mut(id);
        socket.state = State::Connected(Box::new(connection));
        socket.peer = Some(peer);
        socket.is_connecting = true;
        self.drive(id, Connection::connect);
        self.count_flow(id, peer);
        Ok(())
    }

    fn finish_handshake(&mut self, id: SocketId) -> Result<(), SocketError> {
        match self.status(id).state {
            TcpState::SynSent => Err(SocketError::StillInProgress),
            TcpState::Closed => {
                let error = self.take_error(id).unwrap_or(SocketError::Aborted);
                self.disconnect(id);
                Err(error)
            }
            _ => {
                self.socket_mut(id).is_connecting = false;
                Ok(())
            }
        }
    }

    /// Whether a host of the network has this address.
    #[must_use]
    pub fn is_inside(&self, address: IpAddr) -> bool {
        let address = destination((address, 0).into()).ip();
        address.is_loopback() || matches!(address, IpAddr::V4(ip) if self.hosts.contains_key(&ip))
    }

    /// The source address of a socket's packets to `destination`.
    pub(super) fn source(
        &self,
        id: SocketId,
        destination: IpAddr,
    ) -> Result<SocketAddr, SocketError> {
        let socket = &self.sockets[&id];
        let host = &self.hosts[&socket.host];
        let source = host.source(socket.local.ip(), destination);

        let has_route = match destination {
            IpAddr::V4(_) => source.is_ipv4() && !socket.options.is_v6_only,
            IpAddr::V6(ip) => source.is_ipv6() && (ip.is_loopback() || ip.is_multicast()),
        };
        if !has_route {
            Err(SocketError::Unreachable)
        } else if source.is_loopback() && !host.owns(destination) && !host.is_group(destination) {
            Err(SocketError::Invalid)
        } else if host.is_broadcast(destination) && !socket.options.may_broadcast {
            Err(SocketError::Forbidden)
        } else {
            Ok(SocketAddr::new(source, socket.local.port()))
        }
    }

    /// `connect` to `AF_UNSPEC`: undoes `connect` or `listen`, and resets the connections.
    pub fn disconnect(&mut self, id: SocketId) {
        self.drive(id, Connection::abort);

        // Only a port that the program has asked for stays bound.
        if self.sockets[&id].requested.port() == 0 {
            self.release_port(id);
        }

        let socket = self.socket_mut(id);
        socket.local = socket.requested;
        socket.peer = None;
        socket.is_connecting = false;

        if socket.protocol() == Protocol::Tcp
            && let State::Listening(listener) = mem::replace(&mut socket.state, State::Idle)
        {
            for waiting in listener.ready {
                self.socket_mut(waiting).owner = Owner::Nobody;
                self.drive(waiting, Connection::abort);
            }
        }
    }

    /// `shutdown`.
    pub fn shutdown(&mut self, id: SocketId, how: Shutdown) -> Result<(), SocketError> {
        self.wake(id);

        let socket = self.socket_mut(id);
        match &mut socket.state {
            State::Listening(_) => {
                if how != Shutdown::Write {
                    self.disconnect(id);
                }
                Ok(())
            }
            State::Udp(mailbox) => {
                // This has its effect even if it fails. Programs use it to wake a reader.
                mailbox.is_read_shut |= how != Shutdown::Write;
                mailbox.is_write_shut |= how != Shutdown::Read;
                if socket.peer.is_some() { Ok(()) } else { Err(SocketError::NotConnected) }
            }
            State::Idle | State::Connected(_) => self
                .drive(id, |connection, context| connection.shutdown(how, context))
                .unwrap_or(Err(SocketError::NotConnected)),
        }
    }

    /// Adds a reference to a socket, which then needs one more [`Self::close`].
    pub fn retain(&mut self, id: SocketId) {
        self.socket_mut(id).references += 1;
    }

    /// `close`. The socket's connection still delivers what was written.
    pub fn close(&mut self, id: SocketId) {
        let socket = self.socket_mut(id);
        socket.references -= 1;
        if socket.references > 0 {
            return;
        }

        socket.owner = Owner::Nobody;
        self.release_port(id);

        // A socket with a connection is freed when that ends.
        if self.drive(id, Connection::close).is_none() {
            self.disconnect(id);
            self.free(id);
        }
    }
}

/// The address that a program means as a destination: the unspecified one is its own host.
pub(super) fn destination(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}
