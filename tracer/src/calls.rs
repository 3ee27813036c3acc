//! The system calls at which a thread stops.
//!
//! A call gets its result here, or the kernel performs it once it is certain not to block. Until
//! then the thread is parked at its entry.

mod files;
mod futex;
mod signals;
mod time;

use nix::libc;
use nix::sys::ptrace;

pub(crate) use self::time::{Clock, MILLISECOND, Spin, Timer, UPTIME, WALL};
use crate::{Error, Streams, Tracee, sys};

/// What is left to do when the kernel has performed a call.
pub(crate) enum After {
    /// It has sent a signal, which may have killed a process.
    Kill,
    /// It has asked whether a child has ended, instead of waiting.
    Wait,
    /// It has created an eventfd instead of a timerfd.
    TimerFile,
    /// It has created a timer that sends this signal.
    Timer(i32),
}

/// Calls that fail as on an older kernel. Programs then use others, which are emulated.
const MISSING: &[i64] = &[
    libc::SYS_io_uring_setup,
    libc::SYS_rseq,
    libc::SYS_futex_waitv,
    libc::SYS_splice,
    libc::SYS_vmsplice,
    libc::SYS_tee,
    libc::SYS_sendfile,
];

/// Calls that succeed at once. No fault loses data that was written, so a sync changes nothing.
const NEEDLESS: &[i64] =
    &[libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_sync, libc::SYS_sched_setaffinity];

const OTHERS: &[i64] = &[
    libc::SYS_futex,
    libc::SYS_getrandom,
    libc::SYS_getcpu,
    libc::SYS_sched_getaffinity,
    libc::SYS_exit,
];

/// The numbers of all calls that stop a thread.
pub(crate) fn numbers() -> impl Iterator<Item = i64> {
    [MISSING, NEEDLESS, OTHERS, time::CALLS, files::CALLS, signals::CALLS]
        .into_iter()
        .flatten()
        .copied()
}

fn unsupported<T>(what: &str) -> Result<T, Error> {
    Err(Error::Unsupported(what.to_owned()))
}

impl Tracee {
    /// Handles a thread that has stopped at the entry of a call.
    pub(crate) fn on_call(&mut self, index: usize, streams: &mut Streams) -> Result<(), Error> {
        let thread = &mut self.threads[index];
        let (id, process, (number, [a, b, c, ..])) = (thread.id, thread.process, thread.call());
        let has_no_child = std::mem::take(&mut thread.has_no_child);
        match number {
            _ if time::CALLS.contains(&number) => return self.on_time_call(index),
            _ if files::CALLS.contains(&number) => return self.on_file_call(index, streams),
            _ if signals::CALLS.contains(&number) => {
                return self.on_signal_call(index, has_no_child);
            }
            _ if MISSING.contains(&number) => thread.fail(libc::ENOSYS),
            _ if NEEDLESS.contains(&number) => thread.finish(0),
            libc::SYS_futex => return self.on_futex(index),
            libc::SYS_getrandom => {
                let length = self.randomize(id, a, b);
                self.threads[index].finish(length);
            }
            libc::SYS_getcpu => {
                [a, b].into_iter().for_each(|address| sys::write(id, address, &[0; 4]));
                thread.finish(0);
            }
            libc::SYS_sched_getaffinity => {
                sys::write_words(id, c, [0b11]); // Two processors, so that runtimes use threads.
                thread.finish(8);
            }
            libc::SYS_exit
                if id == process
                    && self.threads.iter().filter(|it| it.process == id).count() > 1 =>
            {
                return unsupported("ends its main thread before its other threads");
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a thread that has stopped at the end of a call.
    pub(crate) fn after_call(&mut self, index: usize) -> Result<(), Error> {
        let thread = &mut self.threads[index];
        let result = ptrace::getregs(thread.id).map_or(-1, |it| it.rax.cast_signed());
        // The entry may have changed arguments, and a call must keep all registers.
        thread.change(|it| it.rax = result.cast_unsigned());
        match thread.after.take() {
            Some(After::Kill) => return self.after_kill(),
            Some(After::Wait) => self.after_wait(index, result),
            Some(After::TimerFile) if result >= 0 => self.add_timer_file(index, result as i32),
            Some(After::Timer(signal)) if result == 0 => self.add_timer(index, signal),
            _ => {}
        }
        Ok(())
    }
}
