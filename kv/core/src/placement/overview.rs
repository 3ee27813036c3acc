//! The operator's view of a cluster: the text and JSON of `kv admin status`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Change, Cluster, PlacementMode, Request, RequestState, names, slot_list};
use crate::migration::Migration;
use crate::{Membership, NodeId, ShardId, SlotRange};

/// The shards, the nodes without a role, and the requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// The shards, by number.
    pub shards: Vec<ShardOverview>,
    /// The running migrations.
    pub migrations: Vec<Migration>,
    /// Running nodes that can join any shard.
    pub idle: BTreeSet<NodeId>,
    /// Running nodes without a role, with the shard to which the directory of each belongs.
    pub retired: BTreeMap<NodeId, ShardId>,
    /// Drained nodes.
    pub drained: BTreeSet<NodeId>,
    /// Members that are down.
    pub down: BTreeSet<NodeId>,
    /// Members whose disks may lack data.
    pub repairing: BTreeSet<NodeId>,
    /// Who changes the placement.
    pub placement: Option<PlacementMode>,
    /// Pending and recently finished requests.
    pub requests: Vec<Request>,
    /// What each pending request waits for, by its number.
    pub waits_for: BTreeMap<u64, String>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

/// One shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardOverview {
    /// The shard.
    pub shard: ShardId,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// Q, the number of voters that must commit a write.
    pub write_quorum: usize,
    /// The writer, if there is one and it is running.
    pub writer: Option<NodeId>,
    /// The slots that it owns.
    pub slots: Vec<SlotRange>,
}

/// Returns a warning if a shard has several voters (`count`) but cannot tolerate the failure of
/// one.
#[must_use]
pub fn quorum_warning(shard: ShardId, count: usize, write_quorum: usize) -> Option<String> {
    if count == 1 {
        return None;
    }

    let risk = if write_quorum == 1 {
        "an election needs all of them, so the shard stops if its writer fails"
    } else if write_quorum == count {
        "a write needs all of them, so the shard stops if one fails"
    } else {
        return None;
    };

    let remedy = if count == 2 {
        "a third replica and a write quorum of 2 avoid that".to_owned()
    } else {
        let majority = count / 2 + 1;
        format!("`kv admin set-quorum {majority} --shard {}` avoids that", shard.0)
    };

    Some(format!(
        "shard {shard} has {count} replicas and a write quorum of {write_quorum}: {risk}; {remedy}"
    ))
}

impl Cluster {
    /// Summarizes the cluster.
    #[must_use]
    pub fn overview(&self) -> Overview {
        let mut shards = Vec::new();
        let mut members = BTreeSet::new();
        let mut warnings = Vec::new();
        for record in self.shards.values() {
            shards.push(ShardOverview {
                shard: record.shard,
                voters: record.voters.clone(),
                write_quorum: record.write_quorum,
                writer: self.writer(record.shard),
                slots: record.ranges(),
            });
            members.extend(record.members());
            warnings.extend(quorum_warning(record.shard, record.voters.len(), record.write_quorum));
        }
        warnings.extend(self.domain_warnings());

        let is_repairing = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.is_repairing);
        let waits_for = |request: &Request| (request.number, self.awaited_by_request(request));

        Overview {
            shards,
            migrations: self.migrations().into_values().cloned().collect(),
            idle: self.idle(),
            retired: self.without_role().filter_map(|(id, node)| Some((id, node.home?))).collect(),
            drained: self.desired.drained.clone(),
            down: self.down_among(&members),
            repairing: members.into_iter().filter(is_repairing).collect(),
            placement: self.desired.mode,
            requests: self.desired.requests.clone(),
            waits_for: self.desired.pending().map(waits_for).collect(),
            warnings,
        }
    }

    /// Describes what a pending request waits for.
    fn awaited_by_request(&self, request: &Request) -> String {
        let Some(change) = request.changes.iter().find(|change| !self.is_in_effect(change)) else {
            return "a node to mark it as done".to_owned();
        };

        // The writers carry out the change, so a missing writer explains any other delay.
        if let Some(writer) = self.awaited_writer(change) {
            return writer;
        }

        let shard = change.shard();
        match change {
            Change::Members(_, members) => self.awaited_members(shard, members),
            Change::MoveSlots(_, slots) => {
                let remaining = SlotRange::count(&SlotRange::without(slots, &self.slots(shard)));
                format!("{remaining} more slots to be copied to shard {shard}")
            }
            Change::AddShard(..) | Change::RemoveShard(_) => format!("the record of shard {shard}"),
        }
    }

    /// Describes the first writer that a change needs and that is missing, if there is one.
    fn awaited_writer(&self, change: &Change) -> Option<String> {
        let mut involved = vec![change.shard()];
        if let Change::MoveSlots(_, slots) = change {
            let is_source =
                |shard: &ShardId| !SlotRange::common(slots, &self.slots(*shard)).is_empty();
            involved.extend(self.shards.keys().copied().filter(is_source));
        }

        let mut records = involved.iter().filter_map(|shard| self.shards.get(shard));
        let record = records.find(|record| self.writer(record.shard).is_none())?;

        let down = self.down_among(&record.voters);
        Some(if down.is_empty() {
            format!("a writer of shard {}", record.shard)
        } else {
            format!("a writer of shard {}; not running: {}", record.shard, names(&down))
        })
    }

    /// Describes what the writer of a shard waits for before it can change to these members.
    fn awaited_members(&self, shard: ShardId, members: &Membership) -> String {
        let record = self.shards.get(&shard);
        let joining = record.map(|record| &members.voters - &record.voters).unwrap_or_default();
        let down = self.down_among(&members.voters);
        let lacks_quorum = members.voters.len() - down.len() < members.write_quorum;

        if lacks_quorum || !down.is_disjoint(&joining) {
            format!("nodes that are not running: {}", names(&down))
        } else if !joining.is_empty() {
            format!("{} to copy the data", names(&joining))
        } else {
            format!("the replicas of shard {shard} to confirm that they have its log")
        }
    }
}

impl fmt::Display for Overview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ShardOverview { shard, voters, write_quorum, writer, slots } in &self.shards {
            let writer = writer.map_or("no writer".to_owned(), |node| format!("writer {node}"));
            let voters = names(voters);
            let slots = slot_list(slots);
            writeln!(
                f,
                "shard {shard}: {voters}; write quorum {write_quorum}; {writer}; slots {slots}"
            )?;
        }

        for request in self.requests.iter().filter(|request| request.state == RequestState::Pending)
        {
            let Request { number, command, .. } = request;
            let origin = if request.is_automatic { " (automatic)" } else { "" };
            let awaited = self.waits_for.get(number).map_or("", String::as_str);
            writeln!(f, "request {number}: {command}{origin}; waits for {awaited}")?;
        }

        for Migration { id, source, target, slots, .. } in &self.migrations {
            let slots = slot_list(slots);
            writeln!(
                f,
                "migration {id}: slots {slots} move from shard {source} to shard {target}"
            )?;
        }

        let lists =
            [("down", &self.down), ("repairing", &self.repairing), ("drained", &self.drained)];
        for (name, nodes) in lists.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
            writeln!(f, "{name}: {}", names(nodes))?;
        }
        for (node, shard) in &self.retired {
            writeln!(f, "retired: {node}, whose directory belongs to shard {shard}")?;
        }
        write!(f, "idle: {}", names(&self.idle))?;

        if let Some(mode) = self.placement {
            write!(f, "\nplacement: {mode}")?;
        }
        for warning in &self.warnings {
            write!(f, "\nwarning: {warning}")?;
        }
        Ok(())
    }
}
