//! The consistency levels, and the anomalies that they forbid. The relation is Elle's, except that
//! `repeatable-read` forbids `internal`, and that `read-atomic` and `causal` respect sessions.

use std::ffi::OsStr;

use clap::{
    Arg, Command, ValueEnum,
    builder::{EnumValueParser, PossibleValue, TypedValueParser},
    error::ErrorKind,
};
use strum::{Display, IntoStaticStr};

use super::anomaly::{Cycle, Kind, Order};

/// A consistency level of transactions, from weakest to strongest.
#[derive(
    Clone, Copy, Debug, Default, Display, Eq, IntoStaticStr, Ord, PartialEq, PartialOrd, ValueEnum,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Consistency {
    /// Forbids G0, garbage reads and duplicates.
    #[value(alias = "PL-1")]
    ReadUncommitted,
    /// Read uncommitted that respects the order of each session.
    #[value(alias = "strong-session-PL-1")]
    StrongSessionReadUncommitted,
    /// Read uncommitted that respects real time.
    #[value(alias = "strong-PL-1")]
    StrongReadUncommitted,
    /// Also forbids G1a, G1b, G1c, future reads and incompatible orders.
    #[value(alias = "PL-2")]
    ReadCommitted,
    /// Read committed that respects the order of each session.
    #[value(alias = "strong-session-PL-2")]
    StrongSessionReadCommitted,
    /// Read committed that respects real time.
    #[value(alias = "strong-PL-2")]
    StrongReadCommitted,
    /// Read committed in which a transaction, once it has read from another, sees all its writes.
    MonotonicAtomicView,
    /// Shows each transaction all or none of the writes of another, and those of its session.
    ReadAtomic,
    /// The same as causal, but without the order of sessions.
    CausalCerone,
    /// Also shows it all that those transactions have seen.
    Causal,
    /// The same as serializable: the two differ only in reads by a predicate.
    #[value(alias = "PL-2.99")]
    RepeatableRead,
    /// Forbids all anomalies of data except G2.
    #[value(alias = "PL-SI")]
    SnapshotIsolation,
    /// Forbids all anomalies of data.
    #[value(aliases = ["PL-3", "conflict-serializable"])]
    Serializable,
    /// Snapshot isolation that respects the order of each session.
    StrongSessionSnapshotIsolation,
    /// Serializability that respects the order of each session.
    StrongSessionSerializable,
    /// Snapshot isolation that respects real time.
    StrongSnapshotIsolation,
    /// Serializability that respects real time.
    #[default]
    #[value(aliases = ["PL-SS", "strong-serializable"])]
    StrictSerializable,
}

/// What a level asks of the data, apart from any order of the clients. Each implies those before.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Isolation {
    Uncommitted,
    Committed,
    MonotonicView,
    Atomic,
    Causal,
    Snapshot,
    Serial,
}

impl Consistency {
    /// Name on the command line and in verdicts.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether every history that satisfies this level also satisfies `other`.
    pub fn implies(self, other: Self) -> bool {
        // Only its place in the list keeps `repeatable-read` below the levels that follow it.
        let (isolation, order) = other.definition();
        self >= other && self.demands(isolation, order)
    }

    /// Whether a verdict on it depends on which transactions are of one session.
    pub(crate) fn depends_on_sessions(self) -> bool {
        self.definition().1 == Order::Session
    }

    /// What the level asks of the data, and the order that it respects.
    pub(super) fn definition(self) -> (Isolation, Order) {
        match self {
            Self::ReadUncommitted => (Isolation::Uncommitted, Order::None),
            Self::StrongSessionReadUncommitted => (Isolation::Uncommitted, Order::Session),
            Self::StrongReadUncommitted => (Isolation::Uncommitted, Order::Realtime),
            Self::ReadCommitted => (Isolation::Committed, Order::None),
            Self::StrongSessionReadCommitted => (Isolation::Committed, Order::Session),
            Self::StrongReadCommitted => (Isolation::Committed, Order::Realtime),
            Self::MonotonicAtomicView => (Isolation::MonotonicView, Order::None),
            Self::ReadAtomic => (Isolation::Atomic, Order::Session),
            Self::CausalCerone => (Isolation::Causal, Order::None),
            Self::Causal => (Isolation::Causal, Order::Session),
            Self::SnapshotIsolation => (Isolation::Snapshot, Order::None),
            Self::StrongSessionSnapshotIsolation => (Isolation::Snapshot, Order::Session),
            Self::StrongSnapshotIsolation => (Isolation::Snapshot, Order::Realtime),
            Self::RepeatableRead | Self::Serializable => (Isolation::Serial, Order::None),
            Self::StrongSessionSerializable => (Isolation::Serial, Order::Session),
            Self::StrictSerializable => (Isolation::Serial, Order::Realtime),
        }
    }

    fn demands(self, isolation: Isolation, order: Order) -> bool {
        let (own_isolation, own_order) = self.definition();
        isolation <= own_isolation && order <= own_order
    }

    pub(super) fn forbids(self, kind: Kind) -> bool {
        let (isolation, order) = match kind {
            Kind::GarbageRead | Kind::Duplicate => (Isolation::Uncommitted, Order::None),
            Kind::G1a | Kind::G1b | Kind::FutureRead | Kind::IncompatibleOrder => {
                (Isolation::Committed, Order::None)
            }
            Kind::Vanished => (Isolation::MonotonicView, Order::None),
            Kind::Internal => (Isolation::Atomic, Order::None),
            Kind::FracturedRead(order) => (Isolation::Atomic, order),
            Kind::Causality(order) => (Isolation::Causal, order),
            Kind::LostUpdate => (Isolation::Snapshot, Order::None),
            Kind::Cycle(order, Cycle::G0) => (Isolation::Uncommitted, order),
            Kind::Cycle(order, Cycle::G1c) => (Isolation::Committed, order),
            Kind::Cycle(order, Cycle::GSingle | Cycle::GNonadjacent) => {
                (Isolation::Snapshot, order)
            }
            Kind::Cycle(order, Cycle::G2) => (Isolation::Serial, order),
        };
        self.demands(isolation, order)
    }
}

/// The levels of Elle that the checker cannot decide, between a weaker and a stronger one that it
/// can.
const UNDECIDED: [(&[&str], Consistency, Consistency); 5] = [
    (&["cursor-stability", "PL-CS"], Consistency::ReadCommitted, Consistency::RepeatableRead),
    (
        &[
            "monotonic-view",
            "PL-2L",
            "monotonic-snapshot-read",
            "PL-MSR",
            "consistent-view",
            "PL-2+",
            "forward-consistent-view",
            "PL-FCV",
            "update-atomic",
        ],
        Consistency::ReadCommitted,
        Consistency::SnapshotIsolation,
    ),
    (
        &["parallel-snapshot-isolation", "prefix"],
        Consistency::CausalCerone,
        Consistency::SnapshotIsolation,
    ),
    (
        &["update-serializable", "PL-3U", "view-serializable"],
        Consistency::ReadCommitted,
        Consistency::Serializable,
    ),
    (&["session-serializable", "1SR"], Consistency::ReadCommitted, Consistency::StrictSerializable),
];

/// Parses a level on the command line, and explains why another level of Elle is refused.
#[derive(Clone, Copy, Debug)]
pub struct LevelParser;

impl TypedValueParser for LevelParser {
    type Value = Consistency;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Consistency, clap::Error> {
        let undecided =
            UNDECIDED.iter().find(|(names, ..)| names.iter().any(|name| value == *name));
        let Some((_, weaker, stronger)) = undecided else {
            return EnumValueParser::new().parse_ref(command, argument, value);
        };

        let message = format!(
            "the checker cannot decide Elle's level {}; check {weaker}, whose violations also \
             violate it, or {stronger}, which implies it\n",
            value.display()
        );
        Err(clap::Error::raw(ErrorKind::InvalidValue, message).with_cmd(command))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            Consistency::value_variants().iter().filter_map(ValueEnum::to_possible_value),
        ))
    }
}
