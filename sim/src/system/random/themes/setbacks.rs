//! Faults that make a recovery fail halfway, or find something unexpected on a disk.
//!
//! Independent faults do not reach these paths in thousands of runs. `cargo xtask coverage` checks
//! that the faults here still do.

use std::time::Duration;

use rand::RngExt as _;
use testbed::spec::scenario::{
    BitFlipTarget, DiskFault, Fault, Group, LinkConditions, MachineFault, Pick, ScheduledFault,
    Target,
};

use super::{FaultDraw, SECOND_MS, at_ms, during, when};
use crate::system::action::{self, LOST_DISKS, LOST_RECORDS, SESSION_LOSS};

/// Time for faults that a setback needs.
pub(super) const SETBACK_MS_MIN: u64 = 20_000;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// Synced bytes at the end of a log are damaged, and the node restarts again.
    DamagedTail,
    /// A power loss damages the fetched part of a snapshot.
    DamagedSnapshot,
    /// The disk of the sender or of the receiver has no space for a snapshot.
    SnapshotWithoutSpace,
    /// A new writer has more log than the old one, and that overtakes a snapshot.
    OvertakenSnapshot,
    /// The writer trims entries that wait for the window of a paused replica.
    TrimmedOutbox,
    /// The source of a move trims the log that the target needs.
    InterruptedMove,
    /// The records are lost at a step of a move.
    RecordsLostInMove,
    /// A shard loses all its disks after a move, and a member restarts while that is accepted.
    DisksLostAfterMove,
    /// A disk returns after an operator has accepted its loss.
    AbandonedDisk,
    /// The writer has not even space for deletes.
    WriterWithoutSpace,
}

impl Setback {
    pub(super) const ALL: [Self; 10] = [
        Self::DamagedTail,
        Self::DamagedSnapshot,
        Self::SnapshotWithoutSpace,
        Self::OvertakenSnapshot,
        Self::TrimmedOutbox,
        Self::InterruptedMove,
        Self::RecordsLostInMove,
        Self::DisksLostAfterMove,
        Self::AbandonedDisk,
        Self::WriterWithoutSpace,
    ];

    pub(super) fn has_move(self) -> bool {
        matches!(self, Self::InterruptedMove | Self::RecordsLostInMove | Self::DisksLostAfterMove)
    }
}

impl FaultDraw<'_> {
    /// Draws the faults of a setback. They all end by [`SETBACK_MS_MIN`].
    pub(super) fn setback(&mut self, setback: Setback) -> Vec<ScheduledFault> {
        self.replacements_left = 0;
        let at = self.common.rng.random_range(6 * SECOND_MS..8 * SECOND_MS);
        let soon = at + self.common.rng.random_range(300..2 * SECOND_MS);
        let end = SETBACK_MS_MIN;

        let (shard, other) = self.two_shards();
        let members = self.members(shard);
        let member = self.common.one_of(&members);
        let writer = Target::shard(shard, Pick::Leader);

        let only = |target| Group(vec![target]);
        let disk = |target, fault| Fault::Disk { node: only(target), fault };

        let delay = Duration::from_millis(self.common.rng.random_range(60..160));
        let late_toward = |target| Fault::Network {
            conditions: LinkConditions { delay, ..LinkConditions::default() },
            from: None,
            to: Some(only(target)),
        };
        let falls_behind = during(Fault::Kill(only(member)), SECOND_MS, at);

        match setback {
            Setback::DamagedTail => vec![
                self.optional(
                    at_ms(at),
                    disk(member, DiskFault::BitFlip(BitFlipTarget::Tail)),
                    300,
                ),
                during(Fault::PowerLoss(only(member)), soon, soon + 300),
            ],
            Setback::DamagedSnapshot => vec![
                falls_behind,
                during(late_toward(member), at, end),
                during(Fault::PowerLoss(only(member)), at + 900, at + 1000),
            ],
            Setback::SnapshotWithoutSpace => {
                let (node, from) = self.common.one_of(&[(writer, at - 200), (member, at)]);
                vec![
                    falls_behind,
                    self.optional(at_ms(from), disk(node, DiskFault::LowSpace), 6 * SECOND_MS),
                ]
            }
            Setback::OvertakenSnapshot => vec![
                falls_behind,
                // A writer that is low on space keeps no log for others.
                self.optional(
                    at_ms(at - 3 * SECOND_MS),
                    disk(writer, DiskFault::LowSpace),
                    2 * SECOND_MS,
                ),
                during(late_toward(member), at, end),
                self.command_at(soon, action::on(&SESSION_LOSS, only(writer))),
            ],
            Setback::TrimmedOutbox => vec![during(Fault::Pause(only(member)), SECOND_MS, 2 * at)],
            Setback::InterruptedMove => {
                let cut = Fault::Isolate {
                    group: only(Target::shard(other, Pick::All)),
                    from: Some(only(Target::shard(shard, Pick::All))),
                };
                vec![
                    during(late_toward(writer), at, at + SECOND_MS),
                    self.command_at(at, self.move_all(other, shard)),
                    self.optional(when("slots(S) importing", shard), cut, 6 * SECOND_MS),
                ]
            }
            Setback::RecordsLostInMove => {
                let steps = [("slots(S) frozen", other), ("slots(S) imported", shard)];
                let (step, step_shard) = self.common.one_of(&steps);

                // The age of the backup delays the loss, up to the flip and beyond it.
                let age = format!("{}ms", self.common.rng.random_range(1..80));
                let backup = toml::Table::from_iter([("backup".to_owned(), age.into())]);
                vec![
                    during(
                        Fault::Machine(only(Target::ALL), MachineFault::SlowDisk(delay / 8)),
                        at,
                        end,
                    ),
                    self.command_at(at, self.move_all(other, shard)),
                    self.optional(
                        when(step, step_shard),
                        action::with(&LOST_RECORDS, backup),
                        SECOND_MS,
                    ),
                ]
            }
            Setback::DisksLostAfterMove => vec![
                self.command_at(3 * SECOND_MS, self.move_all(shard, other)),
                during(action::on(&LOST_DISKS, only(Target::shard(shard, Pick::All))), at, soon),
                self.optional(when("election(S) started", shard), Fault::Kill(only(member)), 300),
            ],
            Setback::AbandonedDisk => {
                // The node stops when it finds out, and its next start moves the data aside.
                let copy = disk(member, DiskFault::OldCopy(Duration::from_secs(11)));
                vec![
                    during(copy, 2 * SECOND_MS, 14 * SECOND_MS),
                    during(
                        action::on(&LOST_DISKS, only(Target::shard(shard, Pick::All))),
                        3 * SECOND_MS,
                        4 * SECOND_MS,
                    ),
                    during(Fault::Kill(only(member)), end - 100, end),
                ]
            }
            Setback::WriterWithoutSpace => {
                vec![self.optional(at_ms(at), disk(writer, DiskFault::LowSpace), 6 * SECOND_MS)]
            }
        }
    }
}
