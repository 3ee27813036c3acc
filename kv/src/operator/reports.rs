//! Adds to an overview what the records do not show, such as full disks and refused messages. The
//! facts come from the reports of the nodes.
//!
//! A report may be a fraction of a session timeout old. So it only serves to explain, and no
//! decision depends on it.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use kv_core::placement::{Change, Cluster, Overview, names};
use kv_core::{NodeId, ShardId, ShardRecord, SlotRange};

use crate::coordination::{Session, registry};
use crate::status::Report;

const MIB: u64 = 1024 * 1024;

/// The reports of the running nodes of a cluster.
pub(super) struct Reports<'a> {
    cluster: &'a Cluster,
    of_nodes: BTreeMap<NodeId, Report>,
}

impl<'a> Reports<'a> {
    pub(super) async fn read(session: &dyn Session, cluster: &'a Cluster) -> Self {
        let mut reads = Vec::new();
        for (&id, _) in cluster.nodes.iter().filter(|(_, node)| node.session.is_some()) {
            reads.push(async move { Some((id, registry::report(session, id).await?)) });
        }
        Self { cluster, of_nodes: join_all(reads).await.into_iter().flatten().collect() }
    }

    /// Adds the problems of the nodes to an overview, and names the disks that requests wait for.
    pub(super) fn explain(&self, overview: &mut Overview) {
        // All members of a shard report its outage.
        for problem in self.of_nodes.values().flat_map(|report| &report.problems) {
            if !overview.warnings.contains(problem) {
                overview.warnings.push(problem.clone());
            }
        }

        for request in self.cluster.desired.pending() {
            let full: BTreeSet<NodeId> =
                request.changes.iter().flat_map(|change| self.blocking(change)).collect();
            if !full.is_empty() {
                overview
                    .waits_for
                    .insert(request.number, format!("more disk space at {}", names(&full)));
            }
        }
    }

    /// The nodes whose full disks keep a change from taking effect.
    fn blocking(&self, change: &Change) -> BTreeSet<NodeId> {
        match change {
            Change::MoveSlots(to, _)
                if self.cluster.migrations().values().any(|running| running.target == *to) =>
            {
                self.members_with(*to, |report| report.room_bytes == 0)
            }
            Change::Members(shard, members) => {
                let mut full = self.members_with(*shard, |report| report.blocks_catch_up);
                full.retain(|node| {
                    members.voters.contains(node) || self.writer(*shard) == Some(*node)
                });
                full
            }
            _ => BTreeSet::new(),
        }
    }

    /// Warns of each change of a new request whose data may not fit.
    pub(super) fn warnings(&self, request: u64) -> Vec<String> {
        self.cluster
            .desired
            .pending()
            .find(|pending| pending.number == request)
            .into_iter()
            .flat_map(|request| &request.changes)
            .filter_map(|change| self.warning(change))
            .collect()
    }

    fn warning(&self, change: &Change) -> Option<String> {
        let shards = &self.cluster.shards;
        let (bytes, short_of_space) = match change {
            Change::MoveSlots(to, slots) => {
                let bytes = shards
                    .values()
                    .filter(|record| record.shard != *to)
                    .map(|source| self.bytes_of(source, slots))
                    .sum();
                (bytes, self.members_with(*to, |report| report.room_bytes <= bytes))
            }
            Change::Members(shard, members) => {
                let record =
                    shards.get(shard).filter(|record| !members.voters.is_subset(&record.voters))?;
                let bytes = self.bytes_of(record, &record.ranges());

                // The writer needs room for a snapshot. A new member needs room for the snapshot
                // and for the engine that it builds from it.
                let joining = &self.members_with(*shard, |report| report.room_bytes <= 2 * bytes)
                    - &record.voters;
                let mut writer = self.members_with(*shard, |report| report.room_bytes <= bytes);
                writer.retain(|node| self.writer(*shard) == Some(*node));
                if joining.is_empty() { (bytes, writer) } else { (2 * bytes, joining) }
            }
            Change::AddShard(..) | Change::RemoveShard(_) => return None,
        };

        let room = short_of_space.iter().map(|node| self.of_nodes[node].room_bytes).min()?;
        Some(format!(
            "the data may not fit at {}: it needs about {} MiB, and {} MiB are available; the request waits when a disk runs low",
            names(&short_of_space),
            bytes.div_ceil(MIB),
            room / MIB,
        ))
    }

    /// Estimates the size of a shard's data in some slots. Keys are spread evenly over slots.
    fn bytes_of(&self, shard: &ShardRecord, slots: &[SlotRange]) -> u64 {
        let bytes = shard
            .voters
            .iter()
            .filter_map(|voter| self.of_nodes.get(voter))
            .map(|report| report.data_bytes)
            .max()
            .unwrap_or(0);

        let owned = shard.ranges();
        let chosen = SlotRange::count(&SlotRange::common(slots, &owned));
        bytes.saturating_mul(chosen.into()) / u64::from(SlotRange::count(&owned).max(1))
    }

    fn writer(&self, shard: ShardId) -> Option<NodeId> {
        Some(self.cluster.shards.get(&shard)?.writer?.node)
    }

    fn members_with(&self, shard: ShardId, holds: impl Fn(&Report) -> bool) -> BTreeSet<NodeId> {
        let mut members =
            self.cluster.shards.get(&shard).map(ShardRecord::members).unwrap_or_default();
        members.retain(|member| self.of_nodes.get(member).is_some_and(&holds));
        members
    }
}
