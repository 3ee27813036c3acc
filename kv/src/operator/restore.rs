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
        let (first, cluster) = descriptions
            .iter()
            .find_map(|description| Some((description.node, description.cluster?)))
            .ok_or(RestoreError::NoRecord)?;

        let mut nodes = BTreeMap::new();
        let mut newest = Records::default();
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

        let missing: BTreeSet<NodeId> = descriptions
            .iter()
            .flat_map(|description| description.known.records.shards.values())
            .flat_map(|revised| revised.record.members())
            .filter(|node| !nodes.contains_key(node))
            .collect();
        if let Lost::Nodes(lost) = lost {
            check_lost(lost, &missing, &nodes)?;
        }

        // A node that has stored no records has never compared its disk with its earlier one.
        let disks = nodes
            .iter()
            .filter(|(_, description)| description.known != Default::default())
            .map(|(node, description)| (*node, description.disk))
            .collect();
        Ok(Self {
            cluster,
            disks,
            nodes,
            lost: missing,
            are_others_lost: *lost == Lost::Others,
            newest,
            warnings: Vec::new(),
        })
    }

    /// Checks that the service may be overwritten. Returns what it has of this cluster.
    async fn read_service(&self, session: &dyn Session) -> Result<Records, RestoreError> {
        registry::has_format(session).await?;
        let running = registry::nodes(session).await?;
        if !running.is_empty() {
            return Err(RestoreError::Running(running));
        }

        let (_, present) = read_records(session).await?;
        let service = registry::cluster(session).await?.value;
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

    /// Returns the summary for the operator, and the content of all znodes by path.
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

        let mut desired = self.newest.desired.clone();
        let last =
            last_migration(&shards).max(desired.last_migration).max(present.desired.last_migration);

        let epoch = Epoch(self.highest_epoch(present).0 + NUMBERS_AHEAD);
        let missing = restore_slots(&mut shards, epoch);
        let mut shards: Vec<ShardRecord> = shards.into_iter().map(|(record, _)| record).collect();
        self.give_up(&missing, &unknown, &mut shards)?;

        desired.generation = desired.generation.max(present.desired.generation) + 1;
        desired.last_migration = MigrationId(last.0 + NUMBERS_AHEAD);
        desired.restored_logs =
            self.nodes.iter().map(|(node, description)| (*node, description.log.end())).collect();
        // Records of an earlier version of the program have no such numbers yet.
        if desired.revision > 0 {
            desired.shards = shards.iter().map(|record| record.shard).collect();
            let next = shards.last().map(|last| ShardId(last.shard.0 + 1)).unwrap_or_default();
            desired.next_shard = next.max(desired.next_shard).max(present.desired.next_shard);
        }

        znodes.insert(registry::CLUSTER.to_owned(), registry::encode_cluster(self.cluster));
        znodes.insert(registry::PLACEMENT.to_owned(), encode(&desired));
        znodes.extend(
            shards.iter().map(|record| (registry::shard_path(record.shard), encode_shard(record))),
        );
        znodes.extend(self.disks.iter().map(|(id, disk)| (registry::disk_path(*id), encode(disk))));
        Ok((self.summary(&shards), znodes))
    }

    /// The highest epoch in any record or promise.
    fn highest_epoch(&self, present: &Records) -> Epoch {
        let records = self.newest.shards.values().chain(present.shards.values());
        let promises = self.nodes.values().map(|description| description.promised);
        records.map(|revised| revised.record.epoch).chain(promises).max().unwrap_or_default()
    }

    /// The slots that no known record gives to its shard, or that move to or from an unknown shard.
    fn slots_of_unknown_shards(&self) -> Vec<SlotRange> {
        let records = self.newest.shards.values().map(|revised| &revised.record);
        let is_known = |shard: &ShardId| {
            self.newest.shards.contains_key(shard) || self.newest.desired.is_removed(*shard)
        };
        let (known, unknown): (Vec<_>, Vec<_>) = records
            .clone()
            .flat_map(|record| &record.migrations)
            .partition(|migration| is_known(&migration.source) && is_known(&migration.target));

        let owned = records.flat_map(ShardRecord::ranges);
        let named: Vec<SlotRange> =
            owned.chain(known.iter().flat_map(|migration| migration.slots.clone())).collect();
        let mut slots = SlotRange::without(&SlotRange::with(|_| true), &named);
        slots.extend(unknown.iter().flat_map(|migration| &migration.slots));
        SlotRange::joined(slots)
    }

    /// Compares a record with the directories of its voters. If the record has a writer, that
    /// writer has promised the record's epoch, or was about to. So directories that lack the
    /// promise may be older copies.
    fn check_promises(&mut self, record: &ShardRecord) -> Result<(), RestoreError> {
        let voters: Option<Vec<_>> =
            record.voters.iter().map(|node| self.nodes.get(node)).collect();
        let Some(voters) = voters else { return Ok(()) };

        let promised = voters.iter().map(|voter| voter.promised).max().unwrap_or_default();
        let has_data =
            voters.iter().any(|voter| voter.promised > Epoch(0) && !voter.disk.is_repairing);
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

    /// Returns the number of a shard's accepted losses. Only the disks that have seen the last loss
    /// get that number. The nodes with other disks abandon their data when they start.
    fn count_losses(&mut self, shard: ShardId) -> u64 {
        let members = self.nodes.values().filter(|node| node.known.home == Some(shard));
        let loss_epoch = |node: &Description| node.known.own().map(|record| record.loss_epoch);
        let last = members.clone().map(|node| loss_epoch(node)).max().flatten();

        // A disk that has not seen the last loss has missed at least one.
        let count = members
            .clone()
            .map(|node| node.disk.losses + u64::from(loss_epoch(node) < last))
            .max()
            .unwrap_or(0);

        for node in members.filter(|node| loss_epoch(node) == last && last > Some(Epoch(0))) {
            self.disks.entry(node.node).and_modify(|disk| disk.losses = count);
        }
        count
    }

    /// The record of a shard without a writer, and the states of the slots by its best log.
    fn shard(&mut self, newest: ShardRecord, losses: u64) -> (ShardRecord, SlotTable) {
        let logs: Vec<&Description> = newest
            .voters
            .iter()
            .filter(|node| self.disks.get(node).is_some_and(|disk| disk.losses == losses))
            .map(|node| self.nodes[node])
            .collect();
        let mut intact = logs.clone();
        intact.retain(|node| !node.disk.is_repairing);

        let can_elect = intact.len() >= newest.election_quorum;
        if !can_elect {
            self.warn_of_lost_writes(&newest, &intact);
        }

        let candidates = if can_elect { &intact } else { &logs };
        let best = candidates.iter().copied().max_by_key(|node| node.log.end());
        if let Some(best) = best {
            self.mark_for_repair(best, &intact, newest.election_quorum);
        }

        // Like a last writer, the best of E intact logs has every committed entry (R42).
        let last_writer = best.filter(|_| can_elect).map(|best| best.node);
        // The reconciler requests a change of members again if it is still wanted. In the records
        // of an earlier version, the request is stored only here.
        let requested = newest.requested.clone().filter(|_| self.newest.desired.revision == 0);
        let record =
            ShardRecord { writer: None, released_by: None, last_writer, requested, ..newest };
        (record, best.map(|best| best.slots.clone()).unwrap_or_default())
    }

    /// Warns that a shard has too few intact logs for an election.
    fn warn_of_lost_writes(&mut self, record: &ShardRecord, intact: &[&Description]) {
        let shard = record.shard;
        let others = &record.voters - &intact.iter().map(|voter| voter.node).collect();
        self.warnings.push(format!(
            "shard {shard} may have lost acknowledged writes: the data of {} is missing or incomplete, and a write \
             needed {} of its replicas. It serves nothing until these nodes run, with new directories if they have none, \
             and `kv admin accept-loss --shard {} --lost {}` gives those writes up",
            names(&others),
            record.write_quorum,
            shard.0,
            others.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(","),
        ));
    }

    /// Removes the disk records of the voters that must be repaired before they vote.
    ///
    /// Logs that lack entries of the best one may be older copies, so they must not elect a writer
    /// by themselves. Nor may a log be elected whose slots have other states.
    fn mark_for_repair(
        &mut self,
        best: &Description,
        intact: &[&Description],
        election_quorum: usize,
    ) {
        let lacks_end = |node: &Description| !node.log.holds(best.log.end());
        let can_outvote = intact.iter().filter(|node| lacks_end(node)).count() >= election_quorum;

        for other in intact {
            let differs = !best.log.holds(other.log.end()) && best.slots != other.slots;
            if differs || (can_outvote && lacks_end(other)) {
                self.disks.remove(&other.node);
            }
        }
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

        let is_damaged = self.nodes.values().any(|node| node.disk.is_repairing);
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
                let since = record.epoch;
                record.slots = SlotRange::joined(slots)
                    .into_iter()
                    .map(|range| OwnedSlots { range, since })
                    .collect();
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

/// Checks that the nodes that the operator has declared lost are exactly the `missing` ones.
fn check_lost(
    lost: &BTreeSet<NodeId>,
    missing: &BTreeSet<NodeId>,
    described: &BTreeMap<NodeId, &Description>,
) -> Result<(), RestoreError> {
    match lost.difference(missing).next() {
        Some(node) if described.contains_key(node) => Err(RestoreError::DescribedAndLost(*node)),
        Some(node) => Err(RestoreError::UnknownLost(*node)),
        None if missing != lost => Err(RestoreError::MissingNodes(missing - lost)),
        None => Ok(()),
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
