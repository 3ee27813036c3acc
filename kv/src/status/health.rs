//! Diagnosis of unavailable slots, for `kv info` and the readiness checks.

use kv_core::placement::{names, slot_list};
use kv_core::{NodeId, OwnedSlots, ShardId, SlotRange};

use super::{ClusterMap, ShardView, Status};

/// Reason that a member does not serve the slots of its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Short label for a table.
    pub name: &'static str,
    /// Explanation in one sentence.
    pub why: String,
}

impl ClusterMap {
    /// Describes each outage that is visible in the map.
    #[must_use]
    pub fn outages(&self) -> Vec<String> {
        if self.shards.is_empty() {
            let (up, needed) = (self.nodes.len(), self.nodes_needed);
            return vec![format!("there are no shards yet: {up} of {needed} nodes are up")];
        }
        let with_slots = self.shards.iter().filter(|(_, view)| !view.slots.is_empty());
        let outages = with_slots.filter_map(|(shard, view)| self.outage(*shard, view));
        let mut outages: Vec<String> = outages.map(|problem| problem.why).collect();
        let owned = self.shards.values().flat_map(|view| OwnedSlots::ranges(&view.slots));
        let orphans = SlotRange::without(&SlotRange::with(|_| true), &owned.collect::<Vec<_>>());
        if !orphans.is_empty() {
            outages.push(unserved(&orphans, "no shard owns them"));
        }
        outages
    }

    /// Like [`Self::outages`], but includes outages that only the members know of. `status` returns
    /// a node's status report, if it replied.
    #[must_use]
    pub fn outages_by<'a>(&self, status: impl Fn(&NodeId) -> Option<&'a Status>) -> Vec<String> {
        let mut outages = self.outages();
        for (shard, view) in self.shards.iter().filter(|(_, view)| !view.slots.is_empty()) {
            let Some(writer) = view.writer.filter(|writer| !self.down.contains(writer)) else {
                continue;
            };
            let answering = view.voters.iter().filter_map(&status).count();
            let why = match status(&writer).map(|status| status.problem(self)) {
                Some(Some(problem)) => problem.why,
                Some(None) if answering >= view.write_quorum => continue,
                Some(None) => format!("too few members of shard {shard} answer for a write"),
                None => format!("{writer}, the writer of shard {shard}, does not answer"),
            };
            if !outages.contains(&why) {
                outages.push(why);
            }
        }
        outages
    }

    fn outage(&self, shard: ShardId, view: &ShardView) -> Option<Problem> {
        let down = &view.voters & &self.down;
        let quorum = view.write_quorum;
        let (name, mut why) = if view.voters.len() - down.len() < quorum {
            ("no quorum", format!("a write to shard {shard} needs {quorum} members"))
        } else if view.writer.is_none_or(|writer| down.contains(&writer)) {
            ("no writer", format!("shard {shard} has no writer"))
        } else {
            return None;
        };
        if !down.is_empty() {
            why += &format!("; not registered: {}", names(&down));
        }
        Some(Problem { name, why: unserved(&OwnedSlots::ranges(&view.slots), &why) })
    }
}

impl Status {
    /// The shard of which the node is a member. `None` if it is idle or was removed.
    #[must_use]
    pub fn view<'a>(&self, map: &'a ClusterMap) -> Option<&'a ShardView> {
        let view = map.shards.get(&self.shard?)?;
        (view.voters.contains(&self.node) || view.joining.contains(&self.node)).then_some(view)
    }

    /// The reason that the node does not serve the slots of its shard, if there is one.
    #[must_use]
    pub fn problem(&self, map: &ClusterMap) -> Option<Problem> {
        let (shard, view, node) = (self.shard?, self.view(map)?, self.node);
        let is_committed = |first| first <= self.committed;
        let has_started = self.runs.iter().any(|it| it.0 >= view.epoch && is_committed(it.1));
        let (name, why) = if self.falls_behind {
            ("disk full", format!("{node} has no disk space for the data of its writer"))
        } else if self.is_repairing {
            ("repairing", format!("{node} may have lost data, and copies it from the writer"))
        } else if let Some(outage) = map.outage(shard, view) {
            return Some(outage);
        } else if view.writer == Some(node) && self.writer_of.is_none() {
            let why = format!("the writer of shard {shard} has not reached a quorum yet");
            ("starting", unserved(&OwnedSlots::ranges(&view.slots), &why))
        } else if view.fencing == kv_core::Fencing::Epoch && !has_started {
            ("behind", format!("{node} has no committed entry of the writer of shard {shard} yet"))
        } else if !self.unserved.is_empty() {
            let why =
                format!("the log of {node} has frozen them or lacks them, as during a migration");
            ("moving", unserved(&self.unserved, &why))
        } else {
            return None;
        };
        Some(Problem { name, why })
    }
}

fn unserved(slots: &[SlotRange], why: &str) -> String {
    format!("slots {} cannot be served: {why}", slot_list(&SlotRange::joined(slots.to_vec())))
}
