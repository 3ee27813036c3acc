//! R39: changes of the voters and of Q.

use std::collections::BTreeSet;

use kv_core::{Epoch, Level, NodeId, Timer};

use crate::harness::Cluster;
use crate::harness::network::Link;
use crate::harness::service::Delivery;
use crate::harness::story::{cluster, n};

fn nodes(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// n1 to n3, and n4, which is idle.
fn with_spare(write_quorum: usize) -> Cluster {
    let mut cluster = cluster(3, write_quorum);
    cluster.add_spare(n(4));
    cluster.settle();
    cluster
}

/// Requests these members, and waits until the record shows them.
fn change(cluster: &mut Cluster, voters: &[u64], write_quorum: usize) {
    cluster.request_members(nodes(voters), write_quorum);
    for _ in 0..20 {
        cluster.pass_round();
        let record = &cluster.service.record;
        if record.requested.is_none() {
            assert_eq!(record.voters, nodes(voters));
            return;
        }
    }
    panic!("the record has {:?}", cluster.service.record);
}

#[test]
fn r39_dead_voter_is_replaced_even_if_every_voter_must_have_a_write() {
    let mut cluster = with_spare(3);
    cluster.must_write(n(1));
    cluster.crash(n(3));
    let waiting = cluster.write_one(n(1));
    cluster.settle();
    assert!(!cluster.is_written(waiting));
    change(&mut cluster, &[1, 2, 4], 3);
    assert!(cluster.is_written(waiting), "the change removes no write");
    assert_eq!(cluster.role_at(n(1)), Some(Epoch(2)));
    cluster.must_write(n(1));
    assert_eq!(cluster.end_at(n(4)), cluster.end_at(n(1)));
    cluster.assert_fine();
}

#[test]
fn r39_joining_member_does_not_count() {
    let mut cluster = with_spare(2);
    cluster.request_members(nodes(&[1, 2, 3, 4]), 2);
    cluster.settle();
    cluster.fire(n(1), Timer::Heartbeat);
    cluster.settle();
    assert_eq!(cluster.service.record.voters, nodes(&[1, 2, 3]));
    assert_eq!(cluster.end_at(n(4)), cluster.end_at(n(1)), "it copies the log");
    for silent in [2, 3] {
        cluster.isolate(n(silent), Link::Cut);
    }
    let write = cluster.write_one(n(1));
    let read = cluster.read(n(1), Level::Quorum, None);
    cluster.settle();
    assert!(!cluster.is_written(write) && cluster.served(read).is_none());
    cluster.assert_fine();
}

#[test]
fn r39_voters_are_proposed_only_after_they_hold_the_log() {
    let mut cluster = with_spare(2);
    cluster.must_write(n(1));
    cluster.isolate(n(4), Link::Cut);
    cluster.request_members(nodes(&[1, 4]), 2);
    cluster.pass_rounds(5);
    assert_eq!(cluster.service.record.voters, nodes(&[1, 2, 3]));
    cluster.rejoin(n(4));
    cluster.pass_rounds(5);
    assert_eq!(cluster.service.record.voters, nodes(&[1, 4]));
    cluster.must_write(n(1));
    cluster.assert_fine();
}

#[test]
fn r39_votes_count_by_both_configurations_while_the_result_is_unknown() {
    let mut cluster = with_spare(2);
    cluster.request_members(nodes(&[1, 4]), 2);
    cluster.settle();
    cluster.fire(n(1), Timer::Heartbeat); // n4 copies the log.
    cluster.settle();
    cluster.fire(n(1), Timer::Heartbeat);
    // The record may have n1 and n4 as its voters at any time.
    cluster.serve_call(0, Delivery::Late);
    cluster.settle();
    assert_eq!(cluster.service.record.voters, nodes(&[1, 2, 3]));
    cluster.isolate(n(4), Link::Cut);
    let write = cluster.write_one(n(1));
    cluster.settle();
    assert!(!cluster.is_written(write), "n2 and n3 alone do not count");
    cluster.set_late(0);
    cluster.rejoin(n(4));
    cluster.settle();
    assert!(cluster.is_written(write));
    assert_eq!(cluster.role_at(n(1)), Some(Epoch(2)));
    cluster.assert_fine();
}

#[test]
fn r39_removed_voter_takes_no_part_in_elections() {
    let mut cluster = with_spare(2);
    change(&mut cluster, &[1, 2], 2);
    cluster.must_write(n(1));
    cluster.depose(n(1));
    cluster.open_session(n(1));
    cluster.pass_rounds(12);
    cluster.assert_writer_in(&[n(1), n(2)]);
    assert_eq!(cluster.role_at(n(3)), None);
    cluster.assert_fine();
}

#[test]
fn r39_writer_that_is_removed_hands_over_its_role_first() {
    for (voters, write_quorum) in [(&[2, 3, 4][..], 2), (&[4], 1)] {
        let mut cluster = with_spare(2);
        let write = cluster.write_one(n(1));
        change(&mut cluster, voters, write_quorum);
        cluster.pass_rounds(12);
        assert!(cluster.is_written(write));
        let writer = cluster.writer().unwrap();
        assert!(cluster.service.record.voters.contains(&writer));
        cluster.must_write(writer);
        cluster.assert_fine();
    }
}
