//! Kinds of anomalies, and the consistency levels that forbid them. The relation is Elle's, except
//! that `repeatable-read` forbids `internal`, and that `read-atomic` and `causal` respect sessions.

use std::fmt;

use clap::ValueEnum;
use strum::{Display, IntoStaticStr};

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
    /// A transaction misses a write of one that it has read from, or that is of its own session.
    FracturedRead,
    /// A transaction misses a write in its causal past.
    Causality,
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
            Self::FracturedRead => "fractured-read",
            Self::Causality => "causality-violation",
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

/// A consistency level of transactions, from weakest to strongest.
#[derive(
    Clone, Copy, Debug, Default, Display, Eq, IntoStaticStr, Ord, PartialEq, PartialOrd, ValueEnum,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Consistency {
    /// Forbids G0, garbage reads and duplicates.
    ReadUncommitted,
    /// Also forbids G1a, G1b, G1c, future reads and incompatible orders.
    ReadCommitted,
    /// Also shows each transaction all or none of the writes of another, and those of its session.
    ReadAtomic,
    /// Also shows it all that those transactions have seen.
    #[value(alias = "causal-cerone")]
    Causal,
    /// The same as serializable: the two differ only in reads by a predicate.
    RepeatableRead,
    /// Forbids all anomalies of data except G2.
    SnapshotIsolation,
    /// Forbids all anomalies of data.
    Serializable,
    /// Snapshot isolation that respects the order of each session.
    StrongSessionSnapshotIsolation,
    /// Serializability that respects the order of each session.
    StrongSessionSerializable,
    /// Snapshot isolation that respects real time.
    StrongSnapshotIsolation,
    /// Serializability that respects real time.
    #[default]
    #[value(alias = "strong-serializable")]
    StrictSerializable,
}

impl Consistency {
    /// Name on the command line and in verdicts.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether every history that satisfies this level also satisfies `other`.
    pub fn implies(self, other: Self) -> bool {
        let (order, cycle) = other.cycles();
        self >= other && self.forbids(Kind::Cycle(order, cycle))
    }

    /// The order that the level respects, and the mildest cycle that it forbids.
    pub(super) fn cycles(self) -> (Order, Cycle) {
        match self {
            Self::ReadUncommitted => (Order::None, Cycle::G0),
            Self::ReadCommitted => (Order::None, Cycle::G1c),
            Self::ReadAtomic | Self::Causal => (Order::Session, Cycle::G1c),
            Self::SnapshotIsolation => (Order::None, Cycle::GNonadjacent),
            Self::RepeatableRead | Self::Serializable => (Order::None, Cycle::G2),
            Self::StrongSessionSnapshotIsolation => (Order::Session, Cycle::GNonadjacent),
            Self::StrongSessionSerializable => (Order::Session, Cycle::G2),
            Self::StrongSnapshotIsolation => (Order::Realtime, Cycle::GNonadjacent),
            Self::StrictSerializable => (Order::Realtime, Cycle::G2),
        }
    }

    pub(super) fn forbids(self, kind: Kind) -> bool {
        let (order, cycle) = self.cycles();
        match kind {
            Kind::GarbageRead | Kind::Duplicate => true,
            Kind::G1a | Kind::G1b | Kind::FutureRead | Kind::IncompatibleOrder => {
                self >= Self::ReadCommitted
            }
            Kind::LostUpdate => self >= Self::RepeatableRead,
            Kind::Internal => self >= Self::ReadAtomic,
            Kind::FracturedRead => self.implies(Self::ReadAtomic),
            Kind::Causality => self.implies(Self::Causal),
            Kind::Cycle(needs, found) => needs <= order && found <= cycle,
        }
    }
}
