//! Diagnosis of unavailable slots, for `kv info` and the readiness checks.

use kv_core::placement::{names, slot_list};
use kv_core::{NodeId, OwnedSlots, ShardId, SlotRange};
use strum::{EnumString, IntoStaticStr, VariantArray};

use super::{ClusterMap, ShardView, Status};

/// Reason that a member does not serve the slots of its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The state.
    pub kind: ProblemKind,
    /// Explanation in one sentence.
    pub why: String,
}

/// A state in which a node cannot do its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantArray)]
pub enum ProblemKind {
    /// Its driver does not answer.
    #[strum(serialize = "unresponsive")]
    Unresponsive,
    /// It is shutting down.
    #[strum(serialize = "stopping")]
    Stopping,
    /// Its disk has not finished a sync or a checkpoint for seconds.
    #[strum(serialize = "disk stalled")]
    DiskStalled,
    /// It has no session with the coordination service.
    #[strum(serialize = "unregistered")]
    Unregistered,
    /// Its disk has no space for a value.
    #[strum(serialize = "disk full")]
    DiskFull,
    /// Its disk may have lost data (R41).
    #[strum(serialize = "repairing")]
    Repairing,
    /// Fewer than Q voters of its shard are up, or keep up with it.
    #[strum(serialize = "no quorum")]
    NoQuorum,
    /// Its shard has no writer.
    #[strum(serialize = "no writer")]
    NoWriter,
    /// It is a writer that has not reached a quorum yet (R15).
    #[strum(serialize = "starting")]
    Starting,
    /// It is a replica without a link to its writer.
    #[strum(serialize = "cut off")]
    CutOff,
    /// It lacks committed entries (R43).
    #[strum(serialize = "behind")]
    Behind,
    /// Some slots of its shard are frozen, or have not arrived (R23).
    #[strum(serialize = "moving")]
    Moving,
    /// A state that only a later version knows.
    #[strum(serialize = "unknown")]
    Unknown,
}

impl ProblemKind {
    /// Its name in tables, metrics and the log.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl ClusterMap {
    /// Describes each outage that is visible in the map.
    #[must_use]
    pub fn outages(&self) -> Vec<String> {
        if self.shards.is_empty() {
            let up = self.nodes.len();
            let needed = self.nodes_needed;
            return vec![format!("there are no shards yet: {up} of {needed} nodes are up")];
        }

        let mut outages: Vec<String> = self
            .shards
            .iter()
            .filter(|(_, view)| !view.slots.is_empty())
            .filter_map(|(shard, view)| self.outage(*shard, view))
            .map(|problem| problem.why)
            .collect();

        let owned: Vec<SlotRange> =
            self.shards.values().flat_map(|view| OwnedSlots::ranges(&view.slots)).collect();
        let orphans = SlotRange::without(&SlotRange::with(|_| true), &owned);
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
        let (kind, mut why) = if view.voters.len() - down.len() < quorum {
            (ProblemKind::NoQuorum, format!("a write to shard {shard} needs {quorum} members"))
        } else if view.writer.is_none_or(|writer| down.contains(&writer)) {
            (ProblemKind::NoWriter, format!("shard {shard} has no writer"))
        } else {
            return None;
        };

        if !down.is_empty() {
            why += &format!("; not registered: {}", names(&down));
        }
        Some(Problem { kind, why: unserved(&OwnedSlots::ranges(&view.slots), &why) })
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
        // Being cut off or behind may only be an effect of one of the states below.
        let is_cause =
            |own: &Problem| !matches!(own.kind, ProblemKind::CutOff | ProblemKind::Behind);
        if self.own_problem.as_ref().is_some_and(is_cause) {
            return self.own_problem.clone();
        }

        let shard = self.shard?;
        let view = self.view(map)?;
        let node = self.node;
        let has_started = self
            .runs
            .iter()
            .any(|&(epoch, first, _)| epoch >= view.epoch && first <= self.committed);

        // A node that is cut off from the service cannot know this, but the map of another one can.
        let (kind, why) = if map.down.contains(&node) {
            let why = format!("{node} is not registered with the coordination service");
            (ProblemKind::Unregistered, why)
        } else if self.is_repairing {
            (
                ProblemKind::Repairing,
                format!("{node} may have lost data, and copies it from the writer"),
            )
        } else if let Some(outage) = map.outage(shard, view) {
            return Some(outage);
        } else if view.writer == Some(node) && self.writer_of.is_none() {
            let why = format!("the writer of shard {shard} has not reached a quorum yet");
            (ProblemKind::Starting, unserved(&OwnedSlots::ranges(&view.slots), &why))
        } else if self.own_problem.is_some() {
            return self.own_problem.clone();
        } else if view.fencing == kv_core::Fencing::Epoch && !has_started {
            (
                ProblemKind::Behind,
                format!("{node} has no committed entry of the writer of shard {shard} yet"),
            )
        } else if !self.unserved.is_empty() {
            let why =
                format!("the log of {node} has frozen them or lacks them, as during a migration");
            (ProblemKind::Moving, unserved(&self.unserved, &why))
        } else {
            return None;
        };
        Some(Problem { kind, why })
    }
}

fn unserved(slots: &[SlotRange], why: &str) -> String {
    format!("slots {} cannot be served: {why}", slot_list(&SlotRange::joined(slots.to_vec())))
}
