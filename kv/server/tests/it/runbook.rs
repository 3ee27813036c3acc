//! Goal: each procedure of `docs/store/runbook.md` works, and no command of an operator loses data,
//! gets stuck, or reports what did not happen.
//! Method: `kv serve` runs in separate processes over a real ZooKeeper, and the tests run `kv` as
//! an operator does. Most of them are regression tests.

mod limits;

use std::collections::BTreeMap;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::support::ports::free_addresses;
use crate::support::served::{self, Served};
use crate::support::zookeeper::{Server, TICK};

/// A key in slot 606, which the second of two shards owns.
const KEY: &str = "probe10";
const NODES_MAX: u16 = 9;

/// ZooKeeper, and the nodes n1 to n9, each of which may run.
struct Site {
    nodes: BTreeMap<usize, Served>,
    zookeeper: Server,
    chroot: &'static str,
    addresses: Vec<String>,
    dir: tempfile::TempDir,
    /// Further flags of `kv serve`.
    flags: &'static str,
}

impl Site {
    /// Starts a cluster of these nodes, and writes `old` to the key.
    fn new(flags: &'static str, nodes: &[usize]) -> Self {
        let mut site = Self {
            nodes: BTreeMap::new(),
            zookeeper: Server::with_tick(TICK * 2),
            chroot: "r",
            addresses: free_addresses(NODES_MAX),
            dir: tempfile::tempdir().unwrap(),
            flags,
        };
        site.start(nodes);
        site.set("old");
        site
    }

    fn zookeeper(&self) -> String {
        format!("--zookeeper {}/{}", self.zookeeper.address(), self.chroot)
    }

    fn kv(&self, arguments: &str) -> Command {
        let mut command = served::kv();
        command.current_dir(self.dir.path()).args(arguments.split_whitespace());
        command
    }

    fn serve_command(&self, node: usize, flags: &str) -> Command {
        let address = &self.addresses[node - 1];
        let zookeeper = self.zookeeper();
        let engine = if flags.contains("--engine") { "" } else { "--engine memory" };
        self.kv(&format!("serve --data n{node} --node-id {node} --listen {address} {zookeeper} --session-timeout 2s {engine} {flags}"))
    }

    fn serve(&self, node: usize, flags: &str) -> Served {
        Served::run(&mut self.serve_command(node, flags))
    }

    fn start(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.nodes.insert(node, self.serve(node, self.flags).wait());
        }
    }

    fn stop(&mut self, nodes: &[usize]) {
        nodes.iter().filter_map(|node| self.nodes.remove(node)).for_each(Served::kill);
    }

    fn lose_disks(&mut self, nodes: &[usize]) {
        self.stop(nodes);
        for node in nodes {
            std::fs::remove_dir_all(self.dir.path().join(format!("n{node}"))).unwrap();
        }
    }

    fn copy(&self, from: &str, to: &str) {
        let copied =
            Command::new("cp").current_dir(self.dir.path()).args(["-a", from, to]).status();
        assert!(copied.unwrap().success());
    }

    /// The error with which a node refuses to run.
    fn refusal(&self, node: usize, flags: &str) -> String {
        let (code, said) = self.serve(node, flags).stops();
        served::refusal(code, &said)
    }

    /// A command that goes to the running nodes.
    fn command(&self, arguments: &str) -> Command {
        let mut command = self.kv(arguments);
        command.args(self.nodes.keys().flat_map(|node| ["--node", &self.addresses[node - 1]]));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command that must succeed, and returns all that it prints.
    fn run(&self, arguments: &str) -> String {
        expect(&self.command(&format!("{arguments} --timeout 30s")).output().unwrap(), 0)
    }

    fn refused(&self, arguments: &str) -> String {
        expect(&self.command(arguments).output().unwrap(), 1)
    }

    /// Repeats a command until it prints a text.
    fn until(&self, arguments: &str, text: &str) -> String {
        let started = Instant::now();
        loop {
            let said = printed(&self.command(arguments).output().unwrap());
            if said.contains(text) {
                return said;
            }
            assert!(started.elapsed() < Duration::from_secs(60), "no `{text}` in: {said}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn set(&self, value: &str) {
        self.until(&format!("set {KEY} {value}"), "ok");
    }

    fn get(&self) -> String {
        self.run(&format!("get {KEY} --level quorum")).lines().next().unwrap().to_owned()
    }

    fn restore(&self, arguments: &str, code: i32) -> String {
        let arguments = format!("admin restore-records {} {arguments}", self.zookeeper());
        expect(&self.kv(&arguments).output().unwrap(), code)
    }
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy_owned([&output.stdout[..], &output.stderr].concat())
}

#[track_caller]
fn expect(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{}", printed(output));
    printed(output)
}

#[track_caller]
fn assert_has(said: &str, text: &str) {
    assert!(said.contains(text), "no `{text}` in: {said}");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_restore_needs_the_nodes_of_a_shard_that_has_taken_over_slots() {
    let mut site = Site::new("", &[1, 2, 3]);
    site.start(&[4, 5, 6]);
    site.until("admin status", "slots 512..1024\n");
    site.set("new");

    site.stop(&[1, 2, 3, 4, 5, 6]);
    site.zookeeper.lose_data(None);
    assert_has(&site.refusal(1, ""), "restore-records");
    assert_has(&site.restore("n1 n2 n3", 1), "n4, n5, n6 are missing");

    let described = site.kv("admin describe n4").output().unwrap();
    std::fs::write(site.dir.path().join("n4.json"), described.stdout).unwrap();
    let all = "n1 n2 n3 n4.json n5 n6";
    assert_has(&site.restore(&format!("{all} --dry-run"), 0), "would restore");
    assert_has(&site.refusal(1, ""), "restore-records");

    site.restore(all, 0);
    site.start(&[1, 2, 3, 4, 5, 6]);
    assert_eq!(site.get(), "new");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_restore_takes_the_write_quorum_that_only_some_nodes_have_seen() {
    let mut site = Site::new("--write-quorum 3", &[1, 2, 3]);
    site.stop(&[3]);
    site.run("admin set-quorum 2");
    site.set("new");

    site.stop(&[1, 2]);
    site.zookeeper.lose_data(None);
    assert_has(&site.restore("n3", 1), "n1, n2 are missing");
    assert_has(&site.restore("n3 n1 n2", 0), "write quorum 2");

    site.start(&[3, 1, 2]);
    assert_eq!(site.get(), "new");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_restore_without_lost_nodes_says_what_may_be_lost() {
    let mut site = Site::new("", &[1, 2, 3]);
    site.until("info --json", r#""outages":[]"#);

    site.stop(&[1, 2, 3]);
    site.zookeeper.lose_data(None);
    assert_has(&site.restore("n1 --lost 2,3", 0), "may have lost acknowledged writes");
    assert_has(&site.refusal(2, ""), "restored without this directory");

    site.lose_disks(&[2, 3]);
    site.start(&[1, 2, 3]);
    site.until("admin accept-loss --shard 0 --lost 2,3", "done");
    assert_eq!(site.get(), "old");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn nodes_notice_an_older_backup_and_a_restore_keeps_what_was_decided_since() {
    let mut site = Site::new("--shards 2", &[1, 2, 3, 4, 5, 6]);
    site.start(&[7]);
    site.until("admin status", "idle: n7");

    let backup = site.zookeeper.back_up();
    site.run("admin move 600..700 --to 0");
    site.run("admin drain 7");
    site.set("new");

    site.zookeeper.lose_data(Some(backup.path()));
    for (_, node) in std::mem::take(&mut site.nodes) {
        let (code, said) = node.stops();
        assert_has(&served::refusal(code, &said), "went back in time");
    }

    site.restore("n1 n2 n3 n4 n5 n6 n7", 0);
    site.start(&[1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(site.get(), "new");
    assert_has(&site.run("admin status"), "drained: n7");
    site.run("admin undrain 7");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn the_nodes_of_a_removed_shard_join_no_new_one() {
    let mut site = Site::new("--shards 2", &[1, 2, 3, 4, 5, 6]);
    site.run("admin remove-shard 1");
    site.stop(&[4, 5, 6]);

    site.start(&[7, 8, 9]);
    site.until("admin status", "slots 512..1024\n");
    assert_has(&site.run("admin status"), "shard s2: n7, n8, n9");

    site.start(&[4]);
    site.until("admin status", "retired: n4");
    assert_has(&site.refused("admin replace 7 --with 4"), "belongs to shard s1");

    site.lose_disks(&[4]);
    site.start(&[4]);
    site.until("admin status", "idle: n4");
    site.run("admin replace 7 --with 4");
    assert_eq!(site.get(), "old");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn slots_that_came_by_a_migration_are_served_after_an_accepted_loss() {
    let mut site = Site::new("", &[1, 2, 3]);
    site.start(&[4, 5, 6]);
    site.until("admin status", "slots 512..1024\n");

    site.lose_disks(&[4, 5, 6]);
    site.start(&[4, 5, 6]);
    site.until("admin status", "repairing: n4, n5, n6");

    // A node that has just registered may not have read the shards yet.
    let info = site.until("info", "slots 512..1024 cannot be served");
    assert!(!info.contains(" ok "), "{info}");

    site.run("admin accept-loss --lost 4,5,6");
    site.set("new");
    assert_eq!(site.get(), "new");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_pending_request_refuses_contradictions_and_its_withdrawal_is_an_error() {
    let mut site = Site::new("--shards 2", &[1, 2, 3, 4, 5, 6]);

    site.stop(&[4, 5, 6]);
    let waiting = site.command("admin move 0..100 --to 1").spawn().unwrap();
    site.until("admin status", "request 1: move 0..100 --to 1; waits for a writer of shard s1");
    assert_has(&site.refused("admin remove-shard 1"), "kv admin withdraw 1");

    site.run("admin withdraw 1");
    assert_has(&expect(&waiting.wait_with_output().unwrap(), 1), "withdrawn");

    site.start(&[4, 5, 6]);
    site.run("admin remove-shard 1");
    assert_eq!(site.get(), "old");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn one_replica_grows_to_three_that_survive_their_writer() {
    let mut site = Site::new("--replication-factor 1", &[1]);
    site.run("admin set-placement on-request");
    site.start(&[2, 3]);
    site.until("admin status", "idle: n2, n3");

    site.run("admin add-replica 2");
    assert_has(&site.run("admin add-replica 3"), "`kv admin set-quorum 2 --shard 0`");
    assert_has(&site.run("info"), "the shard stops if its writer fails");

    site.run("admin set-quorum 2");
    site.stop(&[1]);
    site.set("new");
    site.run("admin remove-replica 1");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_node_whose_settings_contradict_the_cluster_refuses_to_start() {
    let mut site = Site::new("", &[1, 2, 3]);
    site.stop(&[3]);
    for node in [3, 4] {
        assert_has(&site.refusal(node, "--fencing none"), r#"fencing = "epoch""#);
        assert_has(&site.refusal(node, "--write-quorum 1"), "cluster.write_quorum is 1");
    }

    site.start(&[3]);
    site.stop(&[1]);
    site.set("new");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_node_that_authenticates_callers_needs_private_records() {
    use std::os::unix::fs::PermissionsExt as _;
    let mut site = Site::new("--replication-factor 1", &[1]);
    site.stop(&[1]);

    let token = "0123456789abcdef0123456789abcdef";
    let config = "[auth]\npeer_token_file = \"token\"\n";
    for (name, text) in [("secret", "kv:secret"), ("token", token), ("kv.toml", config)] {
        let file = site.dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o600)).unwrap();
    }

    assert_has(&site.refusal(1, "--config kv.toml"), "coordination.auth_file is not set");
    site.flags = "--config kv.toml --zookeeper-auth-file secret";
    assert_has(&site.refusal(1, site.flags), "anyone who reaches the coordination service");

    site.chroot = "private";
    site.restore("n1 --zookeeper-auth-file secret", 0);
    site.start(&[1]);
    assert_eq!(site.get(), "old");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn older_copies_of_directories_do_not_outvote_a_newer_one_after_a_restore() {
    let mut site = Site::new("", &[1, 2, 3]);
    site.until("info --json", r#""outages":[]"#);

    site.stop(&[1, 3]);
    site.copy("n1", "backup");
    site.start(&[1]);
    site.set("new");

    site.lose_disks(&[1]);
    site.stop(&[2]);
    site.copy("backup", "n1");
    site.zookeeper.lose_data(None);

    site.restore("n1 n2 n3", 0);
    site.start(&[1, 3]);
    site.until("admin status", "repairing: n1, n3");
    site.start(&[2]);
    assert_eq!(site.get(), "new");
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn a_restore_refuses_a_directory_that_was_given_up() {
    let mut site = Site::new("--shards 2 --replication-factor 1", &[1, 2]);

    site.stop(&[2]);
    site.copy("n2", "given-up");
    site.lose_disks(&[2]);
    site.start(&[2]);
    site.until("admin status", "repairing: n2");
    site.run("admin accept-loss --lost 2");

    site.set("new");
    site.run("admin status");

    site.stop(&[1, 2]);
    assert_has(&site.restore("n1 given-up", 1), "was given up");
    site.zookeeper.lose_data(None);
    assert_has(&site.restore("n1 given-up", 1), "was given up");

    site.restore("n1 n2", 0);
    site.start(&[1, 2]);
    assert_eq!(site.get(), "new");
}
