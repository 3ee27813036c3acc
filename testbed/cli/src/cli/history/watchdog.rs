//! Keeps a check within `--time-limit` and `--memory-limit`, and shows its progress.
//!
//! A thread watches the clock and the resident memory of the process. At a limit it tells the
//! searches to stop, which lets them say how far they have come. If the check goes on beyond a
//! small margin, the thread ends the process. So the limits hold for code that never looks at them.

use std::{
    fs, process,
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use checker::{Limits, limits::Limit, text::printable};
use testbed::notice;

/// Time between two measurements. A check can fill about 5 MB in it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Time between two lines of progress, and before the first.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A check may exceed a limit by one part in this many, to end by itself.
const MARGIN_PARTS: u32 = 20;

/// Added to the margin of time, so that a short limit has one too.
const MARGIN_TIME: Duration = Duration::from_millis(200);

/// What a check has used.
#[derive(Clone, Copy)]
struct Usage {
    time: Duration,
    /// In bytes.
    memory: usize,
}

impl Usage {
    fn exceeds(self, allowed: Self) -> Option<Limit> {
        if self.memory > allowed.memory {
            Some(Limit::Memory)
        } else {
            (self.time > allowed.time).then_some(Limit::Time)
        }
    }

    fn with_margin(self) -> Self {
        Self {
            time: self.time.saturating_add(self.time / MARGIN_PARTS + MARGIN_TIME),
            memory: self.memory.saturating_add(self.memory / MARGIN_PARTS as usize),
        }
    }
}

/// Runs `work` within the limits, and returns its result.
///
/// If it does not end within them, `give_up` is called with the reason while `work` still runs, and
/// the process exits with the code that it returns. So `work` must not print or write its results.
pub(super) fn watch<T>(
    limits: &Limits,
    work: impl FnOnce() -> T,
    give_up: impl FnOnce(String) -> u8 + Send,
) -> T {
    let (running, ended) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            let Some(limit) = wait(limits, &ended) else { return };
            let reason = format!(
                "the {} was reached ({}); raise {}, or check a shorter history",
                limits.describe(limit),
                printable(&limits.progress.to_string()),
                limit.flag(),
            );
            process::exit(give_up(reason).into());
        });

        // Dropping the sender ends the thread, also if the work panics.
        let _running = running;
        work()
    })
}

/// Waits until the work has ended, or has exceeded a limit by more than the margin.
fn wait(limits: &Limits, ended: &Receiver<()>) -> Option<Limit> {
    let start = Instant::now();
    let allowed = Usage { time: limits.time, memory: limits.memory };
    let mut next_progress = PROGRESS_INTERVAL;

    while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let used = Usage { time: start.elapsed(), memory: resident_memory().unwrap_or(0) };
        if let Some(limit) = used.exceeds(allowed.with_margin()) {
            return Some(limit);
        }
        if let Some(limit) = used.exceeds(allowed) {
            limits.reached.get_or_init(|| limit);
        }

        if used.time >= next_progress {
            notice!("[{} s] {}", used.time.as_secs(), printable(&limits.progress.to_string()));
            next_progress = used.time + PROGRESS_INTERVAL;
        }
    }
    None
}

/// The resident memory of this process in bytes; `None` on a system without Linux's `/proc`.
fn resident_memory() -> Option<usize> {
    // The simulator would have to compile `procfs-core` for this one field.
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let field = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: usize = field.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024)
}
