//! Restores the shard records after the coordination service has lost its data.
//!
//! Each node stores the last record of its shard that it saw, the id of its cluster, and the id of
//! its disk. From the directories of stopped nodes, this module restores the id of the cluster, the
//! shard records, the disk records, and the number of accepted losses. A restored record has no
//! writer, and an epoch far above every promise, also above those of nodes whose directories are
//! missing. So no earlier writer and no earlier election is valid any more (R3).
//!
//! Slots may have moved since a node saw its record. So their owners follow from the logs (R32),
//! and the records are restored only when E members of each shard are known. Until then the reports
//! of the nodes are kept in the service, so that the command can run on several machines. Later
//! runs add the disks of further nodes. A voter whose directory is never given counts as one that
//! may have lost data (`agent/disk.rs`), and is repaired by the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_core::migration::{MigrationId, SlotTable, last_migration, restore_slots};
use kv_core::{Epoch, NodeId, ShardId, ShardRecord, SlotRange, Version};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::coordination::records::Requests;
use crate::coordination::records::{decode_shard, encode};
use crate::coordination::registry::{self, DiskRecord, LossRecord};
use crate::coordination::{Change, CoordinationError, Session};
use crate::credentials::cluster_name;
use crate::data_dir::{self, DirLock};
use crate::engine::EngineConfig;
use crate::error::NodeError;
use crate::fs::FileSystem;
use crate::wal::inspection::{Inspection, inspect};
use crate::{integrity, store};

/// Reason that records cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Directory(#[from] NodeError),
    #[error(transparent)]
    Coordination(#[from] CoordinationError),
    #[error("{0} belongs to no cluster yet; use that of a node that has joined one")]
    NoCluster(String),
    #[error(
        "{directory} belongs to cluster {}, the others to {}; use the directories of one cluster",
        cluster_name(*cluster),
        cluster_name(*others)
    )]
    OtherDirectory { directory: String, cluster: u64, others: u64 },
    #[error(
        "the coordination service has the shards of cluster {}, but the directories belong to {}; use another chroot",
        cluster_name(*service),
        cluster_name(*directories)
    )]
    OtherService { service: u64, directories: u64 },
    #[error(
        "none of the directories has a shard record; add that of a node that was a member of a shard"
    )]
    NoRecord,
    #[error(
        "the znode `{REPORTS}` is not of this version; delete it, and name all directories again"
    )]
    Reports,
}

/// Distance of a restored number above every known one: of epochs, since each promise comes from a
/// record and an unknown one is at most a few epochs higher, and of migrations.
const NUMBERS_AHEAD: u64 = 1_000_000;

/// Znode with the reports of stopped nodes, while those of others are missing.
const REPORTS: &str = "restoring";

/// Result of [`restore_records`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    pub cluster: u64,
    /// The shards, with their voters and the epoch from which they continue.
    pub shards: BTreeMap<ShardId, (Epoch, BTreeSet<NodeId>)>,
    /// The nodes whose disks the service knows now.
    pub nodes: BTreeSet<NodeId>,
    /// The shards of which too few members are known for an election, with the others. Nothing is
    /// restored then.
    pub incomplete: BTreeMap<ShardId, BTreeSet<NodeId>>,
    /// The slots of which no known node has all data. Nothing is restored then.
    pub missing: Vec<SlotRange>,
}

/// Content of the directory of a stopped node.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Report {
    cluster: u64,
    disk: DiskRecord,
    promised: Epoch,
    end: Version,
    /// The last record of its shard that the node saw, as in the coordination service.
    record: Option<String>,
    slots: SlotTable,
}

/// Restores the records that the coordination service held of the cluster of these directories.
/// Their nodes must be down.
///
/// With `are_others_lost`, the shards continue without the members that are unknown, and may need
/// `accept_loss`.
///
/// # Errors
/// If a directory or the service cannot be used. Nothing has changed then, unless the service did
/// not answer.
pub async fn restore_records(
    session: &dyn Session,
    directories: &[Arc<dyn FileSystem>],
    are_others_lost: bool,
    seed: u64,
) -> Result<Restored, RestoreError> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut locks = Vec::new();
    let (version, mut reports) = read_reports(session).await?;
    for directory in directories {
        let (lock, node, report) = read(directory, rng.random()).await?;
        let others = reports.values().next().map_or(report.cluster, |it| it.cluster);
        if report.cluster != others {
            return Err(RestoreError::OtherDirectory {
                directory: directory.describe(),
                cluster: report.cluster,
                others,
            });
        }
        locks.push(lock);
        reports.insert(node, report);
    }
    let cluster = reports.values().next().ok_or(RestoreError::NoRecord)?.cluster;
    let mut restored =
        Restored { cluster, nodes: reports.keys().copied().collect(), ..Restored::default() };
    let mut changes: Vec<Change> = name_cluster(session, cluster).await?.into_iter().collect();
    let existing = registry::shards(session).await?;
    if existing.is_empty() {
        changes.extend(restored.restore_shards(&reports, are_others_lost)?);
        if restored.shards.is_empty() {
            return Err(RestoreError::NoRecord);
        }
        if !restored.is_complete() {
            let kept = registry::write(REPORTS.to_owned(), version, encode(&reports));
            session.multi(vec![kept]).await?;
            return Ok(restored);
        }
    }
    for shard in existing {
        if let Some((_, record)) = registry::record(session, shard).await? {
            restored.shards.insert(shard, (record.epoch, record.voters));
        }
    }
    for (node, report) in &reports {
        if registry::disk(session, *node).await?.is_none() {
            changes.push(registry::set_disk(*node, None, &report.disk));
        }
    }
    changes.extend(
        version.map(|version| Change::Delete { path: REPORTS.to_owned(), version: Some(version) }),
    );
    if !changes.is_empty() {
        session.multi(changes).await?;
    }
    Ok(restored)
}

/// The reports of earlier runs, and the version of their znode.
async fn read_reports(
    session: &dyn Session,
) -> Result<(Option<u64>, BTreeMap<NodeId, Report>), RestoreError> {
    let Some(znode) = session.read(REPORTS).await? else {
        return Ok((None, BTreeMap::new()));
    };
    let reports = serde_json::from_slice(&znode.data);
    let reports = reports.map_err(|_| RestoreError::Reports)?;
    Ok((Some(znode.version), reports))
}

async fn read(
    directory: &Arc<dyn FileSystem>,
    fresh: u64,
) -> Result<(DirLock, NodeId, Report), RestoreError> {
    let (lock, node) =
        data_dir::claim_as_owner(directory.as_ref()).await.map_err(NodeError::from)?;
    let cluster = data_dir::cluster(directory.as_ref()).map_err(NodeError::from)?;
    let cluster = cluster.ok_or_else(|| RestoreError::NoCluster(directory.describe()))?;
    let identity = data_dir::disk(directory.as_ref(), fresh).await.map_err(NodeError::from)?;
    let log = inspect(directory.as_ref(), &mut |_, _, _| {}).map_err(NodeError::from)?;
    let record = data_dir::last_shard(directory.as_ref());
    let shard = record.as_deref().map(decode_shard).transpose()?;
    let report = Report {
        cluster,
        disk: DiskRecord {
            disk: identity.id,
            end: log.found_end,
            is_repairing: log.suspect.is_some() || log.damaged.is_some(),
            losses: identity.losses,
            shard: shard.map(|record| record.shard.0),
        },
        promised: log.promised,
        end: log.end,
        record: record.map(|record| String::from_utf8_lossy(&record).into_owned()),
        slots: slots(directory, &log)?,
    };
    Ok((lock, node, report))
}

/// The states of the slots by the whole log of a directory.
fn slots(directory: &Arc<dyn FileSystem>, log: &Inspection) -> Result<SlotTable, RestoreError> {
    let Some(generation) = integrity::check(directory.as_ref())? else {
        return Ok(SlotTable::default()); // The node has never applied an entry.
    };
    let (position, _) =
        store::inspect(directory, generation, EngineConfig::default()).map_err(NodeError::from)?;
    let (applied, mut slots) = (position.names.end().offset, position.slots);
    for (version, entry) in log.slots.iter().filter(|(version, _)| version.offset > applied) {
        slots.apply(version.epoch, entry);
    }
    Ok(slots)
}

/// Change that gives the service the id of the cluster, if it has none, or that of a cluster
/// without shards.
async fn name_cluster(session: &dyn Session, cluster: u64) -> Result<Option<Change>, RestoreError> {
    let name = |version| {
        let data = registry::encode_cluster(cluster);
        registry::write(registry::CLUSTER.to_owned(), version, data)
    };
    let Some(znode) = session.read(registry::CLUSTER).await? else {
        return Ok(Some(name(None)));
    };
    let service = registry::decode_cluster(&znode.data)?;
    if service == cluster {
        return Ok(None);
    }
    // The first node that started after the loss has created an id for a cluster without shards.
    if !registry::shards(session).await?.is_empty() {
        return Err(RestoreError::OtherService { service, directories: cluster });
    }
    Ok(Some(name(Some(znode.version))))
}

/// The newest record of each shard that any of the nodes has seen.
fn newest_records(reports: &BTreeMap<NodeId, Report>) -> Result<Vec<ShardRecord>, RestoreError> {
    let mut newest: BTreeMap<ShardId, ShardRecord> = BTreeMap::new();
    for record in reports.values().filter_map(|report| report.record.as_ref()) {
        let record = decode_shard(record.as_bytes())?;
        let known = newest.get(&record.shard);
        if known.is_none_or(|known| known.epoch < record.epoch) {
            newest.insert(record.shard, record);
        }
    }
    Ok(newest.into_values().collect())
}

impl Restored {
    /// Whether the records are restored.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.incomplete.is_empty() && self.missing.is_empty()
    }

    /// Returns the changes that create the shards.
    fn restore_shards(
        &mut self,
        reports: &BTreeMap<NodeId, Report>,
        are_others_lost: bool,
    ) -> Result<Vec<Change>, RestoreError> {
        let mut shards = Vec::new();
        let mut changes = Vec::new();
        for newest in newest_records(reports)? {
            let voters = newest.voters.iter().filter_map(|node| reports.get(node));
            let highest = voters.clone().map(|it| it.promised).max().unwrap_or_default();
            let record = ShardRecord {
                epoch: Epoch(highest.max(newest.epoch).0 + NUMBERS_AHEAD),
                writer: None,
                released_by: None,
                last_writer: None,
                requested: None,
                ..newest.clone()
            };
            let losses = voters.clone().map(|it| it.disk.losses).max().unwrap_or(0);
            if losses > 0 {
                // Only their number is known.
                let list =
                    vec![LossRecord::default(); usize::try_from(losses).unwrap_or(usize::MAX)];
                changes.push(registry::set_losses(record.shard, None, &list));
            }
            // A member that may have lost data takes part in no election.
            let intact = voters.filter(|report| !report.disk.is_repairing);
            if intact.clone().count() < record.election_quorum && !are_others_lost {
                let is_unknown = |node: &&NodeId| !reports.contains_key(node);
                let others = record.voters.iter().filter(is_unknown).copied().collect();
                self.incomplete.insert(record.shard, others);
            }
            let best = intact.max_by_key(|report| report.end);
            let slots = best.map_or_else(SlotTable::default, |report| report.slots.clone());
            self.shards.insert(record.shard, (record.epoch, record.voters.clone()));
            shards.push((record, slots));
        }
        let last = last_migration(&shards);
        self.missing = restore_slots(&mut shards);
        let requests =
            Requests { last_migration: MigrationId(last.0 + NUMBERS_AHEAD), ..Requests::default() };
        changes.push(registry::set_placement(None, &requests));
        changes.extend(shards.iter().map(|(record, _)| registry::create_shard(record)));
        Ok(changes)
    }
}
