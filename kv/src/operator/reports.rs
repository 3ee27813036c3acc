//! What the records do not show, from the reports of the nodes: full disks, and refused messages.
//!
//! A report is a fraction of a session timeout old. It only explains, and decides nothing.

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
        let request = self.cluster.desired.pending().find(|pending| pending.number == request);
        let changes = request.into_iter().flat_map(|request| &request.changes);
        changes.filter_map(|change| self.warning(change)).collect()
    }

    fn warning(&self, change: &Change) -> Option<String> {
        let shards = &self.cluster.shards;
        let (bytes, small) = match change {
            Change::MoveSlots(to, slots) => {
                let sources = shards.values().filter(|record| record.shard != *to);
                let bytes = sources.map(|source| self.bytes_of(source, slots)).sum();
                (bytes, self.members_with(*to, |report| report.room_bytes <= bytes))
            }
            Change::Members(shard, members) => {
                let record =
                    shards.get(shard).filter(|record| !members.voters.is_subset(&record.voters))?;
                let bytes = self.bytes_of(record, &record.ranges());

                // The writer makes a snapshot. A new member has it beside the engine that it makes
                // of it.
                let joining = &self.members_with(*shard, |report| report.room_bytes <= 2 * bytes)
                    - &record.voters;
                let mut writer = self.members_with(*shard, |report| report.room_bytes <= bytes);
                writer.retain(|node| self.writer(*shard) == Some(*node));
                if joining.is_empty() { (bytes, writer) } else { (2 * bytes, joining) }
            }
            Change::AddShard(..) | Change::RemoveShard(_) => return None,
        };

        let room = small.iter().map(|node| self.of_nodes[node].room_bytes).min()?;
        Some(format!(
            "the data may not fit at {}: it needs about {} MiB, and {} MiB are available; the request waits when a disk runs low",
            names(&small),
            bytes.div_ceil(MIB),
            room / MIB,
        ))
    }

    /// Estimates the size of a shard's data in some slots. Keys are spread evenly over slots.
    fn bytes_of(&self, shard: &ShardRecord, slots: &[SlotRange]) -> u64 {
        let reports = shard.voters.iter().filter_map(|voter| self.of_nodes.get(voter));
        let bytes = reports.map(|report| report.data_bytes).max().unwrap_or(0);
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
