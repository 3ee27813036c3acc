//! Runs an unmodified program in virtual time, so that a seed reproduces its execution.
//!
//! The program talks only through stdin, stdout, stderr and files. A seccomp filter stops it at the
//! system calls that wait, or that reveal the time or randomness. This crate emulates those calls
//! through `ptrace`, and lets one thread run at a time. Computing takes no virtual time. When all
//! threads wait, the program is idle, and the caller moves the clock to its next event.
//!
//! ```
//! use std::time::Duration;
//!
//! use splitbrain_tracer::{Command, State, Streams, Tracee};
//!
//! let command = Command {
//!     program: "/bin/sh".into(),
//!     arguments: vec!["-c".into(), "sleep 3600; echo done".into()],
//!     directory: std::env::temp_dir(),
//!     name: "n1".into(),
//!     ..Command::default()
//! };
//! # if splitbrain_tracer::probe().is_err() { return Ok(()); }
//! let (mut tracee, mut streams) = (Tracee::start(&command)?, Streams::default());
//! let mut now = Duration::ZERO;
//! while let State::Idle(Some(deadline)) = tracee.run(now, &mut streams)? {
//!     now = deadline;
//! }
//! assert_eq!((now.as_secs(), &*streams.stdout), (3600, &b"done\n"[..]));
//! # Ok::<(), splitbrain_tracer::Error>(())
//! ```
//!
//! The crate is empty except on Linux x86-64. It is not a sandbox. `docs/virtual-time.md` says what
//! a seed does not cover.
//!
//! | file | content |
//! |---|---|
//! | `launch.rs` | namespaces, the filter, and `exec` |
//! | `tracee.rs`, `thread.rs` | which thread runs next; its stops, its children and its end |
//! | `calls.rs` | the system calls: time, futexes, files, signals |
//! | `vdso.rs` | reads of the clock without a stop |
//! | `watchdog.rs` | threads that never reach their next call |
//! | `sys.rs` | `ptrace`, `wait` and the memory of a thread |
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod calls;
mod launch;
mod sys;
mod thread;
mod tracee;
mod vdso;
mod watchdog;

use std::collections::VecDeque;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

pub use self::launch::{Isolation, probe, seen_directory};
pub use self::tracee::Tracee;

/// A program, and every input that its behaviour may depend on.
#[derive(Clone, Debug, Default)]
pub struct Command {
    /// Path of the program. `PATH` is not searched.
    pub program: PathBuf,
    /// Arguments, without the program name.
    pub arguments: Vec<OsString>,
    /// The complete environment; nothing is inherited.
    pub environment: Vec<(OsString, OsString)>,
    /// A directory that the program sees as [`Tracee::directory`].
    pub directory: PathBuf,
    /// The last part of that path.
    pub name: String,
    /// Seed of the program's random bytes and thread schedule.
    pub seed: u64,
    /// Programs with different numbers below 300 get different process ids.
    pub number: u32,
    /// Whether the program gets a private `/tmp` and System V IPC namespace. This needs namespaces:
    /// with [`Isolation::None`] it does not start.
    pub has_private_tmp: bool,
}

/// The buffered standard streams of a program.
#[derive(Clone, Debug, Default)]
pub struct Streams {
    /// Pending input. [`Tracee::run`] removes the bytes that fit into the pipe.
    pub stdin: VecDeque<u8>,
    /// Output so far. [`Tracee::run`] appends to it.
    pub stdout: Vec<u8>,
    /// The same for stderr.
    pub stderr: Vec<u8>,
}

/// State of a program when [`Tracee::run`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The program is waiting for input, or until this time on its clock.
    Idle(Option<Duration>),
    /// The program's main process has exited.
    Ended(ExitStatus),
}

/// Reason why a program cannot continue. Each message continues a sentence that begins with the
/// program's name.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This machine does not allow tracing.
    #[error("cannot be traced: {call} fails: {source}")]
    System {
        /// The system call.
        call: &'static str,
        /// Its error.
        source: std::io::Error,
    },
    /// `exec` failed.
    #[error("cannot be started: {0}")]
    Exec(std::io::Error),
    /// The program does something whose outcome would depend on real time.
    #[error("{0}, which virtual time does not support")]
    Unsupported(String),
    /// The program never blocks, so virtual time cannot advance.
    #[error("is in a loop that never waits")]
    Loop,
    /// Nothing can wake any of its threads.
    #[error(
        "is in a deadlock: all its threads are blocked, and none is waiting for input or a timer"
    )]
    Deadlock,
    /// The program has too many processes or threads.
    #[error("has started more than {0} {1}")]
    TooMany(usize, &'static str),
}

/// Names the call of an error of the operating system.
fn failed<E: Into<std::io::Error>>(call: &'static str) -> impl FnOnce(E) -> Error {
    move |source| Error::System { call, source: source.into() }
}
