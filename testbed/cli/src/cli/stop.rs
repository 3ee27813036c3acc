//! Ctrl-C and SIGTERM: the first signal asks a long command to stop, the second one ends the
//! program at once.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::{flag, low_level};

/// Exit code of a program that a signal has ended, minus the number of the signal.
const KILLED: i32 = 128;

/// Signals within this time count as one. `timeout` sends one to its child, and one to the group.
const ECHO: Duration = Duration::from_millis(100);

/// Returns a flag that the first signal sets.
pub(super) fn requested() -> io::Result<Arc<AtomicBool>> {
    let asked = Arc::new(AtomicBool::new(false));
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    for signal in [SIGINT, SIGTERM] {
        flag::register(signal, asked.clone())?;
    }

    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let mut first = None;
        for signal in &mut signals {
            if first.get_or_insert_with(Instant::now).elapsed() > ECHO {
                low_level::exit(KILLED + signal);
            }
        }
    })?;
    Ok(asked)
}
