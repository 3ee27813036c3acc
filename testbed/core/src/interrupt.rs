//! Ctrl-C, SIGTERM and the end of the terminal. They only set a flag, so that a run can clean up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Once};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tokio::time::sleep;

/// Poll interval for Ctrl-C.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The flag that the signals set, once their handlers are installed.
static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Installs the signal handlers, unless that is done already.
pub fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            // Without a handler, the signal ends the program, and its processes end with it.
            let _ = signal_hook::flag::register(signal, INTERRUPTED.clone());
        }
    });
}

/// Ends all present and future runs of real programs, as a signal does.
pub fn request() {
    INTERRUPTED.store(true, Ordering::Relaxed);
}

/// Whether [`request`] was called, or a signal has arrived since the first call of [`listen`].
#[must_use]
pub fn is_requested() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Waits for one of the signals.
pub async fn wait() {
    listen();
    while !is_requested() {
        sleep(POLL_INTERVAL).await;
    }
}
