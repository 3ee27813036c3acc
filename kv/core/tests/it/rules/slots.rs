//! R23 to R31, and R35: migrations of slots, at the writers of both shards. `migration.rs` has
//! tests of the rules for a single slot.

use bytes::Bytes;
use kv_core::migration::{Migration, MigrationId, SlotChange, SlotEntry, SlotState};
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
    assert_eq!(cluster.reply(write), Some(Outcome::Fail(why)));
}

#[test]
fn r26_frozen_slots_refuse_writes_and_every_member_knows() {
    let mut cluster = frozen();
    assert_refused(&mut cluster, n(1), Refusal::NotReady);
    cluster.pass_round();
    for node in [1, 2, 3] {
        let state = cluster.replica(n(node)).slot_state(slot());
        assert!(matches!(state, SlotState::Frozen { migration: M, .. }));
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
    let state = cluster.replica(n(1)).slot_state(slot());
    assert!(matches!(state, SlotState::Frozen { .. }));
    cluster.change_record(|record| {
        record.migrations.clear();
        record.slots.clear();
    });
    cluster.settle();
    let state = cluster.replica(n(1)).slot_state(slot());
    assert_eq!(state, SlotState::Absent);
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
    assert_eq!(cluster.replica(n(1)).imports().len(), 1);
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
    assert_eq!(record.epoch, since, "above that of the freeze");
    let range = all()[0];
    assert_eq!(record.slots, [OwnedSlots { range, since }]);
    assert_eq!(record.migrations, []);
    assert_eq!(cluster.role_at(n(1)), Some(since));
    let owned = SlotState::Owned { since };
    assert_eq!(cluster.replica(n(1)).slot_state(slot()), owned);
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
    assert_eq!(state, SlotState::Absent);
    cluster.assert_fine();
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
            assert_eq!(cluster.end_at(node), end, "{change:?}");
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
