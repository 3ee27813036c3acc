//! Migration of slots from one shard, the source, to another, the target (R23 to R31).
//!
//! ```text
//! records      begin m                              flip: the slots belong to the target
//!                │                                    ▲                │
//! source's log   │── writes ────── Freeze ────────────│───────────────►│── Drop
//!                │     ╎ copied      ╎ copied         │                │
//! target's log   │── Begin, Part ── Copy ── Finish ───┘                └── Adopt
//!
//! served by      the source          │ neither                         │ the target
//! ```
//!
//! The state of a slot in a shard is derived from that shard's log alone ([`SlotState::after`]), so
//! every new writer knows it (R23). The writer's next step ([`SlotState::next_step`]) depends only
//! on this state and the shard's own record. Neither shard reads the other's record.

mod record;
mod restore;
mod table;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Epoch, Offset, Refusal, SlotRange};

pub use crate::record::{Migration, MigrationId};
pub use record::EndedMigration;
pub use restore::{last_migration, owner_by_logs, restore_slots};
pub use table::{LogSlots, SlotTable};

/// Entry of a log that changes the state of slots (R23).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotEntry {
    /// The migration.
    pub migration: MigrationId,
    /// Its slots.
    pub slots: Vec<SlotRange>,
    /// The change.
    pub change: SlotChange,
    /// The copied rows, opaque to the protocol.
    #[serde(skip)]
    pub rows: Bytes,
}

/// State of a slot in one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlotState {
    /// The shard has no data of the slot.
    #[default]
    Absent,
    /// The data is being copied from the source.
    Importing {
        /// The migration.
        migration: MigrationId,
        /// Offset in the source's log up to which everything is copied, once the snapshot is
        /// complete.
        copied: Offset,
        /// Whether all parts of the snapshot are in the log.
        is_complete: bool,
    },
    /// All data up to the source's `Freeze` is in the log.
    Imported {
        /// The migration.
        migration: MigrationId,
        /// The epoch of the `Freeze`.
        frozen_in: Epoch,
    },
    /// The shard serves the slot.
    Owned {
        /// The epoch in which the shard got the slot.
        since: Epoch,
    },
    /// The shard has stopped serving the slot, so that the target can take it over.
    Frozen {
        /// The migration.
        migration: MigrationId,
        /// The epoch in which the shard got the slot.
        since: Epoch,
        /// The epoch of the `Freeze`.
        frozen_in: Epoch,
    },
}

/// Change of the state of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlotChange {
    /// Source: writes are refused from now on (R26).
    Freeze,
    /// Source: the migration was aborted, and the slots are served again (R28).
    Thaw,
    /// Either shard: the slots are not here, and their data is removed (R28).
    Drop,
    /// Target: the first part of a snapshot. It replaces all data of the slots (R25).
    Begin {
        /// The end of the source's log that the part was read at.
        at: Offset,
    },
    /// Target: another part of the snapshot.
    Part {
        /// The end of the source's log that the part was read at. It is not before that of the
        /// first part.
        at: Offset,
        /// Whether the snapshot is complete.
        is_last: bool,
    },
    /// Target: the next committed entries of the source.
    Copy {
        /// The offset of the last one in the source's log.
        upto: Offset,
    },
    /// Target: the last entries before the source's `Freeze`, and the `Freeze`. Nothing follows it
    /// (R27).
    Finish {
        /// Its epoch.
        frozen_in: Epoch,
    },
    /// The shard serves the slots from now on (R28).
    Adopt {
        /// The epoch in which the record gave them to the shard.
        since: Epoch,
    },
    /// The shard serves the slots with whatever data it has of them, after an accepted loss (R35).
    Reclaim {
        /// The epoch of the loss.
        since: Epoch,
    },
}

/// The part of a shard's own record that concerns one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SlotRecord {
    /// The epoch in which the shard got the slot, if the slot belongs to it.
    pub since: Option<Epoch>,
    /// The migration that moves the slot out of this shard.
    pub leaving: Option<MigrationId>,
    /// The migration that moves the slot into this shard.
    pub arriving: Option<MigrationId>,
}

/// The next step of a ready writer for a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Nothing to do.
    Nothing,
    /// Append this entry.
    Append(SlotChange),
    /// Append a `Freeze` as soon as the target requests it (R26).
    FreezeOnRequest(MigrationId),
    /// Wait for the flip. Abort the migration if it takes too long (R29).
    AwaitFlip(MigrationId),
    /// Copy data from the source (R25).
    Import(MigrationId),
    /// Change both records, once the log is committed up to the `Finish` (R27).
    Flip(MigrationId),
}

impl SlotState {
    /// The state after appending an entry in this epoch, or `None` if a correct writer would never
    /// append that entry in this state.
    #[must_use]
    pub fn after(self, epoch: Epoch, migration: MigrationId, change: SlotChange) -> Option<Self> {
        let is_in_migration = self.migration() == Some(migration);

        Some(match (self, change) {
            // The source.
            (Self::Owned { since }, SlotChange::Freeze) => {
                Self::Frozen { migration, since, frozen_in: epoch }
            }
            (Self::Frozen { since, .. }, SlotChange::Thaw) if is_in_migration => {
                Self::Owned { since }
            }
            // Either shard: the source after the flip, or the target after an abort.
            (_, SlotChange::Drop) if is_in_migration => Self::Absent,
            // The target. An import may start over until its `Finish` (R25).
            (Self::Absent, SlotChange::Begin { at }) => Self::importing(migration, at),
            (Self::Importing { .. }, SlotChange::Begin { at }) if is_in_migration => {
                Self::importing(migration, at)
            }
            (
                Self::Importing { copied, is_complete: false, .. },
                SlotChange::Part { at, is_last },
            ) if is_in_migration && at >= copied => {
                Self::Importing { migration, copied, is_complete: is_last }
            }
            (Self::Importing { copied, is_complete: true, .. }, SlotChange::Copy { upto })
                if is_in_migration && upto > copied =>
            {
                Self::Importing { migration, copied: upto, is_complete: true }
            }
            (Self::Importing { is_complete: true, .. }, SlotChange::Finish { frozen_in })
                if is_in_migration =>
            {
                Self::Imported { migration, frozen_in }
            }
            (Self::Imported { .. }, SlotChange::Adopt { since }) if is_in_migration => {
                Self::Owned { since }
            }
            // An accepted loss overrides every state (R35).
            (_, SlotChange::Reclaim { since }) if since <= epoch => Self::Owned { since },
            _ => return None,
        })
    }

    fn importing(migration: MigrationId, at: Offset) -> Self {
        Self::Importing { migration, copied: at, is_complete: false }
    }

    /// The migration that the slot is part of, according to the log.
    #[must_use]
    pub fn migration(self) -> Option<MigrationId> {
        match self {
            Self::Absent | Self::Owned { .. } => None,
            Self::Importing { migration, .. }
            | Self::Imported { migration, .. }
            | Self::Frozen { migration, .. } => Some(migration),
        }
    }

    /// R26 to R29: the next step of the shard's writer. `self` is the state according to its whole
    /// log, and `record` is the newest record that it has read.
    #[must_use]
    pub fn next_step(self, record: SlotRecord) -> NextStep {
        let is_leaving = record.leaving.is_some() && record.leaving == self.migration();
        let is_arriving = record.arriving.is_some() && record.arriving == self.migration();

        match (self, record.since) {
            (Self::Absent, _) => record.arriving.map_or(NextStep::Nothing, NextStep::Import),
            // The record names the ownership that the migration takes away. A later one has a
            // migration of its own.
            (Self::Owned { since }, Some(recorded)) if since == recorded => {
                record.leaving.map_or(NextStep::Nothing, NextStep::FreezeOnRequest)
            }
            (Self::Owned { .. }, _) => NextStep::Nothing,
            (Self::Frozen { migration, .. }, _) if is_leaving => NextStep::AwaitFlip(migration),
            // The migration has ended. If the shard still owns the slot, it was aborted (R28).
            (Self::Frozen { since, .. }, recorded) if recorded == Some(since) => {
                NextStep::Append(SlotChange::Thaw)
            }
            (Self::Frozen { .. }, _) => NextStep::Append(SlotChange::Drop),
            (Self::Importing { migration, .. }, _) if is_arriving => NextStep::Import(migration),
            (Self::Imported { migration, .. }, _) if is_arriving => NextStep::Flip(migration),
            // The migration has ended. If the shard now owns the slot, it was flipped (R28).
            (Self::Imported { .. }, Some(since)) => NextStep::Append(SlotChange::Adopt { since }),
            (Self::Importing { .. } | Self::Imported { .. }, _) => {
                NextStep::Append(SlotChange::Drop)
            }
        }
    }

    /// R23: whether the writer may append a write to this slot. `self` is the state according to
    /// the whole log.
    #[must_use]
    pub fn admits_write(self) -> bool {
        matches!(self, Self::Owned { .. })
    }

    /// R31: the definite refusal for a request that the writer does not admit.
    #[must_use]
    pub fn refusal(self) -> Refusal {
        match self {
            Self::Absent => Refusal::NotWriter(None),
            _ => Refusal::NotReady,
        }
    }

    /// R23: whether the writer may return a value that it reads now. `self` is the state according
    /// to the committed log.
    #[must_use]
    pub fn admits_read(self) -> bool {
        matches!(self, Self::Owned { .. })
    }

    /// The epoch in which the shard got the slot, if it has owned the slot until now.
    #[must_use]
    pub fn since(self) -> Option<Epoch> {
        match self {
            Self::Owned { since } | Self::Frozen { since, .. } => Some(since),
            Self::Absent | Self::Importing { .. } | Self::Imported { .. } => None,
        }
    }

    /// R23, R30: whether a member may serve a `replica` read for a session that has seen an owner
    /// from epoch `seen`. `self` is the state according to the committed log. The member's data may
    /// be older than the latest write, but not older than the session's token.
    #[must_use]
    pub fn admits_replica_read(self, seen: Epoch) -> bool {
        self.since().is_some_and(|since| since >= seen)
    }

    /// R25: whether a member may serve data to a migration that moves the slot from the ownership
    /// that began in epoch `since`. `self` is the state according to the committed log. A member
    /// still in an earlier ownership lacks later writes.
    #[must_use]
    pub fn gives_copies(self, migration: MigrationId, since: Epoch) -> bool {
        match self {
            Self::Owned { since: owned_since } => owned_since == since,
            Self::Frozen { migration: frozen_for, since: owned_since, .. } => {
                frozen_for == migration && owned_since == since
            }
            Self::Absent | Self::Importing { .. } | Self::Imported { .. } => false,
        }
    }
}

/// R27: the target's epoch after the flip. It is higher than the epoch of the `Freeze`, so a key's
/// versions keep increasing from one owner to the next.
#[must_use]
pub fn epoch_after_flip(target: Epoch, frozen_in: Epoch) -> Epoch {
    if target > frozen_in { target } else { frozen_in.next() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const M: MigrationId = MigrationId(1);
    const OTHER: MigrationId = MigrationId(2);
    const SINCE: Epoch = Epoch(3);
    const FROZEN_IN: Epoch = Epoch(5);

    fn fold(mut state: SlotState, changes: &[SlotChange]) -> SlotState {
        for change in changes {
            state = state.after(FROZEN_IN, M, *change).expect("a correct log");
        }
        state
    }

    fn record(since: Option<Epoch>, leaving: Option<MigrationId>) -> SlotRecord {
        SlotRecord { since, leaving, arriving: None }
    }

    #[test]
    fn r26_r28_source_freezes_on_request_and_then_follows_its_record() {
        let owned = SlotState::Owned { since: SINCE };
        let leaving = record(Some(SINCE), Some(M));
        assert_eq!(owned.next_step(leaving), NextStep::FreezeOnRequest(M));

        let frozen = fold(owned, &[SlotChange::Freeze]);
        assert!(!frozen.admits_write() && !frozen.admits_read());
        assert!(frozen.admits_replica_read(SINCE));
        assert_eq!(frozen.next_step(leaving), NextStep::AwaitFlip(M));

        let aborted = frozen.next_step(record(Some(SINCE), None));
        assert_eq!(aborted, NextStep::Append(SlotChange::Thaw));
        assert_eq!(fold(frozen, &[SlotChange::Thaw]), owned);

        let flipped = frozen.next_step(record(None, None));
        assert_eq!(flipped, NextStep::Append(SlotChange::Drop));
        assert_eq!(fold(frozen, &[SlotChange::Drop]), SlotState::Absent);
    }

    #[test]
    fn r25_r27_r28_target_copies_in_order_and_serves_after_the_flip() {
        let arriving = SlotRecord { arriving: Some(M), ..SlotRecord::default() };
        let at = Offset(4);
        let upto = Offset(6);
        let begin = SlotChange::Begin { at };
        let part = SlotChange::Part { at, is_last: true };

        let mut state = SlotState::Absent;
        for change in [begin, part, SlotChange::Copy { upto }] {
            assert_eq!(state.next_step(arriving), NextStep::Import(M));
            state = fold(state, &[change]);
        }
        assert_eq!(state.after(SINCE, M, SlotChange::Copy { upto }), None, "each once");

        let frozen_in = FROZEN_IN;
        let imported = fold(state, &[SlotChange::Finish { frozen_in }]);
        assert_eq!(imported.next_step(arriving), NextStep::Flip(M));
        assert_eq!(imported.after(SINCE, M, begin), None, "not after it is complete");

        let since = epoch_after_flip(Epoch(2), frozen_in);
        assert_eq!(since, Epoch(6));
        let adopt = SlotChange::Adopt { since };
        let step = imported.next_step(record(Some(since), None));
        assert_eq!(step, NextStep::Append(adopt));
        assert_eq!(fold(imported, &[adopt]), SlotState::Owned { since });

        let aborted = imported.next_step(record(None, None));
        assert_eq!(aborted, NextStep::Append(SlotChange::Drop));
    }

    #[test]
    fn r25_entries_are_copied_only_after_a_complete_snapshot() {
        let begun = fold(SlotState::Absent, &[SlotChange::Begin { at: Offset(4) }]);
        let frozen_in = FROZEN_IN;
        for early in [
            SlotChange::Copy { upto: Offset(5) },
            SlotChange::Finish { frozen_in },
            SlotChange::Adopt { since: SINCE },
        ] {
            assert_eq!(begun.after(SINCE, M, early), None);
        }

        let part = |at| SlotChange::Part { at: Offset(at), is_last: true };
        assert_eq!(begun.after(SINCE, OTHER, part(4)), None);
        assert_eq!(begun.after(SINCE, M, part(3)), None, "read too early");
    }

    #[test]
    fn r25_members_of_an_earlier_ownership_give_no_copies() {
        let owned = SlotState::Owned { since: SINCE };
        assert!(owned.gives_copies(M, SINCE) && !owned.gives_copies(M, SINCE.next()));

        let frozen = fold(owned, &[SlotChange::Freeze]);
        assert!(frozen.gives_copies(M, SINCE) && !frozen.gives_copies(OTHER, SINCE));
        assert!(!SlotState::Absent.gives_copies(M, SINCE));
    }

    #[test]
    fn r30_owner_since_an_earlier_epoch_refuses_the_session() {
        let owned = SlotState::Owned { since: SINCE };
        assert!(owned.admits_replica_read(SINCE) && !owned.admits_replica_read(SINCE.next()));
    }
}
