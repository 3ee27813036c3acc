//! The rules in which a replica of the fenced and of the unfenced protocol differ.
//!
//! | | `epoch` | `none` |
//! |---|---|---|
//! | A member refuses older epochs | yes, by a synced promise (R3) | no: it follows the sender of any `Prepare` |
//! | The record names | a node in one session (R11) | a node |
//! | An election needs | E sealed voters (R13) | any voters that reply |
//! | The winner has | the highest (epoch, offset) (R14) | the highest offset |
//! | A new writer serves | when its `EpochStart` is committed (R15) | at once |
//! | Writes are rolled back | in a new epoch (R9), `fail` when that is committed (R10) | by a message, `fail` at once |
//! | A `lease` read needs | the lease (R16) | nothing |
//!
//! Everything else is the same code. Each entry of the right column can lose a write or cause a
//! stale read, and a scenario demonstrates it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::election::{SealedVoter, Sealing};
use crate::{Fencing, Level, NodeId, ObservedRecord, SessionId, ShardRecord};

/// The ends of the voters' synced logs, with the sessions under which the voters can be published.
type Ends = BTreeMap<NodeId, SealedVoter>;

impl Fencing {
    /// R3: members promise epochs, and refuse lower ones.
    pub(super) fn has_promises(self) -> bool {
        self == Self::Epoch
    }

    /// R5: committed entries are never removed.
    pub(super) fn keeps_committed(self) -> bool {
        self == Self::Epoch
    }

    /// R9: a writer rolls back in a new epoch, not by a message.
    pub(super) fn rolls_back_by_epoch(self) -> bool {
        self == Self::Epoch
    }

    /// R11: the writer role belongs to one session, and to one process. It ends with them.
    pub(super) fn binds_sessions(self) -> bool {
        self == Self::Epoch
    }

    /// R12: an election begins with a new epoch in the record.
    pub(super) fn raises_epoch_first(self) -> bool {
        self == Self::Epoch
    }

    /// R15: the first entry of an epoch is its `EpochStart`.
    pub(super) fn marks_epochs(self) -> bool {
        self == Self::Epoch
    }

    /// R16: the level at which a writer answers a read at once. Without one, Q voters have to
    /// confirm the writer first. This also holds for a `lease` read without a lease: it becomes
    /// slower, but stays linearizable.
    pub(super) fn serves_at_once(self, level: Level, lease: bool) -> Option<Level> {
        match (self, level) {
            (_, Level::Local) | (Self::None, Level::Lease) => Some(Level::Local),
            (Self::Epoch, Level::Lease) if lease => Some(level),
            _ => None,
        }
    }

    /// R39: the writer can change the voters and Q.
    pub(super) fn changes_members(self) -> bool {
        self == Self::Epoch
    }

    /// R22, R41: members repair disks that have lost data, and install snapshots. The unfenced
    /// protocol keeps the whole log instead.
    pub(super) fn repairs_disks(self) -> bool {
        self == Self::Epoch
    }

    /// R11: whether the record names this member, in this session, as the writer.
    pub(super) fn names(
        self,
        seen: &ObservedRecord,
        node: NodeId,
        session: Option<SessionId>,
    ) -> bool {
        seen.record.writer.is_some_and(|writer| {
            let any_session = self == Self::None;
            writer.node == node && (any_session || Some(writer.session) == session)
        })
    }

    /// R12: whether the writer that the record names is still registered.
    pub(super) fn writer_lives(self, seen: &ObservedRecord) -> bool {
        match (seen.record.writer, seen.writer_session) {
            (Some(writer), Some(session)) => self == Self::None || writer.session == session,
            _ => false,
        }
    }

    /// R14, R17: the writer that the elector publishes, if enough voters have replied. A candidate
    /// needs E sealed voters whose logs do not end above its own. A member whose session is in
    /// `ended` is not chosen: it still replies, but could not serve. The writer that released the
    /// role last is chosen only if the others do not suffice and no further replies are expected.
    /// The unfenced protocol waits for all voters in the same way.
    pub(super) fn choose(
        self,
        sealing: &Sealing,
        record: &ShardRecord,
        ended: &BTreeMap<NodeId, SessionId>,
    ) -> Option<NodeId> {
        let sealed = &sealing.sealed;
        let mut eligible = sealed.clone();
        eligible.retain(|node, voter| ended.get(node) != Some(&voter.session));
        let mut preferred = eligible.clone();
        preferred.retain(|node, _| Some(*node) != record.released_by);

        // A voter that is not eligible still counts towards the E voters of a candidate.
        let is_highest_of_enough =
            |best: &NodeId| has_enough(sealed, *best, record.election_quorum);
        let best = |among: &Ends| best_by_version(among).filter(is_highest_of_enough);
        let is_complete = sealed.len() == record.voters.len() || !sealing.waits_for_more;

        match self {
            Self::Epoch if sealing.waits_for_more => best(&preferred),
            Self::Epoch => best(&preferred)
                .or_else(|| best(&eligible))
                .or_else(|| returning_writer(&eligible, sealing, record)),
            Self::None if is_complete => best_by_offset(&eligible),
            Self::None => None,
        }
    }
}

/// R14: whether E sealed voters have logs that do not end above that of the candidate. The
/// candidate is one of them.
fn has_enough(sealed: &Ends, candidate: NodeId, election_quorum: usize) -> bool {
    let candidate_end = sealed[&candidate].end;
    let covered = sealed.values().filter(|voter| voter.end <= candidate_end);
    covered.count() >= election_quorum
}

/// R42: the last writer, if fewer than E voters are intact. This requires replies of Q voters, of
/// which some are being repaired. No other writer was published since, and the disk of a writer
/// holds all that it has committed (R6). So its log is complete, and no other log has to confirm
/// that. With fewer than Q voters it could not write, and would only block other elections.
fn returning_writer(eligible: &Ends, sealing: &Sealing, record: &ShardRecord) -> Option<NodeId> {
    let returning = record.last_writer.filter(|node| eligible.contains_key(node))?;
    let replied: BTreeSet<_> = sealing.sealed.keys().chain(&sealing.repairing).collect();
    let can_write = replied.len() >= record.write_quorum;
    (can_write && !sealing.repairing.is_empty()).then_some(returning)
}

/// R14: the voter whose log ends with the highest version. In a tie, the lowest node ID wins.
fn best_by_version(ends: &Ends) -> Option<NodeId> {
    let (best, _) = ends.iter().max_by_key(|(node, voter)| (voter.end, Reverse(**node)))?;
    Some(*best)
}

/// The voter with the longest log. In a tie, the lowest node ID wins.
fn best_by_offset(ends: &Ends) -> Option<NodeId> {
    let (best, _) = ends.iter().max_by_key(|(node, voter)| (voter.end.offset, Reverse(**node)))?;
    Some(*best)
}
