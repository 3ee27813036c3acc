//! Steps of a directed run, which has explicit steps instead of a workload and timed faults.
//!
//! During the steps, all messages between nodes are held, and the coordination service sends no
//! notifications. Timers are so long that none fires unless a step asks for it. A step delivers
//! exactly one message or causes exactly one event. The next step begins when the cluster is quiet
//! again. After the last step, everything runs normally. Held messages never arrive, so a message
//! that no step delivers is lost. One message may be delivered several times.
//!
//! ```toml
//! [[step]]
//! write = "n1"            # a client sends a write to n1 and does not wait for the reply
//! [[step]]
//! deliver = "prepare"
//! from = "n1"
//! to = "n2"
//! epoch = 1
//! after = 0               # the entries above this offset
//! upto = 1                # up to this one, though the message may have carried more
//! committed = 0
//! ```
//!
//! The model checker writes such files from its counterexamples. They can also be written by hand.

mod file;

use std::fmt;

use checker::Level;
use kv_core::NodeId;
use testbed::workload::script::level_name;

pub(super) use self::file::read;
pub use self::file::steps;

/// One step of a directed run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectedStep {
    /// Event that the step causes.
    pub what: StepKind,
    /// Whether the node's disk completes no sync from now on until a `sync` step.
    pub hold_syncs: bool,
}

/// Event that a step causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// A held message arrives.
    Deliver(MessageMatcher),
    /// A client sends a write to the node.
    Write(NodeId),
    /// A client sends a read to the node.
    Read(NodeId, Level),
    /// The node's disk completes its syncs.
    Sync(NodeId),
    /// The session of a node ends without the node being told. Another node is notified.
    LoseSession {
        /// Node whose session ends.
        node: NodeId,
        /// First node to be notified.
        seen_by: NodeId,
        /// Whether the node's lease is still valid by its own clock. With a correct clock this
        /// cannot happen (R16).
        early: bool,
    },
    /// The node learns that its session has ended, and gets a new one. The session may end only at
    /// this step.
    Expire(NodeId),
    /// The node receives the pending notifications of the coordination service.
    RefreshRecord(NodeId),
    /// The machine loses power, its session ends, and the node starts again.
    Crash(NodeId),
    /// The node's commit timeout elapses (R9). Its conditional set waits for a `set` step.
    Rollback(NodeId),
    /// The node's conditional set is applied.
    Set(NodeId),
    /// The node's quorum timeout elapses (R17).
    Release(NodeId),
    /// The node tries again to elect a writer (R12): it gets the election lock, or its next attempt
    /// is due.
    Retry(NodeId),
    /// The node stops waiting for more voters than its election needs.
    StopWaiting(NodeId),
}

/// Fields by which a step selects a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageMatcher {
    /// Type of the message.
    pub kind: MessageKind,
    /// Sender.
    pub from: NodeId,
    /// Receiver.
    pub to: NodeId,
    /// Epoch in the message.
    pub epoch: u64,
    /// Offsets and round in the message.
    pub numbers: Numbers,
}

/// Numbers of a message. A missing one matches any value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Numbers {
    /// Offset before the first entry, offset of a rejected entry, or offset at which a rollback of
    /// the unfenced protocol ends.
    pub after: Option<u64>,
    /// Last offset that the message covers.
    pub upto: Option<u64>,
    /// Commit offset of the sender.
    pub committed: Option<u64>,
    /// Batch of reads that the message confirms.
    pub round: Option<u64>,
}

/// Types of messages. A file names them in lower case.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString, strum::VariantNames,
)]
#[strum(serialize_all = "lowercase")]
pub enum MessageKind {
    /// Entries for a replica, or a heartbeat.
    Prepare,
    /// The entries are synced.
    Prepared,
    /// The entry before them is missing.
    Refused,
    /// The epoch is over.
    Stale,
    /// The entries are on Q disks.
    Commit,
    /// The entries are applied.
    Committed,
    /// Request to promise an epoch.
    Seal,
    /// The epoch is promised.
    Sealed,
    /// Request to confirm that the epoch is still the highest.
    Confirm,
    /// The epoch is still the highest.
    Confirmed,
    /// Request of the unfenced protocol to truncate the log above an offset.
    Rollback,
}

impl DirectedStep {
    /// Node at which the event happens.
    #[must_use]
    pub fn node(&self) -> NodeId {
        match &self.what {
            StepKind::Deliver(message) => message.to,
            StepKind::LoseSession { seen_by, .. } => *seen_by,
            StepKind::Write(node)
            | StepKind::Read(node, _)
            | StepKind::Sync(node)
            | StepKind::Expire(node)
            | StepKind::RefreshRecord(node)
            | StepKind::Crash(node)
            | StepKind::Rollback(node)
            | StepKind::Set(node)
            | StepKind::Release(node)
            | StepKind::Retry(node)
            | StepKind::StopWaiting(node) => *node,
        }
    }

    /// Whether a client sends a request.
    #[must_use]
    pub fn is_operation(&self) -> bool {
        matches!(self.what, StepKind::Write(_) | StepKind::Read(..))
    }
}

/// Formats the step as the lines of a file, `key = value`.
impl fmt::Display for DirectedStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.what {
            StepKind::Deliver(message) => write!(f, "{message}")?,
            StepKind::Write(node) => writeln!(f, "write = \"{node}\"")?,
            StepKind::Read(node, level) => {
                writeln!(f, "read = \"{node}\"\nlevel = \"{}\"", level_name(*level))?;
            }
            StepKind::Sync(node) => writeln!(f, "sync = \"{node}\"")?,
            StepKind::LoseSession { node, seen_by, early } => {
                writeln!(f, "lose_session = \"{node}\"\nseen_by = \"{seen_by}\"")?;
                if *early {
                    writeln!(f, "early = true")?;
                }
            }
            StepKind::Expire(node) => writeln!(f, "expire = \"{node}\"")?,
            StepKind::RefreshRecord(node) => writeln!(f, "refresh_record = \"{node}\"")?,
            StepKind::Crash(node) => writeln!(f, "crash = \"{node}\"")?,
            StepKind::Rollback(node) => writeln!(f, "rollback = \"{node}\"")?,
            StepKind::Set(node) => writeln!(f, "set = \"{node}\"")?,
            StepKind::Release(node) => writeln!(f, "release = \"{node}\"")?,
            StepKind::Retry(node) => writeln!(f, "retry = \"{node}\"")?,
            StepKind::StopWaiting(node) => writeln!(f, "stop_waiting = \"{node}\"")?,
        }

        if self.hold_syncs {
            writeln!(f, "hold_syncs = true")?;
        }
        Ok(())
    }
}

impl fmt::Display for MessageMatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, from, to, epoch, numbers } = self;
        writeln!(f, "deliver = \"{kind}\"\nfrom = \"{from}\"\nto = \"{to}\"\nepoch = {epoch}")?;

        let numbers = [
            ("after", numbers.after),
            ("upto", numbers.upto),
            ("committed", numbers.committed),
            ("round", numbers.round),
        ];
        for (name, number) in numbers {
            if let Some(number) = number {
                writeln!(f, "{name} = {number}")?;
            }
        }
        Ok(())
    }
}
