//! The faults of a random scenario that need an operator: admin commands (including concurrent and
//! withdrawn ones), lost disks, and lost records.
//!
//! The store loses writes if Q disks are replaced without an operator, or if a restore of the
//! records lacks the only node that has seen a change. So a seed does not combine such faults.

use std::time::Duration;

use kv_core::{SLOT_COUNT, SlotRange};
use kv_testbed::order::{AdminAction, Resharding};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use testbed::spec::scenario::{End, Fault, Group, Pick, ScheduledFault, Start, Target};
use testbed::units::HumanDuration;

use super::{FaultDraw, NEAR_MS, SECOND_MS};
use crate::system::action::{self, LOST_DISKS, LOST_RECORDS, LostRecords};

pub(super) fn admin(command: AdminAction) -> Fault {
    action::with("admin", command.to_string())
}

pub(super) fn reshard(resharding: Resharding) -> Fault {
    action::with("reshard", resharding.to_string())
}

/// How long the operator retries a refused command.
const RETRIES_MS: u64 = 1_500;
/// Maximum age of a backup, and maximum time until a recovery.
const OUTAGE_MS_MAX: u64 = 5_000;

/// A loss of disks or records.
struct Disaster {
    fault: Fault,
    /// Time from the start of the fault to the loss.
    delay_ms: u64,
}

impl Disaster {
    /// The backup is made at the start of the fault, so its age delays the loss.
    fn lost_records(LostRecords { only, backup, while_running }: LostRecords) -> Self {
        let mut fields =
            toml::Table::from_iter([("while_running".to_owned(), while_running.into())]);
        fields.extend(only.map(|path| ("only".to_owned(), path.into())));
        fields.extend(backup.map(|age| ("backup".to_owned(), age.to_string().into())));

        let delay_ms = backup.map_or(0, |age| super::millis(age.0));
        Self { fault: action::with(&LOST_RECORDS, fields), delay_ms }
    }
}

impl FaultDraw<'_> {
    /// Draws about half of `count` faults. Returns them, and the number of other faults that may be
    /// added.
    pub(super) fn operations(&mut self, count: usize) -> (Vec<ScheduledFault>, usize) {
        let changes_quorum = self.common.rng.random_bool(0.4);
        let mut faults = Vec::new();

        let mut at = 0;
        for _ in 0..count.div_ceil(2) + 1 {
            let follows = at > 0 && self.common.rng.random_bool(0.5);
            at = if follows {
                at + self.common.rng.random_range(0..=NEAR_MS)
            } else {
                self.common.rng.random_range(SECOND_MS..self.latest_ms - 2 * RETRIES_MS)
            };
            let command = self.command(follows, changes_quorum);
            faults.push(self.command_at(at, command));
        }

        let mut others = count / 2;
        let disaster = match self.common.rng.random_range(0..10) {
            0 | 1 => {
                Some(Disaster { fault: action::on(&LOST_DISKS, self.several_nodes()), delay_ms: 0 })
            }
            2..=4 => {
                // A node that was away may have seen nothing newer than the backup, and cannot
                // notice.
                let while_running = self.common.rng.random_ratio(1, 3);
                if while_running {
                    others = 0;
                }

                let age = Duration::from_millis(self.common.rng.random_range(1..=OUTAGE_MS_MAX));
                let backup = self.common.rng.random_bool(0.6).then_some(age);
                let single = [format!("shards/{}", self.common.shard()), "placement".to_owned()];
                let only = self
                    .common
                    .rng
                    .random_bool(0.4)
                    .then(|| single.choose(self.common.rng).cloned());
                Some(Disaster::lost_records(LostRecords {
                    only: only.flatten(),
                    backup: backup.map(HumanDuration),
                    while_running,
                }))
            }
            _ => None,
        };

        if changes_quorum || disaster.is_some() {
            self.replacements_left = 0;
        }
        faults.extend(disaster.and_then(|disaster| self.schedule_disaster(disaster)));
        (faults, others)
    }

    /// Schedules a command, which the cluster may refuse.
    pub(super) fn command_at(&mut self, at_ms: u64, fault: Fault) -> ScheduledFault {
        self.common.changes_ms.push(at_ms);
        ScheduledFault {
            start: Start::At(Duration::from_millis(at_ms)),
            point: None,
            change: None,
            start_by: Some(Duration::from_millis((at_ms + RETRIES_MS).min(self.latest_ms))),
            fault,
            end: End::WithTheWorkload,
        }
    }

    /// Schedules a loss, often right after a command. `None` if the workload is too short.
    fn schedule_disaster(
        &mut self,
        Disaster { fault, delay_ms }: Disaster,
    ) -> Option<ScheduledFault> {
        let possible = SECOND_MS + delay_ms..self.latest_ms.checked_sub(OUTAGE_MS_MAX)?;
        if possible.is_empty() {
            return None;
        }

        let near = self.common.near_change().filter(|near| possible.contains(near));
        let lost_at = near.unwrap_or_else(|| self.common.rng.random_range(possible));
        let end = lost_at + self.common.rng.random_range(NEAR_MS..=OUTAGE_MS_MAX);
        self.common.changes_ms.extend([lost_at, end]);

        Some(ScheduledFault {
            start: Start::At(Duration::from_millis(lost_at - delay_ms)),
            point: None,
            change: None,
            start_by: None,
            fault,
            end: End::Until(Duration::from_millis(end)),
        })
    }

    /// Draws a command. One that follows another closely often takes that one back.
    fn command(&mut self, follows: bool, changes_quorum: bool) -> Fault {
        let idle = self.nodes - self.shards * self.shard_size;
        let any_shard = self.common.rng.random_range(0..self.shards + idle / self.shard_size);

        if follows && self.common.rng.random_bool(0.4) {
            let is_abort = self.common.rng.random_ratio(1, 3);
            return admin(if is_abort { AdminAction::Abort } else { AdminAction::Withdraw });
        }

        match self.common.rng.random_range(0..14) {
            0 | 1 => action::on("replace_member", self.common.one_node()),
            2 => action::on("drain", self.common.one_node()),
            3 => action::on("remove_member", self.common.one_node()),
            4 => admin(AdminAction::AddReplica(any_shard)),
            5..=7 if changes_quorum => {
                let quorum = self.common.rng.random_range(1..=usize::from(self.shard_size));
                admin(AdminAction::SetQuorum { shard: self.common.shard(), quorum })
            }
            7 | 8 if idle >= self.shard_size => reshard(Resharding::AddShards),
            9 => reshard(Resharding::Remove(any_shard)),
            10 if self.common.rng.random_bool(0.5) => admin(AdminAction::Automate),
            10 => admin(AdminAction::Undrain),
            _ => {
                let start = self.common.rng.random_range(0..SLOT_COUNT);
                let end = self.common.rng.random_range(start + 1..=SLOT_COUNT);
                let slots = SlotRange::new(start, end).expect("the end is after the start");
                reshard(Resharding::Move { slots, to: any_shard })
            }
        }
    }

    fn several_nodes(&mut self) -> Group {
        let shard = self.common.shard();
        let is_all = self.common.rng.random_bool(0.4);
        Group(vec![if is_all {
            Target::shard(shard, Pick::All)
        } else {
            Target::shard(shard, Pick::Majority)
        }])
    }
}
