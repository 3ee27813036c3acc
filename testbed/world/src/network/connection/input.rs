//! What a connection does with a segment that arrives.

use std::time::Duration;

use super::incoming::Incoming;
use super::{Connection, Context};
use crate::network::packet::Segment;
use crate::network::status::{SocketError, TcpState};

/// Time for which an acknowledgement waits for a reply to carry it.
const ACK_DELAY: Duration = Duration::from_millis(40);

impl Connection {
    pub(in crate::network) fn on_segment(&mut self, segment: &Segment, context: &mut Context) {
        if self.state == TcpState::SynSent {
            return self.on_reply_to_syn(segment, context);
        }
        if segment.rst {
            return self.on_reset(segment, context);
        }

        if self.state == TcpState::SynReceived {
            if !self.outgoing.is_confirmed_by(segment) {
                // The peer repeats its SYN, so it has not received the reply.
                if segment.syn {
                    self.emit(self.outgoing.syn(), context);
                }
                return;
            }
            self.state = TcpState::Established;
        }

        // A peer that has forgotten this connection replies to the acknowledgement with a reset.
        if segment.syn {
            return self.acknowledge(context);
        }
        if !self.incoming.contains(segment) {
            return;
        }

        // Each of these steps may close the connection.
        self.on_ack(segment, context);
        if !self.is_closed() {
            self.on_payload(segment, context);
        }
        if !self.is_closed() {
            if let Some(lost) =
                self.outgoing.take_lost(segment.reports_gap, context.uplink.segment_max())
            {
                self.emit(lost, context);
            }
            self.flush(context);
        }
    }

    fn on_reply_to_syn(&mut self, segment: &Segment, context: &mut Context) {
        if !self.outgoing.is_confirmed_by(segment) {
            // The peer still has an earlier connection between the same addresses.
            if !segment.rst {
                context.segments.push(segment.reset());
            }
        } else if segment.rst {
            self.end(Some(SocketError::Refused), context);
        } else if segment.syn {
            self.state = TcpState::Established;
            self.incoming = Incoming::after(segment);
            self.on_ack(segment, context);
            self.acknowledge(context);
            context.wakes = true;
        }
    }

    fn on_reset(&mut self, segment: &Segment, context: &mut Context) {
        if !self.incoming.contains(segment) || self.incoming.is_old(segment) {
            return;
        }

        let error = match self.state {
            TcpState::CloseWait => Some(SocketError::BrokenPipe),
            // A real peer would be in TIME-WAIT, and would acknowledge the FIN again.
            TcpState::LastAck | TcpState::Closing => None,
            _ => Some(SocketError::Reset),
        };
        self.end(error, context);
    }

    fn on_ack(&mut self, segment: &Segment, context: &mut Context) {
        self.timers.on_heard(context.now);

        let was_writable = self.is_writable(context.options);
        let was_in_flight = self.outgoing.is_in_flight();
        if !self.outgoing.on_ack(segment) {
            return;
        }

        self.timers.on_progress(was_in_flight.then(|| context.now.saturating_sub(segment.echo)));
        context.wakes |= !was_writable && self.is_writable(context.options);

        if self.outgoing.is_delivered() {
            match self.state {
                TcpState::FinWait1 => self.state = TcpState::FinWait2,
                TcpState::LastAck | TcpState::Closing => self.end(None, context),
                _ => {}
            }
        }
    }

    fn on_payload(&mut self, segment: &Segment, context: &mut Context) {
        let is_old = self.incoming.is_old(segment);
        if segment.payload.is_empty() && !segment.fin {
            // This may be a probe.
            if is_old {
                self.acknowledge(context);
            }
            return;
        }

        let had_gap = self.incoming.has_gap();
        let had_ended = self.incoming.has_ended();
        let unread = self.incoming.unread();
        self.incoming.insert(segment);

        if self.incoming.unread() > unread {
            // Nobody will read these bytes, and a reset tells the peer so.
            if self.is_read_shut && self.is_write_shut() {
                return self.abort(context);
            }
            context.received = Some(segment.sequence..self.incoming.received_until());
            context.wakes = true;
        }

        // Anything out of order is acknowledged at once, so that the peer learns of a loss.
        let is_in_order = !is_old && !had_gap && !self.incoming.has_gap();
        if is_in_order && !segment.fin && !self.incoming.is_ack_urgent() {
            self.timers.ack_at.get_or_insert(context.now + ACK_DELAY);
        } else {
            self.acknowledge(context);
        }

        if self.incoming.has_ended() && !had_ended {
            self.on_fin(context);
        }
    }

    fn on_fin(&mut self, context: &mut Context) {
        self.is_read_shut = true;
        context.wakes = true;
        context.enters_time_wait = self.state != TcpState::Established;

        match self.state {
            TcpState::Established => self.state = TcpState::CloseWait,
            TcpState::FinWait1 => self.state = TcpState::Closing,
            _ => self.end(None, context),
        }
    }
}
