//! The progress of a soak, and the reasons to end it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{FormattedDuration, ProgressBar, ProgressStyle};
use testbed::error::Error;
use testbed::run::backend::Backend;
use testbed::search::soak::{Control, Finding, Tally};

use super::SoakFlags;
use crate::cli::{print, stop};

/// Least time beyond `--for` that a failure gets for its shrinking.
const OVERTIME_MIN: Duration = Duration::from_secs(60);

/// Seconds between two lines of progress, if stderr is not a terminal.
const LINE_INTERVAL: u64 = 30;

/// Shows a soak's progress, and ends it at Ctrl-C, `--for` or `--fail-fast`.
pub(super) struct Terminal<'a> {
    flags: &'a SoakFlags,
    is_real_time: bool,
    is_interrupted: Arc<AtomicBool>,
    has_found: AtomicBool,
    bar: ProgressBar,
    /// Number of the interval in which the last line was printed.
    last_line: AtomicU64,
}

impl<'a> Terminal<'a> {
    pub(super) fn new(flags: &'a SoakFlags, backend: &dyn Backend) -> Result<Self, Error> {
        let style = ProgressStyle::with_template("{elapsed_precise} {spinner} {wide_msg}");
        let bar = ProgressBar::new_spinner().with_style(style.expect("the template is right"));
        bar.set_message("first run");
        bar.enable_steady_tick(Duration::from_millis(500));

        Ok(Self {
            flags,
            is_real_time: backend.is_real_time(),
            is_interrupted: stop::requested().map_err(Error::NoSignals)?,
            has_found: AtomicBool::new(false),
            bar,
            last_line: AtomicU64::new(0),
        })
    }

    pub(super) fn print(&self, text: &str) {
        self.bar.suspend(|| print(text));
    }
}

impl Control for Terminal<'_> {
    fn elapsed(&self) -> Duration {
        self.bar.elapsed()
    }

    fn is_over(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed)
            || self.flags.length.is_some_and(|length| self.elapsed() >= length.0)
            || (self.flags.fail_fast && self.has_found.load(Ordering::Relaxed))
    }

    fn stops_shrinking(&self) -> bool {
        let end = self.flags.length.map(|length| length.0 + OVERTIME_MIN.max(length.0 / 4));
        self.is_interrupted.load(Ordering::Relaxed) || end.is_some_and(|end| self.elapsed() >= end)
    }

    fn progress(&self, tally: &Tally) {
        self.bar.set_message(tally.progress());

        let interval = self.elapsed().as_secs() / LINE_INTERVAL;
        if self.bar.is_hidden() && self.last_line.swap(interval, Ordering::Relaxed) < interval {
            eprintln!("{} {}", FormattedDuration(self.elapsed()), tally.progress());
        }
    }

    fn found(&self, finding: &Finding) {
        self.has_found.store(true, Ordering::Relaxed);

        let next = if self.is_real_time { "trying it again" } else { "shrinking it" };
        let time = FormattedDuration(self.elapsed());
        self.print(&format!("{time} found: {} (seed {}); {next}\n", finding.what, finding.seed));
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
