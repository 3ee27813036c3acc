//! Stops a thread that has its turn and never reaches a system call of the filter.
//!
//! It counts processor time and its own ticks, so a busy or suspended machine raises no alarm.

use std::sync::atomic::{AtomicI32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use nix::unistd::Pid;
use parking_lot::Mutex;
use syscalls::Sysno;

use crate::error::Error;
use crate::sys::{self, Stop};

const TICK: Duration = Duration::from_millis(100);

/// Processor time between two calls after which a thread is in a loop, in hundredths of a second.
const COMPUTING_MAX: u64 = 300;

/// Number of ticks after which a thread that sleeps in the kernel will not return.
const ASLEEP_MAX: u32 = 20;

/// The turns of the threads of one tracer.
#[derive(Default)]
pub(crate) struct Watchdog {
    /// The thread that runs, or 0.
    thread: AtomicI32,
    turns: AtomicU64,
    /// Set before the thread gets the signal.
    alarm: Mutex<Option<Alarm>>,
}

enum Alarm {
    Computes,
    /// The thread is blocked in the call of this name.
    Sleeps(&'static str),
}

/// What the watchdog has seen of the present turn.
#[derive(Default)]
struct Observation {
    turns: u64,
    /// The processor time of the thread at the first look.
    computed: Option<u64>,
    asleep: u32,
}

static WATCHDOGS: Mutex<Vec<(Weak<Watchdog>, Observation)>> = Mutex::new(Vec::new());

/// Starts the thread that serves all watchdogs, unless it runs.
#[expect(clippy::disallowed_methods, reason = "it watches real time")]
pub(crate) fn start() {
    static START: Once = Once::new();
    let watch = || loop {
        std::thread::sleep(TICK);
        WATCHDOGS.lock().retain_mut(|(watchdog, seen)| {
            watchdog.upgrade().inspect(|watchdog| watchdog.inspect(seen)).is_some()
        });
    };
    START.call_once(|| drop(std::thread::spawn(watch)));
}

impl Watchdog {
    pub(crate) fn new() -> Arc<Self> {
        let watchdog = Arc::default();
        WATCHDOGS.lock().push((Arc::downgrade(&watchdog), Observation::default()));
        watchdog
    }

    /// Begins to watch a thread.
    pub(crate) fn arm(&self, thread: Pid) {
        self.turns.fetch_add(1, Relaxed);
        self.thread.store(thread.as_raw(), Relaxed);
    }

    /// Ends the watch. Returns the stop that the watchdog has forced, if any.
    ///
    /// # Errors
    /// If the thread was killed, because it sleeps in the kernel.
    pub(crate) fn disarm(&self) -> Result<Option<Stop>, Error> {
        self.thread.store(0, Relaxed);
        match self.alarm.lock().take() {
            None => Ok(None),
            Some(Alarm::Computes) => Ok(Some(Stop::Computing)),
            Some(Alarm::Sleeps(call)) => {
                Err(Error::Unsupported(format!("waits in the system call {call}")))
            }
        }
    }

    fn inspect(&self, seen: &mut Observation) {
        let thread = self.thread.load(Relaxed);
        let turns = self.turns.load(Relaxed);
        if thread == 0 || turns != seen.turns {
            *seen = Observation { turns, ..Observation::default() };
            return;
        }

        // After the name, `stat` has the state, and from the twelfth field on two processor times.
        let read = |name| {
            std::fs::read_to_string(format!("/proc/{thread}/task/{thread}/{name}"))
                .unwrap_or_default()
        };
        let stat = read("stat");
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
        let computed: u64 =
            fields.iter().skip(11).take(2).flat_map(|time| time.parse::<u64>()).sum();
        seen.asleep = if fields.first() == Some(&"S") { seen.asleep + 1 } else { 0 };

        if computed >= *seen.computed.get_or_insert(computed) + COMPUTING_MAX {
            *self.alarm.lock() = Some(Alarm::Computes);
            sys::interrupt(Pid::from_raw(thread));
            // On a busy machine the next tick may come before the tracer has seen the stop.
            seen.computed = None;
        } else if seen.asleep >= ASLEEP_MAX {
            let call = read("syscall");
            let call = call.split(' ').next().and_then(|number| Sysno::new(number.parse().ok()?));
            *self.alarm.lock() = Some(Alarm::Sleeps(call.map_or("(unknown)", |call| call.name())));
            sys::kill(Pid::from_raw(thread), nix::libc::SIGKILL);
        }
    }
}
