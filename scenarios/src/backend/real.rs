//! Common parts of the backends that run real processes.
//!
//! ```text
//!   nodes ──► events.jsonl of each node ──┐
//!   clients, nemesis ──► stamps ──────────┼──► one order: the machine's monotonic clock
//!   ZooKeeper ──► lock holders ───────────┘
//! ```
//!
//! All processes run on one machine and read its monotonic clock. Its nanoseconds are the total
//! order of a run, by which the files of the nodes are merged. A run of real processes cannot be
//! repeated, so everything that was observed is kept.
//!
//! | file | content |
//! |---|---|
//! | `real/clock.rs` | the total order |
//! | `real/events.rs` | reader for the event files of the nodes |
//! | `real/registry.rs` | observed state of ZooKeeper |
//! | `real/observer.rs` | observer that combines these three |
//! | `real/cluster.rs` | a running test cluster, and the interface that controls its processes |
//! | `real/reason.rs` | reasons for a cut link |
//! | `real/settings.rs` | the `kv.toml` of a node |
//! | `real/fault_log.rs` | actual start and end of each fault |
//! | `real/sandbox.rs` | the sandbox: directory of a running cluster, and its removal |
//! | `real/stop.rs`, `real/zookeeper.rs` | Ctrl-C; health check of ZooKeeper |

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use self::cluster::{ClusterControl, RealCluster};
use self::observer::NodeAddresses;
use super::error::BackendError;
use super::{RunFn, TestCluster as _};
use crate::result::{Failure, RunResult};

pub mod clock;
pub mod cluster;
pub mod events;
pub mod fault_log;
pub mod observer;
pub mod reason;
pub mod registry;
pub mod sandbox;
pub mod settings;
pub mod stop;
pub mod zookeeper;

/// Number of threads that the clients, the proxies and the nemesis of one run share.
const THREADS: usize = 2;

fn runtime() -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
    runtime.expect("the machine has room for two more threads")
}

/// Starts a test cluster, runs a function on it, and removes everything again, also after Ctrl-C or
/// SIGTERM.
pub(super) fn run<H: ClusterControl>(
    script: RunFn,
    start: impl AsyncFnOnce() -> Result<RealCluster<H>, BackendError>,
) -> RunResult {
    let runtime = runtime();
    let mut played = runtime.block_on(async {
        let play = async {
            match start().await {
                Ok(cluster) => script(Arc::new(cluster)).await,
                Err(error) => RunResult::failed(Failure::NotReady { why: error.to_string() }),
            }
        };
        tokio::select! {
            biased;
            () = stop::requested() => RunResult::failed(Failure::Interrupted),
            played = play => played,
        }
    });
    drop(runtime); // This drops the last tasks, and with them the test cluster and its processes.
    number_from_one(&mut played);
    played
}

/// Time within which all nodes of a cluster must answer.
const ANSWERS_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a cluster, passes its addresses to `tell` once every node answers, and keeps it running
/// until Ctrl-C or SIGTERM.
pub(super) fn keep<H: ClusterControl>(
    tell: &dyn Fn(&[String]),
    start: impl AsyncFnOnce() -> Result<RealCluster<H>, BackendError>,
) -> Result<(), BackendError> {
    let runtime = runtime();
    runtime.block_on(async {
        let play = async {
            let cluster = start().await?;
            let nodes = cluster.observer().addresses();
            let serve = async {
                loop {
                    let statuses = cluster.statuses().await;
                    let members = statuses.values().filter(|status| status.shard.is_some());
                    if members.count() == nodes.len() {
                        return;
                    }
                    sleep(POLL_INTERVAL).await;
                }
            };
            if timeout(ANSWERS_TIMEOUT, serve).await.is_err() {
                let failures = cluster.failures().await;
                let failed = failures.iter().map(|(node, why)| format!("n{node}: {why}"));
                let why = failed.collect::<Vec<_>>().join("; ");
                let what = "the cluster".to_owned();
                return Err(BackendError::NotUp { what, why });
            }
            let mut lines = vec![format!("the cluster runs in {}", cluster.dir().display())];
            for (node, NodeAddresses { front, http, .. }) in nodes {
                lines.push(format!("n{node:<3} gRPC {front:<18} HTTP http://{http}"));
            }
            if let Some(NodeAddresses { front, .. }) = nodes.values().next() {
                lines.push(format!("try `cargo kv set greeting hello --node {front}`"));
            }
            tell(&lines);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = stop::requested() => Ok(()),
            ended = play => ended,
        }
    })
}

/// Replaces the indexes by numbers from 1. Nanoseconds make long numbers, and only their order
/// counts.
fn number_from_one(played: &mut RunResult) {
    let operations = played.history.iter_mut().filter_map(|event| Some((0, event.index.as_mut()?)));
    let events =
        played.events.iter_mut().map(|event| (event.node.unwrap_or_default(), &mut event.index));
    let mut places: Vec<(u64, &mut u64)> = operations.chain(events).collect();
    places.sort_by_key(|(node, index)| (**index, *node));
    for (place, (_, index)) in (1..).zip(places) {
        *index = place;
    }
}
