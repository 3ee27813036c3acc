//! Reasons why a level is neither proved nor refuted.

use crate::{history::Session, limits::Limit};

/// The reason for the verdict `unknown`. Lines are those of the history's file.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnknownReason {
    #[error(
        "the search for an order of the writes has reached its {description}; raise {}",
        limit.flag()
    )]
    SearchStopped {
        limit: Limit,
        /// The limit with its value, such as "time limit of 30s".
        description: String,
    },
    #[error("the causal pasts of the transactions exceed the memory limit; raise --memory-limit")]
    PastsTooLarge,
    #[error("{session} has two transactions open on line {line}, so it has no order of its own")]
    ConcurrentSession { session: Session, line: u32 },
    #[error(
        "an order was found, but in its replay the transaction on line {line} {mismatch}; this is \
         a bug in the checker, please report it"
    )]
    ReplayFailed { line: u32, mismatch: Mismatch },
}

/// What is wrong with a transaction in the replay of an order.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("commits before it begins")]
    CommitBeforeBegin,
    #[error("writes the same key as a concurrent one")]
    WriteConflict,
    #[error("has another outcome")]
    Outcome,
    #[error("reads something else")]
    Read,
    #[error("begins before one that had ended earlier")]
    ClientOrder,
}
