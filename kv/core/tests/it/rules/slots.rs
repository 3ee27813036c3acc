//! R23 to R31, and R35: migrations of slots, at the writers of both shards. `migration.rs` has
//! tests of the rules for a single slot.

use bytes::Bytes;
use kv_core::migration::{
    Migration, MigrationId, NextStep, SlotChange, SlotEntry, SlotRecord, SlotState,
};
use kv_core::{
    Entry, Epoch, Input, NodeId, Offset, Operation, Outcome, OwnedSlots, Refusal, ShardId, Slot,
    SlotRange, Timer, slot_of,
};

use crate::harness::Cluster;
use crate::harness::story::{cluster, n, prepare, version};

const M: MigrationId = MigrationId(1);
/// The shard of the harness.
const OWN: ShardId = ShardId(1);
const OTHER: ShardId = ShardId(2);

fn all() -> Vec<SlotRange> {
    SlotRange::partition(1).unwrap()
}

/// The slot of the key that all tests use.
fn slot() -> Slot {
    slot_of(b"k")
}

fn migration(source: ShardId, target: ShardId) -> Migration {
    Migration { id: M, source, target, slots: all(), since: Epoch(1) }
}

/// The slots leave, and the target has caught up.
fn frozen() -> Cluster {
    let mut cluster = cluster(3, 2);
    cluster.must_write(n(1));
    cluster.change_record(|record| record.migrations = vec![migration(OWN, OTHER)]);
    cluster.settle();
    cluster.must_write(n(1));
    cluster.input(n(1), Input::FreezeRequested(M));
    cluster.settle();
    cluster
}

#[track_caller]
fn assert_refused(cluster: &mut Cluster, node: NodeId, why: Refusal) {
    let write = cluster.write_one(node);
    cluster.settle();
    let (state, reply) = (cluster.replica(node).slot_state(slot()), cluster.reply(write));
    assert!(
        reply == Some(Outcome::Fail(why)),
        "a client writes to a slot that moves, and {node} must refuse with {why:?}.\n\
         But the slot is {state:?} there, and the reply is {reply:?}."
    );
}

#[track_caller]
fn assert_waits_for_flip(cluster: &Cluster, node: NodeId) {
    let state = cluster.replica(node).slot_state(slot());
    assert!(
        matches!(state, SlotState::Frozen { migration: M, .. }),
        "the source has frozen a slot, and its record still names the migration.\n\
         The slot must stay Frozen until the flip. But at {node} it is {state:?}."
    );
}

#[test]
fn r26_frozen_slots_refuse_writes_and_every_member_knows() {
    let mut cluster = frozen();
    assert_waits_for_flip(&cluster, n(1));
    assert_refused(&mut cluster, n(1), Refusal::NotReady);
    cluster.pass_round();
    for node in [1, 2, 3] {
        assert_waits_for_flip(&cluster, n(node));
    }
    cluster.assert_fine();
}

#[test]
fn r23_next_writer_knows_of_the_freeze() {
    let mut cluster = frozen();
    cluster.depose(n(1));
    cluster.pass_rounds(3);
    let writer = cluster.writer().unwrap();
    assert_ne!(writer, n(1));
    assert_refused(&mut cluster, writer, Refusal::NotReady);
    cluster.crash(writer);
    cluster.start(writer);
    cluster.settle();
    cluster.assert_fine();
}

#[test]
fn r28_aborted_migration_leaves_the_slots_to_the_source() {
    let mut cluster = frozen();
    cluster.change_record(|record| record.migrations.clear());
    cluster.settle();
    cluster.must_write(n(1));
    cluster.assert_fine();
}

#[test]
fn r29_source_aborts_a_migration_that_is_frozen_for_too_long() {
    let mut cluster = frozen();
    cluster.fire(n(1), Timer::Freeze);
    cluster.settle();
    assert_eq!(cluster.service.record.migrations, []);
    cluster.must_write(n(1));
    cluster.assert_fine();
}

#[test]
fn r28_source_drops_the_slots_only_after_the_flip() {
    let mut cluster = frozen();
    cluster.pass_rounds(3);
    assert_waits_for_flip(&cluster, n(1));
    cluster.change_record(|record| {
        record.migrations.clear();
        record.slots.clear();
    });
    cluster.settle();
    let state = cluster.replica(n(1)).slot_state(slot());
    assert_eq!(state, SlotState::Absent, "after the flip, the source must drop the slot");
    assert_refused(&mut cluster, n(1), Refusal::NotWriter(None));
    cluster.assert_fine();
}

fn copied(change: SlotChange) -> Input {
    Input::Copied(SlotEntry { migration: M, slots: all(), change, rows: Bytes::new() })
}

/// A shard without slots, which gets some.
fn importing() -> Cluster {
    let mut cluster = cluster(3, 2);
    cluster.change_record(|record| {
        record.slots.clear();
        record.migrations = vec![migration(OTHER, OWN)];
    });
    cluster.settle();
    cluster
}

#[test]
fn r27_r28_target_serves_after_the_flip_in_a_higher_epoch() {
    let mut cluster = importing();
    assert_eq!(cluster.replica(n(1)).imports().len(), 1, "a migration arrives: n1 must import");
    let (at, upto, is_last) = (Offset(4), Offset(9), true);
    let frozen_in = Epoch(7);
    for change in
        [SlotChange::Begin { at }, SlotChange::Part { at, is_last }, SlotChange::Copy { upto }]
    {
        cluster.input(n(1), copied(change));
        cluster.settle();
        assert_refused(&mut cluster, n(1), Refusal::NotReady);
    }
    cluster.input(n(1), copied(SlotChange::Finish { frozen_in }));
    cluster.settle();
    let record = &cluster.service.record;
    let since = Epoch(8);
    assert_eq!(record.epoch, since, "all data is copied: the flip must raise the target's epoch");
    let range = all()[0];
    assert_eq!(record.slots, [OwnedSlots { range, since }]);
    assert_eq!(record.migrations, []);
    assert_eq!(cluster.role_at(n(1)), Some(since));
    let owned = SlotState::Owned { since };
    assert_eq!(cluster.replica(n(1)).slot_state(slot()), owned, "the target must adopt the slot");
    cluster.must_write(n(1));
    cluster.assert_fine();
}

#[test]
fn r25_data_that_the_log_does_not_need_next_is_dropped() {
    let mut cluster = importing();
    let end = cluster.end_at(n(1));
    let (at, is_last) = (Offset(4), true);
    cluster.input(n(1), copied(SlotChange::Part { at, is_last }));
    let frozen_in = Epoch(7);
    cluster.input(n(1), copied(SlotChange::Finish { frozen_in }));
    cluster.input(n(2), copied(SlotChange::Begin { at }));
    cluster.settle();
    assert_eq!(cluster.end_at(n(1)), end);
    cluster.assert_fine();
}

#[test]
fn r28_target_drops_an_import_that_was_aborted() {
    let mut cluster = importing();
    cluster.input(n(1), copied(SlotChange::Begin { at: Offset(4) }));
    cluster.settle();
    cluster.change_record(|record| record.migrations.clear());
    cluster.settle();
    let state = cluster.replica(n(1)).slot_state(slot());
    assert_eq!(state, SlotState::Absent, "after an abort, the target must drop what it has copied");
    cluster.assert_fine();
}

/// The log may be behind the record by several migrations, and the record behind the log.
#[test]
fn r28_next_step_compares_the_migration_and_the_ownership() {
    use NextStep::{Append, AwaitFlip, Flip, FreezeOnRequest, Import, Nothing};
    let (since, later, other) = (Epoch(1), Epoch(5), MigrationId(2));
    let owned = SlotState::Owned { since };
    let frozen = SlotState::Frozen { migration: M, since, frozen_in: since };
    let importing = SlotState::Importing { migration: M, copied: Offset(0), is_complete: false };
    let imported = SlotState::Imported { migration: M, frozen_in: since };
    for (state, since, leaving, arriving, step) in [
        (SlotState::Absent, None, None, Some(M), Import(M)),
        (SlotState::Absent, None, None, None, Nothing),
        (owned, Some(since), Some(M), None, FreezeOnRequest(M)),
        (owned, Some(later), Some(M), None, Nothing),
        (frozen, Some(since), Some(M), None, AwaitFlip(M)),
        (frozen, Some(since), Some(other), None, Append(SlotChange::Thaw)),
        (frozen, Some(later), None, None, Append(SlotChange::Drop)),
        (importing, None, None, Some(M), Import(M)),
        (importing, None, None, Some(other), Append(SlotChange::Drop)),
        (imported, None, None, Some(M), Flip(M)),
        (imported, None, None, Some(other), Append(SlotChange::Drop)),
        (imported, Some(later), None, None, Append(SlotChange::Adopt { since: later })),
    ] {
        let record = SlotRecord { since, leaving, arriving };
        assert_eq!(state.next_step(record), step, "the next step of {state:?}\nwith {record:?}");
    }
}

/// Regression: such entries crashed both other members, also after each restart.
#[test]
fn r23_followers_refuse_slot_entries_that_no_writer_can_append() {
    let since = Epoch(5);
    for change in [SlotChange::Thaw, SlotChange::Drop, SlotChange::Adopt { since }] {
        let mut cluster = cluster(3, 2);
        let end = cluster.end_at(n(2));
        let forged = SlotEntry { migration: M, slots: all(), change, rows: Bytes::new() };
        let operation = Operation::Slots(Box::new(forged));
        let entry = Entry { version: version(1, end.offset.0 + 1), operation };
        for node in [n(2), n(3)] {
            cluster.inject(n(1), node, prepare(1, end, vec![entry.clone()], end.offset.0 + 1));
            assert_eq!(cluster.end_at(node), end, "no writer can append {change:?}: refuse it");
        }
        cluster.depose(n(1));
        cluster.pass_rounds(3);
        cluster.must_write(cluster.writer().unwrap());
        cluster.assert_fine();
    }
}

#[test]
fn r35_after_an_accepted_loss_the_record_decides_which_slots_are_served() {
    let halves = SlotRange::partition(2).unwrap();
    for range in halves {
        let mut cluster = cluster(3, 2);
        let since = Epoch(2);
        cluster.change_record(|record| {
            (record.writer, record.last_writer) = (None, None);
            (record.epoch, record.loss_epoch) = (since, since);
            record.slots = vec![OwnedSlots { range, since }];
            record.election_quorum = 3;
        });
        cluster.pass_rounds(20);
        let is_kept = range.contains(slot());
        let expected = if is_kept { SlotState::Owned { since } } else { SlotState::Absent };
        let writer = cluster.writer().unwrap();
        assert_eq!(cluster.replica(writer).slot_state(slot()), expected);
        assert_eq!(cluster.service.record.election_quorum, 2);
        cluster.assert_fine();
    }
}
