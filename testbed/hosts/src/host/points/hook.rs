//! Connects one traced program to the [`Points`] of its cluster.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use testbed::cluster::Endpoint;
use testbed::cluster::calls::SeenCall;
use testbed::spec::scenario::{Call, Side};
use tracer::{CallEffect, Effect, Hook};

use super::Points;

/// Bytes after which a line of a log counts as complete.
const LINE_MAX: usize = 4096;

#[derive(Debug)]
struct HostHook {
    points: Arc<Points>,
    host: Endpoint,
    /// The line of the log that has no end yet. A program may write it word by word.
    unfinished: Mutex<String>,
}

impl Points {
    /// The hook for a program of a host.
    pub(crate) fn hook(self: &Arc<Self>, host: Endpoint) -> Arc<dyn Hook> {
        Arc::new(HostHook { points: self.clone(), host, unfinished: Mutex::default() })
    }
}

impl HostHook {
    fn pass(&self, side: Side, call: &CallEffect, now: Duration) {
        let CallEffect { effect, subject, exchange } = call;
        let subject = String::from_utf8_lossy(subject);
        let call = match effect {
            Effect::Log => return self.pass_lines(side, &subject, now),
            Effect::Send => Call::Send,
            Effect::Write | Effect::Resize => Call::Write,
            Effect::Sync => Call::Sync,
            Effect::Rename => Call::Rename,
            Effect::Unlink => Call::Unlink,
        };
        let seen = SeenCall { call, subject: &subject, is_resize: *effect == Effect::Resize };
        self.points.pass(self.host, side, seen, exchange.as_ref(), now);
    }

    /// Counts each line that a write to the log completes as one call.
    fn pass_lines(&self, side: Side, text: &str, now: Duration) {
        let mut unfinished = self.unfinished.lock();
        let mut text = unfinished.clone() + text;
        if text.len() >= LINE_MAX {
            text.push('\n');
        }

        let (lines, rest) = text.rsplit_once('\n').unwrap_or(("", &text));
        for line in lines.lines() {
            self.points.pass(self.host, side, SeenCall::line(line), None, now);
        }

        // Both sides of a call get the same text, so only the second one may consume it.
        if side == Side::After {
            rest.clone_into(&mut unfinished);
        }
    }
}

impl Hook for HostHook {
    fn before(&self, call: &CallEffect, now: Duration) {
        self.pass(Side::Before, call, now);
    }

    fn after(&self, call: &CallEffect, now: Duration) {
        self.pass(Side::After, call, now);
    }

    fn is_halted(&self) -> bool {
        self.points.halts.load(Ordering::Relaxed) > 0
    }

    /// A test fails at any of its timeouts, whereas a server only has to survive them.
    fn rations_holds(&self) -> bool {
        self.host == Endpoint::Clients
    }

    fn hold(&self) -> Option<Duration> {
        self.points.draw_hold(self.host)
    }
}
