//! The progress of a command whose runs may take milliseconds or minutes.

use std::time::Duration;

use indicatif::{FormattedDuration, ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use testbed::notice;

/// If stderr is not a terminal: the time of the first line. The pauses between further lines grow,
/// up to a maximum.
const FIRST_LINE: Duration = Duration::from_secs(5);
const LINE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// A spinner with a message on stderr, or a line now and then if that is not a terminal.
pub(super) struct Progress {
    pub(super) bar: ProgressBar,
    next_line: Mutex<Duration>,
}

impl Progress {
    pub(super) fn new() -> Self {
        let style = ProgressStyle::with_template("{elapsed_precise} {spinner} {wide_msg}");
        let bar = ProgressBar::new_spinner().with_style(style.expect("the template is right"));
        bar.set_message("first run");
        postpone_lines_of_runs();
        bar.enable_steady_tick(Duration::from_millis(500));
        Self { bar, next_line: Mutex::new(FIRST_LINE) }
    }

    pub(super) fn show(&self, message: String) {
        self.bar.set_message(message);
        postpone_lines_of_runs();
        self.tick();
    }

    /// Prints the last message, if a line is due.
    pub(super) fn tick(&self) {
        let elapsed = self.bar.elapsed();
        let mut next_line = self.next_line.lock();
        if self.bar.is_hidden() && elapsed >= *next_line {
            *next_line = elapsed + elapsed.min(LINE_INTERVAL_MAX);
            notice!("{} {}", FormattedDuration(elapsed), self.bar.message());
        }
    }
}

/// While runs keep ending, it is no news that one of them takes some seconds.
pub(super) fn postpone_lines_of_runs() {
    #[cfg(not(madsim))]
    hosts::postpone_progress();
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
