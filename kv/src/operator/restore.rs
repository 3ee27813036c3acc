//! R32: restores the records after the coordination service has lost its data, or has returned with
//! an older copy.
//!
//! Any node may be the only one that has seen a change, or that has an acknowledged write. So a
//! restore needs the description of every node that any description names, unless the operator
//! declares that node lost. It takes the newest record of each shard, and the owners of the slots
//! from the logs. One conditional set then replaces whatever the service has.
//!
//! A restored record has no writer, and an epoch far above every promise, so no earlier writer and
//! no earlier election is valid any more (R3). A member without a disk record counts as one that
//! may have lost data (`agent/disk.rs`), and the others repair it.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::migration::{MigrationId, SlotTable, last_migration, restore_slots};
use kv_core::placement::{LossRecord, names, slot_list};
use kv_core::{Epoch, NodeId, OwnedSlots, ShardId, ShardRecord, SlotRange};
use serde::Serialize;

use super::describe::Description;
use crate::coordination::records::{Records, encode, encode_shard};
use crate::coordination::registry::{self, DiskRecord};
use crate::coordination::snapshot::read_records;
use crate::coordination::{Change, CoordinationError, Session};
use crate::credentials::cluster_name;

/// Distance of a restored number above every known one: of epochs, since a lost node may have
/// promised higher ones, and of migrations.
const NUMBERS_AHEAD: u64 = 1_000_000;

/// Reason that the records were not restored. Nothing has changed, unless the service did not
/// answer.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Coordination(#[from] CoordinationError),
    #[error("none of the directories has a shard record; add the directory of a shard member")]
    NoRecord,
    #[error(
        "there are two different descriptions of {0}; pass only the one of its current directory"
    )]
    Twice(NodeId),
    #[error(
        "{0} is both described and declared lost; remove its description, or remove it from --lost"
    )]
    DescribedAndLost(NodeId),
    #[error("no description mentions {0}; remove it from --lost")]
    UnknownLost(NodeId),
    #[error("{0} and {1} belong to different clusters; pass only the nodes of one cluster")]
    OtherCluster(NodeId, NodeId),
    #[error(
        "the coordination service has the shards of cluster {}, but the directories belong to {}; use another chroot",
        cluster_name(*service),
        cluster_name(*directories)
    )]
    OtherService { service: u64, directories: u64 },
    #[error(
        "the descriptions of {} are missing, and any node may have data that no other one has; add them, or name the nodes \
         whose directories are permanently lost with --lost",
        names(.0)
    )]
    MissingNodes(BTreeSet<NodeId>),
    #[error(
        "slots {} belong or move to a shard of which no node is described; add the descriptions of its nodes, or use \
         --others-are-lost if their directories are permanently lost",
        slot_list(.0)
    )]
    MissingShard(Vec<SlotRange>),
    #[error("no log has the data of slots {}; describe the nodes again after they have all stopped", slot_list(.0))]
    MissingData(Vec<SlotRange>),
    #[error("{} are still running, or their sessions have not expired yet; stop all nodes first", names(.0))]
    Running(BTreeSet<NodeId>),
    #[error("{0} has run since it was described; describe it again")]
    Outdated(NodeId),
    #[error(
        "the described data of {} was given up by `kv admin accept-loss`, and lacks all writes since then; describe the \
         present directories, or name the nodes with --lost if those are permanently lost",
        names(.0)
    )]
    GivenUp(BTreeSet<NodeId>),
}

/// The nodes whose directories are permanently lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lost {
    Nodes(BTreeSet<NodeId>),
    /// All that are not described.
    Others,
}

/// Result of [`restore_records`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Restored {
    /// The id of the cluster, in hexadecimal.
    pub cluster: String,
    /// The described nodes.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes that were left out as lost.
    pub lost: BTreeSet<NodeId>,
    pub shards: Vec<RestoredShard>,
    /// What may be lost, and what to do about it.
    pub warnings: Vec<String>,
}

/// A restored shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RestoredShard {
    pub shard: ShardId,
    /// The epoch from which it continues.
    pub epoch: Epoch,
    pub voters: BTreeSet<NodeId>,
    pub write_quorum: usize,
    pub slots: Vec<SlotRange>,
}

/// Replaces the records in the coordination service by those that follow from the descriptions of
/// the cluster's nodes, which must all be stopped. With `is_dry_run`, only returns the result.
///
/// # Errors
/// Returns a [`RestoreError`] if the descriptions are incomplete or inconsistent, a node is still
/// registered, or the coordination service fails.
pub async fn restore_records(
    session: &dyn Session,
    descriptions: &[Description],
    lost: &Lost,
    is_dry_run: bool,
) -> Result<Restored, RestoreError> {
    let mut restore = Restore::new(descriptions, lost)?;
    registry::catch_up(session).await?;
    let present = restore.read_service(session).await?;
    let (restored, znodes) = restore.plan(&present)?;
    if !is_dry_run {
        session.multi(replace(session, znodes).await?).await?;
    }
    Ok(restored)
}

/// The checked input of a restore.
struct Restore<'a> {
    cluster: u64,
    nodes: BTreeMap<NodeId, &'a Description>,
    lost: BTreeSet<NodeId>,
    are_others_lost: bool,
    /// The newest records that any node has seen.
    newest: Records,
    /// The disks that count from now on.
    disks: BTreeMap<NodeId, DiskRecord>,
    warnings: Vec<String>,
}

impl<'a> Restore<'a> {
    fn new(descriptions: &'a [Description], lost: &Lost) -> Result<Self, RestoreError> {
        let first = descriptions.iter().find_map(|it| Some((it.node, it.cluster?)));
        let (first, cluster) = first.ok_or(RestoreError::NoRecord)?;
        let (mut nodes, mut newest) = (BTreeMap::new(), Records::default());
        for description in descriptions {
            let node = description.node;
            if description.cluster.is_some_and(|other| other != cluster) {
                return Err(RestoreError::OtherCluster(first, node));
            }
            if nodes.insert(node, description).is_some_and(|other| other != description) {
                return Err(RestoreError::Twice(node));
            }
            newest.merge(&description.known.records);
        }
        if newest.shards.is_empty() {
            return Err(RestoreError::NoRecord);
        }
        let records = descriptions.iter().flat_map(|it| it.known.records.shards.values());
        let mut missing: BTreeSet<NodeId> = records.flat_map(|it| it.record.members()).collect();
        missing.retain(|node| !nodes.contains_key(node));
        if let Lost::Nodes(lost) = lost {
            match lost.difference(&missing).next() {
                Some(node) if nodes.contains_key(node) => {
                    return Err(RestoreError::DescribedAndLost(*node));
                }
                Some(node) => return Err(RestoreError::UnknownLost(*node)),
                None if missing != *lost => {
                    return Err(RestoreError::MissingNodes(&missing - lost));
                }
                None => {}
            }
        }
        let disks = nodes.iter().filter(|(_, it)| it.known != Default::default());
        Ok(Self {
            cluster,
            disks: disks.map(|(node, it)| (*node, it.disk)).collect(),
            nodes,
            lost: missing,
            are_others_lost: *lost == Lost::Others,
            newest,
            warnings: Vec::new(),
        })
    }

    /// Checks that the service may be overwritten. Returns what it has of this cluster.
    async fn read_service(&self, session: &dyn Session) -> Result<Records, RestoreError> {
        let running = registry::nodes(session).await?;
        if !running.is_empty() {
            return Err(RestoreError::Running(running));
        }
        let (_, present) = read_records(session).await?;
        let service = session.read(registry::CLUSTER).await?;
        let service = service.map(|it| registry::decode_cluster(&it.data)).transpose()?;
        // A node that started after the loss has created an id for a cluster without shards.
        if let Some(service) =
            service.filter(|id| *id != self.cluster && !present.shards.is_empty())
        {
            return Err(RestoreError::OtherService { service, directories: self.cluster });
        }
        for (node, Description { disk, .. }) in &self.nodes {
            let Some((_, recorded)) = registry::disk(session, *node).await? else { continue };
            if recorded.disk == disk.disk && recorded.end > disk.end {
                return Err(RestoreError::Outdated(*node));
            }
            let is_of_shard = recorded.shard.is_some() && recorded.shard == disk.shard;
            if is_of_shard && recorded.disk != disk.disk && recorded.losses > disk.losses {
                return Err(RestoreError::GivenUp([*node].into()));
            }
        }
        Ok(present)
    }

    /// The result, and the content of all znodes.
    fn plan(
        &mut self,
        present: &Records,
    ) -> Result<(Restored, BTreeMap<String, Vec<u8>>), RestoreError> {
        let unknown = self.slots_of_unknown_shards();
        if !unknown.is_empty() && !self.are_others_lost {
            return Err(RestoreError::MissingShard(unknown));
        }
        let mut znodes = BTreeMap::new();
        let mut shards = Vec::new();
        for newest in self.newest.shards.clone().into_values() {
            self.check_promises(&newest.record)?;
            let losses = self.count_losses(newest.record.shard);
            if losses > 0 {
                let list: Vec<_> = (0..losses).map(|_| LossRecord::default()).collect();
                znodes.insert(registry::losses_path(newest.record.shard), encode(&list));
            }
            shards.push(self.shard(newest.record, losses));
        }
        let records = self.newest.shards.values().chain(present.shards.values());
        let promises = self.nodes.values().map(|it| it.promised);
        let highest = records.map(|it| it.record.epoch).chain(promises).max().unwrap_or_default();
        let epoch = Epoch(highest.0 + NUMBERS_AHEAD);
        let mut desired = self.newest.desired.clone();
        let known =
            [last_migration(&shards), desired.last_migration, present.desired.last_migration];
        let last = known.into_iter().max().unwrap_or_default();
        let missing = restore_slots(&mut shards, epoch);
        let mut shards: Vec<ShardRecord> = shards.into_iter().map(|(record, _)| record).collect();
        self.give_up(&missing, &unknown, &mut shards)?;

        desired.generation = desired.generation.max(present.desired.generation) + 1;
        desired.last_migration = MigrationId(last.0 + NUMBERS_AHEAD);
        desired.restored_logs = self.nodes.iter().map(|(id, it)| (*id, it.log.end())).collect();
        // Records of an earlier version of the program have no such numbers yet.
        if desired.revision > 0 {
            desired.shards = shards.iter().map(|record| record.shard).collect();
            let next = shards.last().map(|last| ShardId(last.shard.0 + 1)).unwrap_or_default();
            desired.next_shard = next.max(desired.next_shard).max(present.desired.next_shard);
        }
        znodes.insert(registry::CLUSTER.to_owned(), registry::encode_cluster(self.cluster));
        znodes.insert(registry::PLACEMENT.to_owned(), encode(&desired));
        znodes.extend(shards.iter().map(|it| (registry::shard_path(it.shard), encode_shard(it))));
        znodes.extend(self.disks.iter().map(|(id, it)| (registry::disk_path(*id), encode(it))));
        Ok((self.summary(&shards), znodes))
    }

    /// The slots that no known record gives to its shard, or that move to or from an unknown shard.
    fn slots_of_unknown_shards(&self) -> Vec<SlotRange> {
        let records = self.newest.shards.values().map(|it| &it.record);
        let is_known = |shard: &ShardId| {
            self.newest.shards.contains_key(shard) || self.newest.desired.is_removed(*shard)
        };
        let migrations = records.clone().flat_map(|record| &record.migrations);
        let (known, unknown): (Vec<_>, Vec<_>) =
            migrations.partition(|it| is_known(&it.source) && is_known(&it.target));
        let owned = records.flat_map(ShardRecord::ranges);
        let named: Vec<SlotRange> =
            owned.chain(known.iter().flat_map(|it| it.slots.clone())).collect();
        let mut slots = SlotRange::without(&SlotRange::with(|_| true), &named);
        slots.extend(unknown.iter().flat_map(|it| &it.slots));
        SlotRange::joined(slots)
    }

    /// Compares a record with the directories of its voters. If it has a writer, that has promised
    /// its epoch, or was about to. A directory that lacks the promise may be an older copy.
    fn check_promises(&mut self, record: &ShardRecord) -> Result<(), RestoreError> {
        let voters = record.voters.iter().map(|node| self.nodes.get(node));
        let Some(voters) = voters.collect::<Option<Vec<_>>>() else { return Ok(()) };
        let promised = voters.iter().map(|it| it.promised).max().unwrap_or_default();
        let has_data = voters.iter().any(|it| it.promised > Epoch(0) && !it.disk.is_repairing);
        if record.writer.is_none() || !has_data {
            return Ok(());
        }
        if promised < record.loss_epoch {
            return Err(RestoreError::GivenUp(record.voters.clone()));
        }
        if promised < record.epoch {
            self.warnings.push(format!(
                "shard {} had a writer in epoch {}, but its directories end in epoch {promised}; if they are older copies, \
                 the writes since then are lost",
                record.shard, record.epoch
            ));
        }
        Ok(())
    }

    /// The number of a shard's accepted losses. The disks that have seen the last one count. The
    /// nodes of the others abandon their data when they start.
    fn count_losses(&mut self, shard: ShardId) -> u64 {
        let of_shard = self.nodes.values().filter(|it| it.known.home == Some(shard));
        let seen = |it: &Description| it.known.own().map(|record| record.loss_epoch);
        let last = of_shard.clone().map(|it| seen(it)).max().flatten();
        let counts = of_shard.clone().map(|it| it.disk.losses + u64::from(seen(it) < last));
        let count = counts.max().unwrap_or(0);
        for description in of_shard.filter(|it| seen(it) == last && last > Some(Epoch(0))) {
            self.disks.entry(description.node).and_modify(|disk| disk.losses = count);
        }
        count
    }

    /// The record of a shard without a writer, and the states of the slots by its best log.
    fn shard(&mut self, newest: ShardRecord, losses: u64) -> (ShardRecord, SlotTable) {
        let (shard, voters) = (newest.shard, &newest.voters);
        let counts = |node: &NodeId| self.disks.get(node).is_some_and(|it| it.losses == losses);
        let logs = voters.iter().filter(|node| counts(node)).map(|node| self.nodes[node]);
        let logs: Vec<&Description> = logs.collect();
        let mut intact = logs.clone();
        intact.retain(|it| !it.disk.is_repairing);
        let can_elect = intact.len() >= newest.election_quorum;
        let candidates = if can_elect { &intact } else { &logs };
        let best = candidates.iter().copied().max_by_key(|it| it.log.end());
        let others = voters - &intact.iter().map(|it| it.node).collect();
        if !can_elect {
            self.warnings.push(format!(
                "shard {shard} may have lost acknowledged writes: the data of {} is missing or incomplete, and a write \
                 needed {} of its replicas. It serves nothing until these nodes run, with new directories if they have none, \
                 and `kv admin accept-loss --shard {} --lost {}` gives those writes up",
                names(&others),
                newest.write_quorum,
                shard.0,
                others.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(","),
            ));
        }
        // Some of the logs that lack entries may be older copies, so they must not elect a writer
        // by themselves. Nor may one be elected whose slots have other states. These are repaired.
        if let Some(best) = best {
            let lacks_end = |it: &Description| !it.log.holds(best.log.end());
            let can_outvote =
                intact.iter().filter(|it| lacks_end(it)).count() >= newest.election_quorum;
            for other in intact {
                let differs = !best.log.holds(other.log.end()) && best.slots != other.slots;
                if differs || (can_outvote && lacks_end(other)) {
                    self.disks.remove(&other.node);
                }
            }
        }
        // Like a last writer, the best of E intact logs has every committed entry (R42).
        let last_writer = best.filter(|_| can_elect).map(|it| it.node);
        // The reconciler repeats what is still wanted. An earlier version has no other note of it.
        let requested = newest.requested.clone().filter(|_| self.newest.desired.revision == 0);
        let record =
            ShardRecord { writer: None, released_by: None, last_writer, requested, ..newest };
        (record, best.map(|it| it.slots.clone()).unwrap_or_default())
    }

    /// R35: lets the shards serve the `missing` slots, of which no log has all data. Those without
    /// any owner go to the first shard.
    fn give_up(
        &mut self,
        missing: &[SlotRange],
        unknown: &[SlotRange],
        shards: &mut [ShardRecord],
    ) -> Result<(), RestoreError> {
        let affected = SlotRange::joined([missing, unknown].concat());
        if affected.is_empty() {
            return Ok(());
        }
        let is_damaged = self.nodes.values().any(|it| it.disk.is_repairing);
        if self.lost.is_empty() && !self.are_others_lost && !is_damaged {
            return Err(RestoreError::MissingData(affected));
        }
        let slots = slot_list(&affected);
        self.warnings.push(format!("the data of slots {slots} is lost, or older than it was"));
        let owned: Vec<SlotRange> = shards.iter().flat_map(ShardRecord::ranges).collect();
        let mut without_owner = SlotRange::without(missing, &owned);
        for record in shards {
            let slots = [record.ranges(), std::mem::take(&mut without_owner)].concat();
            if !SlotRange::common(&slots, missing).is_empty() {
                let (slots, since) = (SlotRange::joined(slots).into_iter(), record.epoch);
                record.slots = slots.map(|range| OwnedSlots { range, since }).collect();
                record.loss_epoch = since;
            }
        }
        Ok(())
    }

    fn summary(&self, shards: &[ShardRecord]) -> Restored {
        let mut warnings = self.warnings.clone();
        if self.newest.desired.revision == 0 {
            warnings.push(
                "the directories are from a version that stored no decisions of operators; repeat `kv admin drain` and \
                 `set-placement`, and start idle nodes only after that"
                    .to_owned(),
            );
        }
        if !self.lost.is_empty() {
            warnings.push(format!(
                "if only {} saw the last changes of members, quorums or slots, these changes are lost, and so may be the \
                 writes since then",
                names(&self.lost)
            ));
        }
        let shard = |record: &ShardRecord| RestoredShard {
            shard: record.shard,
            epoch: record.epoch,
            voters: record.voters.clone(),
            write_quorum: record.write_quorum,
            slots: record.ranges(),
        };
        Restored {
            cluster: cluster_name(self.cluster),
            nodes: self.nodes.keys().copied().collect(),
            lost: self.lost.clone(),
            shards: shards.iter().map(shard).collect(),
            warnings,
        }
    }
}

/// The changes after which the service has these persistent znodes, and no others of their kinds.
async fn replace(
    session: &dyn Session,
    mut znodes: BTreeMap<String, Vec<u8>>,
) -> Result<Vec<Change>, CoordinationError> {
    let mut paths: BTreeSet<String> = znodes.keys().cloned().collect();
    paths.insert(registry::OUTDATED.to_owned());
    for parent in [registry::SHARDS, registry::DISKS, registry::LOSSES] {
        let children = session.children(parent).await?;
        paths.extend(children.into_iter().map(|name| format!("{parent}/{name}")));
    }
    let mut changes = Vec::new();
    for path in paths {
        let version = session.read(&path).await?.map(|znode| znode.version);
        match znodes.remove(&path) {
            Some(data) => changes.push(registry::write(path, version, data)),
            None if version.is_some() => changes.push(Change::Delete { path, version }),
            None => {}
        }
    }
    Ok(changes)
}
