//! Data of every released format loads, and a running cluster goes from 0.5 to this version.
//!
//! `data-0.3.tar.gz` has the formats of 0.3 and 0.4. On each engine, a single node set `early` and
//! `gone`, took a checkpoint, deleted `gone`, set `late`, and was killed.
//!
//! `data-0.5.tar.gz` has two shards on three engines, their records, and a backup. The cluster set
//! `key-0` to `key-99`, moved slots, deleted each tenth key, and moved other slots back, which took
//! checkpoints. Node 3 got a snapshot. Then the cluster set `late`, and was killed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kv::coordination::kind::ServiceConfig;
use kv::coordination::{Change, Coordination, CreateMode};
use kv_etcd::Etcd;
use kv_server::zookeeper::ZooKeeper;

use crate::support::ports::free_addresses;
use crate::support::served::{Served, kv};
use crate::support::zookeeper::Server;
use crate::support::zookeeper_cluster::Cluster;

/// The commit of version 0.5.
const RELEASE: &str = "90128af8";

fn unpack(version: &str) -> tempfile::TempDir {
    let archive = format!("{}/tests/files/data-{version}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let dir = tempfile::tempdir().unwrap();
    assert!(
        Command::new("tar").args(["xzf", &archive]).current_dir(&dir).status().unwrap().success()
    );
    dir
}

fn run(address: &str, words: &[&str]) -> String {
    let output = kv().args(words).args(["--node", address, "--timeout", "20s"]).output().unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

fn has_the_old_data(address: &str) {
    assert_eq!(run(address, &["get", "early"]), "in the engine");
    assert_eq!(run(address, &["get", "late"]), "in the log");
    assert!(!run(address, &["scan"]).contains("gone"));
    run(address, &["set", "new", "value"]);
}

#[test]
fn data_directories_of_0_3_load() {
    let dir = unpack("0.3");
    for engine in ["memory", "redb", "sled"] {
        let address = free_addresses(1).remove(0);

        // The first start adds the digest, and the second one verifies it.
        for _ in 0..2 {
            let _node = Served::spawn(&dir.path().join(engine), &address, &[]).wait();
            has_the_old_data(&address);
        }
    }
}

#[test]
fn backup_of_0_3_is_restored() {
    let dir = unpack("0.3");
    let address = free_addresses(1).remove(0);
    let _node = Served::spawn(&dir.path().join("new"), &address, &[]).wait();

    run(&address, &["backup", "restore", dir.path().join("backup").to_str().unwrap()]);
    has_the_old_data(&address);
}

fn has_the_keys_of_0_5(address: &str) {
    let kept = (0..100).filter(|number| number % 10 != 0);
    let mut expected = Vec::from_iter(kept.map(|number| format!("key-{number}\tvalue-{number}")));
    expected.push("late\tin the log".to_owned());
    expected.sort();

    let scanned = run(address, &["scan", "--values"]);
    let mut found = Vec::from_iter(scanned.lines());
    found.sort_unstable();
    assert_eq!(found, expected);
}

/// Writes the saved records, each with its version.
fn load_records(service: Arc<dyn Coordination>, file: &Path) {
    let records: BTreeMap<String, (u64, String)> =
        serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let session = service.connect().await.unwrap();
        for (path, (version, text)) in records {
            let data = text.into_bytes();
            let set = Change::Set { path: path.clone(), data: data.clone(), version: None };
            let create = Change::Create { path, data, mode: CreateMode::Persistent };
            for change in [create].into_iter().chain((0..version).map(|_| set.clone())) {
                session.multi(vec![change]).await.unwrap();
            }
        }
    });
}

#[test]
#[ignore = "long, needs servers"]
fn a_cluster_of_0_5_loads_on_both_services() {
    let session_timeout = Duration::from_secs(2);
    let server = Server::start();
    let zookeeper = format!("{}/kv", server.address());
    let (_etcd, servers) = crate::etcd::start(1);
    let etcd = ServiceConfig {
        servers,
        chroot: Some("/kv".into()),
        session_timeout,
        ..ServiceConfig::default()
    };

    let services: [(_, Arc<dyn Coordination>); 2] = [
        (
            format!("zookeeper://{zookeeper}"),
            Arc::new(ZooKeeper::new(zookeeper.parse().unwrap(), None, session_timeout)),
        ),
        (format!("etcd://{}/kv", etcd.servers[0]), Arc::new(Etcd::new(etcd))),
    ];
    for (location, service) in services {
        let dir = unpack("0.5");
        load_records(service, &dir.path().join("records.json"));

        let addresses = free_addresses(6);
        let start = |(id, address): (u64, &String)| {
            let flags = [
                "--node-id",
                &id.to_string(),
                "--coordination",
                &location,
                "--session-timeout",
                "2s",
            ];
            Served::spawn(&dir.path().join(format!("n{id}")), address, &flags).wait()
        };
        let nodes = Vec::from_iter((1..).zip(&addresses).map(start));

        has_the_keys_of_0_5(&addresses[0]);
        run(&addresses[0], &["admin", "move", "0..100", "--to", "0"]);
        has_the_keys_of_0_5(&addresses[0]);
        for node in nodes {
            let log = node.kill_and_read();
            assert!(!log.contains("may have lost"), "each disk is intact: {log}");
        }
    }
}

#[test]
fn backup_of_0_5_is_restored() {
    let dir = unpack("0.5");
    let address = free_addresses(1).remove(0);
    let _node = Served::spawn(&dir.path().join("new"), &address, &[]).wait();

    run(&address, &["backup", "restore", dir.path().join("backup").to_str().unwrap()]);
    has_the_keys_of_0_5(&address);
}

/// Builds the released program from the repository's history.
fn released_program() -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(RELEASE);
    let script = r#"mkdir -p "$1" && git archive "$2" | tar x -C "$1" && cd "$1" &&
        cargo build --locked -p kv-server --target-dir target"#;

    let mut build = Command::new("sh");
    build.args(["-c", script, "sh"]).arg(&dir).arg(RELEASE);
    assert!(
        build
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
            .status()
            .unwrap()
            .success()
    );
    dir.join("target/debug/kv")
}

#[test]
#[ignore = "nightly, needs ZooKeeper"]
fn a_cluster_is_upgraded_from_0_5_node_by_node_while_clients_write() {
    let released = released_program();
    let current = PathBuf::from(kv().get_program());
    let mut cluster = Cluster::of_program(Server::start(), released.clone(), 13);
    let fill = |cluster: &Cluster| {
        for number in 0..40 {
            run(cluster.address(1), &["set", &format!("filler-{number}"), &"x".repeat(100_000)]);
        }
    };
    fill(&cluster);

    // Slots move between shards of both versions, and a writer of each version fails.
    cluster.program = current.clone();
    [0, 3, 1].into_iter().for_each(|index| cluster.restart(index));
    cluster.admin(&["move", "0..200", "--to", "1"]);
    for index in [0, 2, 4] {
        cluster.kill(index);
        cluster.wait_for_writes(50);
        cluster.revive(index);
        cluster.restart(index);
    }
    cluster.restart(5);

    // One node goes back, takes checkpoints, and is upgraded again.
    for program in [released, current] {
        cluster.program = program;
        cluster.restart(0);
        fill(&cluster);
    }
    cluster.judge();
}
