//! The shard record: the state of a shard in the coordination service. It changes only by
//! conditional set.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::names;
use crate::{Epoch, Fencing, NodeId, SessionId, ShardId, Slot, SlotRange};

/// The configuration of a shard in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardRecord {
    /// The shard.
    pub shard: ShardId,
    /// The epoch of this configuration.
    pub epoch: Epoch,
    /// The writer. `None` while an election runs and after a release.
    pub writer: Option<WriterRecord>,
    /// The last writer that stepped down (R17). The next election prefers other members.
    pub released_by: Option<NodeId>,
    /// The node that was published last as the writer. Its disk has everything that is committed
    /// (R6), even after the node has lost the role (R42).
    pub last_writer: Option<NodeId>,
    /// The voting members (R18).
    pub voters: BTreeSet<NodeId>,
    /// Q: the number of voters, the writer included, that must commit a write before it is
    /// acknowledged.
    pub write_quorum: usize,
    /// E: the number of voters that must be sealed before one is promoted; Q + E > N.
    pub election_quorum: usize,
    /// The slots that the shard owns.
    pub slots: Vec<OwnedSlots>,
    /// The fencing mode.
    pub fencing: Fencing,
    /// The members that an operator has requested. The writer brings them into effect (R39).
    pub requested: Option<Membership>,
    /// The migrations that move slots into or out of the shard (R24).
    pub migrations: Vec<Migration>,
    /// The members whose disks were replaced, with the id of the present disk of each. The process
    /// on the earlier disk may still run, and must get no messages of later epochs (R40).
    pub replaced_disks: BTreeMap<NodeId, u64>,
    /// The epoch in which an operator last accepted a loss of data; zero if none has. What the log
    /// says about earlier ownerships of slots no longer counts (R35).
    pub loss_epoch: Epoch,
}

/// Slots that a shard owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OwnedSlots {
    /// The slots.
    pub range: SlotRange,
    /// The epoch in which the shard got them: [`OwnedSlots::FIRST`], or a later one after a
    /// migration.
    pub since: Epoch,
}

impl OwnedSlots {
    /// The epoch of the first owner.
    pub const FIRST: Epoch = Epoch(1);

    /// The slots of a new shard.
    #[must_use]
    pub fn first(ranges: &[SlotRange]) -> Vec<Self> {
        let since = Self::FIRST;
        ranges.iter().map(|&range| Self { range, since }).collect()
    }

    /// The slots, without their epochs.
    #[must_use]
    pub fn ranges(owned: &[Self]) -> Vec<SlotRange> {
        owned.iter().map(|owned| owned.range).collect()
    }

    /// The epoch in which the owner got a slot that is among these.
    #[must_use]
    pub fn since(owned: &[Self], slot: Slot) -> Option<Epoch> {
        let found = owned.iter().find(|owned| owned.range.contains(slot))?;
        Some(found.since)
    }
}

/// The voters of a shard, and Q.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Membership {
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The number of voters that must commit a write.
    pub write_quorum: usize,
}

impl Membership {
    /// N - Q + 1: the smallest election quorum that intersects every write quorum.
    #[must_use]
    pub fn least_election_quorum(&self) -> usize {
        (self.voters.len() + 1).saturating_sub(self.write_quorum)
    }
}

impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let voters = names(&self.voters);
        write!(f, "{voters} (write quorum {})", self.write_quorum)
    }
}

impl ShardRecord {
    /// The record of a new fenced shard without slots.
    #[must_use]
    pub fn new(shard: ShardId, members: Membership, writer: Option<WriterRecord>) -> Self {
        let election_quorum = members.least_election_quorum();
        let Membership { voters, write_quorum } = members;
        Self {
            shard,
            epoch: OwnedSlots::FIRST,
            writer,
            released_by: None,
            last_writer: writer.map(|writer| writer.node),
            election_quorum,
            voters,
            write_quorum,
            slots: Vec::new(),
            fencing: Fencing::Epoch,
            requested: None,
            migrations: Vec::new(),
            replaced_disks: BTreeMap::new(),
            loss_epoch: Epoch(0),
        }
    }

    /// Whether E is above its minimum, because it was configured or raised by an accepted loss
    /// (R35).
    #[must_use]
    pub fn is_election_quorum_raised(&self) -> bool {
        self.election_quorum + self.write_quorum > self.voters.len() + 1
    }

    /// The voters and Q.
    #[must_use]
    pub fn membership(&self) -> Membership {
        Membership { voters: self.voters.clone(), write_quorum: self.write_quorum }
    }

    /// The slots that the shard owns, as few ranges as possible.
    #[must_use]
    pub fn ranges(&self) -> Vec<SlotRange> {
        SlotRange::joined(OwnedSlots::ranges(&self.slots))
    }

    /// R34: whether the protocol can lead from an earlier record to this one. Within an epoch, the
    /// voters stay the same, and the writer loses the role only by releasing it.
    #[must_use]
    pub fn can_follow(&self, earlier: &Self) -> bool {
        if self.epoch != earlier.epoch || self.fencing != Fencing::Epoch {
            return self.epoch >= earlier.epoch;
        }

        let is_released =
            |writer: WriterRecord| self.writer.is_none() && self.released_by == Some(writer.node);
        let is_writer_right =
            earlier.writer.is_none_or(|writer| self.writer == Some(writer) || is_released(writer));
        is_writer_right && self.membership() == earlier.membership()
    }

    /// The members whose disks were replaced since an earlier record, or at any time if there is
    /// none.
    #[must_use]
    pub fn replaced_since(&self, earlier: Option<&Self>) -> Vec<NodeId> {
        let before = |node: &NodeId| earlier?.replaced_disks.get(node);
        let replaced = self.replaced_disks.iter().filter(|(node, disk)| before(node) != Some(disk));
        replaced.map(|(node, _)| *node).collect()
    }

    /// Whether a node is a member: a voter, or a node that copies the log to become one (R39).
    #[must_use]
    pub fn has_member(&self, node: NodeId) -> bool {
        let is_joining = |requested: &Membership| requested.voters.contains(&node);
        self.voters.contains(&node) || self.requested.as_ref().is_some_and(is_joining)
    }

    /// The epoch in which the shard got a slot that it owns.
    #[must_use]
    pub fn since(&self, slot: Slot) -> Option<Epoch> {
        OwnedSlots::since(&self.slots, slot)
    }

    /// The members.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        let joining = self.requested.iter().flat_map(|requested| &requested.voters);
        self.voters.iter().chain(joining).copied().collect()
    }
}

/// ID of a migration. IDs are never reused (R24).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct MigrationId(pub u64);

impl MigrationId {
    /// The ID used by entries that are not part of a migration.
    pub const NONE: Self = Self(0);
}

impl fmt::Display for MigrationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A migration, as stored in the records of both shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Migration {
    /// ID of the migration.
    pub id: MigrationId,
    /// The shard that the slots move from.
    pub source: ShardId,
    /// The shard that the slots move to.
    pub target: ShardId,
    /// The slots.
    pub slots: Vec<SlotRange>,
    /// The epoch in which the source got the slots.
    pub since: Epoch,
}

/// The writer as the record names it (R11). Another session of the same node is not the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriterRecord {
    /// The node.
    pub node: NodeId,
    /// The coordination session under which it was published.
    pub session: SessionId,
}

/// A shard record as it was read, and the liveness of the writer node that it names, read
/// afterwards (R12).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ObservedRecord {
    /// Revision of the record, incremented by every set. A conditional set states the revision that
    /// it replaces.
    pub revision: u64,
    /// The record.
    pub record: ShardRecord,
    /// The session under which the record's writer node is registered, if it is.
    pub writer_session: Option<SessionId>,
}

/// Invalid combination of N, Q and E.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumError {
    /// N is not in 1..=`REPLICATION_FACTOR_MAX`.
    ReplicationFactor(usize),
    /// Q is not in 1..=N.
    WriteQuorum {
        /// Q.
        write_quorum: usize,
        /// N.
        replication_factor: usize,
    },
    /// E is not in N − Q + 1..=N.
    ElectionQuorum {
        /// E.
        election_quorum: usize,
        /// Q.
        write_quorum: usize,
        /// N.
        replication_factor: usize,
    },
}

impl fmt::Display for QuorumError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::ReplicationFactor(n) => write!(
                f,
                "replication_factor is {n}; allowed: 1 to {}",
                crate::limits::REPLICATION_FACTOR_MAX
            ),
            Self::WriteQuorum { write_quorum, replication_factor } => write!(
                f,
                "write_quorum is {write_quorum} with replication_factor {replication_factor}; \
                 allowed: 1 to {replication_factor}"
            ),
            Self::ElectionQuorum { election_quorum, write_quorum, replication_factor } => write!(
                f,
                "election_quorum is {election_quorum} with write_quorum {write_quorum} and \
                 replication_factor {replication_factor}: an election could miss an acknowledged \
                 write (Q + E must exceed N); allowed: {} to {replication_factor}",
                replication_factor - write_quorum + 1
            ),
        }
    }
}

impl std::error::Error for QuorumError {}

/// Validates N, Q and E, and returns E: the given one, or N − Q + 1.
///
/// # Errors
/// Returns the value that is out of range, and the allowed range.
pub fn election_quorum(
    replication_factor: usize,
    write_quorum: usize,
    by_hand: Option<usize>,
) -> Result<usize, QuorumError> {
    if !(1..=crate::limits::REPLICATION_FACTOR_MAX).contains(&replication_factor) {
        return Err(QuorumError::ReplicationFactor(replication_factor));
    }
    if !(1..=replication_factor).contains(&write_quorum) {
        return Err(QuorumError::WriteQuorum { write_quorum, replication_factor });
    }
    let least = replication_factor - write_quorum + 1;
    let election_quorum = by_hand.unwrap_or(least);
    if !(least..=replication_factor).contains(&election_quorum) {
        return Err(QuorumError::ElectionQuorum {
            election_quorum,
            write_quorum,
            replication_factor,
        });
    }
    Ok(election_quorum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_quorum_meets_every_election_quorum() {
        for n in 1..=7 {
            for q in 1..=n {
                let e = election_quorum(n, q, None).unwrap();
                assert!(q + e > n && e <= n);
                for by_hand in 0..=n + 1 {
                    let allowed = q + by_hand > n && by_hand <= n;
                    assert_eq!(election_quorum(n, q, Some(by_hand)).is_ok(), allowed);
                }
            }
            assert!(election_quorum(n, n + 1, None).is_err());
            assert!(election_quorum(n, 0, None).is_err());
        }
    }
}
