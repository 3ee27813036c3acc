//! Goal: real processes over a real ZooKeeper form a cluster, fail over, and survive faults of
//! ZooKeeper. A node that does not belong to the cluster is refused with one clear error.
//! Method: `kv serve` runs in separate processes over a ZooKeeper server that each test starts.
//! Clients run all the time, and the checker checks their history.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use kv::coordination::{Change, Coordination as _, CreateMode};
use kv_server::zookeeper::ZooKeeper;

use crate::support::ports::free_address;
use crate::support::served::Served;
use crate::support::zookeeper::Server;
use crate::support::zookeeper_cluster::Cluster;
use crate::support::{served, zookeeper};

const SESSION_TIMEOUT: &str = "1s";
const KILLS: usize = 4;

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_cluster_over_zookeeper_outlives_its_writers() {
    let mut cluster = Cluster::start(Server::start(), SESSION_TIMEOUT, 1);
    for kill in 1..=KILLS {
        let (node, took) = cluster.kill_writer();
        eprintln!("kill {kill}: n{} was the writer, {took:?}", node + 1);
        cluster.revive(node);
        cluster.wait_until_caught_up(node);
    }

    assert!(cluster.acknowledged() > 10 * KILLS, "vacuous");
    cluster.judge();
}

/// The writer's session ends at once, not by a timeout.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn stopped_writer_steps_down_and_cleans_up() {
    let mut cluster = Cluster::start(Server::with_tick(zookeeper::TICK * 2), "4s", 3);
    let (node, said) = cluster.stop_writer();
    assert!(said.contains("is the writer now"), "{said}");

    let address = cluster.zookeeper_address().parse().unwrap();
    let zookeeper = ZooKeeper::new(address, None, Duration::from_secs(4));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let left = runtime.block_on(async {
        let session = zookeeper.connect().await.unwrap();
        session.read(&format!("nodes/{}", node + 1)).await.unwrap()
    });
    assert_eq!(left, None, "its session has ended with it");

    cluster.wait_for_writes(10);
    cluster.revive(node);
    cluster.wait_until_caught_up(node);
    cluster.judge();
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn writer_is_replaced_by_a_new_node_while_clients_write() {
    let mut cluster = Cluster::start(Server::with_tick(zookeeper::TICK * 2), "4s", 5);
    let (new, old) = (cluster.add_node(), cluster.writer());
    let [with, node] = [new, old].map(|index| (index + 1).to_string());
    let said = cluster.admin(&["replace", &node, "--with", &with]);
    assert!(said.contains("n4") && !said.contains(&format!("n{node}")), "{said}");

    cluster.kill(old);
    cluster.wait_for_writes(10);
    // With the old writer gone for good, the shard survives another loss only if the new node
    // counts.
    let (killed, _) = cluster.kill_writer();
    cluster.revive(killed);
    cluster.wait_until_caught_up(killed);
    cluster.judge();
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn cluster_grows_and_shrinks_by_a_shard_while_clients_write() {
    let mut cluster = Cluster::start(Server::with_tick(zookeeper::TICK * 2), "4s", 6);
    cluster.admin(&["set-placement", "on-request"]);
    for _ in 0..3 {
        cluster.add_node();
    }

    cluster.admin(&["rebalance"]);
    let status = cluster.admin(&["status"]);
    assert!(status.contains("slots 0..512") && status.contains("slots 512..1024"), "{status}");
    cluster.wait_for_writes(50);
    cluster.admin(&["move", "0..100", "--to", "1"]);

    cluster.admin(&["remove-shard", "0"]);
    let status = cluster.admin(&["status"]);
    assert!(status.contains("slots 0..1024") && status.contains("retired: n3"), "{status}");
    let refused = cluster.refused(&["remove-shard", "1"]);
    assert!(refused.contains("shard s1 is the only one"), "{refused}");
    cluster.wait_for_writes(50);
    cluster.judge();
}

/// Regression: the writer waited ten seconds for members that were gone.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn all_nodes_asked_to_stop_at_once_stop_soon() {
    let mut cluster = Cluster::start(Server::with_tick(zookeeper::TICK * 2), "4s", 4);
    let took = cluster.stop_all();
    eprintln!("all have stopped after {took:?}");
    // Two seconds, and two more for a busy machine.
    assert!(took < Duration::from_secs(4), "{took:?}");

    (0..3).for_each(|node| cluster.revive(node));
    cluster.wait_for_writes(10);
    cluster.judge();
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn cluster_recovers_when_zookeeper_returns() {
    let mut cluster = Cluster::start(Server::start(), SESSION_TIMEOUT, 2);

    cluster.service.kill();
    // Longer than a session survives without a server. The writer's lease ends, so `lease` reads
    // wait. Writes need no lease.
    cluster.wait_for_writes(10);
    std::thread::sleep(Duration::from_secs(3));

    cluster.service.run();
    cluster.service.wait();
    cluster.wait_for_writes(10);

    let (node, _) = cluster.kill_writer();
    cluster.revive(node);
    cluster.wait_until_caught_up(node);
    cluster.judge();
}

/// Regression: the session ended with the node, and a task that only watches the session ended
/// first. The process ended with exit code 0, and without an error about the disk.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn node_whose_disk_fails_exits_with_the_reason() {
    const ROUNDS: usize = 12;
    let server = Server::start();
    let dir = tempfile::tempdir().unwrap();
    for round in 0..ROUNDS {
        let (data, address) = (dir.path().join(round.to_string()), free_address());
        let zookeeper = format!("{}/{round}", server.address());

        let mut limited = Command::new("sh");
        // The limit is 2 MiB, in blocks of 512 bytes. A process that ignores the signal gets an
        // error, as from a full disk.
        limited.args(["-c", r#"trap "" XFSZ; ulimit -f 4096; exec "$0" "$@""#]);
        limited.args([env!("CARGO_BIN_EXE_kv"), "serve", "--data"]).arg(data);
        limited.args(["--listen", &address, "--zookeeper", &zookeeper]);
        limited.args(["--replication-factor", "1", "--engine", "memory"]);
        let node = Served::run(&mut limited).wait();

        let to_node = ["--node", &address, "--timeout", "60s"];
        let set = served::kv().args(["set", "a", "b"]).args(to_node).output();
        assert!(set.as_ref().unwrap().status.success(), "{set:?}");

        // Many clients wait when the disk fails. The node needs a moment to end all of their
        // requests.
        let mut load = served::kv();
        load.args(["load", "--mix", "get=0,set=100,delete=0", "--value-bytes", "4000"]);
        load.args(["--warm-up", "0s", "--duration", "60s"]).args(to_node);
        let load = load.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let (code, said) = node.stops();
        let mut load = load.unwrap();
        load.kill().unwrap();
        load.wait().unwrap();

        let line = served::refusal(code, &said);
        assert!(line.contains("File too large"), "{round}: {line}");
        assert!(said.trim_end().ends_with(&line), "not the last line: {said}");
    }
}

/// Starts a node with additional flags.
fn serve(data: &Path, flags: &[&str]) -> Served {
    Served::spawn(data, &free_address(), flags)
}

/// Error line of a node that is refused.
fn refusal(data: &Path, flags: &[&str]) -> String {
    let (code, stderr) = serve(data, flags).stops();
    served::refusal(code, &stderr)
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_node_waits_for_zookeeper_and_says_so_once() {
    let mut server = Server::start();
    server.kill();
    let data = tempfile::tempdir().unwrap();
    let address = free_address();
    let zookeeper = server.address();
    let flags = ["--zookeeper", &zookeeper, "--replication-factor", "1"];
    let node = Served::spawn(data.path(), &address, &flags).wait();

    std::thread::sleep(Duration::from_secs(4));
    server.run();
    server.wait();
    let set = served::kv()
        .args(["set", "greeting", "hello", "--timeout", "60s", "--node", &address])
        .output()
        .unwrap();
    assert!(set.status.success(), "{set:?}");

    let said = node.kill_and_read();
    assert_eq!(said.matches("no answer from ZooKeeper").count(), 1, "{said}");
    assert!(said.contains(&format!("ZooKeeper at {zookeeper} answers")), "{said}");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn foreign_node_is_refused_with_the_reason() {
    let server = Server::start();
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let [here, there, secret, odd] =
        ["here", "there", "secret", "odd"].map(|chroot| format!("{}/{chroot}", server.address()));
    let short = ["--session-timeout", "1s", "--replication-factor", "1"];
    let with = |flags: &[&'static str]| [flags, &short].concat();

    let one = with(&["--node-id", "1"]);
    let address = free_address();
    let flags = [&one[..], &["--zookeeper", &here]].concat();
    let _first = Served::spawn(&at("first"), &address, &flags).wait();
    // The first node to register has the id. A node that acknowledges a write has registered.
    let set = ["set", "a", "b", "--timeout", "60s", "--node", &address];
    assert!(served::kv().args(set).status().unwrap().success());
    let twin = refusal(&at("twin"), &flags);
    assert!(twin.contains("another running node has the id 1"), "{twin}");

    // The data directory belongs to one cluster, and the chroot to another.
    let two = with(&["--node-id", "2"]);
    let join = |flags: &[&str]| {
        let address = free_address();
        let node = Served::spawn(&at("moved"), &address, flags).wait();
        let info = ["info", "--timeout", "20s", "--node", &address];
        assert!(served::kv().args(info).output().unwrap().status.success());
        until_joined(&at("moved"));
        node.kill();
    };
    join(&[&two[..], &["--zookeeper", &here]].concat());
    let _other = serve(&at("other"), &[&one[..], &["--zookeeper", &there]].concat()).wait();
    let moved = refusal(&at("moved"), &[&two[..], &["--zookeeper", &there]].concat());
    assert!(moved.contains("belongs to cluster"), "{moved}");

    // Only the cluster itself can read its znodes.
    let (mine, yours) = (at("mine"), at("yours"));
    std::fs::write(&mine, "kv:right\n").unwrap();
    std::fs::write(&yours, "kv:wrong\n").unwrap();
    let auth = |file: &Path| ["--zookeeper-auth-file".to_owned(), file.display().to_string()];

    let [flag, mine] = auth(&mine);
    let owner = [&one[..], &["--zookeeper", &secret, &flag, &mine]].concat();
    let data = at("owner");
    let _owner = serve(&data, &owner).wait();
    until_joined(&data);

    let [flag, yours] = auth(&yours);
    for flags in [vec![flag.as_str(), &yours], vec![]] {
        let stranger = [&two[..], &["--zookeeper", &secret], &flags].concat();
        let refused = refusal(&at("stranger"), &stranger);
        assert!(refused.contains("refuses this identity"), "{refused}");
        assert!(!refused.contains("wrong"), "a secret is told: {refused}");
    }

    // The chroot contains data of another program.
    let foreign = ZooKeeper::new(odd.parse().unwrap(), None, Duration::from_secs(1));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let session = foreign.connect().await.unwrap();
        let create = Change::Create {
            path: "cluster".to_owned(),
            data: b"not a number".to_vec(),
            mode: CreateMode::Persistent,
        };
        session.multi(vec![create]).await.unwrap();
        session.close().await;
    });
    let unreadable = refusal(&at("odd"), &[&one[..], &["--zookeeper", &odd]].concat());
    assert!(unreadable.contains("this version cannot read"), "{unreadable}");
}

/// Waits until a node has recorded the cluster to which its directory belongs.
fn until_joined(data: &Path) {
    let started = std::time::Instant::now();
    let identity = data.join("node/identity");
    while !std::fs::read_to_string(&identity).is_ok_and(|text| text.contains("cluster")) {
        assert!(started.elapsed() < Duration::from_secs(60), "not joined");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Wrong flags are detected without a server.
#[test]
fn invalid_flags_are_usage_errors() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("never-made");
    let missing = dir.path().join("missing").display().to_string();
    let empty = dir.path().join("empty");
    std::fs::write(&empty, "no colon").unwrap();
    let empty = empty.display().to_string();
    for (code, flags, expected) in [
        (2, vec!["--zookeeper", "zk1"], "is not HOST:PORT"),
        (2, vec!["--zookeeper", "zk1:2181/zookeeper"], "is not a valid chroot"),
        (2, vec!["--shards", "2"], "\"zookeeper\""),
        (2, vec!["--replication-factor", "3"], "\"zookeeper\""),
        (2, vec!["--zookeeper", "a:1", "--write-quorum", "4"], "write_quorum"),
        (2, vec!["--zookeeper-auth-file", &empty], "\"zookeeper\""),
        (1, vec!["--zookeeper", "a:1", "--zookeeper-auth-file", &missing], "cannot read"),
        (1, vec!["--zookeeper", "a:1", "--zookeeper-auth-file", &empty], "USER:PASSWORD"),
    ] {
        let (ended, stderr) = serve(&data, &flags).stops();
        assert_eq!(ended, Some(code), "{flags:?}: {stderr}");
        assert!(stderr.contains(expected), "{flags:?}: {stderr}");
        assert!(!data.exists(), "{flags:?} made the directory");
    }
}
