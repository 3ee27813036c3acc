//! Checks whether the disk that a node starts on holds all data that the node had synced (R40: a
//! member is its disk).
//!
//! A replaced disk and a directory restored from a backup look healthy. So the coordination service
//! stores, in `disks/<node>`, the random id of the disk and the synced end of its log. Each lease
//! write updates them. Before a node registers, it compares:
//!
//! | `disks/<node>` | meaning |
//! |---|---|
//! | has the id, and an end that the log reaches | the disk is intact |
//! | has the id, and a later end | an older copy: data may be lost |
//! | has another id | a replaced disk, or one that was replaced and returns: data may be lost |
//! | is missing, and no shard record names the node | the first start |
//! | is missing, and a shard record names the node | data may be lost, unless the directory predates disk ids |
//!
//! Data may also be lost if another process renews the lease of the node: then this disk is a copy,
//! however new it is.
//!
//! If data may be lost, the node marks the log first. Then the disk gets a new id: it may be a
//! copy, and the original must not count as intact when it returns without the writes of the copy.
//! Then one step registers the node and records the disk, also in the shard record. Only after that
//! does the node get its session, so it takes part in nothing before it is known to need repair
//! (`kv_core`, `replica/catch_up.rs`). After a crash at any point of this sequence, the next start
//! finds the mark or the difference.
//!
//! If an operator has accepted a loss of data since, the disk may hold writes that the shard has
//! dropped. Unless the operator counted this disk in, the node abandons its data: it moves the data
//! aside, and copies the current data from the other members.

use std::collections::BTreeSet;

use kv_core::{NodeId, SessionId, ShardId, Version};

use crate::coordination::registry::{self, DiskRecord, Found};
use crate::coordination::{Change, CoordinationError, Session};
use crate::data_dir::DiskIdentity;
use crate::wal::{DurableLog, LogPosition};

/// Disk of a running node, as its log sees it.
#[derive(Clone, Default)]
pub struct Disk {
    /// End of the log when the node started, until the node has registered once.
    pub found_end: Option<LogPosition>,
    /// Ends of the log in registrations without a reply. One of them may be recorded, and lie
    /// beyond `found_end`.
    pub sent_ends: BTreeSet<LogPosition>,
    /// Part of the log that is on the disk now.
    pub log: DurableLog,
    /// The last entry of the log when the node started.
    pub first_end: Version,
}

/// What the comparison with its record says about a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// It holds all data that the node had synced, as far as that was recorded.
    Intact,
    /// As `Intact`, but an operator has accepted the loss of the data that it lacks.
    LossAccepted,
    /// It may lack data that the node had synced.
    DataLost,
    /// It holds writes that the shard may have dropped.
    Abandoned,
}

/// A disk compared with its record.
pub(super) struct Comparison {
    pub(super) finding: Finding,
    /// The shard that has the node as a member.
    pub(super) shard: Option<ShardId>,
    /// The session that the record of that shard names as its writer.
    pub(super) writer: Option<SessionId>,
    /// The shard to which the disk belongs.
    pub(super) home: Option<ShardId>,
    /// Version of the disk's record, for the change that updates it. None if there is no record.
    pub(super) version: Option<u64>,
    /// Number of data losses that operators have accepted.
    pub(super) losses: u64,
}

/// Compares the disk of a node with its record. `home` is the shard that its directory names.
pub(super) async fn compare(
    session: &dyn Session,
    node: NodeId,
    identity: DiskIdentity,
    disk: &Disk,
    home: Option<ShardId>,
) -> Result<Comparison, CoordinationError> {
    let member_of = registry::shard_with(session, node).await?;
    let shard = member_of.as_ref().map(|record| record.shard);
    let Found { version, value: recorded } =
        registry::find::<DiskRecord>(session, &registry::disk_path(node)).await?;
    let own_record = recorded.filter(|record| record.disk == identity.id);
    let home = shard.or(home).or(own_record.and_then(|record| record.shard).map(ShardId));

    let losses = match &member_of {
        Some(record) => registry::loss_count(session, record).await?,
        // A former member keeps its old count, so that it cannot return after a later loss.
        None => own_record.map_or(identity.losses, |record| record.losses),
    };

    let end = disk.found_end.unwrap_or_else(|| disk.log.end());
    let is_own = |record: &DiskRecord| (record.disk, record.losses) == (identity.id, losses);
    let is_ahead = |record: &DiskRecord| record.end > end && !disk.sent_ends.contains(&record.end);
    let finding = match &recorded {
        Some(record) if is_own(record) && is_ahead(record) => Finding::DataLost,
        Some(record) if is_own(record) => {
            if identity.losses < losses && !record.is_repairing {
                Finding::LossAccepted
            } else {
                Finding::Intact
            }
        }
        _ if identity.losses < losses && disk.first_end != Version::ZERO => Finding::Abandoned,
        Some(_) => Finding::DataLost,
        None if identity.predates_ids => Finding::Intact,
        None if shard.is_some() => Finding::DataLost,
        None => Finding::Intact,
    };

    let writer = member_of.and_then(|record| record.writer).map(|writer| writer.session);
    Ok(Comparison { finding, shard, writer, home, version, losses })
}

/// Disk of a registered node, and its record.
#[derive(Clone)]
pub(super) struct RegisteredDisk {
    pub(super) node: NodeId,
    pub(super) id: u64,
    pub(super) losses: u64,
    pub(super) log: DurableLog,
    pub(super) shard: Option<ShardId>,
    /// The record and its version. If `None`, it has to be read first.
    pub(super) recorded: Option<(u64, DiskRecord)>,
    /// Whether the last reading of the record showed a newly accepted loss.
    pub(super) is_loss_accepted: bool,
}

/// What a lease write does for the record of the disk.
pub(super) struct DiskChange {
    /// `None` if the record is up to date.
    pub(super) change: Option<Change>,
    /// Whether the record was gone, or was not that of this disk.
    pub(super) was_lost: bool,
}

impl RegisteredDisk {
    /// Returns the record that describes the disk now.
    pub(super) fn record(&self) -> DiskRecord {
        DiskRecord {
            disk: self.id,
            end: self.log.end(),
            is_repairing: self.log.may_lack_data(),
            losses: self.losses,
            shard: self.shard.map(|shard| shard.0),
        }
    }

    /// Reads the record if it is not known, and returns what has to be written.
    ///
    /// # Errors
    /// Errors of the session.
    pub(super) async fn change(
        &mut self,
        session: &dyn Session,
    ) -> Result<DiskChange, CoordinationError> {
        let (version, known) = match self.recorded {
            Some(recorded) => recorded,
            None => {
                let path = registry::disk_path(self.node);
                let Found { version, value } = registry::find::<DiskRecord>(session, &path).await?;
                let own =
                    value.filter(|known| known.disk == self.id && known.losses >= self.losses);
                let Some(recorded) = version.zip(own) else {
                    let change = Some(registry::set_disk(self.node, version, &self.record()));
                    return Ok(DiskChange { change, was_lost: true });
                };
                recorded
            }
        };

        self.is_loss_accepted = known.losses > self.losses && !known.is_repairing;
        self.losses = known.losses;
        self.shard = self.shard.or(known.shard.map(ShardId));

        // Until the replica knows of an accepted loss, a record made from its log would undo the
        // operator's change.
        let record = if self.is_loss_accepted { known } else { self.record() };
        self.recorded = Some((version, record));
        let change = registry::set_disk(self.node, Some(version), &record);
        Ok(DiskChange { change: (record != known).then_some(change), was_lost: false })
    }
}
