//! Tells a program that needs a denied system call from one that only tries it.
//!
//! The first reports the error and fails. The second goes on with its work, and has then shown for
//! the whole run that it can do without the call. So the call excuses no failed recovery.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use nix::libc;
use syscalls::Sysno;

/// Number of emulated calls, and time, that a program may need to report an error and to end. An
/// interpreter reads its sources for a stack trace.
const CALLS_MAX: u32 = 100;
const TIME_MAX: Duration = Duration::from_secs(1);

/// A call that was denied a moment ago.
pub(crate) struct Denial {
    pub(crate) call: Sysno,
    time: Duration,
    calls_since: u32,
}

impl Denial {
    /// Returns `None` for the calls that the C library tries in every program.
    pub(crate) fn new(call: Sysno, time: Duration) -> Option<Self> {
        let is_routine = matches!(call, Sysno::rseq | Sysno::mseal);
        (!is_routine).then_some(Self { call, time, calls_since: 0 })
    }

    /// Counts a later call, and returns whether it shows that the program goes on.
    pub(crate) fn is_overcome(&mut self, call: Sysno, arguments: [u64; 6], now: Duration) -> bool {
        // Go prints a stack trace word by word.
        let is_report = matches!(call, Sysno::write | Sysno::writev)
            && arguments[0] as i32 == libc::STDERR_FILENO;
        self.calls_since += u32::from(!is_report);

        is_work(call, arguments) || self.calls_since > CALLS_MAX || now > self.time + TIME_MAX
    }
}

/// Whether a call takes requests, stores data or starts a program.
fn is_work(call: Sysno, arguments: [u64; 6]) -> bool {
    match call {
        Sysno::read | Sysno::readv => arguments[0] as i32 == libc::STDIN_FILENO,
        Sysno::open => arguments[1] as i32 & libc::O_CREAT != 0,
        Sysno::openat => arguments[2] as i32 & libc::O_CREAT != 0,
        Sysno::listen
        | Sysno::accept
        | Sysno::accept4
        | Sysno::creat
        | Sysno::mkdir
        | Sysno::mkdirat
        | Sysno::pwrite64
        | Sysno::pwritev
        | Sysno::io_submit
        | Sysno::fsync
        | Sysno::fdatasync
        | Sysno::execve => true,
        _ => false,
    }
}

/// Whether a process has failed, and was not ended from outside.
pub(crate) fn is_own_failure(status: ExitStatus) -> bool {
    !status.success() && !matches!(status.signal(), Some(libc::SIGKILL | libc::SIGTERM))
}
