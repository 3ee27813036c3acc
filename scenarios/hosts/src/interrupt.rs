//! Ctrl-C, SIGTERM and the end of the terminal. They only set a flag, so that a run can clean up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tokio::time::sleep;

/// Poll interval for Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Set by the signals, from its first use on.
static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
    let flag = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        // Without a handler, the signal ends the program, and its processes end with it.
        let _ = signal_hook::flag::register(signal, flag.clone());
    }
    flag
});

/// Installs the signal handlers, unless that is done already.
pub(crate) fn listen() {
    LazyLock::force(&INTERRUPTED);
}

/// Whether one of the signals has arrived.
pub(crate) fn is_requested() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Waits for one of the signals.
pub(crate) async fn wait() {
    while !is_requested() {
        sleep(POLL_INTERVAL).await;
    }
}
