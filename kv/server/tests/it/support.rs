//! Nodes, servers and clients that the tests and the benchmarks start.

pub(crate) mod clients;
pub(crate) mod distance;
pub(crate) mod frames;
pub(crate) mod guarded;
pub(crate) mod nodes;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod proxy;
pub(crate) mod served;
pub(crate) mod service;
pub(crate) mod shard;
pub(crate) mod streams;
pub(crate) mod watched;
pub(crate) mod zookeeper;
pub(crate) mod zookeeper_cluster;

use std::time::Duration;

/// Waits until a condition holds.
pub(crate) async fn eventually(mut is_so: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !is_so().await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting).await.unwrap();
}
