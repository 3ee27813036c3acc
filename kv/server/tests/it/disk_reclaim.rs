//! Regression: a disk that clients had filled stayed full until a restart, whatever they deleted.
//!
//! Each node has a small file system of its own. Clients fill it, delete, and write again.

use std::assert_matches;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use kv::client::{Client, ClientConfig};
use kv::error::ClientError;
use kv::request::Reply;
use kv::status::ProblemKind;
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{Level, Outcome, Refusal};

use crate::disk_full::in_namespace;
use crate::support::eventually;
use crate::support::ports::free_addresses;
use crate::support::served::Served;
use crate::support::zookeeper::{Server, TICK};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The disk counts as full after this many refusals in a row.
const REFUSALS: usize = 30;
const CONCURRENT_DELETES: usize = 64;

/// Starts a node on a disk of 24 MiB.
fn start(disk: &Path, address: &str, flags: &str) -> Served {
    std::fs::create_dir_all(disk).unwrap();
    let script =
        r#"mount -t tmpfs -o size=24m tmpfs "$0" && exec "$@" --data "$0/data" 2> "$0.log""#;
    let serve = format!("serve --listen {address} {flags}");
    let words: Vec<String> = serve.split(' ').map(str::to_owned).collect();
    Served::run(&mut in_namespace(script, disk, &words)).wait()
}

struct Load {
    client: Client,
    key_bytes: usize,
    value: Bytes,
    written: usize,
    /// The keys that have a value.
    keys: Vec<Bytes>,
}

impl Load {
    fn new(addresses: Vec<String>, key_bytes: usize, value_bytes: usize) -> Self {
        let config = ClientConfig { timeout: TIMEOUT, ..ClientConfig::default() };
        let client = Client::new(addresses, config);
        Self { client, key_bytes, value: vec![7; value_bytes].into(), written: 0, keys: Vec::new() }
    }

    /// Writes new keys until there are `at_least` this many, and the disk is full.
    async fn fill(&mut self, at_least: usize) {
        let mut refusals = 0;
        let mut written_at = Instant::now();
        while refusals < REFUSALS || self.keys.len() < at_least {
            let key = Bytes::from(format!("{:1$}", self.written, self.key_bytes));
            match self.client.set(key.clone(), self.value.clone()).await {
                Outcome::Ok(_) => {
                    self.keys.push(key);
                    self.written += 1;
                    refusals = 0;
                    written_at = Instant::now();
                }
                // A write is rolled back if a replica frees its space later than the writer.
                Outcome::Fail(ClientError::Refused(Refusal::DiskFull | Refusal::RolledBack)) => {
                    let count = self.keys.len();
                    assert!(written_at.elapsed() < TIMEOUT, "only {count} of {at_least} keys fit");
                    refusals += 1;
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                outcome => panic!("{outcome:?}"),
            }
        }
    }

    async fn delete(&mut self, count: usize) {
        let deletes = stream::iter(self.keys.drain(..count)).map(|key| {
            let mut session = self.client.new_session(0);
            async move { session.delete(key).await }
        });
        let mut outcomes = deletes.buffer_unordered(CONCURRENT_DELETES);
        while let Some(outcome) = outcomes.next().await {
            assert_matches!(outcome, Outcome::Ok(_));
        }
    }

    async fn reports_full_disk(&self) -> bool {
        let map = self.client.cluster();
        let statuses = self.client.statuses(map).await;
        let mut problems = statuses.values().filter_map(|status| status.problem(map));
        problems.any(|problem| problem.kind == ProblemKind::DiskFull)
    }

    /// Frees half of the disk, and then all of it.
    async fn run(&mut self) {
        self.fill(20).await;
        let capacity = self.keys.len();
        eventually(async || self.reports_full_disk().await).await;

        // A full disk keeps 256 tombstones. With the longest keys, they take a third of this one.
        let regained =
            if self.key_bytes < KEY_BYTES_MAX { capacity * 3 / 4 } else { capacity * 3 / 5 };

        self.delete(capacity / 2).await;
        self.fill(regained).await;
        for key in &self.keys {
            let read = self.client.get(key.clone(), Level::Lease).await;
            assert_matches!(read, Outcome::Ok(Reply { value: Some(value), .. }) if value == self.value);
        }

        let refilled = self.keys.len();
        self.delete(refilled).await;
        eventually(async || !self.reports_full_disk().await).await;
        self.fill(regained).await;
        eprintln!("the disk held {capacity}, {refilled} and {} keys", self.keys.len());
    }
}

async fn check_one_node(engine: &str, key_bytes: usize, value_bytes: usize) {
    let dir = tempfile::tempdir().unwrap();
    let addresses = free_addresses(1);
    let _node = start(&dir.path().join("disk"), &addresses[0], &format!("--engine {engine}"));
    let mut load = Load::new(addresses, key_bytes, value_bytes);
    let ended = AssertUnwindSafe(load.run()).catch_unwind().await;

    let log = std::fs::read_to_string(dir.path().join("disk.log")).unwrap();
    assert!(ended.is_ok(), "the log of the node:\n{log}");
    assert!(log.lines().any(|line| line.contains("WARN") && line.contains("disk full")), "{log}");
}

#[tokio::test]
#[ignore = "long, needs user namespaces"]
async fn deletes_free_the_disk_of_memory() {
    check_one_node("memory", 8, 20_000).await;
}

#[tokio::test]
#[ignore = "long, needs user namespaces"]
async fn deletes_free_the_disk_of_redb() {
    check_one_node("redb", 8, 20_000).await;
}

#[tokio::test]
#[ignore = "long, needs user namespaces"]
async fn deletes_free_the_disk_of_sled() {
    check_one_node("sled", 8, 20_000).await;
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
#[ignore = "long, needs user namespaces"]
async fn deletes_free_the_disk_of_rocksdb() {
    check_one_node("rocksdb", 8, 20_000).await;
}

/// A delete of a small value copies a page, and the tombstone of a long key is larger than its row.
#[tokio::test]
#[ignore = "nightly, needs user namespaces"]
async fn deletes_of_small_values_and_long_keys_free_the_disk() {
    check_one_node("redb", 1500, 1).await;
}

/// Regression: such keys make a deep tree, and the checkpoint of their deletes took all of the
/// reserve.
#[tokio::test]
#[ignore = "nightly, needs user namespaces"]
async fn deletes_of_the_longest_keys_free_the_disk() {
    check_one_node("redb", KEY_BYTES_MAX, 1).await;
}

#[tokio::test]
#[ignore = "nightly, needs ZooKeeper"]
async fn deletes_free_the_disks_of_replicas() {
    let zookeeper = Server::with_tick(TICK * 5);
    let dir = tempfile::tempdir().unwrap();
    let addresses = free_addresses(3);

    // No write succeeds unless all three have the space for it.
    let flags =
        format!("--zookeeper {} --write-quorum 3 --session-timeout 10s", zookeeper.address());
    let mut nodes = Vec::new();
    for (id, address) in (1..).zip(&addresses) {
        let disk = dir.path().join(format!("n{id}"));
        nodes.push(start(&disk, address, &format!("--node-id {id} {flags}")));
    }
    Load::new(addresses, 8, 20_000).run().await;
}
