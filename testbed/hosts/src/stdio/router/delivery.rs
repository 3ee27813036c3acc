//! The path of a message from its sender to a node or a service, and the limits on that traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use checker::text::shortened;
use testbed::cluster::Endpoint;
use testbed::cluster::messages::Loss;
use testbed::units::ByteSize;
use world::{Arrivals, Flow, Flows, Queue};

use super::Router;
use super::outbox::Outbox;
use crate::host::relay::WriteInput;
use crate::host::traffic;
use crate::stdio::fatal::Fatal;
use crate::stdio::network::{Address, Packet};

/// Maximum bytes of the messages that are on their way or unread, and of the stores of the
/// services.
const BACKLOG_MAX: usize = 256 << 20;
/// Bytes for which a message on its way counts besides its body.
const MESSAGE_OVERHEAD: usize = 300;
/// Bytes of bandwidth that a message takes besides its body: its envelope, TCP, IP and Ethernet.
const HEADER_BYTES: usize = 100;

/// In virtual time a node may send one message in this time on average, and this many more at once.
/// A faster one would keep the run busy for hours.
const SEND_INTERVAL: Duration = Duration::from_micros(50);
const BURST_MAX: u32 = 50_000;

/// Bytes of unread input at which a node that runs cannot keep up.
const UNREAD_MAX: usize = 32 << 20;

/// Maximum number of characters of the message that the report of a storm shows.
const SHOWN_CHARS_MAX: usize = 120;

/// The messages that are on their way.
#[derive(Default)]
pub(super) struct InFlight {
    /// Those that wait for a link, by its ends. No outbox is empty.
    outboxes: BTreeMap<(Address, Address), Outbox<Arrival>>,
    arrivals: Queue<Arrival>,
    bytes: usize,
    /// The nodes that have just been set up, so that the input which was held back is due.
    released: Vec<u64>,
    /// Number of messages that nodes were given. It is the `id` of the last one.
    delivered: u64,
    flows: Flows<Address>,
    /// Number of messages that were sent. It is the `number` of the last one.
    sent: u64,
    /// For each node that has ended, the `number` of the last message before its last end.
    ended_after: BTreeMap<Address, u64>,
}

struct Arrival {
    packet: Packet,
    /// Its index in the transcript, if it is recorded.
    index: Option<usize>,
    route: Route,
}

/// The way that a message takes.
#[derive(Clone, Copy, PartialEq)]
enum Route {
    /// A cut of its link drops it.
    Link,
    /// It is a late copy, which has left its link and is stuck somewhere else in the network.
    Detour,
}

impl InFlight {
    pub(super) fn release(&mut self, node: u64) {
        self.released.push(node);
    }

    pub(super) fn note_end(&mut self, node: u64) {
        self.ended_after.insert(Address::Node(node), self.sent);
    }

    /// Whether both the sender and the receiver of a message have ended since it was sent.
    fn has_outlived_both(&self, packet: &Packet) -> bool {
        let has_ended =
            |node| self.ended_after.get(node).is_some_and(|last| packet.number <= *last);
        has_ended(&packet.from) && has_ended(&packet.dest)
    }
}

impl Router {
    /// The time at which the next message arrives, or a link has room for one that waits.
    pub(in crate::stdio) fn next_delivery(&self) -> Option<Duration> {
        if self.failure.initialized() {
            None
        } else if self.in_flight.released.is_empty() {
            let arrival = self.in_flight.arrivals.first().map(|(ticket, _)| ticket.time);
            let links = self.in_flight.outboxes.keys();
            links
                .map(|&(from, to)| self.network.room_at(from, to).max(self.now))
                .chain(arrival)
                .min()
        } else {
            Some(self.now)
        }
    }

    /// Passes on all messages that have arrived by now.
    pub(in crate::stdio) fn deliver_due(&mut self, write: &mut WriteInput<'_>) {
        while let Some(id) = self.in_flight.released.pop() {
            if let Some(port) = self.ports.get_mut(&id) {
                port.given += port.held.len() as u64;
                write(id, &std::mem::take(&mut port.held));
            }
        }

        let links: Vec<_> = self.in_flight.outboxes.keys().copied().collect();
        for (from, to) in links {
            self.transmit(from, to);
        }

        while !self.failure.initialized()
            && let Some((_, arrival)) = self.in_flight.arrivals.pop_until(self.now)
        {
            self.arrive(arrival, write);
        }
    }

    /// Puts a message on the network.
    pub(in crate::stdio) fn send(&mut self, mut packet: Packet) {
        self.in_flight.sent += 1;
        packet.number = self.in_flight.sent;

        let Packet { from, src, dest, .. } = packet;
        if self.backend.log.sent {
            self.log(format_args!("sent {src} -> {dest}: {}", packet.body));
        }

        // Maelstrom does not count a client's request that a node passes on. But any message can
        // have the name of a client.
        let counted_sender = if self.is_hermetic { from } else { src };
        if !matches!(counted_sender, Address::Client(_)) {
            self.transcript.count();
        }
        self.in_flight.flows.count(from, dest, self.now);

        let index = self.transcript.send(&packet, self.now);
        let outbox = self.in_flight.outboxes.entry((from, dest)).or_insert_with(Outbox::new);
        if outbox.is_full() {
            self.transcript.lose(index, Loss::Network);
        } else {
            let arrival = Arrival { packet: packet.clone(), index, route: Route::Link };
            outbox.push(arrival, packet.body.len() + HEADER_BYTES);
            self.transmit(from, dest);
        }

        // A client sends each request once, and its replies do not come this way.
        if !matches!(from, Address::Client(_))
            && let Some(delay) = self.network.late_copy(from, dest)
        {
            let index = self.transcript.send(&packet, self.now);
            let copy = Arrival { packet: packet.clone(), index, route: Route::Detour };
            self.schedule_arrival(self.now + delay, copy);
        }

        if let Address::Node(id) = from {
            self.check_rate(id, &packet);
        }
    }

    /// Gives a link the waiting messages for which it has room.
    fn transmit(&mut self, from: Address, to: Address) {
        let Some(mut outbox) = self.in_flight.outboxes.remove(&(from, to)) else { return };

        while let Some((arrival, fate)) = outbox.send_next(self.network.link(from, to), self.now) {
            match fate {
                Ok(Arrivals { original, copy }) => {
                    let packet = arrival.packet.clone();
                    self.schedule_arrival(original, arrival);
                    if let Some(time) = copy {
                        let index = self.transcript.send(&packet, self.now);
                        self.schedule_arrival(time, Arrival { packet, index, route: Route::Link });
                    }
                }
                Err(world::Loss::Cut) => self.transcript.lose(arrival.index, Loss::Partition),
                Err(world::Loss::Random) => self.transcript.lose(arrival.index, Loss::Network),
            }
        }

        if !outbox.is_empty() {
            self.in_flight.outboxes.insert((from, to), outbox);
        }
    }

    fn schedule_arrival(&mut self, time: Duration, arrival: Arrival) {
        self.in_flight.bytes += arrival.packet.body.len() + MESSAGE_OVERHEAD;
        self.in_flight.arrivals.schedule(time, arrival);
    }

    /// Counts a message against the rate of its sender, and ends the run if there are too many.
    fn check_rate(&mut self, id: u64, packet: &Packet) {
        let now = self.now;
        let Some(port) = self.ports.get_mut(&id) else { return };
        port.sent_until = port.sent_until.max(now) + SEND_INTERVAL;

        let is_too_fast = port.sent_until > now + SEND_INTERVAL * BURST_MAX;
        if (self.backend.is_virtual && is_too_fast) || self.in_flight.bytes > BACKLOG_MAX {
            self.fail(id, self.storm(packet));
        }
    }

    /// Passes a message to its receiver, unless the link is cut by now or the receiver is down.
    fn arrive(&mut self, Arrival { packet, index, route }: Arrival, write: &mut WriteInput<'_>) {
        let Packet { from, src, dest, ref body, .. } = packet;
        self.in_flight.bytes -= body.len() + MESSAGE_OVERHEAD;

        if route == Route::Link && self.network.link(from, dest).is_cut {
            return self.transcript.lose(index, Loss::Partition);
        }
        if let Address::Node(id) = dest
            && !self.has_receiver(id, &packet)
        {
            return self.transcript.lose(index, Loss::Down);
        }

        // Otherwise nodes could keep their state in the network while they all restart.
        if self.is_hermetic && self.in_flight.has_outlived_both(&packet) {
            return self.transcript.lose(index, Loss::Down);
        }

        self.transcript.receive(index, self.now);
        if self.backend.log.received {
            self.log(format_args!("received {src} -> {dest}: {body}"));
        }

        match (from, dest) {
            (Address::Node(id), Address::Service(name)) => self.serve(id, name, body),
            (_, Address::Node(id)) => self.deliver(id, &packet, write),
            _ => unreachable!("only nodes send to services, and replies to clients take no time"),
        }
    }

    /// Whether the process that a message is for still runs. Each process of a node gets its own
    /// `init`, and need not expect that of an earlier one.
    fn has_receiver(&self, id: u64, packet: &Packet) -> bool {
        let Some(port) = self.ports.get(&id) else { return false };
        let is_setup = packet.from == Address::Client(self.scenario.sessions().count());
        !is_setup || port.setup.front().map(ToString::to_string).as_deref() == Some(&*packet.body)
    }

    /// Adds a message to the input of a node.
    fn deliver(&mut self, id: u64, packet: &Packet, write: &mut WriteInput<'_>) {
        let Packet { from, src, dest, ref body, .. } = *packet;
        self.in_flight.delivered += 1;
        let is_setup = from == Address::Client(self.scenario.sessions().count());
        let Some(port) = self.ports.get_mut(&id) else { return };
        port.delivered += 1;

        // A count of all messages would show what happens beyond a partition.
        let number = if self.is_hermetic { port.delivered } else { self.in_flight.delivered };
        let line =
            format!("{{\"id\":{number},\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}\n");

        // Few nodes can handle a message before `init`, unless they have asked for it.
        let is_awaited = is_setup
            || matches!(from, Address::Service(_))
            || (port.has_spoken && matches!(src, Address::Node(_)));
        let unread = if port.setup.is_empty() || is_awaited {
            port.given += line.len() as u64;
            write(id, line.as_bytes())
        } else {
            port.held.extend(line.as_bytes());
            port.held.len()
        };

        // A paused node cannot read, so more input may wait for it.
        let unread_max = if port.is_paused { BACKLOG_MAX } else { UNREAD_MAX };
        if unread > unread_max {
            let blamed = if let Address::Node(sender) = from { sender } else { id };
            self.fail(blamed, self.storm(packet));
        }
    }

    /// Lets a service reply to the request of a node.
    fn serve(&mut self, id: u64, service: &'static str, body: &str) {
        let Some(reply) = self.services.serve(service, id, body) else { return };
        self.send(Packet::to_node(Address::Service(service), id, reply));

        if self.services.bytes > BACKLOG_MAX {
            self.fail(id, Fatal::FullService { service, limit: ByteSize(BACKLOG_MAX as u64) });
        }
    }

    /// The recent traffic. All clients have the same name.
    pub(in crate::stdio) fn flows(&self) -> Vec<Flow> {
        self.in_flight.flows.recent(self.now, |address| match address {
            Address::Client(_) => Endpoint::Clients.to_string(),
            other => other.to_string(),
        })
    }

    /// The error of a storm of messages, with this one as the example.
    fn storm(&self, packet: &Packet) -> Fatal {
        Fatal::Storm {
            dest: packet.dest,
            body: shortened(&packet.body, SHOWN_CHARS_MAX),
            traffic: traffic::busiest(&self.flows()),
        }
    }
}
