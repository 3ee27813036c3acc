//! R17: a writer that steps down leaves no write unfinished.

use std::assert_matches;

use kv_core::{Fencing, Input, Level, Outcome, Refusal};

use crate::harness::network::Link;
use crate::harness::story::{cluster, cluster_of, n};

#[test]
fn a_writer_that_is_asked_to_go_acknowledges_what_it_has_begun_and_refuses_what_comes_later() {
    let mut cluster = cluster(3, 2);
    let begun = cluster.write_one(n(1));
    cluster.input(n(1), Input::StepDown);
    let later = cluster.write_one(n(1));
    assert_eq!(
        cluster.reply(later),
        Some(Outcome::Fail(Refusal::NotReady)),
        "it got no offset, so it never happens"
    );
    assert_eq!(
        cluster.role_at(n(1)).map(|epoch| epoch.0),
        Some(1),
        "it stays until the last of its writes is acknowledged"
    );
    cluster.settle();
    assert_matches!(cluster.reply(begun), Some(Outcome::Ok(_)));
    let writer = cluster.writer();
    assert!(writer == Some(n(2)) || writer == Some(n(3)));
    assert_eq!(cluster.service.record.epoch.0, 2, "one election is enough");
    let write = cluster.write_one(writer.unwrap());
    cluster.settle();
    assert_matches!(cluster.reply(write), Some(Outcome::Ok(_)));
    cluster.assert_fine();
}

#[test]
fn a_writer_that_goes_serves_no_read_afterwards() {
    let mut cluster = cluster(3, 2);
    cluster.set_lease(n(1), true);
    cluster.input(n(1), Input::StepDown);
    let read = cluster.read(n(1), Level::Lease, None);
    assert!(cluster.served(read).is_none(), "its lease has not ended, its role has");
    cluster.settle();
    cluster.assert_fine();
}

#[test]
fn a_writer_whose_writes_cannot_be_committed_does_not_go() {
    let mut cluster = cluster(3, 2);
    cluster.isolate(n(1), Link::Cut);
    let stuck = cluster.write_one(n(1));
    cluster.input(n(1), Input::StepDown);
    cluster.settle();
    assert!(cluster.role_at(n(1)).is_some());
    cluster.input(n(1), Input::DeadlineExceeded(stuck));
    assert!(cluster.role_at(n(1)).is_none(), "no client waits for that write any more");
    cluster.rejoin(n(1));
    cluster.settle();
    assert!(cluster.writer().is_some());
    cluster.assert_fine();
}

#[test]
fn the_plain_writer_goes_too() {
    let mut cluster = cluster_of(3, 2, Fencing::None);
    let begun = cluster.write_one(n(1));
    cluster.input(n(1), Input::StepDown);
    cluster.settle();
    cluster.pass_rounds(5);
    assert_matches!(cluster.reply(begun), Some(Outcome::Ok(_)));
    assert!(cluster.writer().is_some());
}

#[test]
fn whoever_is_no_writer_has_nothing_to_hand_over() {
    let mut cluster = cluster(3, 2);
    cluster.input(n(2), Input::StepDown);
    cluster.settle();
    assert_eq!(cluster.writer(), Some(n(1)));
    assert_eq!(cluster.service.record.epoch.0, 1);
}

/// As when all members are stopped at once: no other one can take the role, and the last would
/// release it again and again.
#[test]
fn a_writer_without_a_quorum_does_not_release_the_role_because_it_is_asked_to_go() {
    let mut cluster = cluster(2, 2);
    cluster.isolate(n(2), Link::Cut);
    cluster.input(n(1), Input::StepDown);
    cluster.settle();
    cluster.pass_rounds(5);
    let elected = cluster.role_at(n(1));
    assert!(elected.is_some(), "one sealed voter is enough");
    cluster.input(n(1), Input::StepDown);
    assert_eq!(cluster.role_at(n(1)), elected);
    cluster.rejoin(n(2));
    cluster.settle();
    cluster.assert_fine();
}

#[test]
fn r36_a_slow_writer_hands_over_without_waiting_for_its_writes() {
    let mut cluster = cluster(3, 2);
    let begun = cluster.write_one(n(1));
    cluster.input(n(1), Input::TooSlow);
    assert_eq!(cluster.role_at(n(1)), None);
    cluster.settle();
    assert!(!matches!(cluster.reply(begun), Some(Outcome::Fail(_))), "the others may have it");
    cluster.assert_writer_in(&[n(2), n(3)]);
    cluster.assert_fine();
}

#[test]
fn the_chosen_successor_wins_a_tie_that_it_would_lose() {
    for successor in [2, 3] {
        let mut cluster = cluster(3, 2);
        cluster.write_one(n(1));
        cluster.input(n(1), Input::HandOver(n(successor)));
        cluster.settle();
        assert_eq!(cluster.writer(), Some(n(successor)));
        cluster.assert_fine();
    }
}
