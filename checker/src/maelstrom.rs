//! The guarantees of Maelstrom's workloads (Kingsbury, <https://github.com/jepsen-io/maelstrom>).
//!
//! Each workload has one guarantee on which Maelstrom would give the same verdict. *Strict*
//! guarantees cover what Maelstrom's check misses. Transactions are checked in
//! [`crate::transactions`], and the linearizability of `lin-kv` by [`crate::Registers`].
//!
//! Each completion names the node that received the request. The operations `final-read` and
//! `final-poll` run after all faults have healed and the nodes have had time to converge.

mod counter;
mod kafka;
mod replies;
mod set;

pub use self::set::stable_latencies;
use crate::{
    check::{Check, Checked},
    error::Invalid,
    history::{History, Operation},
    limits::Limits,
    text::seconds,
};

/// Name of a read that runs after the nodes have had time to converge.
pub const FINAL_READ: &str = "final-read";

/// Prefix of the `error` of an operation that failed with Maelstrom's code 20.
pub const KEY_DOES_NOT_EXIST: &str = "key-does-not-exist";

/// Prefix of the `error` of an operation that failed with Maelstrom's code 22.
pub const PRECONDITION_FAILED: &str = "precondition-failed";

/// A guarantee of a Maelstrom workload.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Promise {
    /// Of `echo`.
    Echo,
    /// Of `unique-ids`.
    UniqueIds,
    /// Of `broadcast` and `g-set`.
    NoLostElement,
    /// Of the same, strict.
    AllNodesConverge,
    /// Of the same, strict.
    NoInventedElement,
    /// Of `g-counter` and `pn-counter`.
    FinalCount,
    /// Of the same, strict.
    PossibleCounts,
    /// Of `lin-kv`, strict.
    TruthfulErrors,
    /// Of the same, strict.
    AnswersAgain,
    /// Of `kafka`.
    ConsistentLog,
    /// Of the same, strict.
    CommittedOffsets,
    /// Of transactions, strict.
    ReadsOwnWrites,
}

impl Promise {
    /// All guarantees.
    pub const ALL: [Self; 12] = [
        Self::Echo,
        Self::UniqueIds,
        Self::NoLostElement,
        Self::AllNodesConverge,
        Self::NoInventedElement,
        Self::FinalCount,
        Self::PossibleCounts,
        Self::TruthfulErrors,
        Self::AnswersAgain,
        Self::ConsistentLog,
        Self::CommittedOffsets,
        Self::ReadsOwnWrites,
    ];

    /// Name in files and verdicts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Echo => "echo",
            Self::UniqueIds => "unique_ids",
            Self::NoLostElement => "no_lost_element",
            Self::AllNodesConverge => "all_nodes_converge",
            Self::NoInventedElement => "no_invented_element",
            Self::FinalCount => "final_count",
            Self::PossibleCounts => "possible_counts",
            Self::TruthfulErrors => "truthful_errors",
            Self::AnswersAgain => "answers_again",
            Self::ReadsOwnWrites => "reads_own_writes",
            Self::ConsistentLog => "consistent_log",
            Self::CommittedOffsets => "committed_offsets",
        }
    }

    /// The guarantee in one sentence.
    pub fn summary(self) -> &'static str {
        match self {
            Self::Echo => "Every reply has the payload of its request.",
            Self::UniqueIds => "No id is returned twice.",
            Self::NoLostElement => "The last read has every value that was acknowledged or read.",
            Self::AllNodesConverge => {
                "In the end, every node has every value that was acknowledged or read."
            }
            Self::NoInventedElement => "A read returns only values that a client sent, each once.",
            Self::FinalCount => {
                "In the end, every node has the sum of the acknowledged adds and of any of those \
                 with an unknown outcome."
            }
            Self::PossibleCounts => {
                "A read may be stale, but stays within the range that the adds so far allow."
            }
            Self::TruthfulErrors => {
                "\"No such key\" and \"precondition failed\" are true at some moment of their request."
            }
            Self::AnswersAgain => "After all faults have healed, every node serves reads again.",
            Self::ReadsOwnWrites => "A transaction reads its own writes, at every isolation level.",
            Self::ConsistentLog => {
                "Each acknowledged message has one offset of its own, and polls return all in order."
            }
            Self::CommittedOffsets => {
                "A listed offset is not beyond all commits, nor before those that the node has \
                 acknowledged."
            }
        }
    }

    /// Whether this check goes beyond Maelstrom's.
    pub fn is_strict(self) -> bool {
        !matches!(
            self,
            Self::Echo
                | Self::UniqueIds
                | Self::NoLostElement
                | Self::FinalCount
                | Self::ConsistentLog
        )
    }
}

impl Check for Promise {
    fn name(&self) -> &str {
        Self::name(*self)
    }

    fn examine(&self, history: &History, limits: &Limits) -> Result<Checked, Invalid> {
        let verdict = match self {
            Self::Echo => replies::echo(history),
            Self::UniqueIds => replies::unique_ids(history),
            Self::NoLostElement => set::no_lost_element(history)?,
            Self::AllNodesConverge => set::all_nodes_converge(history)?,
            Self::NoInventedElement => set::no_invented_element(history)?,
            Self::FinalCount => counter::final_count(history)?,
            Self::PossibleCounts => counter::possible_counts(history)?,
            Self::TruthfulErrors => replies::truthful_errors(history, limits)?,
            Self::AnswersAgain => replies::answers_again(history),
            Self::ReadsOwnWrites => replies::reads_own_writes(history),
            Self::ConsistentLog => return kafka::consistent_log(history),
            Self::CommittedOffsets => kafka::committed_offsets(history)?,
        };
        Ok(verdict.into())
    }
}

/// The node of an operation, for a sentence.
fn node(operation: &Operation) -> String {
    operation.node().map_or("a node".to_owned(), |node| format!("n{node}"))
}

/// The end of an operation, for a sentence.
fn time(operation: &Operation) -> String {
    seconds(operation.completion.unwrap_or(operation.invocation).time)
}

fn is_read(operation: &Operation) -> bool {
    matches!(operation.f(), "read" | FINAL_READ)
}

/// The end of a sentence about the first of several cases.
fn in_all(count: usize, what: &str) -> String {
    if count > 1 { format!(" ({count} {what} in all)") } else { String::new() }
}
