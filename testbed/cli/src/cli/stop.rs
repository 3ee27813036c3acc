//! Ctrl-C and SIGTERM: the first signal asks a long command to stop, the second one ends the
//! program at once.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

/// Exit code of a program that a signal has ended, minus the number of the signal.
const KILLED: i32 = 128;

/// Returns a flag that the first signal sets.
pub(super) fn requested() -> io::Result<Arc<AtomicBool>> {
    let asked = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // The order matters: the first signal must find the flag unset, and only then set it.
        flag::register_conditional_shutdown(signal, KILLED + signal, asked.clone())?;
        flag::register(signal, asked.clone())?;
    }
    Ok(asked)
}
