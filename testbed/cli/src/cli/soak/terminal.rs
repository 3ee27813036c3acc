//! The progress of a soak, and the reasons to end it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use checker::text::{counted, printable, quoted};
use indicatif::FormattedDuration;
use search::shrink;
use search::soak::{Control, Finding, Tally, interim_report, write_page};
use testbed::error::Error;
use testbed::interrupt;

use super::SoakFlags;
use crate::cli::progress::Progress;
use crate::cli::{print, runs_dir, stop};

/// Least time beyond `--for` that a failure gets for its shrinking.
const OVERTIME_MIN: Duration = Duration::from_secs(60);

/// Length of a soak without a limit, and the most that it takes if it has tested too little.
const DEFAULT_LENGTH: Duration = Duration::from_secs(120);
const DEFAULT_LENGTH_MAX: Duration = Duration::from_secs(600);

/// Poll interval for the end of `--for`.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shows a soak's progress, and ends it at Ctrl-C or at its limit.
pub(super) struct Terminal<'a> {
    flags: &'a SoakFlags,
    /// The directory of the soak.
    out: &'a Path,
    is_interrupted: Arc<AtomicBool>,
    has_found: AtomicBool,
    /// Whether the runs so far are enough for a verdict.
    is_conclusive: AtomicBool,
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
            is_conclusive: AtomicBool::new(false),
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

    /// Says so if a signal has ended the soak, whose verdict then covers less than was asked for.
    pub(super) fn interruption(&self) -> Option<String> {
        let time = FormattedDuration(self.elapsed());
        let note = format!("a signal has ended the soak after {time}; --resume continues it");
        self.is_interrupted.load(Ordering::Relaxed).then_some(note)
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

    /// Whether a soak without a limit has searched enough. Its runs in progress may finish.
    fn has_searched_enough(&self) -> bool {
        let is_conclusive = self.is_conclusive.load(Ordering::Relaxed);
        let length = if is_conclusive { DEFAULT_LENGTH } else { DEFAULT_LENGTH_MAX };
        self.flags.ends_by_itself() && self.elapsed() >= length
    }
}

impl Control for Terminal<'_> {
    fn elapsed(&self) -> Duration {
        self.progress.bar.elapsed()
    }

    fn is_over(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed)
            || self.is_time_up()
            || self.has_searched_enough()
            || (self.flags.ends_at_failure() && self.has_found.load(Ordering::Relaxed))
    }

    fn stops_shrinking(&self) -> bool {
        let end = self.flags.length.map(|length| length.0 + OVERTIME_MIN.max(length.0 / 4));
        self.is_interrupted.load(Ordering::Relaxed) || end.is_some_and(|end| self.elapsed() >= end)
    }

    fn progress(&self, tally: &Tally) {
        self.is_conclusive.store(tally.is_conclusive(), Ordering::Relaxed);

        // The progress of shrinking matters more.
        if self.examining.load(Ordering::Relaxed) == 0 {
            self.progress.show(tally.progress());
        }
    }

    fn saved(&self, tally: &Tally) {
        // If the page cannot be written, the end of the soak says so.
        let _ = write_page(&tally.name, &interim_report(tally, self.out), self.out, &runs_dir());
    }

    fn found(&self, finding: &Finding, report: &Path) {
        self.has_found.store(true, Ordering::Relaxed);
        self.examining.fetch_add(1, Ordering::Relaxed);
        self.progress.bar.set_message("running the failure again; Ctrl-C keeps it");

        let time = FormattedDuration(self.elapsed());
        let reason = printable(finding.why.lines().next().unwrap_or_default());
        self.print(&format!(
            "{time} found: {} (seed {})\n    {reason}\n    report: {}\n",
            finding.what,
            finding.seed,
            quoted(&report.to_string_lossy())
        ));
    }

    fn shrinking(&self, faults_before: usize, progress: &shrink::Progress) {
        self.progress.show(format!(
            "shrinking: {faults_before} -> {}, {}, after {}; Ctrl-C keeps it",
            counted(progress.size.faults, "fault"),
            counted(progress.size.operations, "operation"),
            counted(progress.runs as usize, "run")
        ));
    }

    fn examined(&self) {
        self.examining.fetch_sub(1, Ordering::Relaxed);
    }
}
