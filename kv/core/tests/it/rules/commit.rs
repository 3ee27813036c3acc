//! R6, R7, R8, R19: when an entry is committed, which members learn of it, and what a client may
//! conclude.

use kv_core::{Body, Event, Input, Offset, Outcome, Refusal, RequestId, Timer, Version};

use crate::harness::Cluster;
use crate::harness::network::{Flight, Link};
use crate::harness::story::{cluster, message, n, prepare, version};

/// A write that n1 has just committed. The other members do not know that yet.
fn committed_write(cluster: &mut Cluster) -> RequestId {
    let request = cluster.write_one(n(1));
    while cluster.committed_at(n(1)) == Offset(1) {
        assert!(cluster.settle_one(), "all members have synced 1.2, and n1 must commit it");
    }
    request
}

#[test]
fn r6_the_writer_counts_once_its_own_disk_has_synced() {
    let mut cluster = cluster(3, 2);
    cluster.slow_disks.insert(n(1));
    cluster.network.set(n(1), n(3), Link::Cut);
    let request = cluster.write_one(n(1));
    cluster.settle();
    assert_eq!(cluster.committed_at(n(1)), Offset(1), "n1 commits 1.2, which only n2 has synced");
    cluster.sync(n(1), 1);
    cluster.settle();
    assert!(cluster.is_written(request), "n1 and n2 have synced the write: it must be `ok`");
}

#[test]
fn r6_a_writer_applies_nothing_that_its_own_disk_could_lose() {
    let mut cluster = cluster(3, 2);
    cluster.slow_disks.insert(n(1));
    cluster.write_one(n(1));
    cluster.settle(); // n2 and n3 have synced it.
    cluster.node(n(1)).flush();
    cluster.crash(n(1));
    cluster.start(n(1)); // Its engine must not be ahead of its log.
    assert_eq!(cluster.committed_at(n(1)), Offset(1));
    cluster.assert_fine();
}

#[test]
fn r6_entries_of_an_older_epoch_are_not_committed_by_counting() {
    let mut cluster = cluster(3, 2);
    cluster.network.batch = Some(1);
    cluster.network.set(n(1), n(3), Link::Cut);
    cluster.network.set(n(2), n(1), Link::Cut);
    cluster.write_one(n(1));
    cluster.settle(); // 1.2 is on n1 and n2, and no member knows that.
    cluster.isolate(n(1), Link::Cut);
    cluster.end_session(n(1));
    while cluster.end_at(n(3)) != version(1, 2) {
        assert!(cluster.settle_one(), "n2 must become the writer, and send 1.2 to n3");
    }
    cluster.network.set(n(2), n(3), Link::Cut);
    let lost = |flight: &Flight| flight.from == n(2);
    cluster.network.flights.retain(|flight| !lost(flight));
    cluster.settle(); // n3 does not get 2.3.
    assert_eq!(cluster.end_at(n(2)), version(2, 3));
    assert_eq!(cluster.end_at(n(3)), version(1, 2));
    assert_eq!(
        cluster.committed_at(n(2)),
        Offset(1),
        "the writer n2 of epoch 2 commits 1.2 without its EpochStart (Raft, figure 8)"
    );
    cluster.network.heal(n(2), n(3));
    cluster.fire(n(2), Timer::Heartbeat);
    cluster.settle();
    assert_eq!(cluster.committed_at(n(2)), Offset(3), "with 2.3, all below is committed");
    cluster.assert_fine();
}

#[test]
fn r7_a_commit_that_overtakes_its_prepare_commits_only_what_is_verified_and_synced() {
    let mut cluster = cluster(3, 2);
    cluster.network.set(n(1), n(3), Link::Held);
    cluster.must_write(n(1));
    cluster.inject(n(1), n(3), message(1, Body::Commit { upto: Offset(2) }));
    assert_eq!(cluster.committed_at(n(3)), Offset(1), "n3 commits 1.2, which it does not have");
    cluster.slow_disks.insert(n(3));
    cluster.network.heal(n(1), n(3));
    cluster.settle();
    assert_eq!(cluster.committed_at(n(3)), Offset(1), "n3 commits 1.2 before it has synced it");
    cluster.sync(n(3), 1);
    assert_eq!(cluster.committed_at(n(3)), Offset(2), "n3 has synced 1.2, and must commit it");
}

#[test]
fn r7_a_commit_that_overtakes_its_prepare_is_remembered() {
    let mut cluster = cluster(3, 2);
    cluster.network.set(n(1), n(3), Link::Cut);
    cluster.must_write(n(1));
    let entry = cluster.nodes[&n(1)].entry(Offset(2)).clone();
    cluster.inject(n(1), n(3), message(1, Body::Commit { upto: Offset(2) }));
    cluster.inject(n(1), n(3), message(1, Body::Commit { upto: Offset(1) }));
    cluster.inject(n(1), n(3), prepare(1, version(1, 1), vec![entry], 1));
    cluster.sync(n(3), 1);
    assert!(
        cluster.committed_at(n(3)) == Offset(2),
        "n3 receives the Commit of 1.2, an older Commit, and the Prepare of 1.2. It must commit 1.2"
    );
}

#[test]
fn r7_what_an_older_epoch_verified_is_not_committed_by_a_commit_of_this_one() {
    let mut cluster = cluster(3, 2);
    let other = crate::harness::story::entry(1, 2, "2");
    cluster.inject(n(1), n(3), prepare(1, version(1, 1), vec![other], 1));
    cluster.sync(n(3), 1);
    cluster.inject(n(2), n(3), prepare(2, version(1, 1), Vec::new(), 1));
    cluster.sync(n(3), 1);
    // In epoch 2 the entry at offset 2 is another one, whose Prepare was overtaken by this.
    cluster.inject(n(2), n(3), message(2, Body::Commit { upto: Offset(2) }));
    assert!(
        cluster.committed_at(n(3)) == Offset(1),
        "n3 has 1.2, and the writer of epoch 2 commits its own entry at offset 2.\n\
         n3 must not commit 1.2: no Prepare of epoch 2 has verified it."
    );
}

#[test]
fn r7_an_idle_writer_lets_its_members_learn_what_is_committed() {
    let mut cluster = cluster(3, 2);
    let request = committed_write(&mut cluster);
    cluster.network.flights.clear(); // The Commits are lost.
    cluster.settle();
    assert_eq!(cluster.committed_at(n(3)), Offset(1));
    cluster.fire(n(1), Timer::Heartbeat);
    cluster.settle();
    let situation = "the Commits of 1.2 are lost, and the writer sends an empty Prepare";
    assert_eq!(cluster.committed_at(n(3)), Offset(2), "{situation}. n3 must commit 1.2");
    assert!(cluster.is_written(request), "{situation}. After the replies, the write must be `ok`");
}

#[test]
fn r8_ok_waits_until_q_voters_have_committed_and_not_only_prepared() {
    let mut cluster = cluster(3, 2);
    let request = committed_write(&mut cluster);
    assert!(!cluster.is_written(request), "the write is `ok`, but only n1 has committed it");
    cluster.settle();
    assert!(cluster.is_written(request), "all members have committed the write: it must be `ok`");
    assert!(cluster.committed_at(n(2)) == Offset(2) || cluster.committed_at(n(3)) == Offset(2));
}

#[test]
fn r8_an_acknowledgement_names_its_members_and_leaves_no_rollback_timer() {
    let mut cluster = cluster(3, 2);
    cluster.isolate(n(2), Link::Cut);
    cluster.must_write(n(1));
    let event = Event::Acknowledged { version: version(1, 2), members: [n(1), n(3)].into() };
    let situation = "n1 and n3 have committed the only write";
    assert!(
        cluster.has_emitted(n(1), |it| *it == event),
        "{situation}. Acknowledged must name both"
    );
    let is_set = cluster.nodes[&n(1)].timers.contains_key(&Timer::Rollback);
    assert!(!is_set, "{situation}. The writer must call set_rollback_timer, which cancels it");
}

#[test]
fn r8_a_writer_acknowledges_nothing_before_it_is_ready() {
    let mut cluster = cluster(3, 2);
    let request = committed_write(&mut cluster);
    cluster.isolate(n(1), Link::Cut);
    cluster.network.flights.clear();
    cluster.write_one(n(1));
    cluster.settle();
    cluster.fire(n(1), Timer::Rollback);
    cluster.settle();
    let (upto, committed) = (Offset(2), Offset(2));
    cluster.inject(n(2), n(1), message(2, Body::Prepared { upto, committed }));
    let situation = "n1 enters epoch 2 by a rollback, and hears that n2 has committed 1.2";
    assert!(!cluster.is_written(request), "{situation}. `ok` must wait for the EpochStart");
    cluster.rejoin(n(1));
    cluster.pass_round();
    assert!(cluster.is_written(request), "{situation}. Once n1 is ready, the write must be `ok`");
}

#[test]
fn r8_too_late_is_info_and_stays_so() {
    let mut cluster = cluster(3, 2);
    cluster.isolate(n(1), Link::Cut);
    let request = cluster.write_one(n(1));
    cluster.settle();
    cluster.input(n(1), Input::DeadlineExceeded(request));
    assert_eq!(cluster.reply(request), Some(Outcome::Info(())));
    cluster.rejoin(n(1));
    cluster.fire(n(1), Timer::Heartbeat);
    cluster.settle();
    assert_eq!(cluster.committed_at(n(1)), Offset(2), "it happened after all");
    cluster.assert_fine();
}

#[test]
fn r19_only_what_was_definitely_refused_may_be_sent_again() {
    let may_retry = |outcome: Outcome<Version>| outcome.may_retry();
    assert!(may_retry(Outcome::Fail(Refusal::NotReady)));
    assert!(may_retry(Outcome::Fail(Refusal::RolledBack)));
    assert!(!may_retry(Outcome::Info(())), "it may happen yet, and then twice");
    assert!(!may_retry(Outcome::Ok(version(1, 1))));
}
