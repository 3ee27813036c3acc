//! Violations of the resharding model's properties.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Violation {
    /// A read at a writer returns an old value, or a lost one.
    StaleRead,
    /// Two shards accept writes.
    TwoOwners,
    /// The records name no owner, or two.
    RecordedOwners,
    /// A write is committed after a later one of the same key.
    WriteOrder,
    /// The version of a write is not above that of the write before.
    VersionOrder,
    /// A session reads something older than it has seen.
    SessionOrder,
    /// A writer appends an entry that its log does not allow.
    ImpossibleEntry,
    /// The protocol can take no further step, and a migration is unfinished.
    Stuck,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StaleRead => "a read at a writer returns a stale value",
            Self::TwoOwners => "two shards accept writes",
            Self::RecordedOwners => "the records name no owner, or two",
            Self::WriteOrder => "a write is committed after a later one",
            Self::VersionOrder => "the versions of a key do not increase",
            Self::SessionOrder => "a session reads something older than it has seen",
            Self::ImpossibleEntry => "a writer appends an entry that its log does not allow",
            Self::Stuck => "a migration can never be finished",
        })
    }
}
