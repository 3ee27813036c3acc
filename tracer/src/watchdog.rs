//! Kills a thread that has its turn and never reaches a system call of the filter.
//!
//! It counts processor time and its own ticks, so a busy or suspended machine raises no alarm.

use std::sync::atomic::{AtomicI32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError, Weak};
use std::time::Duration;

use nix::unistd::Pid;

use crate::{Error, sys};

const TICK: Duration = Duration::from_millis(100);

/// Processor time between two calls after which a thread is in a loop, in hundredths of a second.
const COMPUTING_MAX: u64 = 300;

/// Number of ticks after which a thread that sleeps in the kernel will not return.
const ASLEEP_MAX: u32 = 20;

/// The turns of one program.
#[derive(Default)]
pub(crate) struct Watch {
    /// The thread that runs, or 0.
    thread: AtomicI32,
    turns: AtomicU64,
    /// Set before the kill. It has the number of the call, if the thread was blocked in one.
    alarm: OnceLock<Option<String>>,
}

/// What the watchdog has seen of the present turn.
#[derive(Default)]
struct Seen {
    turns: u64,
    computed: Option<u64>,
    asleep: u32,
}

static WATCHES: Mutex<Vec<(Weak<Watch>, Seen)>> = Mutex::new(Vec::new());

impl Watch {
    #[expect(clippy::disallowed_methods, reason = "it watches real time")]
    pub(crate) fn new() -> Arc<Self> {
        static START: Once = Once::new();
        let watches = || WATCHES.lock().unwrap_or_else(PoisonError::into_inner);
        START.call_once(|| {
            std::thread::spawn(move || {
                loop {
                    std::thread::sleep(TICK);
                    watches()
                        .retain_mut(|(it, seen)| it.upgrade().map(|it| it.inspect(seen)).is_some());
                }
            });
        });
        let watch = Arc::default();
        watches().push((Arc::downgrade(&watch), Seen::default()));
        watch
    }

    /// Watches a thread during some work.
    pub(crate) fn during<T>(&self, thread: Pid, work: impl FnOnce() -> T) -> Result<T, Error> {
        self.turns.fetch_add(1, Relaxed);
        self.thread.store(thread.as_raw(), Relaxed);
        let result = work();
        self.thread.store(0, Relaxed);
        match self.alarm.get() {
            None => Ok(result),
            Some(None) => Err(Error::Loop),
            Some(Some(call)) => Err(Error::Unsupported(format!("waits in system call {call}"))),
        }
    }

    fn inspect(&self, seen: &mut Seen) {
        let (thread, turns) = (self.thread.load(Relaxed), self.turns.load(Relaxed));
        if thread == 0 || turns != seen.turns {
            *seen = Seen { turns, ..Seen::default() };
            return;
        }
        let read = |name| std::fs::read_to_string(format!("/proc/{thread}/task/{thread}/{name}"));
        let stat = read("stat").unwrap_or_default();
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
        let computed: u64 =
            fields.iter().skip(11).take(2).filter_map(|it| it.parse::<u64>().ok()).sum();
        seen.asleep = if fields.first() == Some(&"S") { seen.asleep + 1 } else { 0 };
        let call = || read("syscall").unwrap_or_default().split(' ').take(1).collect();
        let alarm = match computed - computed.min(*seen.computed.get_or_insert(computed)) {
            COMPUTING_MAX.. => None,
            _ if seen.asleep >= ASLEEP_MAX => Some(call()),
            _ => return,
        };
        let _ = self.alarm.set(alarm);
        sys::kill(Pid::from_raw(thread), nix::libc::SIGKILL);
    }
}
