//! Regressions at the limits of the store: full disks, large values, foreign clusters, lost shards.
//!
//! Of two shards, the second owns the keys `a` (slot 579) and `b` (1017), and the first `k1` (169).

use std::assert_matches;
use std::process::Command;

use kv_core::limits::VALUE_BYTES_MAX;

use super::{KEY, Site, assert_has, expect};
use crate::support::served::Served;

const TWO_SINGLE_NODES: &str = "--shards 2 --replication-factor 1";

impl Site {
    fn set_bytes(&self, key: &str, bytes: usize) {
        std::fs::write(self.dir.path().join("value"), "v".repeat(bytes)).unwrap();
        self.until(&format!("set {key} --file value"), "ok");
    }

    /// Starts a node on a disk of 24 MiB, which grows when the file `grow` appears.
    fn start_on_small_disk(&mut self, node: usize) {
        let script = r#"mkdir "$0" && mount -t tmpfs -o size=24m,mode=700 small "$0" || exit 9
            "$@" & until [ -e grow ]; do sleep 0.1; done
            mount --options-mode ignore -o remount,size=1g "$0"; wait"#;
        let serve = self.serve_command(node, "--engine redb");
        let mut command = Command::new("unshare");
        command.args(["-Urmpf", "--kill-child", "sh", "-c", script, &format!("n{node}")]);
        command.arg(serve.get_program()).args(serve.get_args()).current_dir(self.dir.path());
        self.nodes.insert(node, Served::run(&mut command).wait());
    }
}

/// A move filled the target's disk. Its node exited, and its own keys were unreadable.
#[test]
#[ignore = "long, needs servers"]
fn a_move_that_does_not_fit_waits_and_says_why() {
    let mut site = Site::new("--replication-factor 1", &[1]);
    site.start_on_small_disk(2);
    site.until("admin status", "slots 512..1024\n");
    site.run("admin move 512..606 607..1024 --to 0");
    (0..30).for_each(|key| site.set_bytes(&format!("k{key}"), 1_000_000));

    site.until("admin remove-shard 0 --dry-run", "may not fit at n2");
    site.refused("admin remove-shard 0 --wait 1s");
    site.until("admin status", "waits for more disk space at n2");
    site.set("new");
    assert_eq!(site.get(), "new");

    std::fs::write(site.dir.path().join("grow"), "").unwrap();
    site.until("admin status", "retired: n1");
    assert_has(&site.run("backup create backup"), "31 keys");
}

/// Both rows went into one entry, which the target refused as too large. Afterwards, the writer of
/// the removed shard kept its role in `kv info`.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn the_largest_value_moves_after_a_smaller_one() {
    let site = Site::new(TWO_SINGLE_NODES, &[1, 2]);
    site.set_bytes("a", 10_000);
    site.set_bytes("b", VALUE_BYTES_MAX);

    site.run("admin remove-shard 1 --wait 60s");
    assert_has(&site.run("get b"), &"v".repeat(VALUE_BYTES_MAX));
    site.until("info --json", r#""role":"removed""#);
}

/// A forwarded write was acknowledged by the other cluster, and a backup had that cluster's keys.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_node_of_another_cluster_at_a_writers_address_serves_nothing() {
    let mut site = Site::new(TWO_SINGLE_NODES, &[1, 2]);
    let http = site.addresses[8].clone();
    site.stop(&[1]);
    site.nodes.insert(1, site.serve(1, &format!("--http {http}")).wait());
    site.until("info --json", r#""outages":[]"#);
    site.run("backup create own");

    site.stop(&[2]);
    let address = &site.addresses[1];
    let _other = Served::spawn(&site.dir.path().join("other"), address, &[]).wait();
    let at_other = |arguments: &str, code| {
        expect(&site.kv(&format!("{arguments} --node {address}")).output().unwrap(), code)
    };
    at_other("set theirs 1 --timeout 30s", 0);

    let forwarded = ureq::put(format!("http://{http}/kv/a?timeout=1s")).send("lost");
    assert_matches!(forwarded, Err(ureq::Error::StatusCode(503)));
    let named =
        ureq::get(format!("http://{http}/kv/k1")).header("kv-cluster", "0".repeat(16)).call();
    assert_matches!(named, Err(ureq::Error::StatusCode(421)));
    site.until("set a lost --timeout 1s", "not in the expected cluster");
    site.refused("backup create mixed --timeout 1s --retry-for 1s");
    assert_has(
        &site.refused(&format!("backup create mixed --node {address}")),
        "different clusters",
    );
    assert_has(&at_other("backup restore own --slots 0..1024", 1), "another cluster");
    assert_has(
        &at_other("set a lost --cluster 0000000000000000", 1),
        "not in the expected cluster",
    );

    site.until("admin status", "n2 keeps refusing messages of n1");
    assert_has(&site.run("info"), "not answering");
    assert_has(&at_other("backup create theirs", 0), "saved 1 key ");
}

/// The node had become a shard of its own, and `add-replica` printed `done`.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn add_replica_makes_a_copy_or_says_how_to() {
    let mut site = Site::new("--replication-factor 1", &[1]);
    site.start(&[2]);
    site.until("admin status", "slots 512..1024\n");
    assert_has(&site.refused("admin add-replica 2"), "set-placement on-request");

    site.run("admin set-placement on-request");
    site.run("admin remove-shard 1");
    site.lose_disks(&[2]);
    site.start(&[2]);
    site.until("admin status", "idle: n2");
    site.run("admin add-replica 2");
    assert_has(&site.run("admin status"), "shard s0: n1, n2;");
}

/// A removed member answered reads with its old data for ever.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_removed_member_serves_no_reads() {
    let site = Site::new("", &[1, 2, 3]);
    let read = format!("get {KEY} --level replica --replica 3 --timeout 1s");
    site.until(&read, "old");

    site.run("admin remove-replica 3");
    site.set("new");
    site.until(&read, "no longer serves");
}

/// No command brought the keys of a lost shard back.
#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_backup_fills_a_lost_shard_and_keeps_newer_writes() {
    let mut site = Site::new(TWO_SINGLE_NODES, &[1, 2]);
    for key in ["a", "b", "k1"] {
        site.run(&format!("set {key} saved"));
    }
    site.run("backup create backup");
    site.run("set k1 later");

    site.lose_disks(&[2]);
    site.start(&[2]);
    site.until("admin accept-loss --lost 2", "done");
    site.set("new");
    site.run("delete b");

    assert_has(&site.refused("backup restore backup"), "--slots");
    let restored = site.run("backup restore backup --slots 512..1024");
    assert_has(&restored, "restored 1 key in slots 512..1024; kept 2 keys");
    assert_has(&site.run("get a"), "saved");
    assert_has(&site.run("get k1"), "later");
    assert_eq!(site.get(), "new");
    assert_has(&site.run("backup create after"), "saved 3 keys");
}
