//! A cluster survives the failure of one machine: with several nodes on it, or ZooKeeper's leader.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::ports::{free_addresses, free_ports};
use crate::support::served::{Served, kv};
use crate::support::zookeeper::{self, Server, TICK};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a node for each address, with the flags for its id. Node 1 logs to `n1.log` in `dir`.
fn start(dir: &Path, addresses: &[String], flags: impl Fn(u64) -> String) -> Vec<Served> {
    let nodes = (1..).zip(addresses).map(|(id, address)| {
        let mut serve = std::process::Command::new("sh");
        serve.args(["-c", r#"exec "$@" --data "$0" 2> "$0.log""#]).arg(dir.join(format!("n{id}")));
        serve.args([env!("CARGO_BIN_EXE_kv"), "serve", "--session-timeout", "5s"]);
        serve.args(["--listen", address, "--node-id", &id.to_string()]);
        Served::run(serve.args(flags(id).split(' '))).wait()
    });
    nodes.collect()
}

fn wait_for(expected: &str, mut read: impl FnMut() -> Option<String>) {
    let started = Instant::now();
    loop {
        let text = read();
        if text.as_ref().is_some_and(|text| text.contains(expected)) {
            return;
        }
        assert!(started.elapsed() < TIMEOUT, "no `{expected}` in {text:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The output of a command, if it succeeds.
fn run(address: &str, command: &str) -> Option<String> {
    let output = kv().args(command.split(' ')).args(["--node", address]).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// Regression: the two nodes of the first host were a majority of one shard.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn shards_survive_a_host_with_two_nodes() {
    let zookeeper = Server::with_tick(TICK * 5);
    let dir = tempfile::tempdir().unwrap();
    let hosts = [11, 11, 12, 12, 13, 13].into_iter().zip(free_ports(6));
    let addresses: Vec<_> = hosts.map(|(host, port)| format!("127.0.0.{host}:{port}")).collect();
    let flags = |_| format!("--shards 2 --zookeeper {}", zookeeper.address());
    let mut nodes = start(dir.path(), &addresses, flags);
    wait_for("n1, n3, n5", || run(&addresses[5], "admin status"));

    nodes.drain(..2).for_each(Served::kill);

    // A scan needs the writers of all shards.
    wait_for("", || run(&addresses[5], "set survivor value"));
    wait_for("survivor", || run(&addresses[5], "scan"));
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn majority_under_one_label_is_named_in_the_status_and_the_log() {
    let zookeeper = Server::with_tick(TICK * 5);
    let dir = tempfile::tempdir().unwrap();
    let addresses = free_addresses(3);
    let flags =
        |id| format!("--failure-domain rack-{} --zookeeper {}", id / 2, zookeeper.address());
    let _nodes = start(dir.path(), &addresses, flags);

    let warning = "stops if the failure domain rack-1 fails";
    wait_for(warning, || run(&addresses[0], "admin status"));
    wait_for(warning, || std::fs::read_to_string(dir.path().join("n1.log")).ok());
}

/// Regression: the recommended `syncLimit` kept a silent leader for five session timeouts. The test
/// uses the recommended settings, five times slower.
#[test]
#[ignore = "nightly, needs ZooKeeper"]
fn shard_survives_its_writer_together_with_the_leader_of_zookeeper() {
    let config = include_str!("../../../../docker/zoo-ensemble.cfg");
    let sync_limit = config.lines().find_map(|line| line.strip_prefix("syncLimit=")).unwrap();
    assert!(TICK * sync_limit.parse().unwrap() <= kv::config::SESSION_TIMEOUT / 2);

    let servers = Server::ensemble_with_sync_limit(sync_limit);
    let dir = tempfile::tempdir().unwrap();
    let addresses = free_addresses(3);
    let flags = |_| format!("--zookeeper {}", zookeeper::addresses(&servers));
    let mut nodes = start(dir.path(), &addresses, flags);
    wait_for("", || run(&addresses[2], "set before kept"));
    wait_for("writer n1", || run(&addresses[2], "admin status"));

    servers.iter().find(|server| server.is_leader()).unwrap().pause();
    nodes.remove(0).kill();
    wait_for("", || run(&addresses[2], "set after value"));
    wait_for("kept", || run(&addresses[2], "get before"));
}
