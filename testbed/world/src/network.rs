//! The network between the machines of a run: TCP and UDP as a Linux program sees them.
//!
//! Each host has one IPv4 address, and a loopback interface with `127.0.0.0/8` and `::1`. Packets
//! between hosts travel over [`Link`]s. No call waits: it fails with [`SocketError::WouldBlock`],
//! and the caller tries again when [`Network::take_woken`] names the host.
//!
//! | file | content |
//! |---|---|
//! | `setup.rs`, `transfer.rs` | the calls of programs |
//! | `delivery.rs` | which socket gets a packet |
//! | `socket.rs`, `options.rs`, `status.rs` | a socket, and what a program sets and learns of it |
//! | `connection.rs`, `mailbox.rs` | one end of a TCP connection; the queue of a UDP socket |
//! | `host.rs`, `route.rs`, `packet.rs` | addresses and ports; when a packet arrives |
//! | `journal.rs` | what was sent, and what became of it |
//! | `middlebox.rs` | resets and holds of single connections |
//! | `table.rs` | the list of a host's sockets |
//! | `usage.rs` | which servers reply, and which connections programs hold |
//! | `storm.rs` | the limit on the rate of messages |

mod connection;
mod delivery;
mod host;
pub mod journal;
mod mailbox;
mod middlebox;
mod options;
mod packet;
mod route;
mod setup;
mod socket;
mod status;
mod storm;
mod table;
#[cfg(test)]
mod tests;
mod transfer;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::Ipv4Addr;
use std::time::Duration;

use self::connection::{Connection, Context, Uplink, Written};
use self::host::Host;
pub use self::host::{NETMASK, broadcast_address};
use self::journal::{EntryId, Journal, Obstacle, Path};
pub use self::mailbox::{Framing, Received};
pub use self::middlebox::Exchange;
use self::middlebox::Hold;
pub use self::options::Options;
pub use self::packet::{Body, IpFields, MSS, Packet, Segment};
use self::route::Route;
pub use self::socket::{Family, Protocol, SocketId};
use self::socket::{Owner, Socket, State};
pub use self::status::{Readiness, SocketError, Status, TcpState};
pub use self::storm::MESSAGES_PER_SECOND_MAX;
use self::storm::StormDetector;
pub use self::table::SocketEntry;
pub use self::usage::Upstream;
use crate::{Flows, Link, Queue};

/// A packet within a host arrives at once, and takes this much of its sender's time. Without that,
/// two programs that talk to each other would keep the clock from advancing.
const LOOPBACK_COST: Duration = Duration::from_micros(20);
const LOOPBACK_BYTES_PER_NANOSECOND: u64 = 2;

#[derive(Debug)]
enum Event {
    /// A packet, with its entry in the journal if it is not part of a stream.
    Arrival(Packet, Option<EntryId>),
    Timer(SocketId),
}

/// Hosts, their sockets, and the packets between them.
///
/// Methods panic if they are given a host that was not added, or a socket that is closed.
#[derive(Debug, Default)]
pub struct Network {
    seed: u64,
    now: Duration,
    hosts: BTreeMap<Ipv4Addr, Host>,
    routes: BTreeMap<(Ipv4Addr, Ipv4Addr), Route>,
    sockets: BTreeMap<SocketId, Box<Socket>>,
    version: u64,
    sockets_created: u64,
    connections_created: u64,
    events: Queue<Event>,
    woken: BTreeSet<Ipv4Addr>,
    /// Bytes that have arrived within hosts.
    looped_bytes: u64,
    storms: StormDetector,
    flows: Flows<Ipv4Addr>,
    holds: Vec<Hold>,
    journal: Journal,
    replies: BTreeMap<Upstream, u64>,
    /// Each host that has sent a datagram to another one, and that host.
    datagram_paths: BTreeSet<(Ipv4Addr, Ipv4Addr)>,
    captured: Option<Vec<(Duration, Packet)>>,
}

impl Network {
    /// A network without hosts.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Mixes random bits into all further draws. Packets in flight arrive as planned.
    pub fn reseed(&mut self, salt: u64) {
        self.seed ^= salt;
        for route in self.routes.values_mut() {
            route.reseed(salt);
        }
    }

    /// Adds a running host, unless it exists.
    pub fn add_host(&mut self, address: Ipv4Addr) {
        self.hosts.entry(address).or_insert_with(|| Host::new(address));
    }

    /// One direction of the link between two hosts. A change does not affect packets in flight.
    pub fn link(&mut self, from: Ipv4Addr, to: Ipv4Addr) -> &mut Link {
        &mut self.route(from, to).link
    }

    /// Delivers the packets and runs the timers that are due until `now`.
    pub fn advance(&mut self, now: Duration) {
        while let Some((time, event)) = self.events.pop_until(now) {
            self.now = self.now.max(time);
            self.version += 1;
            match event {
                Event::Arrival(packet, entry) => self.arrive(packet, entry),
                Event::Timer(id) => {
                    self.socket_mut(id).timer = None;
                    self.drive(id, Connection::on_timer);
                }
            }
        }
        self.now = self.now.max(now);
    }

    /// Delivers what programs have just sent within their hosts, as Linux does before their calls
    /// return. Returns the processor time that this takes.
    pub fn settle(&mut self) -> Duration {
        if self.next_event().is_none_or(|next| next > self.now) {
            return Duration::ZERO;
        }

        let before = self.looped_bytes;
        self.advance(self.now);
        let bytes = self.looped_bytes - before;
        LOOPBACK_COST + Duration::from_nanos(bytes / LOOPBACK_BYTES_PER_NANOSECOND)
    }

    /// The time at which [`Self::advance`] has something to do next.
    #[must_use]
    pub fn next_event(&self) -> Option<Duration> {
        self.events.first().map(|(ticket, _)| ticket.time)
    }

    /// A number that grows whenever a socket may have become ready.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The hosts on which a socket has woken its waiters since the last call.
    pub fn take_woken(&mut self) -> BTreeSet<Ipv4Addr> {
        mem::take(&mut self.woken)
    }

    /// Makes a host silent, and ends its connections without telling their peers. The caller still
    /// closes the host's sockets.
    pub fn power_off(&mut self, host: Ipv4Addr) {
        self.host_mut(host).is_powered = false;
        self.host_mut(host).time_wait.clear();
        self.drive_all(host, Connection::abort);
    }

    /// Lets a host reply again. It resets the connections that it has forgotten when their peers
    /// next send something.
    pub fn power_on(&mut self, host: Ipv4Addr) {
        self.host_mut(host).is_powered = true;
    }

    /// A suspended host keeps its connections, but receives nothing, and its timers stand still.
    pub fn set_suspended(&mut self, host: Ipv4Addr, is_suspended: bool) {
        let now = self.now;
        self.host_mut(host).set_suspended(is_suspended, now);

        // A step without input cancels or schedules the timer.
        self.drive_all(host, |_, _| {});
    }

    /// Sets whether a copy is kept of each packet that is sent, also of those that are then lost.
    pub fn set_capturing(&mut self, is_capturing: bool) {
        self.captured = is_capturing.then(Vec::new);
    }

    /// The packets captured since the last call, with the times at which they were sent.
    pub fn take_captured(&mut self) -> Vec<(Duration, Packet)> {
        self.captured.as_mut().map(mem::take).unwrap_or_default()
    }

    /// What the hosts have sent to each other.
    pub fn journal(&mut self) -> &mut Journal {
        &mut self.journal
    }

    /// Runs one step of a socket's connection, and carries out its effects. Returns `None` if the
    /// socket has no connection.
    fn drive<T>(
        &mut self,
        id: SocketId,
        step: impl FnOnce(&mut Connection, &mut Context) -> T,
    ) -> Option<T> {
        self.version += 1;
        let socket = self.sockets.get_mut(&id)?;
        let State::Connected(connection) = &mut socket.state else { return None };
        let host = self.hosts.get_mut(&socket.host).expect("a socket has a host");

        let peer = socket.peer.expect("a connection has a peer");
        let from = socket.host;
        let to = host.next_hop(peer.ip());
        let route = self.routes.get(&(from, to)).filter(|_| from != to);
        let uplink = route.map(|route| Uplink::of(&route.link, self.now)).unwrap_or_default();

        let mut context = Context::new(host.uptime(self.now), &socket.options, uplink);
        let was_closed = connection.is_closed();
        let result = step(connection, &mut context);
        let Context { segments, wakes, enters_time_wait, written, received, .. } = context;

        // A socket has one event in the queue, for the earliest of its timers.
        let deadline = connection.deadline(&socket.options).and_then(|due| host.run_time(due));
        let deadline = deadline.map(|due| due.max(self.now));
        if socket.timer.map(|ticket| ticket.time) != deadline {
            if let Some(ticket) = socket.timer {
                self.events.remove(ticket);
            }
            socket.timer = deadline.map(|due| self.events.schedule(due, Event::Timer(id)));
        }

        // A closed connection frees its addresses at once. Its socket stays while a program has it,
        // or can still accept it.
        let local = socket.local;
        if connection.is_closed() && !was_closed {
            host.connections.remove(&(local, peer));
        }
        if enters_time_wait {
            host.time_wait.insert(local, self.now);
        }
        let is_garbage =
            connection.is_closed() && matches!(socket.owner, Owner::Nobody | Owner::Handshake(_));

        if let Some(received) = received {
            self.journal.on_received(received, self.now);
        }
        if let Some(written) = written.filter(|_| from != to && self.hosts.contains_key(&to)) {
            let path = Path { from, to, source: local, destination: peer };
            self.note_use(path, &written.content);
            self.note_write(path, written, segments.is_empty());
        }

        for segment in segments {
            let body = Body::Tcp(segment);
            self.transmit(Packet { from, to, source: local, destination: peer, body });
        }

        if is_garbage {
            self.free(id);
        } else if wakes {
            self.wake(id);
        }
        Some(result)
    }

    /// Adds a write to the journal. One that waits behind a lost segment makes no packet that could
    /// meet the obstacle.
    fn note_write(&mut self, path: Path, written: Written, is_waiting: bool) {
        let entry = self.journal.add(path, written.content, Some(written.sequence), self.now);
        if is_waiting && self.link(path.from, path.to).is_cut {
            self.journal.hold_up(entry, Obstacle::Cut);
        } else if is_waiting && !self.hosts[&path.to].is_running() {
            self.journal.hold_up(entry, Obstacle::HostDown);
        }
    }

    fn drive_all(&mut self, host: Ipv4Addr, step: fn(&mut Connection, &mut Context)) {
        let connections: Vec<_> = self.hosts[&host].connections.values().copied().collect();
        for id in connections {
            self.drive(id, step);
        }
    }

    /// Sends a packet: schedules its arrival, unless it is lost.
    fn transmit(&mut self, packet: Packet) {
        if !self.hosts[&packet.from].is_running() {
            return;
        }

        let now = self.now;
        if packet.from == packet.to {
            self.record(&packet);
            if self.route(packet.from, packet.to).admit(&packet) {
                self.events.schedule(now, Event::Arrival(packet, None));
            }
            return;
        }
        if !self.hosts.contains_key(&packet.to) {
            return self.record(&packet);
        }
        if let Body::Udp(..) = packet.body {
            self.datagram_paths.insert((packet.from, packet.to));
        }

        for part in self.route(packet.from, packet.to).split(packet, now) {
            self.record(&part);
            let entry = self.journal.add_packet(&part, now);

            let route = self.route(part.from, part.to);
            let Some(arrivals) = route.send(&part, now) else {
                let obstacle = if route.link.is_cut { Obstacle::Cut } else { Obstacle::BadLink };
                self.journal.on_loss(&part, entry, obstacle);
                continue;
            };
            if let Some(time) = arrivals.copy {
                self.events.schedule(time, Event::Arrival(part.clone(), entry));
            }
            self.events.schedule(arrivals.original, Event::Arrival(part, entry));
        }
    }

    fn record(&mut self, packet: &Packet) {
        if let Some(captured) = &mut self.captured {
            captured.push((self.now, packet.clone()));
        }
    }

    fn wake(&mut self, id: SocketId) {
        let version = self.version + 1;
        let socket = self.socket_mut(id);
        socket.wakeups = version;
        if socket.owner == Owner::Program {
            let host = socket.host;
            self.woken.insert(host);
        }
    }

    fn insert(&mut self, socket: Socket) -> SocketId {
        self.sockets_created += 1;
        let id = SocketId(self.sockets_created);
        self.sockets.insert(id, Box::new(socket));
        id
    }

    fn free(&mut self, id: SocketId) {
        self.release_port(id);
        self.sockets.remove(&id);
    }

    fn release_port(&mut self, id: SocketId) {
        let Socket { host, local, .. } = *self.sockets[&id];
        self.host_mut(host).ports.remove(&(local.port(), id));
    }

    /// The first sequence number of a new connection. These lie far apart, so that a late segment
    /// never fits a later connection, and they also differ in the 32 bits that a capture shows.
    fn initial_sequence(&mut self) -> u64 {
        self.connections_created += 1;
        self.connections_created * ((1 << 34) + 1_000_003)
    }

    fn route(&mut self, from: Ipv4Addr, to: Ipv4Addr) -> &mut Route {
        self.routes.entry((from, to)).or_insert_with(|| Route::new(self.seed, from, to))
    }

    fn host_mut(&mut self, address: Ipv4Addr) -> &mut Host {
        self.hosts.get_mut(&address).expect("the host was added")
    }

    fn socket_mut(&mut self, id: SocketId) -> &mut Socket {
        self.version += 1;
        self.sockets.get_mut(&id).expect("the socket is open")
    }
}
