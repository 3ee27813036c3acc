//! The path of a message from its sender to a node or a service, and the limits on that traffic.

use std::time::Duration;

use checker::text::shortened;
use testbed::cluster::messages::Loss;
use testbed::units::ByteSize;
use world::Arrivals;

use super::{Event, Scheduler};
use crate::stdio::fatal::Fatal;
use crate::stdio::network::{Address, Packet};
use crate::stdio::node::Node;

/// Maximum bytes of the messages that are on their way or unread, and of the stores of the
/// services.
const BACKLOG_MAX: usize = 256 << 20;
/// Bytes for which a message on its way counts besides its body.
const MESSAGE_OVERHEAD: usize = 300;

/// In virtual time a node may send one message in this time on average, and this many more at once.
/// A faster one would keep the run busy for hours.
const SEND_INTERVAL: Duration = Duration::from_micros(50);
const BURST_MAX: u32 = 50_000;

/// Bytes of unread input at which a node that runs cannot keep up.
const UNREAD_MAX: usize = 32 << 20;

/// Maximum number of characters of the message that the report of a storm shows.
const SHOWN_CHARS_MAX: usize = 120;

impl Scheduler {
    /// Puts a message on the network.
    pub(in crate::stdio) fn send(&mut self, packet: Packet) {
        let Packet { from, src, dest, .. } = packet;
        if self.backend.log.sent {
            self.log(format_args!("sent {src} -> {dest}: {}", packet.body));
        }
        if !matches!(src, Address::Client(_)) {
            self.transcript.count();
        }

        let index = self.transcript.send(&packet, self.now);
        match self.network.send(&packet, self.now) {
            Ok(Arrivals { original, copy }) => {
                self.schedule_arrival(original, &packet, index);
                if let Some(time) = copy {
                    let index = self.transcript.send(&packet, self.now);
                    self.schedule_arrival(time, &packet, index);
                }
            }
            Err(loss) => self.transcript.lose(index, loss),
        }

        if let Address::Node(id) = from {
            self.check_rate(id, &packet);
        }
    }

    fn schedule_arrival(&mut self, time: Duration, packet: &Packet, index: Option<usize>) {
        self.in_flight_bytes += packet.body.len() + MESSAGE_OVERHEAD;
        self.queue.schedule(time, Event::Arrival { packet: packet.clone(), index });
    }

    /// Counts a message against the rate of its sender, and ends the run if there are too many.
    fn check_rate(&mut self, id: u64, packet: &Packet) {
        let now = self.now;
        let Some(running) = &mut self.node(id).process else { return };
        running.sent_until = running.sent_until.max(now) + SEND_INTERVAL;

        let is_too_fast = running.sent_until > now + SEND_INTERVAL * BURST_MAX;
        if (self.backend.is_virtual && is_too_fast) || self.in_flight_bytes > BACKLOG_MAX {
            self.fail(id, storm(packet));
        }
    }

    /// Passes a message to its receiver, unless the link is cut by now or the receiver is down.
    pub(super) fn arrive(&mut self, packet: Packet, index: Option<usize>) {
        let Packet { from, src, dest, ref body } = packet;
        self.in_flight_bytes -= body.len() + MESSAGE_OVERHEAD;

        if self.network.link(from, dest).is_cut {
            return self.transcript.lose(index, Loss::Partition);
        }
        if let Address::Node(id) = dest
            && self.node(id).is_down()
        {
            return self.transcript.lose(index, Loss::Down);
        }

        self.transcript.receive(index, self.now);
        if self.backend.log.received {
            self.log(format_args!("received {src} -> {dest}: {body}"));
        }

        match (from, dest) {
            (Address::Node(id), Address::Service(name)) => self.serve(id, name, body),
            (_, Address::Node(id)) => self.deliver(id, &packet),
            _ => unreachable!("only nodes send to services, and replies to clients take no time"),
        }
    }

    /// Adds a message to the input of a node.
    fn deliver(&mut self, id: u64, packet: &Packet) {
        let Packet { from, src, dest, ref body } = *packet;
        self.delivered += 1;
        let line = format!(
            "{{\"id\":{},\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}\n",
            self.delivered
        );
        let is_setup = from == Address::Client(self.scenario.sessions());
        let Node { process: Some(running), is_paused, .. } = self.node(id) else { return };

        // Few nodes can handle a message before `init`, unless they have asked for it.
        let is_awaited = is_setup
            || matches!(from, Address::Service(_))
            || (running.has_spoken && matches!(src, Address::Node(_)));
        if running.setup.is_empty() || is_awaited {
            running.give(line.as_bytes());
        } else {
            running.held.extend(line.as_bytes());
        }

        // A paused node cannot read, so more input may wait for it.
        let unread_max = if *is_paused { BACKLOG_MAX } else { UNREAD_MAX };
        if running.streams.stdin.len() + running.held.len() > unread_max {
            let blamed = if let Address::Node(sender) = from { sender } else { id };
            self.fail(blamed, storm(packet));
        }
        self.wake(id, self.now);
    }

    /// Lets a service reply to the request of a node.
    fn serve(&mut self, id: u64, service: &'static str, body: &str) {
        let Some(reply) = self.services.serve(service, id, body) else { return };
        self.send(Packet::to_node(Address::Service(service), id, reply));

        if self.services.bytes > BACKLOG_MAX {
            self.fail(id, Fatal::FullService { service, limit: ByteSize(BACKLOG_MAX as u64) });
        }
    }
}

/// The error of a storm of messages, with this one as the example.
fn storm(packet: &Packet) -> Fatal {
    Fatal::Storm { dest: packet.dest, body: shortened(&packet.body, SHOWN_CHARS_MAX) }
}
