//! The guarantees of Maelstrom's workloads (Kingsbury, <https://github.com/jepsen-io/maelstrom>).
//!
//! Each workload has one guarantee on which Maelstrom would give the same verdict. *Strict*
//! guarantees cover what Maelstrom's check misses. Transactions are checked in
//! [`crate::transactions`], and the linearizability of `lin-kv` by [`crate::Registers`].
//!
//! Each completion names the node that received the request; if not, each process counts as having
//! a node of its own. The final reads and polls run after all faults have healed and the nodes have
//! had time to converge.

mod counter;
mod kafka;
mod replies;
mod set;

use strum::{IntoStaticStr, VariantArray};

pub(crate) use self::kafka::is_of_consumers;
pub use self::set::stable_latencies;
pub use crate::history::{KEY_DOES_NOT_EXIST, PRECONDITION_FAILED};
use crate::{
    check::{Check, CheckResult},
    error::Invalid,
    history::{History, Operation},
    limits::Limits,
    outcome, registry,
    text::seconds,
};

/// Name of a read that runs after the nodes have had time to converge.
pub const FINAL_READ: &str = "final-read";

/// A guarantee of a Maelstrom workload.
#[derive(Clone, Copy, Debug, Eq, IntoStaticStr, Ord, PartialEq, PartialOrd, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Promise {
    /// `echo`: each reply repeats its request.
    Echo,
    /// `unique-ids`: no id is returned twice.
    UniqueIds,
    /// `broadcast` and `g-set`: the last final read has every known element.
    NoLostElement,
    /// `broadcast` and `g-set`, strict: the final read of each node has every known element.
    AllNodesConverge,
    /// `broadcast` and `g-set`, strict: a read has only elements that were sent, and each once.
    NoInventedElement,
    /// `g-counter` and `pn-counter`: each final read is the sum of the adds.
    FinalCount,
    /// `g-counter` and `pn-counter`, strict: each read is the sum of some of the adds until then.
    PossibleCounts,
    /// `lin-kv`, strict: the history is linearizable together with what its errors claim.
    TruthfulErrors,
    /// `lin-kv`, strict: each node answers a read after the faults have ended.
    AnswersAgain,
    /// `kafka`: all sends and polls of a key agree on one log.
    ConsistentLog,
    /// `kafka`, strict: the commits explain each listed offset.
    CommittedOffsets,
    /// Transactions, strict: each one sees its own writes.
    ReadsOwnWrites,
    /// Transactions, strict: each node keeps the writes that it has acknowledged.
    KeepsWrites,
}

impl Promise {
    /// All guarantees.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Name in files and verdicts.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The guarantee in one sentence.
    pub fn summary(self) -> &'static str {
        registry::find(self.name()).map_or("", |entry| entry.summary)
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

    fn examine(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid> {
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
            Self::KeepsWrites => outcome::keeps_writes(history)?,
            Self::ConsistentLog => return kafka::consistent_log(history),
            Self::CommittedOffsets => kafka::committed_offsets(history)?,
        };
        Ok(verdict.into())
    }
}

/// The node of an operation, for a sentence.
fn node(operation: &Operation) -> String {
    match Replier::of(operation) {
        Replier::Node(node) => format!("n{node}"),
        Replier::OfProcess(process) => format!("the node of process {process}"),
    }
}

/// The node that has replied to an operation, as far as the history tells.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
enum Replier {
    Node(u64),
    /// Maelstrom names no nodes, but each of its processes stays with one.
    OfProcess(u64),
}

impl Replier {
    fn of(operation: &Operation) -> Self {
        operation.node().map_or(Self::OfProcess(operation.process()), Self::Node)
    }
}

/// The end of an operation, for a sentence.
fn time(operation: &Operation) -> String {
    let end = operation.completion.unwrap_or(operation.invocation);
    if end.time == 0 { format!("line {}", end.line) } else { seconds(end.time) }
}

fn is_read(operation: &Operation) -> bool {
    matches!(operation.f(), "read" | FINAL_READ)
}

/// The end of a sentence about the first of several cases.
fn in_all(count: usize, what: &str) -> String {
    if count > 1 { format!(" ({count} {what} in all)") } else { String::new() }
}
