//! Writes that arrive during a sync of the log: they wait for its end, and then share one sync. A
//! write that is still waiting at its deadline has not taken effect, and never will.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use kv::config::ClusterConfig;
use kv::coordination::embedded::Embedded;
use kv::fs::memory::MemoryFileSystem;
use kv::handle::NodeHandle;
use kv::node::Node;
use kv::request::{Reply, Request};
use kv_conformance::fs::{Hook, HookedFileSystem};
use kv_core::{Epoch, Fencing, Level, Outcome, Refusal};
use tokio::sync::watch;

use crate::support::{nodes, ports};

const LONG: Duration = Duration::from_secs(20);

/// Control over the syncs of a disk: they wait while the gate is closed.
#[derive(Debug)]
struct SyncBarrier {
    is_open: watch::Sender<bool>,
    begun: AtomicUsize,
}

#[async_trait]
impl Hook for SyncBarrier {
    async fn delay_sync(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
        let mut is_open = self.is_open.subscribe();
        let _ = is_open.wait_for(|is_open| *is_open).await;
    }
}

/// Starts a single node, waits until it serves, and returns it with the gate of its disk.
async fn node_with_blocked_sync() -> (Node, Arc<SyncBarrier>) {
    let barrier =
        Arc::new(SyncBarrier { is_open: watch::Sender::new(true), begun: AtomicUsize::new(0) });
    let disk = HookedFileSystem::new(Arc::new(MemoryFileSystem::default()), barrier.clone());
    let cluster = ClusterConfig::new(1, 1, 1, None, Fencing::Epoch).unwrap();
    let service = Embedded::in_memory(LONG);
    let address = ports::free_address();
    let node = nodes::start_on(Arc::new(disk), 1, &address, &cluster, &service).await;

    while !matches!(set(node.handle(), 0, LONG).await, Outcome::Ok(_)) {
        tokio::task::yield_now().await;
    }
    (node, barrier)
}

async fn set(node: &NodeHandle, key: usize, deadline: Duration) -> Outcome<Reply> {
    let (key, value) = (key.to_string().into(), Bytes::from_static(b"value"));
    let answered = node.request(Request::Set { key, value }, deadline);
    answered.await.0
}

async fn is_there(node: &NodeHandle, key: usize) -> bool {
    let get = Request::Get {
        key: key.to_string().into(),
        level: Level::Quorum,
        token: None,
        since: Epoch(0),
    };
    match node.request(get, LONG).await.0 {
        Outcome::Ok(reply) => reply.value.is_some(),
        other => panic!("{other:?}"),
    }
}

/// Waits until `count` requests wait in the driver.
async fn are_waiting(node: &NodeHandle, count: u64) {
    while node.status().await.unwrap().gauges.requests_in_flight < count {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_come_during_a_sync_share_the_next_one() {
    let (node, barrier) = node_with_blocked_sync().await;
    let handle = node.handle();

    barrier.is_open.send_replace(false);
    let before = barrier.begun.load(Ordering::SeqCst);
    let writes = join_all((1..=101).map(|key| set(handle, key, LONG)));
    let opened = async {
        are_waiting(handle, 101).await;
        barrier.is_open.send_replace(true);
    };
    let (answers, ()) = tokio::join!(writes, opened);

    for answer in answers {
        assert_matches!(answer, Outcome::Ok(_));
    }
    let syncs = barrier.begun.load(Ordering::SeqCst) - before;
    assert!(syncs <= 2, "the first one's, and one for all others: {syncs}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_never_reached_the_log_in_time_has_not_happened() {
    let (node, barrier) = node_with_blocked_sync().await;
    let handle = node.handle();

    barrier.is_open.send_replace(false);
    let short = Duration::from_millis(300);
    let second = async {
        are_waiting(handle, 1).await;
        set(handle, 2, short).await
    };
    let (logged, held) = tokio::join!(set(handle, 1, short), second);
    assert_eq!(logged, Outcome::Info(()), "it is in the log, and may become durable");
    assert_eq!(held, Outcome::Fail(Refusal::NotReady));

    barrier.is_open.send_replace(true);
    assert_matches!(set(handle, 3, LONG).await, Outcome::Ok(_));
    assert!(is_there(handle, 1).await);
    assert!(!is_there(handle, 2).await);
}
