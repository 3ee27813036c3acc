//! The progress of a soak, and the reasons to end it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use indicatif::{FormattedDuration, ProgressBar, ProgressStyle};
use search::soak::{Control, Finding, Tally, interim_report, write_page};
use testbed::error::Error;
use testbed::interrupt;
use testbed::run::backend::Backend;

use super::SoakFlags;
use crate::cli::{print, runs_dir, stop};

/// Least time beyond `--for` that a failure gets for its shrinking.
const OVERTIME_MIN: Duration = Duration::from_secs(60);

/// If stderr is not a terminal: the time of the first line of progress. The pauses between further
/// lines grow, up to a maximum.
const FIRST_LINE: Duration = Duration::from_secs(5);
const LINE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Poll interval for the end of `--for`.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shows a soak's progress, and ends it at Ctrl-C, `--for` or `--fail-fast`.
pub(super) struct Terminal<'a> {
    flags: &'a SoakFlags,
    /// The directory of the soak.
    out: &'a Path,
    is_real_time: bool,
    is_interrupted: Arc<AtomicBool>,
    has_found: AtomicBool,
    bar: ProgressBar,
    /// Number of the failures that are being confirmed and shrunk.
    examining: AtomicU64,
}

impl<'a> Terminal<'a> {
    pub(super) fn new(
        flags: &'a SoakFlags,
        backend: &dyn Backend,
        out: &'a Path,
    ) -> Result<Self, Error> {
        let style = ProgressStyle::with_template("{elapsed_precise} {spinner} {wide_msg}");
        let bar = ProgressBar::new_spinner().with_style(style.expect("the template is right"));
        bar.set_message("first run");
        bar.enable_steady_tick(Duration::from_millis(500));

        Ok(Self {
            flags,
            out,
            is_real_time: backend.is_real_time(),
            is_interrupted: stop::requested().map_err(Error::NoSignals)?,
            has_found: AtomicBool::new(false),
            bar,
            examining: AtomicU64::new(0),
        })
    }

    pub(super) fn print(&self, text: &str) {
        self.bar.suspend(|| print(text));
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
        let mut next_line = FIRST_LINE;
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let has_overtime =
                self.examining.load(Ordering::Relaxed) > 0 && !self.stops_shrinking();
            if self.is_time_up() && !has_overtime {
                interrupt::request();
            }

            let elapsed = self.elapsed();
            if self.bar.is_hidden() && elapsed >= next_line {
                next_line = elapsed + elapsed.min(LINE_INTERVAL_MAX);
                eprintln!("{} {}", FormattedDuration(elapsed), self.bar.message());
            }
        }
    }

    fn is_time_up(&self) -> bool {
        self.flags.length.is_some_and(|length| self.elapsed() >= length.0)
    }
}

impl Control for Terminal<'_> {
    fn elapsed(&self) -> Duration {
        self.bar.elapsed()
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
        self.bar.set_message(tally.progress());
    }

    fn saved(&self, tally: &Tally) {
        // If the page cannot be written, the end of the soak says so.
        let _ = write_page(&tally.name, &interim_report(tally, self.out), self.out, &runs_dir());
    }

    fn found(&self, finding: &Finding) {
        self.has_found.store(true, Ordering::Relaxed);
        self.examining.fetch_add(1, Ordering::Relaxed);

        let next = if self.is_real_time { "trying it again" } else { "shrinking it" };
        let time = FormattedDuration(self.elapsed());
        self.print(&format!("{time} found: {} (seed {}); {next}\n", finding.what, finding.seed));
    }

    fn examined(&self) {
        self.examining.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
