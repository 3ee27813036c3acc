//! Kinds of anomalies of transactions.

use std::fmt;

/// An order among transactions that does not come from their data.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Order {
    None,
    /// The transactions of each session, one after the other.
    Session,
    /// Each transaction after those that ended before it began.
    Realtime,
}

/// Kind of a cycle, by its anti-dependencies (rw). Each kind is worse than the next.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Cycle {
    /// Only write dependencies.
    G0,
    /// Write and read dependencies.
    G1c,
    /// One anti-dependency.
    GSingle,
    /// Several anti-dependencies, none directly after another.
    GNonadjacent,
    /// Two anti-dependencies in a row.
    G2,
}

/// Kind of an anomaly, in the order in which they are reported.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Kind {
    /// A read of a value that no transaction wrote.
    GarbageRead,
    /// A list with an element twice.
    Duplicate,
    /// A read of a write of a failed transaction.
    G1a,
    /// A read of a write that its transaction replaced later.
    G1b,
    /// A read of a write that the reader itself makes later.
    FutureRead,
    /// Two reads of a list of which neither begins with the other.
    IncompatibleOrder,
    /// A read that contradicts earlier steps of its own transaction.
    Internal,
    /// Two transactions read the same version of a key, and both write the key.
    LostUpdate,
    /// A transaction misses a write of one that an earlier one of its steps has read from.
    Vanished,
    /// A transaction misses a write of one that it has read from, or that precedes it in the order.
    FracturedRead(Order),
    /// A transaction misses a write in its causal past, which includes the order.
    Causality(Order),
    Cycle(Order, Cycle),
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::GarbageRead => "garbage-read",
            Self::Duplicate => "duplicate-elements",
            Self::G1a => "G1a",
            Self::G1b => "G1b",
            Self::FutureRead => "future-read",
            Self::IncompatibleOrder => "incompatible-order",
            Self::Internal => "internal",
            Self::LostUpdate => "lost-update",
            Self::Vanished => "observed-transaction-vanishes",
            Self::FracturedRead(_) => "fractured-read",
            Self::Causality(_) => "causality-violation",
            Self::Cycle(_, Cycle::G0) => "G0",
            Self::Cycle(_, Cycle::G1c) => "G1c",
            Self::Cycle(_, Cycle::GSingle) => "G-single",
            Self::Cycle(_, Cycle::GNonadjacent) => "G-nonadjacent",
            Self::Cycle(_, Cycle::G2) => "G2",
        })?;
        f.write_str(match self {
            Self::Cycle(Order::Session, _) => "-session",
            Self::Cycle(Order::Realtime, _) => "-realtime",
            _ => "",
        })
    }
}
