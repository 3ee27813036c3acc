//! Data that counts as durable is synced, stores agree on the content at each position of the log,
//! and a node repairs its disk if, and as long as, it may have lost data (R41).

use std::collections::BTreeMap;

use kv::store::Applied;
use kv_core::{Event, NodeId, Offset, Replica, Version};

use crate::disk::{DiskViolation, ENGINE, LOG, SimDisk};

/// A wrong use of a disk. The text continues a sentence that begins with the name of the process.
#[derive(Debug, thiserror::Error)]
pub(super) enum StorageViolation {
    #[error(transparent)]
    Disk(#[from] DiskViolation),
    #[error("repairs its disk although it lost no data")]
    NeedlessRepair,
    #[error("does not continue the repair of its disk (R41)")]
    AbandonedRepair,
}

/// Two stores that have applied the same log, and differ.
#[derive(Debug, thiserror::Error)]
#[error("the stores of {node} and {first} have different data at entry {version}")]
pub(super) struct StoresDiffer {
    node: NodeId,
    first: NodeId,
    version: Version,
}

/// The disks and the stores of a cluster.
#[derive(Debug, Default)]
pub(super) struct Storage {
    /// The repairs of each node, by the name of the disk. A node and its copy have a disk each.
    repairs: BTreeMap<NodeId, BTreeMap<String, Repairs>>,
    /// Digest of a store's content by the position in the log, and the node that had it first.
    contents: BTreeMap<(Version, u32), (NodeId, u32)>,
}

/// The repairs of one disk. Damage is counted by [`SimDisk::damage`].
#[derive(Debug, Default)]
struct Repairs {
    /// The damage count when the current repair started.
    running: Option<u64>,
    /// A finished repair that may not be durable yet.
    finished: Option<FinishedRepair>,
    /// The damage count of the last durably finished repair.
    repaired: u64,
}

#[derive(Debug)]
struct FinishedRepair {
    /// The damage count when it started.
    damage: u64,
    /// The end of the log when it finished.
    log_end: Offset,
}

impl Storage {
    /// Checks that the disk is in the state that an event claims.
    pub(super) fn on_event(
        &mut self,
        node: NodeId,
        disk: &SimDisk,
        event: &Event,
        replica: &Replica,
    ) -> Result<(), StorageViolation> {
        match event {
            Event::Started { .. } => disk.check_synced(LOG)?,
            Event::Synced(_) => disk.check_log_writes()?,
            Event::Checkpoint(_) | Event::Installed { .. } => {
                disk.check_synced(ENGINE)?;
                return Ok(disk.check_no_old_files()?);
            }
            Event::DataLost { .. } | Event::RepairFinished => {}
            _ => return Ok(()),
        }
        self.follow_repair(node, disk, event, replica)
    }

    /// Checks that a repair has a reason, and continues until it is finished.
    fn follow_repair(
        &mut self,
        node: NodeId,
        disk: &SimDisk,
        event: &Event,
        replica: &Replica,
    ) -> Result<(), StorageViolation> {
        let disks = self.repairs.entry(node).or_default();
        let is_copied = disks.len() > 1; // Each of the two lacks what the other has written.
        let repairs = disks.entry(disk.name()).or_default();

        match *event {
            Event::DataLost { .. } => {
                let damage = disk.damage();
                repairs.running = Some(damage);
                repairs.finished = None;

                // A disk whose loss an operator has accepted is repaired regardless of its content
                // (R35).
                let may_be_given_up =
                    replica.observed().is_some_and(|observed| observed.record.loss_epoch.0 > 0);
                if damage == repairs.repaired && !is_copied && !may_be_given_up {
                    return Err(StorageViolation::NeedlessRepair);
                }
            }
            Event::RepairFinished => {
                let log_end = replica.log().end().offset;
                repairs.finished =
                    repairs.running.take().map(|damage| FinishedRepair { damage, log_end });
            }
            Event::Synced(_) if repairs.running.is_some() && !replica.is_repairing() => {
                return Err(StorageViolation::AbandonedRepair);
            }
            // A later entry is synced, so the end of the repair is, too.
            Event::Synced(synced) if !replica.is_repairing() => {
                if let Some(repair) =
                    repairs.finished.take_if(|repair| synced.offset > repair.log_end)
                {
                    repairs.repaired = repair.damage;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that all stores have the same content digest at this log position.
    pub(super) fn stored(
        &mut self,
        node: NodeId,
        at: Applied,
        digest: u32,
    ) -> Result<(), StoresDiffer> {
        let Applied { version, chain } = at;
        let (first, expected) = *self.contents.entry((version, chain)).or_insert((node, digest));
        if digest == expected {
            return Ok(());
        }
        Err(StoresDiffer { node, first, version })
    }
}
