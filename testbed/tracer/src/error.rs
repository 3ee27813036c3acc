//! Reasons why a program cannot run in virtual time.

use std::process::ExitStatus;
use std::time::Duration;

use crate::budget::Exhausted;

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
    /// The root of the machine cannot be built.
    #[error("cannot be kept from your files: {0}")]
    Root(std::io::Error),
    /// The tracer cannot look up its processes by their ids.
    #[error(
        "cannot be traced: /proc does not show this PID namespace. Mount it anew, as \
         `unshare --mount-proc` does"
    )]
    ForeignProc,
    /// The hard limit of open files is too low for the tracer.
    #[error("cannot be traced: only {0} files may be open. Raise the hard limit, `ulimit -Hn`")]
    FewFiles(u64),
    /// `exec` failed.
    #[error("cannot be started: {0}")]
    Exec(std::io::Error),
    /// The program does something whose outcome would depend on real time.
    #[error("{0}, which virtual time does not support")]
    Unsupported(String),
    /// The program of a [hermetic](crate::Config::is_hermetic) machine has got around its rules.
    #[error(
        "has opened {} by a detour, such as a link in /proc. A hermetic run forbids that; use the \
         plain path",
        .0.display()
    )]
    Detour(std::path::PathBuf),
    /// The program has failed for lack of a call that others only try.
    #[error(
        "has failed ({status}) right after the system call {call}, which virtual time denies. \
         Configure it to do without that call"
    )]
    Denied {
        /// The system call.
        call: &'static str,
        /// How the program has ended.
        status: ExitStatus,
    },
    /// The program never blocks, so virtual time cannot advance.
    #[error("is in a loop that never waits: its thread `{thread}`, {location}, {kind}")]
    Loop {
        /// The name of the thread.
        thread: String,
        /// Its id, as programs see it.
        thread_id: i32,
        /// Its function and file, or else its address, with a preposition.
        location: String,
        /// What it does there.
        kind: LoopKind,
    },
    /// The programs have used up their [`Budget`](crate::Budget) while this one was running.
    #[error("is running when the run exceeds its budget of {exhausted}")]
    OverBudget {
        /// The limit that they have reached.
        exhausted: Exhausted,
        /// The id of the running thread, as programs see it.
        thread_id: i32,
    },
    /// The program has reached its [`Breakpoint`](crate::Breakpoint).
    #[error("has logged {line:?}")]
    Breakpoint {
        /// The line.
        line: String,
        /// The id of the thread that has written it, as programs see it.
        thread_id: i32,
    },
    /// The programs send messages faster than a run can follow.
    #[error(
        "takes part in a storm of messages: the machines keep sending more than {} a second",
        world::network::MESSAGES_PER_SECOND_MAX
    )]
    Storm,
    /// [`Config::is_interrupted`](crate::Config::is_interrupted) has ended the step.
    #[error("was interrupted")]
    Interrupted,
    /// The program has too many processes or threads.
    #[error("has started more than {0} {1}")]
    TooMany(usize, &'static str),
}

/// What a thread does in a loop that ends the run.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum LoopKind {
    /// It repeats exactly the same steps.
    #[error("spins, and nothing ends the spin")]
    Spins,
    /// It spins with the instruction `pause`, but no two rounds are the same.
    #[error("spins and counts its rounds, which no seed can repeat")]
    Counts,
    /// It has used this much processor time since its last stop.
    #[error("has computed for {} s without input or output", .0.as_secs())]
    Computes(Duration),
    /// It makes calls that do not block.
    #[error("makes one system call after another")]
    Calls,
    /// It causes signals, and makes no call.
    #[error("causes one signal after another")]
    Signals,
}

/// A way in which a run has departed from Linux in order to go on. It may explain a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Liberty {
    /// An event loop was taken for a spin.
    #[error(
        "an event loop has made so many turns without waiting that virtual time has slowed it \
         down like a spin; if it was at work, let it sleep now and then"
    )]
    SlowedLoop,
    /// A thread has lost its turn at a place that depends on real time.
    #[error(
        "a thread has computed for so long that it was interrupted in real time, so the seed may \
         not repeat the run; if it waits for another thread, let it sleep or block"
    )]
    Preempted,
    /// A program has opened a TCP connection to an address that no machine has.
    #[error(
        "a program has connected to {0}, which is outside the run and does not answer; if it \
         needs that, add it to the [services] of the system"
    )]
    Outside(std::net::SocketAddr),
}

/// Names the call of an error of the operating system.
pub(crate) fn failed<E: Into<std::io::Error>>(call: &'static str) -> impl FnOnce(E) -> Error {
    move |source| Error::System { call, source: source.into() }
}
