//! The operator's view of a cluster: the text and JSON of `kv admin status`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Change, Cluster, PlacementMode, Request, RequestState, names, slot_list};
use crate::migration::Migration;
use crate::{NodeId, ShardId, SlotRange};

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
    /// Q.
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
    let stops = match write_quorum {
        _ if count == 1 => return None,
        1 => "an election needs all of them, so the shard stops if its writer fails",
        _ if write_quorum == count => "a write needs all of them, so the shard stops if one fails",
        _ => return None,
    };
    let remedy = match count {
        2 => "a third replica and a write quorum of 2 avoid that".to_owned(),
        _ => format!("`kv admin set-quorum {} --shard {}` avoids that", count / 2 + 1, shard.0),
    };
    Some(format!(
        "shard {shard} has {count} replicas and a write quorum of {write_quorum}: {stops}; {remedy}"
    ))
}

impl Cluster {
    /// Summarizes the cluster.
    #[must_use]
    pub fn overview(&self) -> Overview {
        let shards = self.shards.values().map(|record| ShardOverview {
            shard: record.shard,
            voters: record.voters.clone(),
            write_quorum: record.write_quorum,
            writer: self.writer(record.shard),
            slots: record.ranges(),
        });
        let shards: Vec<ShardOverview> = shards.collect();
        let warning =
            |it: &ShardOverview| quorum_warning(it.shard, it.voters.len(), it.write_quorum);
        let members: Vec<NodeId> = self.shards.values().flat_map(|it| it.members()).collect();
        let members = members.iter().copied();
        let is_repairing = |id: &NodeId| self.nodes.get(id).is_some_and(|it| it.is_repairing);
        let waits_for = |request: &Request| {
            let open = request.changes.iter().find(|change| !self.shows(change));
            let awaited = open.map(|change| self.awaited_by(change));
            (request.number, awaited.unwrap_or_else(|| "a node to mark it as done".to_owned()))
        };
        Overview {
            migrations: self.migrations().into_values().cloned().collect(),
            idle: self.idle(),
            retired: self.without_role().filter_map(|(id, node)| Some((id, node.home?))).collect(),
            drained: self.desired.drained.clone(),
            down: members.clone().filter(|node| !self.is_running(*node)).collect(),
            repairing: members.filter(is_repairing).collect(),
            placement: self.desired.mode,
            requests: self.desired.requests.clone(),
            waits_for: self.desired.pending().map(waits_for).collect(),
            warnings: shards.iter().filter_map(warning).chain(self.domain_warnings()).collect(),
            shards,
        }
    }

    /// What keeps a change from taking effect.
    fn awaited_by(&self, change: &Change) -> String {
        let shard = change.shard();
        let mut involved = vec![shard];
        if let Change::MoveSlots(_, slots) = change {
            let owns_some = |it: &ShardId| !SlotRange::common(slots, &self.slots(*it)).is_empty();
            involved.extend(self.shards.keys().copied().filter(owns_some));
        }
        let down = |nodes: &BTreeSet<NodeId>| -> BTreeSet<NodeId> {
            nodes.iter().copied().filter(|node| !self.is_running(*node)).collect()
        };
        for record in involved.iter().filter_map(|shard| self.shards.get(shard)) {
            let (shard, down) = (record.shard, down(&record.voters));
            match self.writer(shard) {
                None if down.is_empty() => return format!("a writer of shard {shard}"),
                None => return format!("a writer of shard {shard}; not running: {}", names(&down)),
                Some(_) => {}
            }
        }
        match change {
            Change::Members(_, members) => {
                let voters = self.shards.get(&shard).map(|record| &record.voters);
                let joining = &members.voters - voters.unwrap_or(&members.voters);
                let missing = down(&members.voters);
                let lacks_quorum = members.voters.len() - missing.len() < members.write_quorum;
                if lacks_quorum || !missing.is_disjoint(&joining) {
                    format!("nodes that are not running: {}", names(&missing))
                } else if !joining.is_empty() {
                    format!("{} to copy the data", names(&joining))
                } else {
                    format!("the replicas of shard {shard} to confirm that they have its log")
                }
            }
            Change::MoveSlots(_, slots) => {
                let left = SlotRange::count(&SlotRange::without(slots, &self.slots(shard)));
                format!("{left} more slots to be copied to shard {shard}")
            }
            Change::AddShard(..) | Change::RemoveShard(_) => format!("the record of shard {shard}"),
        }
    }
}

impl fmt::Display for Overview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ShardOverview { shard, voters, write_quorum, writer, slots } in &self.shards {
            let writer = writer.map_or("no writer".to_owned(), |node| format!("writer {node}"));
            let (voters, slots) = (names(voters), slot_list(slots));
            writeln!(
                f,
                "shard {shard}: {voters}; write quorum {write_quorum}; {writer}; slots {slots}"
            )?;
        }
        for request in self.requests.iter().filter(|it| it.state == RequestState::Pending) {
            let Request { number, command, .. } = request;
            let by = if request.is_automatic { " (automatic)" } else { "" };
            let awaited = self.waits_for.get(number).map_or("", String::as_str);
            writeln!(f, "request {number}: {command}{by}; waits for {awaited}")?;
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
        self.warnings.iter().try_for_each(|warning| write!(f, "\nwarning: {warning}"))
    }
}
