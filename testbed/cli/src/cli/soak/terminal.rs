//! The progress of a soak, and the reasons to end it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use indicatif::FormattedDuration;
use search::soak::{Control, Finding, Tally, interim_report, write_page};
use testbed::error::Error;
use testbed::interrupt;

use super::SoakFlags;
use crate::cli::progress::Progress;
use crate::cli::{print, runs_dir, stop};

/// Least time beyond `--for` that a failure gets for its shrinking.
const OVERTIME_MIN: Duration = Duration::from_secs(60);

/// Poll interval for the end of `--for`.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shows a soak's progress, and ends it at Ctrl-C, `--for` or `--fail-fast`.
pub(super) struct Terminal<'a> {
    flags: &'a SoakFlags,
    /// The directory of the soak.
    out: &'a Path,
    is_interrupted: Arc<AtomicBool>,
    has_found: AtomicBool,
    progress: Progress,
    /// Number of the failures that are being confirmed and shrunk.
    examining: AtomicU64,
}

impl<'a> Terminal<'a> {
    pub(super) fn new(flags: &'a SoakFlags, out: &'a Path) -> Result<Self, Error> {
        Ok(Self {
            flags,
            out,
            is_interrupted: stop::requested().map_err(Error::NoSignals)?,
            has_found: AtomicBool::new(false),
            progress: Progress::new(),
            examining: AtomicU64::new(0),
        })
    }

    pub(super) fn print(&self, text: &str) {
        self.progress.bar.suspend(|| print(text));
    }

    /// Performs a soak. Another thread keeps the time, since a single run can take any length.
    pub(super) fn watch<T>(&self, soak: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel();
            scope.spawn(move || self.keep_time(&ended));
            soak()
        })
    }

    fn keep_time(&self, ended: &Receiver<()>) {
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let has_overtime =
                self.examining.load(Ordering::Relaxed) > 0 && !self.stops_shrinking();
            if self.is_time_up() && !has_overtime {
                interrupt::request();
            }

            self.progress.tick();
        }
    }

    fn is_time_up(&self) -> bool {
        self.flags.length.is_some_and(|length| self.elapsed() >= length.0)
    }
}

impl Control for Terminal<'_> {
    fn elapsed(&self) -> Duration {
        self.progress.bar.elapsed()
    }

    fn is_over(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed)
            || self.is_time_up()
            || (self.flags.fail_fast && self.has_found.load(Ordering::Relaxed))
    }

    fn stops_shrinking(&self) -> bool {
        let end = self.flags.length.map(|length| length.0 + OVERTIME_MIN.max(length.0 / 4));
        self.is_interrupted.load(Ordering::Relaxed) || end.is_some_and(|end| self.elapsed() >= end)
    }

    fn progress(&self, tally: &Tally) {
        self.progress.show(tally.progress());
    }

    fn saved(&self, tally: &Tally) {
        // If the page cannot be written, the end of the soak says so.
        let _ = write_page(&tally.name, &interim_report(tally, self.out), self.out, &runs_dir());
    }

    fn found(&self, finding: &Finding) {
        self.has_found.store(true, Ordering::Relaxed);
        self.examining.fetch_add(1, Ordering::Relaxed);

        self.progress.bar.set_message(format!("examining {}", finding.what));

        let time = FormattedDuration(self.elapsed());
        self.print(&format!(
            "{time} found: {} (seed {}); examining it\n",
            finding.what, finding.seed
        ));
    }

    fn examined(&self) {
        self.examining.fetch_sub(1, Ordering::Relaxed);
    }
}
