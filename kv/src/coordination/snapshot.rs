//! Reads the cluster state that placement depends on, and writes changes back with one conditional
//! set.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use futures::try_join;
use kv_core::placement::{Cluster, LossRecord, Node};
use kv_core::{NodeId, ShardId};

use super::records::{Records, Revised};
use super::registry::{self, DiskRecord};
use super::{Change, CoordinationError, Session};

/// A cluster as it was read, with the versions of its znodes.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub cluster: Cluster,
    /// The same desired state and shard records, with their revisions.
    pub records: Records,
    desired_version: Option<u64>,
    disks: BTreeMap<NodeId, (u64, DiskRecord)>,
    losses_versions: BTreeMap<ShardId, Option<u64>>,
}

/// Reads the desired state, and then the shard records. Returns the version of the former, too. If
/// the records are torn, they are so in the service.
///
/// # Errors
/// Returns any error of the session, or `Unreadable` for data in an unknown format.
pub async fn read_records(
    session: &dyn Session,
) -> Result<(Option<u64>, Records), CoordinationError> {
    let mut before = None;
    loop {
        let (version, desired) = registry::desired(session).await?;
        let ids = registry::shards(session).await?;
        let found = try_join_all(ids.into_iter().map(|id| registry::record(session, id))).await?;
        let shards = found
            .into_iter()
            .flatten()
            .map(|(revision, record)| (record.shard, Revised { revision, record }))
            .collect();

        // A change between two reads tears the records, too. Two equal readings rule that out.
        let records = Records { desired, shards };
        if !records.are_torn() || before.as_ref() == Some(&records) {
            return Ok((version, records));
        }
        before = Some(records);
    }
}

impl Snapshot {
    /// Reads the cluster. The liveness of the writers is read after the records (R12).
    ///
    /// # Errors
    /// Returns any error of the session, or `Conflict` if a migration began or ended during the
    /// read.
    pub async fn read(session: &dyn Session) -> Result<Self, CoordinationError> {
        let ((desired_version, records), ids) =
            try_join!(read_records(session), registry::known_nodes(session))?;

        let node = async |id| {
            let (registration, disk) =
                try_join!(registry::registration(session, id), registry::disk(session, id))?;
            Ok::<_, CoordinationError>((id, registration, disk))
        };
        let losses = records.shards.keys().map(|shard| registry::losses(session, *shard));
        let (nodes, losses, domains) = try_join!(
            try_join_all(ids.iter().copied().map(node)),
            try_join_all(losses),
            registry::domains(session, &ids)
        )?;

        let shards = records.shards.iter().map(|(shard, revised)| (*shard, revised.record.clone()));
        let mut cluster = Cluster {
            desired: records.desired.clone(),
            shards: shards.collect(),
            domains,
            ..Cluster::default()
        };

        let mut disks = BTreeMap::new();
        for (id, registration, disk) in nodes {
            let Some((version, disk)) = disk else { continue };
            let DiskRecord { shard, is_repairing, losses, .. } = disk;
            let session = registration.map(|registration| registration.session);
            let node = Node { session, home: shard.map(ShardId), is_repairing, losses };
            cluster.nodes.insert(id, node);
            disks.insert(id, (version, disk));
        }

        let mut losses_versions = BTreeMap::new();
        for (shard, (version, mut list)) in records.shards.keys().zip(losses) {
            // As in `registry::loss_count`, the disks count the losses that the list has lost.
            let record = &records.shards[shard].record;
            let members = disks.iter().filter(|(node, _)| record.has_member(**node));
            let survived = members.filter_map(|(_, (_, disk))| disk.losses_in(*shard)).max();
            let unlisted = survived.unwrap_or(0).saturating_sub(list.len() as u64);
            list.splice(..0, (0..unlisted.min(record.loss_epoch.0)).map(|_| LossRecord::default()));

            cluster.losses.insert(*shard, list);
            losses_versions.insert(*shard, version);
        }

        if !cluster.is_consistent() {
            return Err(CoordinationError::Conflict);
        }
        Ok(Self { cluster, records, desired_version, disks, losses_versions })
    }

    /// Writes a modified copy of the cluster and returns the new records. Every write changes the
    /// desired state, so at most one write based on the same snapshot succeeds.
    ///
    /// # Errors
    /// Returns any error of the session, or `Conflict` if a znode to be written has changed since
    /// it was read.
    pub async fn write(
        &self,
        session: &dyn Session,
        mut next: Cluster,
    ) -> Result<Records, CoordinationError> {
        if next == self.cluster {
            return Ok(self.records.clone());
        }

        next.desired.revision += 1;
        let mut changes = vec![registry::set_desired(self.desired_version, &next.desired)];
        changes.extend(self.disk_changes(&next));
        for (shard, Revised { revision, .. }) in &self.records.shards {
            if !next.shards.contains_key(shard) {
                changes.push(registry::remove_shard(*shard, *revision));
            }
        }

        let mut shards = BTreeMap::new();
        for (shard, record) in next.shards {
            let revision = match self.records.shards.get(&shard) {
                Some(known) if known.record == record => known.revision,
                Some(known) => {
                    changes.push(registry::change_shard(known.revision, &record));
                    known.revision + 1
                }
                None => {
                    changes.push(registry::create_shard(&record));
                    0
                }
            };
            shards.insert(shard, Revised { revision, record });
        }

        session.multi(changes).await?;
        Ok(Records { desired: next.desired, shards })
    }

    /// The changes of the disk records and of the lists of losses.
    fn disk_changes(&self, next: &Cluster) -> Vec<Change> {
        // A member that registers while a loss is accepted has compared its disk without that loss.
        // Both steps write its disk record, so one of them fails and is repeated.
        let has_loss = |shard: &ShardId| self.cluster.losses.get(shard) != next.losses.get(shard);
        let is_affected = |id| {
            next.shards.values().any(|record| record.has_member(id) && has_loss(&record.shard))
        };

        let disks = self.disks.iter().filter_map(|(id, (version, disk))| {
            let Node { home, is_repairing, losses, .. } = *next.nodes.get(id)?;
            let changed =
                DiskRecord { shard: home.map(|shard| shard.0), is_repairing, losses, ..*disk };
            (changed != *disk || is_affected(*id))
                .then(|| registry::set_disk(*id, Some(*version), &changed))
        });

        let losses = self.losses_versions.iter().filter_map(|(shard, version)| {
            let list = next.losses.get(shard)?;
            has_loss(shard).then(|| registry::set_losses(*shard, *version, list))
        });
        disks.chain(losses).collect()
    }
}
