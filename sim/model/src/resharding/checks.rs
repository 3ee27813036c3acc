//! Properties of the model, checked after every step.

use kv_core::migration::SlotState;
use kv_core::{Epoch, Offset, Version};

use super::Limits;
use super::state::{Content, Operation, Rows, SHARDS, State};
use super::steps::actions;
use super::violation::Violation;

/// The rows as a read sees them: a deleted key equals one that was never written.
fn visible(rows: Rows) -> Rows {
    rows.map(|number| if number % 2 == 0 { 0 } else { number })
}

/// The reply of a member to a `replica` read.
struct ReplicaRead {
    shard: usize,
    /// Number of entries that the member has applied. The session keeps it as its token.
    applied: usize,
    content: Content,
}

impl State {
    /// Commits the next entry of a shard.
    pub(super) fn commit(&mut self, shard: usize) {
        let place = self.shards[shard].committed;
        let entry = self.shards[shard].log[place];
        self.shards[shard].committed += 1;
        let Operation::Write { key, number } = entry.operation else {
            return;
        };

        let version = Version::new(entry.epoch, Offset(place as u64 + 1));
        if number < self.latest[key] {
            self.violated(Violation::WriteOrder);
        }

        // R30: versions from one log are compared in full, those from different logs by epoch.
        let rises = self.latest_version.is_none_or(|(latest_shard, latest)| {
            let is_same_log = latest_shard == shard;
            (is_same_log && version > latest) || version.epoch > latest.epoch
        });
        if !rises {
            self.violated(Violation::VersionOrder);
        }

        self.latest[key] = number;
        self.latest_version = Some((shard, version));
    }

    fn violated(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    /// Checks the state after a step.
    pub(super) fn check(&mut self, before: &Self) {
        let writers = (0..SHARDS).filter(|shard| self.whole(*shard).state.admits_write());
        if writers.count() > 1 {
            self.violated(Violation::TwoOwners);
        }

        if self.shards.iter().filter(|shard| shard.record.since.is_some()).count() != 1 {
            self.violated(Violation::RecordedOwners);
        }

        for shard in 0..SHARDS {
            let content = self.committed(shard);
            if content.state.admits_read() && visible(content.rows) != visible(self.latest) {
                self.violated(Violation::StaleRead);
            }
        }

        let committed = |state: &Self| state.shards.each_ref().map(|shard| shard.committed);
        if committed(self) != committed(before) && self.breaks_a_session() {
            self.violated(Violation::SessionOrder);
        }
    }

    /// R30: whether a client session can read an older value than it has already seen, at any
    /// member. A member may have applied any prefix of the committed log. The session has a token
    /// for each shard, and the latest ownership epoch of the slot.
    fn breaks_a_session(&self) -> bool {
        let mut reads = Vec::new();
        for shard in 0..SHARDS {
            for applied in 0..=self.shards[shard].committed {
                let content = self.content(shard, applied);
                if content.state.admits_replica_read(Epoch(0)) {
                    reads.push(ReplicaRead { shard, applied, content });
                }
            }
        }

        let is_older =
            |one: Rows, other: Rows| one.iter().zip(other).any(|(one, other)| *one < other);
        reads.iter().any(|first| {
            let since = match first.content.state {
                SlotState::Owned { since } | SlotState::Frozen { since, .. } => since,
                _ => Epoch(0),
            };
            reads.iter().any(|second| {
                let has_token = second.shard != first.shard || second.applied >= first.applied;
                has_token
                    && second.content.state.admits_replica_read(since)
                    && is_older(second.content.rows, first.content.rows)
            })
        })
    }

    /// The property that this state violates.
    pub(super) fn violation(&self, limits: &Limits) -> Option<Violation> {
        self.violation.or_else(|| {
            let is_stuck = !self.is_at_rest() && {
                let mut possible = Vec::new();
                actions(self, limits, &mut possible);
                !possible.iter().any(|action| action.is_of_protocol())
            };
            is_stuck.then_some(Violation::Stuck)
        })
    }

    /// Whether no migration is unfinished: the recorded owner serves the slot, and the other shard
    /// has nothing of it.
    fn is_at_rest(&self) -> bool {
        (0..SHARDS).all(|number| {
            let shard = &self.shards[number];
            let expected = match shard.record.since {
                Some(since) => SlotState::Owned { since },
                None => SlotState::Absent,
            };
            let is_free = shard.record.leaving.is_none() && shard.record.arriving.is_none();
            is_free && self.committed(number).state == expected
        })
    }
}
