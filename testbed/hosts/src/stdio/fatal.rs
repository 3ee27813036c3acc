//! The reasons why a node cannot continue. Each one ends the run, and tells the author of the node
//! what to look for.

use std::collections::BTreeSet;
use std::io;
use std::process::ExitStatus;

use checker::text::shortened;
use testbed::run::result::{Cause, Failure};
use testbed::units::ByteSize;
use testbed::workload::protocol::ReplyError;

use super::network::Address;
use super::routing::LineError;
use crate::host::denied;
use crate::host::process::ending;
use crate::host::relay::End;

/// Number of bytes of an unterminated line that are decoded, and of characters that are shown.
const DECODED_BYTES_MAX: usize = 1000;
const SHOWN_CHARS_MAX: usize = 200;

/// Reason why a node cannot continue. Each message continues a sentence that begins with its name.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fatal {
    #[error("cannot be started: {0}")]
    Start(io::Error),
    #[error("has ended with {}{}", ending(*.0), exit_advice(*.0))]
    Exited(ExitStatus),
    #[error(
        "has ended with {} after it tried to write {path}. Write files only in the directory that \
         SPLITBRAIN_DATA_DIR names",
        ending(*.status)
    )]
    ExitedAfterRefusedWrite { status: ExitStatus, path: String },
    #[error("has ended with {}{}", ending(*.status), denied::remark(.calls))]
    ExitedAfterDenial { status: ExitStatus, calls: BTreeSet<String> },
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    #[error("{error}{}", tracer_advice(.error))]
    Traced { error: tracer::Error },
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    #[error(
        "is running when the run exceeds its budget of {exhausted}. Look for a loop, for polling, \
         or for messages that multiply{traffic}"
    )]
    OverBudget { exhausted: tracer::Exhausted, traffic: String },

    #[error("has printed this on stdout:\n  {line}\n{error}")]
    WrongMessage { line: String, error: LineError },
    #[error(
        "has printed an unterminated line:\n  {line}\nEnd each message with a newline, and flush \
         stdout"
    )]
    Unterminated { line: String },
    #[error("answered\n  {request}\nwith\n  {reply}\nThe reply is invalid: {error}")]
    WrongReply { request: String, reply: String, error: Box<ReplyError> },

    #[error(
        "has not answered {request} in {seconds} s. It has not read the request; read stdin line \
         by line"
    )]
    SetupUnread { request: String, seconds: u64 },
    #[error(
        "has not answered {request} in {seconds} s. It has read the request; reply with \
         {request}_ok and in_reply_to, and flush stdout after each message"
    )]
    SetupUnanswered { request: String, seconds: u64 },
    #[error(
        "has not read its input for {seconds} s. Look for a deadlock, or a loop that waits for a \
         reply which only it could read"
    )]
    InputUnread { seconds: u64 },
    #[error(
        "is in a deadlock: all its threads are blocked, and none is waiting for input or a timer. \
         Look for a lock that is taken twice, or is held while waiting for a reply"
    )]
    Deadlock,

    #[error(
        "takes part in a storm of messages, such as this one to {dest}:\n  {body}\n{traffic}\n\
         Look for a message that is passed on although it is known, a reply to a reply, or a loop \
         that sends without waiting"
    )]
    Storm { dest: Address, body: String, traffic: String },
    #[error("has filled {service} with more than {limit}; write less, or reuse keys")]
    FullService { service: &'static str, limit: ByteSize },
    #[error("has more than {limit} in its directory; write less, or raise max_dir_size")]
    LargeDir { limit: ByteSize },
    #[error("has a directory whose size cannot be measured: {0}; keep all directories readable")]
    UnreadableDir(io::Error),
}

impl From<End> for Fatal {
    fn from(end: End) -> Self {
        match end {
            End::Exited(status) => Self::Exited(status),
            End::Deadlock => Self::Deadlock,
            #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
            End::Traced(error) => Self::Traced { error },
        }
    }
}

impl Fatal {
    /// The error of a node that does not end this line.
    pub(super) fn unterminated(line: &[u8]) -> Self {
        let beginning = String::from_utf8_lossy(&line[..line.len().min(DECODED_BYTES_MAX)]);
        Self::Unterminated { line: shortened(&beginning, SHOWN_CHARS_MAX) }
    }

    /// The same in the first start of a node, whose log may show that a denied call was harmless.
    pub(super) fn in_start_up(self, log: &str) -> Self {
        match self {
            #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
            Self::Traced { error: tracer::Error::Denied { call, status } }
                if denied::has_other_cause(log, call) =>
            {
                Self::ExitedAfterDenial { status, calls: [call.to_owned()].into() }
            }
            other => other,
        }
    }

    /// The cause of the run's failure, if this has happened to a node.
    pub(super) fn cause(&self) -> Cause {
        match self {
            Self::Exited(_)
            | Self::ExitedAfterRefusedWrite { .. }
            | Self::ExitedAfterDenial { .. } => Cause::Exited,
            Self::SetupUnread { .. } | Self::SetupUnanswered { .. } | Self::InputUnread { .. } => {
                Cause::Hangs
            }
            Self::Storm { .. } => Cause::RunsAway,
            #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
            Self::OverBudget { .. } | Self::Traced { error: tracer::Error::Loop { .. } } => {
                Cause::RunsAway
            }
            _ => Cause::Other,
        }
    }

    /// A short name for what the node did wrong. `None` if it only needs real time.
    pub(super) fn misbehavior(&self) -> Option<&'static str> {
        Some(match self {
            Self::Start(_) => "a node cannot start",
            Self::Exited(_)
            | Self::ExitedAfterRefusedWrite { .. }
            | Self::ExitedAfterDenial { .. } => Failure::NODE_STOPPED,
            Self::WrongMessage { .. } | Self::Unterminated { .. } => "a wrong message",
            Self::WrongReply { .. } => "a wrong reply",
            Self::SetupUnread { .. } | Self::SetupUnanswered { .. } | Self::InputUnread { .. } => {
                "a node hangs"
            }
            Self::Deadlock => "a node is in a deadlock",
            Self::Storm { .. } => "a storm of messages",
            Self::FullService { .. } => "a full service",
            Self::LargeDir { .. } | Self::UnreadableDir(_) => "a large directory",
            #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
            Self::OverBudget { .. } => "a run exceeds its budget",
            #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
            Self::Traced { error } => match error {
                tracer::Error::Exec(_) => "a node cannot start",
                tracer::Error::Loop { .. } => "a node loops",
                tracer::Error::TooMany(..) => "a node has too many threads",
                tracer::Error::Detour(_) => "a node opens a forbidden file",
                tracer::Error::System { .. }
                | tracer::Error::Root(_)
                | tracer::Error::ForeignProc
                | tracer::Error::FewFiles(_)
                | tracer::Error::Unsupported(_)
                | tracer::Error::Denied { .. }
                | tracer::Error::Breakpoint { .. }
                | tracer::Error::OverBudget { .. }
                | tracer::Error::Interrupted
                | tracer::Error::Storm => return None,
            },
        })
    }
}

fn exit_advice(status: ExitStatus) -> &'static str {
    if status.success() { ". A node must read stdin until it is killed" } else { "" }
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn tracer_advice(error: &tracer::Error) -> &'static str {
    match error {
        tracer::Error::Loop { .. } => {
            ". If the loop waits for another thread, let it sleep or block, or pass --backend real \
             to `run`, `test` or `soak`"
        }
        tracer::Error::TooMany(..) => ". Look for a loop or a recursion that starts them",
        _ => "",
    }
}
