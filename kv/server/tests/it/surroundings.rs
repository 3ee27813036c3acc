//! A node whose descriptors run out, or whose files vanish.
//!
//! Goal: it goes on or stops with an error, and acknowledges nothing that is not durable.

use std::net::TcpStream;
use std::process::{Command, Output};

use crate::support::ports::free_address;
use crate::support::served::{Served, kv, refusal};

fn set(address: &str, value: &str) -> Output {
    kv().args(["set", "key", value, "--node", address, "--timeout", "20s"]).output().unwrap()
}

/// Regression: the node could not start a new log segment, and exited.
#[test]
fn idle_connections_take_no_descriptors_from_the_storage() {
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 256 && exec \"$@\"", "sh"]).arg(kv().get_program());
    command.args(["serve", "--wal-segment-mib", "1", "--checkpoint-mib", "1"]);
    let mut node =
        Served::run(command.args(["--listen", &address, "--data"]).arg(dir.path())).wait();

    let _idle = Vec::from_iter((0..400).map(|_| TcpStream::connect(&address).unwrap()));
    for _ in 0..15 {
        let written = set(&address, &"x".repeat(100_000));
        assert!(written.status.success(), "{written:?}");
    }
    assert!(node.runs());
}

/// Regression: the writes went to a deleted file, and were acknowledged.
#[test]
fn node_whose_log_is_deleted_acknowledges_nothing_more() {
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    let node = Served::spawn(dir.path(), &address, &[]).wait();
    assert!(set(&address, "kept").status.success());

    std::fs::remove_dir_all(dir.path().join("node/wal")).unwrap();
    let late = kv().args(["set", "key", "lost", "--node", &address]).output().unwrap();
    assert!(!late.status.success(), "{late:?}");

    let (code, stderr) = node.stops();
    assert!(refusal(code, &stderr).contains("was deleted"), "{stderr}");
}
