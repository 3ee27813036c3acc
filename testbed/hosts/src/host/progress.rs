//! The lines on stderr about a run that takes long.
//!
//! A thread of their own prints them, since that of the run may wait for a program that computes.

use std::io::{IsTerminal as _, Write as _, stderr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use testbed::plan::Plan;

/// Real time after which a run shows its progress.
const SLOW_AFTER: Duration = Duration::from_secs(5);

/// Real time between two requests for the state of a run.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Least real time between two lines of all runs together, and the time of the last one.
const LINE_INTERVAL: Duration = Duration::from_secs(20);
static LAST_LINE: Mutex<Option<Instant>> = Mutex::new(None);

/// Removes a progress bar from the last line of a terminal. Its next tick draws it again.
const ERASE_LINE: &str = "\r\x1b[2K";

/// Postpones the next line. A command calls this when it shows some progress of its own.
pub fn postpone_progress() {
    *LAST_LINE.lock() = Some(Instant::now());
}

/// How far a run has come.
pub(crate) struct Progress {
    state: Mutex<String>,
    is_outdated: AtomicBool,
}

impl Progress {
    /// Performs a run, and shows its progress meanwhile.
    pub(crate) fn show<T>(plan: &Plan, run: impl FnOnce(&Arc<Self>) -> T) -> T {
        let Plan { scenario, seed, .. } = plan;
        let title = format!("{} on {}, seed {seed}", scenario.id, scenario.label());
        let progress = &Arc::new(Self {
            state: Mutex::new("in the start-up".to_owned()),
            is_outdated: AtomicBool::new(true),
        });

        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel();
            scope.spawn(move || progress.print_until(&ended, &title));
            run(progress)
        })
    }

    /// Whether it is time for [`update`](Self::update). This is cheap enough for every step.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    pub(crate) fn update(&self, state: String) {
        *self.state.lock() = state;
        self.is_outdated.store(false, Ordering::Relaxed);
    }

    fn print_until(&self, ended: &Receiver<()>, title: &str) {
        let began = Instant::now();
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            self.is_outdated.store(true, Ordering::Relaxed);

            let mut last = LAST_LINE.lock();
            if began.elapsed() < SLOW_AFTER
                || last.is_some_and(|last| last.elapsed() < LINE_INTERVAL)
            {
                continue;
            }
            *last = Some(Instant::now());

            let erase = if stderr().is_terminal() { ERASE_LINE } else { "" };
            let seconds = began.elapsed().as_secs();
            let state = self.state.lock().clone();
            let line = format!("{erase}{title}: still running after {seconds} s: {state}\n");
            let _ = stderr().write_all(line.as_bytes()); // A reader may have closed the pipe.
        }
    }
}
