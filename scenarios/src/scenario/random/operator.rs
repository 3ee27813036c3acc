//! The part of a random scenario that needs an operator: commands, several at once and withdrawn
//! ones, lost disks, and lost records.
//!
//! The store loses writes if Q disks are replaced without an operator, or if a restore of the
//! records lacks the only node that has seen a change. So a seed does not combine such faults.

use std::time::Duration;

use kv_core::{SLOT_COUNT, SlotRange};
use rand::Rng as _;

use super::{Draw, NEAR_MS, SECOND_MS};
use crate::scenario::{AdminAction, End, Fault, Group, Resharding, ScheduledFault, Start, Target};

/// Time for which the operator repeats a command that is refused.
const RETRIES_MS: u64 = 1_500;
/// Maximum age of a backup, and maximum time until a recovery.
const OUTAGE_MS_MAX: u64 = 5_000;

impl Draw<'_> {
    /// Draws about half of `count` faults. Returns them, and the number of other faults that may be
    /// added.
    pub(super) fn operations(&mut self, count: usize) -> (Vec<ScheduledFault>, usize) {
        self.copies_disks = false;
        let changes_quorum = self.rng.random_bool(0.4);
        let mut faults = Vec::new();
        let mut at = 0;
        for _ in 0..count.div_ceil(2) + 1 {
            let follows = at > 0 && self.rng.random_bool(0.5);
            at = if follows {
                at + self.rng.random_range(0..=NEAR_MS)
            } else {
                self.rng.random_range(SECOND_MS..self.latest_ms - 2 * RETRIES_MS)
            };
            self.changes_ms.push(at);
            faults.push(ScheduledFault {
                start: Start::At(Duration::from_millis(at)),
                start_by: Some(Duration::from_millis((at + RETRIES_MS).min(self.latest_ms))),
                fault: self.command(follows, changes_quorum),
                end: End::WithTheWorkload,
            });
        }
        let mut others = count / 2;
        let disaster = match self.rng.random_range(0..10) {
            0 | 1 => Some(Fault::LostDisks(self.several_nodes())),
            2..=4 => {
                // A node that was away may have seen nothing newer than the backup, and cannot
                // notice.
                let while_running = self.rng.random_ratio(1, 3);
                others = if while_running { 0 } else { others };
                let age = Duration::from_millis(self.rng.random_range(1..=OUTAGE_MS_MAX));
                let backup = self.rng.random_bool(0.6).then_some(age);
                Some(Fault::LostRecords { backup, while_running })
            }
            _ => None,
        };
        if changes_quorum || disaster.is_some() {
            self.replacements_left = 0;
        }
        faults.extend(disaster.and_then(|fault| self.disaster(fault)));
        (faults, others)
    }

    /// Schedules a loss, often right after a command. `None` if the workload is too short.
    fn disaster(&mut self, fault: Fault) -> Option<ScheduledFault> {
        let delay = super::millis(fault.delay());
        let hits = SECOND_MS + delay..self.latest_ms.checked_sub(OUTAGE_MS_MAX)?;
        if hits.is_empty() {
            return None;
        }
        let near = self.near_change().filter(|near| hits.contains(near));
        let hits = near.unwrap_or_else(|| self.rng.random_range(hits));
        let end = hits + self.rng.random_range(NEAR_MS..=OUTAGE_MS_MAX);
        self.changes_ms.extend([hits, end]);
        let (start, end) = (Duration::from_millis(hits - delay), Duration::from_millis(end));
        Some(ScheduledFault {
            start: Start::At(start),
            start_by: None,
            fault,
            end: End::Until(end),
        })
    }

    fn command(&mut self, follows: bool, changes_quorum: bool) -> Fault {
        let idle = self.nodes - self.shards * self.n;
        let any_shard = self.rng.random_range(0..self.shards + idle / self.n);
        if follows && self.rng.random_bool(0.4) {
            let is_abort = self.rng.random_ratio(1, 3);
            return Fault::Admin(if is_abort { AdminAction::Abort } else { AdminAction::Withdraw });
        }
        match self.rng.random_range(0..14) {
            0 | 1 => Fault::ReplaceMember(self.one_node()),
            2 => Fault::Drain(self.one_node()),
            3 => Fault::RemoveMember(self.one_node()),
            4 => Fault::Admin(AdminAction::AddReplica(any_shard)),
            5..=7 if changes_quorum => {
                let quorum = self.rng.random_range(1..=usize::from(self.n));
                Fault::Admin(AdminAction::SetQuorum { shard: self.shard(), quorum })
            }
            7 | 8 if idle >= self.n => Fault::Reshard(Resharding::AddShards),
            9 => Fault::Reshard(Resharding::Remove(any_shard)),
            10 if self.rng.random_bool(0.5) => Fault::Admin(AdminAction::Automate),
            10 => Fault::Admin(AdminAction::Undrain),
            _ => {
                let start = self.rng.random_range(0..SLOT_COUNT);
                let slots = SlotRange::new(start, self.rng.random_range(start + 1..=SLOT_COUNT));
                let slots = slots.expect("the end is after the start");
                Fault::Reshard(Resharding::Move { slots, to: any_shard })
            }
        }
    }

    fn several_nodes(&mut self) -> Group {
        let shard = self.shard();
        let is_all = self.rng.random_bool(0.4);
        Group(vec![if is_all { Target::Shard(shard) } else { Target::Majority(shard) }])
    }
}
