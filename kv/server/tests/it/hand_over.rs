//! A node steps down on request or during a graceful shutdown, and no client's request fails.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::client::{AdminError, Client, ClientConfig};
use kv::config::{ClusterConfig, Timing};
use kv::coordination::embedded::Embedded;
use kv::error::Outcome;
use kv::fs::memory::MemoryFileSystem;
use kv::node::Node;
use kv::node::shutdown::ShutdownResult;
use kv_core::{Fencing, Level, NodeId, ShardId};

use crate::support::nodes::{self, start_with, timing};
use crate::support::ports::free_addresses;

const TIMEOUT: Duration = Duration::from_secs(10);
const CLIENTS: usize = 8;

struct Cluster {
    addresses: Vec<String>,
    nodes: Vec<Option<Node>>,
}

impl Cluster {
    async fn start(replication_factor: usize, write_quorum: usize) -> Self {
        Self::with_timing(replication_factor, write_quorum, timing()).await
    }

    async fn with_timing(replication_factor: usize, write_quorum: usize, timing: Timing) -> Self {
        let config =
            ClusterConfig::new(1, replication_factor, write_quorum, None, Fencing::Epoch).unwrap();
        let service = Embedded::in_memory(timing.session_timeout);
        let addresses = free_addresses(replication_factor as u16);
        let mut nodes = Vec::new();
        for (number, address) in (1..).zip(&addresses) {
            let disk = Arc::new(MemoryFileSystem::default());
            let config = nodes::config(number, address, &config, timing.clone());
            nodes.push(Some(start_with(disk, config, &service).await));
        }
        Self { addresses, nodes }
    }

    /// Creates a client. One with an odd seed sends its requests over a stream.
    fn client(&self, seed: u64) -> Client {
        let options = ClientConfig {
            timeout: TIMEOUT,
            streams: seed % 2 == 1,
            seed,
            ..ClientConfig::default()
        };
        Client::new(self.addresses.clone(), options)
    }

    fn take(&mut self, node: NodeId) -> Node {
        let index = usize::try_from(node.0 - 1).unwrap();
        self.nodes[index].take().unwrap()
    }
}

/// Waits for a writer that serves, and returns its id.
async fn writer(client: &mut Client) -> NodeId {
    let written = client.set(Bytes::from_static(b"first"), Bytes::from_static(b"x")).await;
    written.ok().unwrap().node
}

/// Writes and reads its own writes until it is stopped. Returns the number of rounds, and the
/// longest latency.
async fn work(mut client: Client, number: usize, is_over: Arc<AtomicBool>) -> (u32, Duration) {
    let key = Bytes::from(format!("key-{number}"));
    let (mut count, mut longest) = (0, Duration::ZERO);
    while !is_over.load(Ordering::Relaxed) {
        let begun = Instant::now();
        let value = Bytes::from(count.to_string());
        let written = client.set(key.clone(), value.clone()).await;
        assert_matches!(written, Outcome::Ok(_));
        let read = client.get(key.clone(), Level::Lease).await;
        let Outcome::Ok(read) = read else { panic!("{read:?}") };
        assert_eq!(read.value, Some(value));
        count += 1;
        longest = longest.max(begun.elapsed());
    }
    (count, longest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_during_graceful_shutdown_of_the_writer() {
    let mut cluster = Cluster::start(3, 2).await;
    let mut client = cluster.client(0);
    let first = writer(&mut client).await;

    let is_over = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let client = cluster.client(1 + number as u64);
            tokio::spawn(work(client, number, is_over.clone()))
        })
        .collect();

    let stopping = cluster.take(first);
    let departure = stopping.stop(TIMEOUT).await.unwrap();
    let ShutdownResult::SteppedDown(second) = departure else { panic!("{departure:?}") };
    assert_ne!(second, first);
    // Two of three nodes are left, which is a write quorum.
    assert_eq!(writer(&mut client).await, second);

    is_over.store(true, Ordering::Relaxed);
    for task in tasks {
        let (count, longest) = task.await.unwrap();
        assert!(count > 0, "vacuous: a client did nothing");
        eprintln!("{count} writes and reads, the longest of both together {longest:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shard_keeps_serving_when_a_follower_stops() {
    let mut cluster = Cluster::start(3, 2).await;
    let mut client = cluster.client(0);
    let first = writer(&mut client).await;

    let follower = [1, 2, 3].map(NodeId).into_iter().find(|id| *id != first);
    let follower = cluster.take(follower.unwrap());
    assert_eq!(follower.stop(TIMEOUT).await.unwrap(), ShutdownResult::NotWriter);
    assert_eq!(writer(&mut client).await, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_member_of_a_shard_stops() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut client = cluster.client(0);
    let only = writer(&mut client).await;
    let only = cluster.take(only);
    assert_eq!(only.stop(TIMEOUT).await.unwrap(), ShutdownResult::NoOtherMember);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writer_without_a_successor_still_stops() {
    let mut cluster = Cluster::start(3, 2).await;
    let mut client = cluster.client(0);
    let first = writer(&mut client).await;

    let stopping = cluster.take(first);
    cluster.nodes.clear();
    let patience = Duration::from_millis(700);
    assert_eq!(stopping.stop(patience).await.unwrap(), ShutdownResult::NoSuccessor);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_role_goes_to_the_chosen_member_and_no_request_fails() {
    // On a busy machine, shorter timeouts would roll writes back, and pass the successor over.
    let patient = Timing {
        commit_timeout: TIMEOUT,
        quorum_timeout: 2 * TIMEOUT,
        election_timeout: TIMEOUT,
        seal_interval: Duration::from_secs(1),
        ..timing()
    };
    let cluster = Cluster::with_timing(5, 3, patient).await;
    let mut client = cluster.client(0);
    writer(&mut client).await;

    let is_over = Arc::new(AtomicBool::new(false));
    let work =
        |number| tokio::spawn(work(cluster.client(1 + number as u64), number, is_over.clone()));
    let tasks: Vec<_> = (0..2).map(work).collect();

    for to in [5, 3, 3, 4, 1].map(NodeId) {
        assert_eq!(client.hand_over(None, Some(to)).await, Ok((ShardId(0), to)));
        assert_eq!(writer(&mut client).await, to);
    }
    let (_, any) = client.hand_over(None, None).await.unwrap();
    assert_ne!(any, NodeId(1));

    is_over.store(true, Ordering::Relaxed);
    for task in tasks {
        assert!(task.await.unwrap().0 > 0, "vacuous: a client did nothing");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_role_stays_if_the_chosen_member_cannot_take_it() {
    let mut cluster = Cluster::start(3, 2).await;
    let mut client = cluster.client(0);
    assert_eq!(writer(&mut client).await, NodeId(1));
    drop(cluster.take(NodeId(3)));
    writer(&mut client).await;

    for (shard, to, why) in [(0, 3, "n3 is "), (0, 9, "n9 is no voter"), (4, 2, "no shard s4")] {
        let refused = client.hand_over(Some(ShardId(shard)), Some(NodeId(to))).await;
        assert_matches!(refused, Err(AdminError::Refused(said)) if said.contains(why));
    }
    assert_eq!(client.cluster().shards[&ShardId(0)].writer, Some(NodeId(1)));
}
