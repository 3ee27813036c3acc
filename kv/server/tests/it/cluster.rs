//! A whole cluster in one process on real sockets: writes, reads, and a failover.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::client::{Client, ClientConfig};
use kv::config::{ClusterConfig, Timing};
use kv::coordination::embedded::Embedded;
use kv::error::Outcome;
use kv::fs::memory::MemoryFileSystem;
use kv::transport::GrpcTransport;
use kv_core::{Fencing, Level, ShardId};
use kv_server::admission::Admission;
use kv_server::grpc::start_node;

use crate::support::nodes::{config, environment, start, timing};
use crate::support::ports::{free_address, free_addresses};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_serves_and_survives_the_loss_of_a_writer() {
    let cluster = ClusterConfig::new(2, 3, 2, None, Fencing::Epoch).unwrap();
    let service = Embedded::in_memory(timing().session_timeout);
    let addresses = free_addresses(6);
    let mut nodes = Vec::new();
    for (number, address) in (1..).zip(&addresses) {
        nodes.push(Some(start(number, address, &cluster, &service).await));
    }

    let options = ClientConfig { timeout: Duration::from_secs(10), ..ClientConfig::default() };
    let mut client = Client::new(addresses, options);
    for number in 0..40_u32 {
        let (key, value) = (Bytes::from(format!("key-{number}")), Bytes::from(number.to_string()));
        let written = client.set(key, value).await;
        assert_matches!(written, Outcome::Ok(_));
    }

    let writer = client.cluster().shards[&ShardId(0)].writer.unwrap();
    let index = usize::try_from(writer.0 - 1).unwrap();
    nodes[index] = None; // Dropping the node has the effect of killing its process.

    for number in 0..40_u32 {
        let key = Bytes::from(format!("key-{number}"));
        for level in [Level::Lease, Level::Quorum, Level::Replica] {
            let read = client.get(key.clone(), level).await;
            let Outcome::Ok(read) = read else { panic!("{level:?}: {read:?}") };
            assert_eq!(read.value, Some(Bytes::from(number.to_string())), "{level:?}");
        }

        let deleted = client.delete(key.clone()).await;
        assert_matches!(deleted, Outcome::Ok(_));
        let read = client.get(key, Level::Lease).await.ok().unwrap();
        assert_eq!(read.value, None);
    }
}

/// Reads at the writer after its replicas are gone, while its lease is valid.
async fn lease_read_without_replicas(lease_reads: bool) -> Outcome<kv::request::Reply> {
    let cluster = ClusterConfig::new(1, 3, 2, None, Fencing::Epoch).unwrap();
    let timing = Timing { session_timeout: Duration::from_secs(30), lease_reads, ..timing() };
    let service = Embedded::in_memory(timing.session_timeout);
    let addresses = free_addresses(3);
    let mut nodes = Vec::new();
    for (number, address) in (1..).zip(&addresses) {
        let config = config(number, address, &cluster, timing.clone());
        let disk = Arc::new(MemoryFileSystem::default());
        let transport = GrpcTransport::new(config.id, number);
        let environment = environment(disk, number, &service, transport);
        nodes.push(start_node(config, environment, Admission::default()).await.unwrap());
    }

    let options = ClientConfig { timeout: Duration::from_secs(10), ..ClientConfig::default() };
    let mut client = Client::new(addresses, options);
    let key = Bytes::from_static(b"key");
    let written = client.set(key.clone(), Bytes::from_static(b"x")).await;
    let writer = written.ok().unwrap().node;

    nodes.retain(|node| node.handle().node == writer);
    client.set_timeout(Duration::from_secs(1));
    client.get(key, Level::Lease).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_read_without_lease_reads_needs_a_quorum() {
    let read = lease_read_without_replicas(true).await;
    assert_matches!(read, Outcome::Ok(_));
    let read = lease_read_without_replicas(false).await;
    assert_matches!(read, Outcome::Fail(_));
}

/// Regression: the client reported an election in progress, and would have waited for it forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_without_enough_nodes_is_reported_as_such() {
    let cluster = ClusterConfig::new(1, 3, 2, None, Fencing::Epoch).unwrap();
    let service = Embedded::in_memory(timing().session_timeout);
    let address = free_address();
    let _node = start(1, &address, &cluster, &service).await;

    let options = ClientConfig { timeout: Duration::from_secs(2), ..ClientConfig::default() };
    let mut client = Client::new(vec![address], options);
    let Outcome::Fail(fail) = client.set("a".into(), "b".into()).await else {
        panic!("there is no shard")
    };
    let expected = "1 of 3 nodes is up; a shard needs 3 to be created";
    assert_eq!(fail.to_string(), expected);
}
