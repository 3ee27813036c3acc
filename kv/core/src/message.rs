//! Messages between the members of a shard. Any message may be lost, duplicated, delayed or
//! reordered.

use crate::{Entry, Epoch, Offset, SessionId, Version};

/// A message between members. R2: every message carries its epoch, and counts only in that epoch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Message {
    /// The epoch of the writer or of the election. A reply repeats the epoch of its request.
    pub epoch: Epoch,
    /// The content.
    pub body: Body,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Body {
    /// Writer to replica: append `entries` after `prev`. Without entries, it is a heartbeat (R4,
    /// R7).
    Prepare {
        /// The entry before the first of `entries`.
        prev: Version,
        /// Consecutive entries; the first has the offset `prev.offset + 1`.
        entries: Vec<Entry>,
        /// The writer's commit offset.
        committed: Offset,
    },
    /// Replica to writer: the replica's log equals the writer's up to `upto`, and is synced up to
    /// there (R4).
    Prepared {
        /// The last synced entry that `Prepare`s of this epoch verified.
        upto: Offset,
        /// The replica's commit offset.
        committed: Offset,
    },
    /// Replica to writer: the replica does not hold `prev`.
    PrepareRejected {
        /// The `prev` that was refused.
        prev: Version,
        /// The replica's greatest entry that is not above `prev`.
        hint: Version,
    },
    /// Reply to any message of an epoch below the promise (R3).
    Stale {
        /// The promise.
        promised: Epoch,
    },
    /// Writer to replica: Q voters hold all entries up to `upto` on disk.
    Commit {
        /// The commit offset.
        upto: Offset,
    },
    /// Replica to writer: the replica has committed (applied) all entries up to `upto`.
    Committed {
        /// The commit offset.
        upto: Offset,
    },
    /// Elector to voter: promise this epoch and report the end of your log (R13). Under
    /// `Fencing::None` the voter promises nothing.
    Seal,
    /// Voter to elector: the promise is synced, and the synced log ends at `end`.
    Sealed {
        /// The last synced entry.
        end: Version,
        /// The session under which the voter may be published.
        session: SessionId,
    },
    /// Writer to voter, for `quorum` reads: confirm that you have promised no higher epoch.
    Confirm {
        /// The number of the batch of reads. Confirmations of an earlier batch do not count.
        round: u64,
    },
    /// Voter to writer: the voter has promised no higher epoch.
    Confirmed {
        /// The number of the confirmed batch.
        round: u64,
    },
    /// Repairing member to writer or elector: the disk has lost synced data, so earlier replies of
    /// this member no longer count (R41).
    RepairRequest {
        /// The session of the repairing member. It identifies the incarnation that reports the
        /// loss.
        session: SessionId,
    },
    /// Writer to repairing member: all data that the member can have lost lies at or below `end`.
    RepairTarget {
        /// The session of the incarnation that reported the loss.
        session: SessionId,
        /// The end of the writer's log.
        end: Offset,
    },
    /// Writer to replica: the writer no longer has the entries that the replica lacks, and offers a
    /// snapshot instead.
    SnapshotOffer {
        /// The last entry that the snapshot covers.
        at: Version,
        /// The size of the snapshot in bytes.
        bytes: u64,
    },
    /// Writer to replica, under `Fencing::None` only: remove the entries above `after`.
    Rollback {
        /// The last entry that stays.
        after: Offset,
    },
}
