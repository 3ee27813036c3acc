//! The client over real loopback sockets, against mock nodes. Checks that it retries only what R19
//! allows.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_core::{Level, NodeId, ShardId};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use super::*;
use crate::server::mock::{MockNode, free_address, one_shard, value, version, written};

mod streams;

const KEY: &[u8] = b"key";

fn key() -> Bytes {
    Bytes::from_static(KEY)
}

fn config(timeout_ms: u64) -> ClientConfig {
    ClientConfig {
        timeout: Duration::from_millis(timeout_ms),
        attempt_timeout: Duration::from_millis(300),
        seed: 7,
        ..ClientConfig::default()
    }
}

fn moved(writer: Option<u64>) -> kv_core::Outcome<Reply> {
    refused(Refusal::NotWriter(writer.map(NodeId)))
}

fn refused(refusal: Refusal) -> kv_core::Outcome<Reply> {
    kv_core::Outcome::Fail(refusal)
}

#[tokio::test]
async fn replies_contain_the_result_and_the_node() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let handler = |_, request: &Request| match request {
        Request::Get { .. } => Some(value(Some("v"), 5)),
        _ => Some(written(5)),
    };
    let _node = MockNode::start(1, &address, cluster, Box::new(handler)).await;
    let mut client = Client::connect(vec![address], config(2000)).await.unwrap();

    let written = client.set(key(), Bytes::from_static(b"v")).await.ok().unwrap();
    assert_eq!((written.token, written.node), (version(1, 5), NodeId(1)));
    let read = client.get(key(), Level::Lease).await.ok().unwrap();

    assert_eq!(read.value, Some(Bytes::from_static(b"v")));
    assert_eq!(read.version, Some(version(1, 5)));
}

#[tokio::test]
async fn a_moved_write_follows_to_the_writer() {
    let (a, b) = (free_address(), free_address());
    let stale = one_shard(&[&a, &b], Some(1), 1);
    let fresh = one_shard(&[&a, &b], Some(2), 2);
    let first = MockNode::start(1, &a, stale, Box::new(|_, _| Some(moved(Some(2))))).await;
    let second = MockNode::start(2, &b, fresh, Box::new(|_, _| Some(written(9)))).await;
    let mut client = Client::connect(vec![a], config(2000)).await.unwrap();

    let outcome = client.delete(key()).await;
    assert_eq!(outcome.ok().unwrap().node, NodeId(2));

    let other = Bytes::from_static(b"another key of the shard");
    client.delete(other).await.ok().unwrap();
    assert_eq!(first.arrived_count(), 1, "the second write knew where to go");
    assert_eq!(second.arrived_count(), 2);
}

/// Regression test (`members-behind`, seed 80000161): each slot was redirected once.
#[tokio::test]
async fn a_writer_that_has_joined_the_shard_serves_all_its_slots() {
    let (a, b) = (free_address(), free_address());
    let mut stale = one_shard(&[&a, &b], Some(1), 1);
    for view in stale.shards.values_mut() {
        view.voters.retain(|voter| *voter == NodeId(1));
    }
    let fresh = one_shard(&[&a, &b], Some(2), 2);
    let first = MockNode::start(1, &a, stale, Box::new(|_, _| Some(moved(Some(2))))).await;
    let _second = MockNode::start(2, &b, fresh, Box::new(|_, _| Some(written(9)))).await;
    let mut client = Client::connect(vec![a], config(2000)).await.unwrap();

    for key in ["key", "another key of the shard", "a third one"] {
        client.delete(Bytes::from(key)).await.ok().unwrap();
    }
    assert_eq!(first.arrived_count(), 1);
}

/// Regression test (`writer-isolated`, seed 90000255): the new writer did not know its role yet,
/// and named the old one, which named itself. The client followed that redirect for as long as the
/// old writer was disconnected.
#[tokio::test]
async fn a_redirect_that_leads_nowhere_does_not_hide_the_writer() {
    let (a, b) = (free_address(), free_address());
    let stale = one_shard(&[&a, &b], Some(1), 1);
    let fresh = one_shard(&[&a, &b], Some(2), 2);
    let _old = MockNode::start(1, &a, stale, Box::new(|_, _| Some(moved(Some(1))))).await;
    let elected = |earlier, _: &Request| match earlier {
        0 => Some(moved(Some(1))),
        _ => Some(written(9)),
    };
    let _new = MockNode::start(2, &b, fresh, Box::new(elected)).await;
    let mut client = Client::connect(vec![b], config(2000)).await.unwrap();

    let outcome = client.delete(key()).await;
    assert_eq!(outcome.ok().unwrap().node, NodeId(2));
}

/// As with a paused writer: only writes, which are never repeated, would otherwise go to it until
/// it resumes.
#[tokio::test]
async fn write_after_unanswered_write_finds_the_new_writer() {
    let (a, b) = (free_address(), free_address());
    let stale = one_shard(&[&a, &b], Some(1), 1);
    let fresh = one_shard(&[&a, &b], Some(2), 2);
    let paused = MockNode::start(1, &a, stale, Box::new(|_, _| None)).await;
    let _elected = MockNode::start(2, &b, fresh, Box::new(|_, _| Some(written(9)))).await;
    let mut client = Client::connect(vec![a], config(500)).await.unwrap();

    let outcome = client.delete(key()).await;
    assert_matches!(outcome, Outcome::Info(_));

    let outcome = client.delete(key()).await;
    assert_eq!(outcome.ok().unwrap().node, NodeId(2));
    assert_eq!(paused.arrived_count(), 1);
}

#[tokio::test]
async fn redirect_loop_fails_after_moved_max() {
    let (a, b) = (free_address(), free_address());
    let cluster = one_shard(&[&a, &b], Some(1), 1);
    let at_a = MockNode::start(1, &a, cluster.clone(), Box::new(|_, _| Some(moved(Some(2))))).await;
    let at_b = MockNode::start(2, &b, cluster, Box::new(|_, _| Some(moved(Some(1))))).await;
    let patient =
        ClientConfig { moved_max: 5, backoff_max: Duration::from_millis(20), ..config(60_000) };
    let mut client = Client::connect(vec![a], patient).await.unwrap();

    let outcome = client.delete(key()).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::RedirectLoop { .. }));
    assert_eq!(at_a.arrived_count() + at_b.arrived_count(), 6);
}

#[tokio::test]
async fn unready_writer_is_retried_until_the_deadline() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let handler = Box::new(|_, _: &Request| Some(refused(Refusal::NotReady)));
    let node = MockNode::start(1, &address, cluster, handler).await;
    let mut client = Client::connect(vec![address], config(400)).await.unwrap();

    let began = Instant::now();
    let outcome = client.delete(key()).await;

    assert_matches!(outcome, Outcome::Fail(ClientError::Refused(Refusal::NotReady)));
    assert!(node.arrived_count() > 1, "it was asked once only");
    assert!(node.arrived_count() < 20, "it did not back off");
    assert!(began.elapsed() >= Duration::from_millis(350));
}

#[tokio::test]
async fn a_writer_that_becomes_ready_gets_the_write_once_more() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let handler = |count, _: &Request| match count {
        1 => Some(refused(Refusal::NotReady)),
        2 => Some(refused(Refusal::Busy)),
        _ => Some(written(3)),
    };
    let node = MockNode::start(1, &address, cluster, Box::new(handler)).await;
    let mut client = Client::connect(vec![address], config(5000)).await.unwrap();

    client.delete(key()).await.ok().unwrap();
    assert_eq!(node.arrived_count(), 3);
}

#[tokio::test]
async fn a_write_waits_for_a_writer_to_be_elected() {
    let address = free_address();
    let no_writer = one_shard(&[&address], None, 1);
    let node = MockNode::start(1, &address, no_writer, Box::new(|_, _| Some(written(1)))).await;
    let mut client = Client::connect(vec![address.clone()], config(5000)).await.unwrap();

    let statuses = node.status_count.clone();
    let elected = async {
        while statuses.load(Ordering::SeqCst) < 3 {
            tokio::task::yield_now().await;
        }
        node.cluster.send_replace(one_shard(&[&address], Some(1), 2));
    };
    let (outcome, ()) = tokio::join!(client.delete(key()), elected);
    outcome.ok().unwrap();
}

#[tokio::test]
async fn without_a_writer_the_write_fails_and_was_never_sent() {
    let address = free_address();
    let no_writer = one_shard(&[&address], None, 1);
    let node = MockNode::start(1, &address, no_writer, Box::new(|_, _| Some(written(1)))).await;
    let mut client = Client::connect(vec![address], config(200)).await.unwrap();

    let outcome = client.delete(key()).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::NoWriter { .. }));
    assert_eq!(node.arrived_count(), 0);
}

#[tokio::test]
async fn a_write_to_a_dead_node_goes_to_the_next_writer() {
    let (dead, alive) = (free_address(), free_address());
    let before = one_shard(&[&dead, &alive], Some(1), 1);
    let after = one_shard(&[&dead, &alive], Some(2), 2);
    let node = MockNode::start(2, &alive, before, Box::new(|_, _| Some(written(1)))).await;
    let seeds = vec![dead, alive];
    let mut client = Client::connect(seeds, config(5000)).await.unwrap();

    let statuses = node.status_count.clone();
    let elected = async {
        while statuses.load(Ordering::SeqCst) < 3 {
            tokio::task::yield_now().await;
        }
        node.cluster.send_replace(after);
    };
    let (outcome, ()) = tokio::join!(client.delete(key()), elected);
    assert_eq!(outcome.ok().unwrap().node, NodeId(2));
    assert_eq!(node.arrived_count(), 1);
}

#[tokio::test]
async fn unreachable_nodes_are_named_in_the_error() {
    let unused = free_address();
    let failed = Client::connect(vec![unused.clone()], config(500)).await;
    let error = failed.err().unwrap().to_string();
    assert!(error.contains(&unused), "{error}");

    let mut client = Client::new(vec![unused.clone()], config(200));
    let outcome = client.delete(key()).await;
    assert_matches!(&outcome, Outcome::Fail(ClientError::Unreachable { tried }) if tried == &[unused]);
}

/// Regression test: a node in a container answered, and sent the client to a host name that only
/// the other containers can resolve.
#[tokio::test]
async fn a_node_forwards_if_the_addresses_of_the_map_do_not_resolve() {
    let address = free_address();
    let map = one_shard(&["no-such-host.invalid:7001"], Some(1), 1);
    let _node = MockNode::start(1, &address, map, Box::new(|_, _| Some(written(5)))).await;
    let replica = ReplicaChoice::Node(NodeId(1));
    let mut client = Client::new(vec![address.clone()], ClientConfig { replica, ..config(2000) });
    assert_matches!(client.delete(key()).await, Outcome::Ok(_));

    // A read at a chosen member cannot be forwarded.
    client.set_timeout(Duration::from_millis(500));
    let Outcome::Fail(fail) = client.get(key(), Level::Replica).await else { panic!("no answer") };
    let message = fail.to_string();
    for part in [address.as_str(), "no-such-host.invalid:7001", "--advertise"] {
        assert!(message.contains(part), "{message}");
    }
}

/// Starts a listener that does not speak gRPC. It reads until it has seen `until`, and closes the
/// connection. Returns the number of such connections.
async fn hangs_up_after(until: &'static [u8]) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let seen_count = Arc::new(AtomicUsize::new(0));
    let seen = seen_count.clone();

    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut taken: Vec<u8> = Vec::new();
            let mut part = [0; 1024];
            while let Ok(count @ 1..) = stream.read(&mut part).await {
                taken.extend(&part[..count]);
                if taken.windows(until.len()).any(|window| window == until) {
                    seen.fetch_add(1, Ordering::SeqCst);
                    break;
                }
            }
        }
    });
    (address, seen_count)
}

#[tokio::test]
async fn a_write_over_a_connection_that_breaks_is_info_and_is_not_repeated() {
    let (broken, sent_count) = hangs_up_after(b"precious").await;
    let map_server = free_address();
    let cluster = one_shard(&[&broken, &map_server], Some(1), 1);
    let other = MockNode::start(2, &map_server, cluster, Box::new(|_, _| Some(written(1)))).await;
    let mut client = Client::connect(vec![map_server], config(2000)).await.unwrap();

    let outcome = client.set(key(), Bytes::from_static(b"precious")).await;
    assert_matches!(outcome, Outcome::Info(Indeterminate::Broken { .. }));
    assert_eq!(sent_count.load(Ordering::SeqCst), 1);
    assert_eq!(other.arrived_count(), 0);
}

#[tokio::test]
async fn read_is_retried_after_a_broken_connection() {
    let (broken, sent_count) = hangs_up_after(KEY).await;
    let map_server = free_address();
    let cluster = one_shard(&[&broken, &map_server], None, 1);
    let handler = Box::new(|_, _: &Request| Some(value(None, 4)));
    let _other = MockNode::start(2, &map_server, cluster, handler).await;
    let mut client = Client::connect(vec![map_server], config(5000)).await.unwrap();

    for _ in 0..10 {
        let read = client.get(key(), Level::Replica).await.ok().unwrap();
        assert_eq!((read.value, read.node), (None, NodeId(2)));
    }

    let sent_count = sent_count.load(Ordering::SeqCst);
    assert!(sent_count > 0, "vacuous: the broken node was never asked");
}

#[tokio::test]
async fn a_write_that_is_not_answered_is_info_and_is_not_repeated() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let node = MockNode::start(1, &address, cluster, Box::new(|_, _| None)).await;
    let mut client = Client::connect(vec![address], config(400)).await.unwrap();

    let outcome = client.delete(key()).await;
    assert_matches!(outcome, Outcome::Info(_));
    assert_eq!(node.arrived_count(), 1);
}

#[tokio::test]
async fn a_write_whose_server_stops_under_it_is_info_and_is_not_repeated() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let node = MockNode::start(1, &address, cluster, Box::new(|_, _| None)).await;
    let mut client = Client::connect(vec![address], config(5000)).await.unwrap();

    let MockNode { server, arrived, cluster, .. } = node;
    let stop = async {
        while arrived.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
        drop(server);
    };
    let (outcome, ()) = tokio::join!(client.delete(key()), stop);
    assert_matches!(outcome, Outcome::Info(_));
    assert_eq!(arrived.lock().unwrap().len(), 1);
    drop(cluster);
}

#[tokio::test]
async fn an_unknown_write_is_info_and_a_rolled_back_one_fails() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let handler = |count, _: &Request| match count {
        1 => Some(kv_core::Outcome::Info(())),
        _ => Some(refused(Refusal::RolledBack)),
    };
    let node = MockNode::start(1, &address, cluster, Box::new(handler)).await;
    let mut client = Client::connect(vec![address], config(2000)).await.unwrap();

    let first = client.delete(key()).await;
    assert_matches!(first, Outcome::Info(Indeterminate::Undecided));

    let second = client.delete(key()).await;
    assert_matches!(second, Outcome::Fail(ClientError::Refused(Refusal::RolledBack)));
    assert_eq!(node.arrived_count(), 2);
}

#[tokio::test]
async fn a_replica_read_carries_what_the_session_has_seen() {
    let (a, b) = (free_address(), free_address());
    let cluster = one_shard(&[&a, &b], Some(1), 1);
    let writer = Box::new(|_, _: &Request| Some(written(8)));
    let _writer = MockNode::start(1, &a, cluster.clone(), writer).await;
    // The first replica read is answered from a later state. The session must not go back from
    // there.
    let handler = Box::new(|_, _: &Request| Some(value(None, 11)));
    let replica = MockNode::start(2, &b, cluster, handler).await;
    let mut client = Client::connect(vec![a], config(2000)).await.unwrap();

    client.delete(key()).await.ok().unwrap();
    for _ in 0..2 {
        client.get(key(), Level::Replica).await.ok().unwrap();
    }

    let tokens = replica.arrived.lock().unwrap().clone();
    let tokens = tokens.into_iter().map(|request| match request {
        Request::Get { token, level: Level::Replica, .. } => token,
        other => panic!("{other:?}"),
    });
    assert_eq!(tokens.collect::<Vec<_>>(), [Some(version(1, 8)), Some(version(1, 11))]);
}

#[tokio::test]
async fn read_at_a_lagging_replica_is_retried_elsewhere() {
    let (a, b, c) = (free_address(), free_address(), free_address());
    let cluster = one_shard(&[&a, &b, &c], Some(1), 1);
    let behind = || Box::new(|_, _: &Request| Some(refused(Refusal::Behind)));
    let ahead = Box::new(|_, _: &Request| Some(value(Some("v"), 3)));
    let _a = MockNode::start(1, &a, cluster.clone(), ahead).await;
    let _b = MockNode::start(2, &b, cluster.clone(), behind()).await;
    let _c = MockNode::start(3, &c, cluster, behind()).await;
    let mut client = Client::connect(vec![a], config(5000)).await.unwrap();

    let read = client.get(key(), Level::Replica).await.ok().unwrap();
    assert_eq!(read.node, NodeId(1), "only the writer has caught up");
}

#[tokio::test]
async fn a_chosen_replica_is_the_only_one_asked() {
    let (a, b, c) = (free_address(), free_address(), free_address());
    let cluster = one_shard(&[&a, &b, &c], Some(1), 1);
    let handler = || Box::new(|_, _: &Request| Some(value(None, 3)));
    let _a = MockNode::start(1, &a, cluster.clone(), handler()).await;
    let _b = MockNode::start(2, &b, cluster.clone(), handler()).await;
    let _c = MockNode::start(3, &c, cluster, handler()).await;
    let chosen = ClientConfig { replica: ReplicaChoice::Node(NodeId(3)), ..config(2000) };
    let mut client = Client::connect(vec![a], chosen).await.unwrap();

    for _ in 0..5 {
        let read = client.get(key(), Level::Replica).await.ok().unwrap();
        assert_eq!(read.node, NodeId(3));
    }
}

#[tokio::test]
async fn a_request_beyond_the_limits_fails_before_it_is_sent() {
    let mut client = Client::new(vec![free_address()], config(10_000));
    let outcome = client.set(Bytes::new(), Bytes::new()).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::Limits(_)));
    let outcome = client.get(Bytes::from(vec![0; 5000]), Level::Lease).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::Limits(_)));
}

/// The node refuses a session token with an epoch beyond the limit.
#[tokio::test]
async fn request_that_the_node_rejects_is_not_repeated() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let node = MockNode::start(1, &address, cluster, Box::new(|_, _| None)).await;
    let mut client = Client::connect(vec![address], config(5000)).await.unwrap();

    client.resume(ShardId(0), version(u64::MAX, 1));
    let outcome = client.get(key(), Level::Replica).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::Rejected(_)));
    let fetched = node.status_count.load(Ordering::SeqCst);
    assert_eq!(fetched, 1, "a retry would fetch the cluster map again");
}
