//! Changes of the shard record that a member has asked the coordination service for.

use crate::ShardRecord;

/// A change of the voters whose result is not known yet (R39).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Unresolved {
    /// The revision that the proposal replaces.
    pub(super) revision: u64,
    /// The proposed record.
    pub(super) record: ShardRecord,
}

/// A conditional set of the record that is in flight. There is at most one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Proposal {
    pub(super) kind: ProposalKind,
    pub(super) record: ShardRecord,
}

/// Reason for a change of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ProposalKind {
    /// R12: a new epoch without a writer, set by the elector.
    Raise,
    /// R14: the writer that the election chose.
    Publish,
    /// R9: a new epoch of the same writer.
    Rollback,
    /// R39: a new epoch of the same writer with other voters or another Q.
    Members,
    /// R17: no writer.
    Release,
    /// R27, R29: the end of a migration.
    Migration,
}
