//! Closes a connection when the caller's or the node's certificate expires.

use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};
use tokio_rustls::rustls::pki_types::UnixTime;

/// The wall clock is read this often, since it may be set.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Waits for a moment of the wall clock.
#[derive(Debug)]
pub(super) struct Expiry {
    /// Seconds since 1970.
    at: u64,
    timer: Pin<Box<Sleep>>,
}

impl Expiry {
    pub(super) fn new(at: u64) -> Self {
        Self { at, timer: Box::pin(tokio::time::sleep(remaining(at))) }
    }

    /// Whether the moment has come. If not, the task is woken when it has.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> bool {
        while let Poll::Ready(()) = self.timer.as_mut().poll(context) {
            let remaining = remaining(self.at);
            if remaining.is_zero() {
                return true;
            }
            self.timer.as_mut().reset(Instant::now() + remaining);
        }
        false
    }
}

fn remaining(at: u64) -> Duration {
    let now = UnixTime::now().as_secs();
    Duration::from_secs(at.saturating_sub(now)).min(CHECK_INTERVAL)
}
