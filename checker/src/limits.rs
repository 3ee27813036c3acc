//! Limits on the cost of a search. Beyond them the verdict is `unknown`.
//!
//! The library stops only its searches, since everything else is about linear in the history. To
//! bound a whole check, a program watches it from another thread, as `splitbrain check` does: it
//! sets [`Limits::reached`], and ends the process if the check goes on.

use std::{
    fmt,
    num::NonZero,
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use bytesize::ByteSize;
use parking_lot::Mutex;

/// Limits of the searches for a linearization and for an order of transactions. All other checks
/// take about linear time.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum duration of the search, for all keys together. The default is one minute.
    pub time: Duration,
    /// Maximum memory of the search in bytes, for all threads together and without the history
    /// itself. The default is 1 GiB.
    pub memory: usize,
    /// Maximum number of keys that are searched in parallel. The default is the number of cores.
    pub threads: Option<NonZero<usize>>,
    /// Whether to leave out the search for cycles of transactions that the level allows.
    pub is_verdict_enough: bool,
    /// Where the check reports what it is doing.
    pub progress: Progress,
    /// The limit that the check as a whole has reached. Clones share it, so another thread can set
    /// it. A search then stops, even if it has not used up the limit by itself.
    pub reached: Arc<OnceLock<Limit>>,
}

/// One of the limits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Limit {
    /// [`Limits::time`].
    Time,
    /// [`Limits::memory`].
    Memory,
}

impl Limit {
    /// The flag that sets the limit.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Time => "--time-limit",
            Self::Memory => "--memory-limit",
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(60),
            memory: 1 << 30,
            threads: None,
            is_verdict_enough: false,
            progress: Progress::default(),
            reached: Arc::default(),
        }
    }
}

impl Limits {
    /// Names a limit with its value, such as "time limit of 30s".
    pub fn describe(&self, limit: Limit) -> String {
        match limit {
            Limit::Time => format!("time limit of {}", humantime::format_duration(self.time)),
            Limit::Memory => format!("memory limit of {}", ByteSize(self.memory as u64)),
        }
    }

    pub(crate) fn threads(&self) -> usize {
        self.threads.or_else(|| thread::available_parallelism().ok()).map_or(1, NonZero::get)
    }
}

/// The current phase of a check, as a line of text. Clones share it, so another thread can display
/// it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<String>>);

impl Progress {
    /// Replaces the text.
    pub fn set(&self, stage: impl Into<String>) {
        *self.0.lock() = stage.into();
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.lock())
    }
}

/// Default grace period of a `links` event, in nanoseconds: the maximum time between the event and
/// the actual change. The nemesis records the event shortly before or after it acts, and messages
/// in flight when a link is cut may still arrive.
pub const LINK_GRACE_NS: u64 = 200_000_000;
