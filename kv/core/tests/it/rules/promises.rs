//! R2 and R3: messages count in their epoch, and a promise is durable before another member learns
//! of it.

use kv_core::{Body, Epoch, Event, Fencing, Offset, Timer};

use crate::harness::network::Link;
use crate::harness::service::ServiceCall;
use crate::harness::story::{cluster, cluster_of, entry, message, n, prepare, version};

#[test]
fn r2_an_answer_of_an_older_epoch_does_not_count() {
    let mut cluster = cluster(3, 2);
    cluster.network.set(n(1), n(3), Link::Cut);
    cluster.network.set(n(2), n(1), Link::Held);
    cluster.write_one(n(1));
    cluster.settle(); // n2 has synced 1.2; its reply is in flight.
    cluster.network.set(n(1), n(2), Link::Cut);
    cluster.fire(n(1), Timer::Rollback);
    cluster.settle();
    assert_eq!(cluster.end_at(n(1)), version(2, 2));
    let claim = Body::Prepared { upto: Offset(2), committed: Offset(1) };
    assert!(cluster.is_sent(n(2), n(1), |body| *body == claim));
    cluster.network.heal(n(2), n(1));
    cluster.settle();
    assert_eq!(cluster.committed_at(n(1)), Offset(1), "n2 has 1.2 at that place, not 2.2");
    cluster.assert_fine();
}

#[test]
fn r2_a_voter_that_is_heard_twice_is_one_voter() {
    let mut cluster = cluster(4, 3);
    cluster.isolate(n(1), Link::Cut);
    let request = cluster.write_one(n(1));
    cluster.settle();
    for _ in 0..3 {
        let (upto, committed) = (Offset(2), Offset(2));
        cluster.inject(n(2), n(1), message(1, Body::Prepared { upto, committed }));
    }
    assert_eq!(cluster.committed_at(n(1)), Offset(1));
    assert!(!cluster.is_written(request));
}

#[test]
fn r3_a_seal_is_answered_when_the_promise_is_synced_and_not_before() {
    let mut cluster = cluster(3, 2);
    cluster.slow_disks.insert(n(2));
    cluster.inject(n(3), n(2), message(2, Body::Seal));
    assert!(cluster.network.on_link(n(2), n(3)).is_empty(), "a crash would forget the promise");
    cluster.sync(n(2), 1);
    let sealed = |body: &Body| matches!(body, Body::Sealed { .. });
    assert!(cluster.is_sent(n(2), n(3), sealed));
    cluster.assert_fine();
}

#[test]
fn r3_what_is_below_the_promise_is_refused_even_after_a_crash() {
    let mut cluster = cluster(3, 2);
    cluster.inject(n(3), n(2), message(2, Body::Seal));
    cluster.settle();
    cluster.crash(n(2));
    cluster.start(n(2));
    cluster.settle();
    cluster.inject(n(1), n(2), prepare(1, version(1, 1), vec![entry(1, 2, "2")], 1));
    let situation = "n2 has promised epoch 2, and restarted. Then a Prepare of epoch 1 arrives";
    assert!(cluster.end_at(n(2)) == version(1, 1), "{situation}. n2 must not store its entry");
    let stale = Body::Stale { promised: Epoch(2) };
    assert!(cluster.is_sent(n(2), n(1), |body| *body == stale), "{situation}. n2 must reply Stale");
}

/// The lost write of `docs/course/tour.md`.
#[test]
fn r3_a_deposed_writer_gets_no_write_acknowledged() {
    let mut cluster = cluster(3, 2);
    cluster.isolate(n(1), Link::Cut);
    cluster.cut_off.insert(n(1));
    cluster.end_session(n(1));
    while cluster.role_at(n(2)).is_none() {
        assert!(cluster.settle_one(), "the session of n1 has ended, and n2 must be elected");
    }
    cluster.rejoin(n(1));
    cluster.isolate(n(2), Link::Cut);
    cluster.network.flights.clear();
    let request = cluster.write_one(n(1));
    cluster.settle();
    assert!(
        cluster.end_at(n(3)) == version(1, 1) && !cluster.is_written(request),
        "n1 was paused, and n3 has helped to elect n2 in epoch 2.\n\
         n1 resumes, and sends n3 a write of epoch 1.\n\
         n3 must refuse the write, since n2 will overwrite it. But n3 stores it."
    );
    cluster.assert_fine();
}

#[test]
fn r3_only_the_fenced_protocol_refuses_a_lower_epoch_and_reports_it() {
    for (fencing, must) in [(Fencing::Epoch, "must"), (Fencing::None, "must not")] {
        let mut cluster = cluster_of(3, 2, fencing);
        let end = cluster.end_at(n(2));
        cluster.inject(n(3), n(2), prepare(2, end, Vec::new(), 0));
        cluster.inject(n(1), n(2), prepare(1, end, Vec::new(), 0));
        let refusal = Event::RefusedStale { epoch: Epoch(1), from: n(1) };
        assert!(
            cluster.has_emitted(n(2), |event| *event == refusal) == (fencing == Fencing::Epoch),
            "n2 receives a Prepare of epoch 2, then one of epoch 1 from n1.\n\
             Under Fencing::{fencing:?}, n2 {must} emit RefusedStale with epoch 1 and n1."
        );
    }
}

#[test]
fn r3_a_writer_that_sees_a_higher_epoch_reads_the_record() {
    let mut cluster = cluster(3, 2);
    cluster.inject(n(3), n(1), message(2, Body::Seal));
    let situation = "the writer n1 of epoch 1 receives a Seal of epoch 2";
    let mut calls = cluster.service.calls.iter();
    let reads = calls.any(|call| matches!(call, (id, ServiceCall::Record) if *id == n(1)));
    assert!(reads, "{situation}. It must push Effect::ReadRecord");
    assert!(cluster.role_at(n(1)).is_none(), "{situation}. It must become a follower");
    assert!(cluster.replica(n(1)).promised() == Epoch(2), "{situation}. It must promise epoch 2");
}

#[test]
fn r3_an_equal_seal_is_answered_again_since_answers_get_lost() {
    let mut cluster = cluster(3, 2);
    for _ in 0..2 {
        cluster.inject(n(3), n(2), message(2, Body::Seal));
        cluster.sync(n(2), 1);
        assert_eq!(cluster.network.on_link(n(2), n(3)).len(), 1);
        cluster.network.flights.clear();
    }
}

#[test]
fn r3_neither_prepared_nor_refused_nor_committed_leaves_before_the_promise_is_synced() {
    let mut cluster = cluster(3, 2);
    cluster.slow_disks.insert(n(2));
    cluster.inject(n(3), n(2), prepare(2, version(1, 1), Vec::new(), 1));
    cluster.inject(n(3), n(2), prepare(2, version(2, 9), Vec::new(), 1));
    cluster.inject(n(3), n(2), message(2, Body::Commit { upto: Offset(1) }));
    assert!(
        cluster.network.on_link(n(2), n(3)).is_empty(),
        "n2 receives Prepares and a Commit of a new epoch. It must not reply before it has synced \
         its promise"
    );
    cluster.sync(n(2), 1);
    assert_eq!(
        cluster.network.on_link(n(2), n(3)).len(),
        2,
        "PrepareRejected, and Prepared with committed"
    );
    cluster.assert_fine();
}

#[test]
fn r3_a_writer_that_promises_a_higher_epoch_is_a_writer_no_longer() {
    let mut cluster = cluster(3, 2);
    cluster.inject(n(3), n(1), message(2, Body::Seal));
    assert_eq!(cluster.role_at(n(1)), None);
    let request = cluster.write_one(n(1));
    assert!(cluster.reply(request).is_some_and(|outcome| outcome.may_retry()));
}
