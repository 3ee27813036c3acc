//! The rules, on made-up steps. `sim/bugs/` has a mistake in the real replica for each of them.

use bytes::Bytes;
use kv_core::{
    Body, Entry, Fencing, LogEpochs, Message, ObservedRecord, Offset, Operation, Recovered,
    ShardRecord,
};

use super::*;

const EPOCH: Epoch = Epoch(2);

fn process(node: u64, incarnation: u64) -> Incarnation {
    Incarnation { node: NodeId(node), incarnation }
}

fn version(epoch: u64, offset: u64) -> Version {
    Version::new(Epoch(epoch), Offset(offset))
}

fn log(epoch: u64, last: u64) -> LogEpochs {
    LogEpochs::from_runs(&[(Epoch(epoch), Offset(1), Offset(last))])
}

fn rule(checked: Checked) -> Option<u8> {
    checked.err().map(|violation| violation.rule)
}

/// The disk of n1, which has promised `EPOCH` and holds entries of it up to `last`.
fn disk(last: u64) -> Recovered {
    Recovered { promised: EPOCH, log: log(2, last), ..Recovered::empty(NodeId(1), Fencing::Epoch) }
}

/// Starts a process of n1 on a disk. It gets a heartbeat and its shard record, and has these
/// effects.
fn join(audit: &mut Audit, incarnation: u64, disk: Recovered, effects: &[Effect]) -> Option<u8> {
    let record = ShardRecord {
        shard: ShardId(0),
        epoch: EPOCH,
        writer: None,
        released_by: None,
        last_writer: None,
        voters: [1, 2, 3].map(NodeId).into(),
        write_quorum: 2,
        election_quorum: 2,
        slots: Vec::new(),
        fencing: disk.fencing,
        requested: None,
        migrations: Vec::new(),
        replaced_disks: [].into(),
        loss_epoch: Epoch(0),
    };
    let input = Input::Record(ObservedRecord { revision: 1, record, writer_session: None });
    let (process, mut replica) = (process(1, incarnation), Replica::new(disk));
    let heartbeat =
        Body::Prepare { prev: replica.log().end(), entries: Vec::new(), committed: Offset::ZERO };
    let heartbeat =
        Input::Message { from: NodeId(2), message: Message { epoch: EPOCH, body: heartbeat } };
    audit.before_step(process, &heartbeat, &replica);
    audit.before_step(process, &input, &replica);
    replica.step(input, &mut Vec::new());
    rule(audit.after_step(process, effects, &replica))
}

fn prepared(epoch: u64, upto: u64) -> Effect {
    let body = Body::Prepared { upto: Offset(upto), committed: Offset::ZERO };
    Effect::Send { to: NodeId(2), message: Message { epoch: Epoch(epoch), body } }
}

#[test]
fn epoch_has_one_writer_and_a_restarted_node_is_another_one() {
    let mut logs = Logs::default();
    assert_eq!(logs.promoted(Epoch(1), process(1, 0)), Ok(()));
    assert_eq!(logs.promoted(Epoch(1), process(1, 0)), Ok(()));
    assert_eq!(logs.promoted(Epoch(2), process(2, 0)), Ok(()));
    assert_eq!(rule(logs.promoted(Epoch(1), process(1, 1))), Some(1));
}

#[test]
fn all_members_commit_one_log() {
    let mut logs = Logs::default();
    let (first, second) = (version(1, 1), version(2, 1));
    assert_eq!(logs.committed(process(1, 0), first, 7), Ok(()));
    assert_eq!(logs.committed(process(2, 0), first, 7), Ok(()));
    assert_eq!(rule(logs.committed(process(3, 0), second, 7)), Some(6));
    assert_eq!(rule(logs.committed(process(3, 0), first, 8)), Some(6), "another history");
    assert_eq!(logs.committed_log().collect::<Vec<_>>(), [first]);
}

#[test]
fn committed_entry_is_never_removed_and_no_writer_lacks_it() {
    let mut logs = Logs::default();
    let (old, new) = (process(1, 0), process(2, 0));
    assert_eq!(logs.committed(old, version(1, 2), 7), Ok(()));
    assert_eq!(logs.truncated(old, Offset(2)), Ok(()));
    assert_eq!(logs.truncated(new, Offset(1)), Ok(()), "its own copy was not committed");
    assert_eq!(rule(logs.truncated(old, Offset(1))), Some(5));
    assert_eq!(logs.promoted(Epoch(3), new), Ok(()));
    assert_eq!(logs.check_complete(Epoch(3), new, &log(1, 2)), Ok(()));
    assert_eq!(rule(logs.check_complete(Epoch(3), new, &log(1, 1))), Some(5));
    assert_eq!(logs.check_complete(Epoch(1), old, &log(1, 1)), Ok(()), "it is fenced");
}

#[test]
fn only_a_promise_that_was_not_announced_may_be_lost_in_a_crash() {
    let mut promises = Promises::default();
    assert_eq!(promises.promised(process(1, 0), Epoch(2)), Ok(()));
    promises.announced(NodeId(1), Epoch(2));
    assert_eq!(promises.promised(process(1, 0), Epoch(3)), Ok(()));
    assert_eq!(rule(promises.promised(process(1, 0), Epoch(2))), Some(3));
    assert_eq!(promises.promised(process(1, 1), Epoch(2)), Ok(()));
    assert_eq!(rule(promises.promised(process(1, 2), Epoch(1))), Some(3));
}

#[test]
fn reply_has_the_newest_promise_and_only_synced_state() {
    let step = |effects: &[Effect]| join(&mut Audit::default(), 0, disk(3), effects);
    assert_eq!(step(&[prepared(2, 3)]), None);
    assert_eq!(step(&[prepared(1, 3)]), Some(3));
    assert_eq!(step(&[Effect::Promise(Epoch(3)), prepared(3, 3)]), Some(3));
    assert_eq!(step(&[prepared(2, 4)]), Some(4));
    assert_eq!(step(&[Effect::Truncate { after: Offset(2) }, prepared(2, 3)]), Some(4));
}

#[test]
fn restarted_process_has_what_it_reported_or_repairs_its_disk() {
    let restart = |found: Recovered| {
        let mut audit = Audit::default();
        assert_eq!(join(&mut audit, 0, disk(3), &[prepared(2, 3)]), None);
        join(&mut audit, 1, found, &[])
    };
    assert_eq!(restart(disk(3)), None);
    assert_eq!(restart(disk(2)), Some(4));
    assert_eq!(restart(Recovered::empty(NodeId(1), Fencing::Epoch)), Some(3));
    assert_eq!(restart(Recovered { suspect: true, ..disk(2) }), None);
}

#[test]
fn unfenced_replica_is_ignored() {
    let unfenced = Recovered::empty(NodeId(1), Fencing::None);
    assert_eq!(join(&mut Audit::default(), 0, unfenced, &[prepared(1, 9)]), None);
}

#[test]
fn chain_distinguishes_histories() {
    let entry = |operation| Entry { version: version(1, 1), operation };
    let set =
        |key, value| entry(Operation::Set { key: Bytes::from(key), value: Bytes::from(value) });
    let delete = entry(Operation::Delete { key: Bytes::from("ab") });
    let all =
        [chain(0, &set("a", "b")), chain(0, &set("ab", "")), chain(0, &delete), chain(1, &delete)];
    assert_eq!(std::collections::BTreeSet::from(all).len(), all.len());
}
