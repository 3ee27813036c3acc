//! Stops a thread that has its turn and does not reach a system call of the filter.
//!
//! It counts processor time and its own ticks, so a busy or suspended machine raises no alarm.

use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use nix::unistd::Pid;
use parking_lot::Mutex;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use syscalls::Sysno;

use crate::error::Error;
use crate::sys::{self, ProcessorTime};

/// A spin costs one or two ticks. Most kernels count processor time no more often.
const TICK: Duration = Duration::from_millis(4);

/// Number of ticks between two checks whether a thread sleeps in the kernel.
const TICKS_PER_CHECK: u32 = 25;

/// Number of such checks after which it will not return.
const ASLEEP_MAX: u32 = 20;

/// Watches the threads of one tracer.
#[derive(Default)]
pub(crate) struct Watchdog {
    /// Signals are sent under this lock, so none comes after [`disarm`](Self::disarm).
    running: Mutex<Option<Running>>,
}

/// A thread on its way to its next stop.
struct Running {
    process: Pid,
    thread: Pid,
    may_interrupt: bool,
    /// The user time of its process at the first tick. No other thread adds to it.
    user_time: Option<Duration>,
    ticks: u32,
    asleep: u32,
    alarm: Option<Alarm>,
}

enum Alarm {
    Computes,
    /// The thread is blocked in the call of this name.
    Sleeps(&'static str),
}

static WATCHDOGS: Mutex<Vec<Weak<Watchdog>>> = Mutex::new(Vec::new());

/// Starts the thread that serves all watchdogs, unless it runs.
#[expect(clippy::disallowed_methods, reason = "it watches real time")]
pub(crate) fn start() {
    static START: Once = Once::new();
    let watch = || loop {
        std::thread::sleep(TICK);
        WATCHDOGS
            .lock()
            .retain(|weak| weak.upgrade().inspect(|watchdog| watchdog.tick()).is_some());
    };
    START.call_once(|| drop(std::thread::spawn(watch)));
}

impl Watchdog {
    pub(crate) fn new() -> Arc<Self> {
        let watchdog = Arc::default();
        WATCHDOGS.lock().push(Arc::downgrade(&watchdog));
        watchdog
    }

    /// Begins to watch a thread.
    pub(crate) fn arm(&self, process: Pid, thread: Pid, may_interrupt: bool) {
        *self.running.lock() = Some(Running {
            process,
            thread,
            may_interrupt,
            user_time: None,
            ticks: 0,
            asleep: 0,
            alarm: None,
        });
    }

    /// Ends the watch. Returns whether the thread was sent an [interrupt](sys::interrupt). It may
    /// have come to another stop first.
    ///
    /// # Errors
    /// If the thread was killed, because it sleeps in the kernel.
    pub(crate) fn disarm(&self) -> Result<bool, Error> {
        match self.running.lock().take().and_then(|running| running.alarm) {
            None => Ok(false),
            Some(Alarm::Computes) => Ok(true),
            Some(Alarm::Sleeps(call)) => {
                Err(Error::Unsupported(format!("waits in the system call {call}")))
            }
        }
    }

    fn tick(&self) {
        if let Some(running) = &mut *self.running.lock()
            && running.alarm.is_none()
        {
            running.alarm = running.interrupt_if_computing().or_else(|| running.kill_if_asleep());
        }
    }
}

impl Running {
    fn interrupt_if_computing(&mut self) -> Option<Alarm> {
        // The thread may have resumed in a call that a signal would cut short. User time shows that
        // this call is over.
        let user_time = self.may_interrupt.then(|| ProcessorTime::User.of(self.process))?;
        if user_time <= *self.user_time.get_or_insert(user_time) {
            return None;
        }

        sys::interrupt(self.process, self.thread);
        Some(Alarm::Computes)
    }

    fn kill_if_asleep(&mut self) -> Option<Alarm> {
        self.ticks += 1;
        if !self.ticks.is_multiple_of(TICKS_PER_CHECK) {
            return None;
        }

        let directory = format!("/proc/{}/task/{}", self.process, self.thread);
        let sleeps =
            Stat::from_file(format!("{directory}/stat")).is_ok_and(|stat| stat.state == 'S');
        self.asleep = if sleeps { self.asleep + 1 } else { 0 };
        if self.asleep < ASLEEP_MAX {
            return None;
        }

        let call = std::fs::read_to_string(format!("{directory}/syscall")).unwrap_or_default();
        let call = call.split(' ').next().and_then(|number| Sysno::new(number.parse().ok()?));
        sys::kill(self.thread, nix::libc::SIGKILL);
        Some(Alarm::Sleeps(call.map_or("(unknown)", |call| call.name())))
    }
}
