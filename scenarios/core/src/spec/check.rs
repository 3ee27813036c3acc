//! The checks of a run, by the names that files and the command line use.

use std::fmt;
use std::str::FromStr;

use checker::maelstrom::Promise;
use checker::{Consistency, Guarantee};
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::problem::listed;
use crate::run::statistics::Limit;

/// A guarantee or a limit that gets a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub enum Check {
    /// A guarantee of registers.
    Register(Guarantee),
    /// A set loses no element, and has none that was not added.
    Set,
    /// A counter has all acknowledged increments, and none that has failed.
    Counter,
    /// Transactions have this level of isolation.
    Isolation(Consistency),
    /// A guarantee of a Maelstrom workload.
    Promise(Promise),
    /// A limit on the statistics of a run.
    Limit(Limit),
}

impl Check {
    /// The guarantees of registers that can be checked without node events.
    pub const WITHOUT_EVENTS: [Guarantee; 5] = [
        Guarantee::ReadYourWrites,
        Guarantee::MonotonicReads,
        Guarantee::NoLostWrite,
        Guarantee::NoPhantom,
        Guarantee::Linearizable,
    ];

    fn all() -> impl Iterator<Item = Self> {
        let levels = Consistency::value_variants().iter().copied().map(Self::Isolation);
        let of_programs =
            Promise::ALL.map(Self::Promise).into_iter().chain(Limit::ALL.map(Self::Limit));
        Guarantee::ALL
            .into_iter()
            .map(Self::Register)
            .chain([Self::Set, Self::Counter])
            .chain(levels)
            .chain(of_programs)
    }

    /// Whether a system that promises this check promises the other one, too.
    pub(crate) fn implies(self, other: Self) -> bool {
        match (self, other) {
            (_, Self::Register(it)) if !Self::WITHOUT_EVENTS.contains(&it) => false,
            (
                Self::Register(Guarantee::Linearizable)
                | Self::Isolation(Consistency::StrictSerializable),
                _,
            ) => true,
            (Self::Register(Guarantee::NoLostWrite), _) => other == Self::Set,
            (Self::Set, _) => other == Guarantee::NoLostWrite,
            _ => false,
        }
    }

    /// Name in files and verdicts.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Register(guarantee) => guarantee.name(),
            Self::Set => "set",
            Self::Counter => "counter",
            Self::Isolation(level) => level.name(),
            Self::Promise(promise) => promise.name(),
            Self::Limit(limit) => limit.name(),
        }
    }

    /// Whether this check goes beyond Maelstrom's.
    #[must_use]
    pub fn is_strict(self) -> bool {
        matches!(self, Self::Promise(promise) if promise.is_strict())
    }
}

impl From<Guarantee> for Check {
    fn from(guarantee: Guarantee) -> Self {
        Self::Register(guarantee)
    }
}

impl PartialEq<Guarantee> for Check {
    fn eq(&self, guarantee: &Guarantee) -> bool {
        *self == Self::Register(*guarantee)
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Check {
    type Err = String;

    /// Accepts the name in snake_case or kebab-case.
    fn from_str(name: &str) -> Result<Self, String> {
        let is_it = |check: &Self| check.name().replace('-', "_") == name.replace('-', "_");
        Self::all().find(is_it).ok_or_else(|| {
            format!("unknown guarantee \"{name}\"; the guarantees are {}", listed(Self::all()))
        })
    }
}

impl TryFrom<String> for Check {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        name.parse()
    }
}

impl Serialize for Check {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
