//! Ctrl-C, SIGTERM and the end of the terminal. They only set a flag, so that a run can clean up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tokio::time::sleep;

/// Poll interval for Ctrl-C.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The flag that the signals set, once their handlers are installed.
static INTERRUPTED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Installs the signal handlers, unless that is done already.
pub fn listen() {
    INTERRUPTED.get_or_init(|| {
        let flag = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            // Without a handler, the signal ends the program, and its processes end with it.
            let _ = signal_hook::flag::register(signal, flag.clone());
        }
        flag
    });
}

/// Whether one of the signals has arrived since the first call of [`listen`].
#[must_use]
pub fn is_requested() -> bool {
    INTERRUPTED.get().is_some_and(|flag| flag.load(Ordering::Relaxed))
}

/// Waits for one of the signals.
pub async fn wait() {
    listen();
    while !is_requested() {
        sleep(POLL_INTERVAL).await;
    }
}
