//! What a connection does while its peer is silent: it retransmits, probes, and gives up.
//!
//! The constants are Linux's defaults, which tcp(7) describes.

use std::time::Duration;

use super::{Connection, Context};
use crate::network::options::Options;
use crate::network::status::{SocketError, TcpState};

const SYN_TIMEOUT: Duration = Duration::from_secs(1);
const TIMEOUT_MIN: Duration = Duration::from_millis(200);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

/// `tcp_retries2` (about 15 minutes), `tcp_orphan_retries` and `tcp_synack_retries`.
const RETRIES: u32 = 15;
const ORPHAN_RETRIES: u32 = 8;
const SYN_ACK_RETRIES: u32 = 5;

/// `tcp_fin_timeout`: time for which a closed socket waits for its peer's FIN.
const FIN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Timers {
    /// When a delayed acknowledgement is sent.
    pub(super) ack_at: Option<Duration>,
    /// When the link has room for the next new segment.
    pub(super) send_at: Option<Duration>,
    /// When the peer was last heard, or last sent a keep-alive probe.
    pub(super) quiet_since: Duration,
    pub(super) round_trip: Duration,
    heard_at: Duration,
    /// Probes since the peer was last heard.
    probes: u32,
    stall: Option<Stall>,
}

/// A wait for an acknowledgement, or for a full window to open.
#[derive(Clone, Copy, Debug)]
struct Stall {
    since: Duration,
    retries: u32,
    retry_at: Duration,
}

impl Timers {
    pub(super) fn retries(&self) -> u32 {
        self.stall.map_or(0, |stall| stall.retries)
    }

    pub(super) fn on_heard(&mut self, now: Duration) {
        self.heard_at = now;
        self.quiet_since = now;
        self.probes = 0;
    }

    /// Ends the stall, and takes in a sample of the round-trip time (RFC 6298).
    pub(super) fn on_progress(&mut self, sample: Option<Duration>) {
        // After a timeout, the sample may include the time in which segments were lost.
        let is_reliable = self.retries() <= 2;
        self.stall = None;

        if is_reliable && let Some(sample) = sample {
            let is_first = self.round_trip.is_zero();
            let smoothed = if is_first { sample } else { (self.round_trip * 7 + sample) / 8 };
            self.round_trip = Duration::from_micros(smoothed.as_micros() as u64);
        }
    }
}

impl Connection {
    /// Starts the retransmission timer if something is not acknowledged, unless it runs.
    pub(super) fn expect_ack(&mut self, context: &Context) {
        if self.timers.stall.is_none() && !self.outgoing.is_delivered() {
            // As on Linux, a segment is not repeated while it is still in the queue of the link.
            let retry_at = context.now + context.uplink.backlog + self.timeout();
            self.timers.stall = Some(Stall { since: context.now, retries: 0, retry_at });
        }
    }

    /// The retransmission timeout, which doubles with each retry.
    pub(super) fn timeout(&self) -> Duration {
        let first =
            if self.is_in_handshake() { SYN_TIMEOUT } else { TIMEOUT_MIN + self.timers.round_trip };
        first.saturating_mul(2_u32.saturating_pow(self.timers.retries())).min(TIMEOUT_MAX)
    }

    /// When [`Self::on_timer`] is due.
    pub(in crate::network) fn deadline(&self, options: &Options) -> Option<Duration> {
        if self.is_closed() {
            return None;
        }
        let timers = [self.timers.ack_at, self.timers.send_at, self.silence_deadline(options)];
        timers.into_iter().flatten().min()
    }

    /// When the silence of the peer calls for a retransmission, a probe, or the end.
    fn silence_deadline(&self, options: &Options) -> Option<Duration> {
        if let Some(stall) = self.timers.stall {
            // The user's timeout cuts a wait short, except for the first one.
            return Some(match options.user_timeout {
                Some(limit) if stall.retries > 0 => stall.retry_at.min(stall.since + limit),
                _ => stall.retry_at,
            });
        }

        let wait = if self.is_orphan {
            FIN_TIMEOUT
        } else if !options.keeps_alive {
            return None;
        } else if self.timers.probes == 0 {
            options.keep_alive_idle
        } else {
            options.keep_alive_interval
        };
        Some(self.timers.quiet_since + wait)
    }

    pub(in crate::network) fn on_timer(&mut self, context: &mut Context) {
        if self.timers.send_at.take_if(|due| *due <= context.now).is_some() {
            self.flush(context);
        }
        if self.timers.ack_at.is_some_and(|due| due <= context.now) {
            self.acknowledge(context);
        }

        if self.silence_deadline(context.options).is_some_and(|due| due <= context.now) {
            match self.timers.stall {
                Some(stall) => self.retry(stall, context),
                None if self.is_orphan => self.end(None, context),
                None => self.keep_alive(context),
            }
        }
    }

    fn retry(&mut self, mut stall: Stall, context: &mut Context) {
        if self.gives_up(stall, context) {
            return self.end(Some(SocketError::TimedOut), context);
        }

        // With nothing in flight, the stall is a wait for the peer's window to open.
        if self.outgoing.is_in_flight() {
            let segment = self.outgoing.on_timeout(context.uplink.segment_max());
            self.emit(segment, context);
        } else {
            self.probe(context);
        }

        stall.retries += 1;
        stall.retry_at =
            context.now + context.uplink.backlog + (2 * self.timeout()).min(TIMEOUT_MAX);
        self.timers.stall = Some(stall);
    }

    fn gives_up(&self, stall: Stall, context: &Context) -> bool {
        match (self.state, context.options.user_timeout) {
            (_, Some(limit)) => context.now >= stall.since + limit,
            (TcpState::SynSent, _) => stall.retries >= context.options.syn_retries,
            (TcpState::SynReceived, _) => stall.retries >= SYN_ACK_RETRIES,
            _ if self.is_orphan => stall.retries >= ORPHAN_RETRIES,
            _ if self.outgoing.is_in_flight() => stall.retries >= RETRIES,
            // A peer may keep its window closed for as long as it replies to probes.
            _ => self.timers.probes >= RETRIES,
        }
    }

    fn keep_alive(&mut self, context: &mut Context) {
        let is_dead = match context.options.user_timeout {
            Some(limit) => self.timers.probes > 0 && context.now >= self.timers.heard_at + limit,
            None => self.timers.probes >= context.options.keep_alive_count,
        };

        if is_dead {
            self.abort(context);
            self.error = Some(SocketError::TimedOut);
        } else {
            self.probe(context);
        }
    }

    fn probe(&mut self, context: &mut Context) {
        self.timers.probes += 1;
        self.timers.quiet_since = context.now;
        self.emit(self.outgoing.probe(), context);
    }
}
