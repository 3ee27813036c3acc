//! A node whose descriptors run out, whose files vanish, or whose output blocks.
//!
//! Goal: it goes on or stops with an error, acknowledges nothing that is not durable, and stops
//! when it is asked to.

use std::io::Write as _;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, ExitStatus, Output};
use std::time::{Duration, Instant};

use crate::disk_full::in_namespace;
use crate::support::ports::free_address;
use crate::support::process::{ProcessGroup, Signal};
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

#[test]
fn node_with_too_few_descriptors_refuses_to_start() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 20 && exec \"$@\"", "sh"]).arg(kv().get_program());
    command.args(["serve", "--listen", &free_address(), "--data"]).arg(dir.path());

    let (code, stderr) = Served::run(&mut command).stops();
    assert!(refusal(code, &stderr).contains("may open only 20 files"), "{stderr}");
}

#[test]
fn standalone_node_without_its_log_names_a_repair_that_needs_no_peer() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    drop(Served::spawn(dir.path(), &address, &[]).wait());
    std::fs::remove_dir_all(dir.path().join("node/wal")).unwrap();

    let (code, stderr) = Served::spawn(dir.path(), &address, &[]).stops();
    assert!(refusal(code, &stderr).contains("kv backup restore"), "{stderr}");
}

/// Regression: the writes went to a file that no restart would find, and were acknowledged.
#[test]
fn node_whose_log_vanishes_acknowledges_nothing_more() {
    for script in ["rm -r data/node/wal", "mv data old", "mv data old && cp -a old data"] {
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        let node = Served::spawn(&dir.path().join("data"), &address, &[]).wait();
        assert!(set(&address, "kept").status.success());

        let changed = Command::new("sh").args(["-c", script]).current_dir(&dir).status();
        assert!(changed.unwrap().success());
        let late = kv().args(["set", "key", "lost", "--node", &address]).output().unwrap();
        assert!(!late.status.success(), "{script}: {late:?}");

        let (code, stderr) = node.stops();
        assert!(refusal(code, &stderr).contains("was deleted or moved"), "{script}: {stderr}");
    }
}

/// Regression: checkpoints went to the deleted file, and the log was trimmed after them.
#[test]
fn node_whose_engine_is_deleted_stops_at_the_next_checkpoint() {
    for engine in ["memory", "redb", "sled"] {
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        let flags = ["--engine", engine, "--checkpoint-mib", "1"];
        let node = Served::spawn(dir.path(), &address, &flags).wait();

        let script = format!("rm -r node/engine-*.{engine}");
        let removed = Command::new("sh").args(["-c", &script]).current_dir(&dir).status();
        assert!(removed.unwrap().success());

        let value = "x".repeat(100_000);
        let write = || kv().args(["set", "key", &value, "--node", &address]).output().unwrap();
        assert!((0..100).any(|_| !write().status.success()), "{engine}");
        let (code, stderr) = node.stops();
        refusal(code, &stderr);
    }
}

/// Regression: no command could rebuild the records of a standalone node.
#[test]
fn standalone_node_with_damaged_records_is_repaired_as_it_says() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let node = Served::spawn(dir.path(), &address, &[]).wait();
    assert!(set(&address, "kept").status.success());
    node.kill();

    let records = dir.path().join("coordination/coordination.json");
    std::fs::write(&records, "damaged").unwrap();
    let (code, stderr) = Served::spawn(dir.path(), &address, &[]).stops();
    assert!(refusal(code, &stderr).contains("kv admin restore-records"), "{stderr}");

    std::fs::remove_file(&records).unwrap();
    let restored = kv().args(["admin", "restore-records"]).arg(dir.path()).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");

    let _node = Served::spawn(dir.path(), &address, &[]).wait();
    let read = kv().args(["get", "key", "--node", &address, "--timeout", "20s"]).output().unwrap();
    assert!(String::from_utf8_lossy(&read.stdout).contains("kept"), "{read:?}");
}

/// Regression: the node panicked at its first message for a person.
#[test]
fn node_whose_output_is_closed_serves_and_stops_gracefully() {
    let (output, reader) = UnixStream::pair().unwrap();
    drop(reader);
    assert!(serve_and_stop(output).success());
}

/// Regression: the node waited for the reader of its output, and ignored SIGTERM meanwhile.
#[test]
fn node_whose_output_is_not_read_serves_and_stops() {
    let (mut output, _reader) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while output.write(&[0; 1024]).is_ok() {}
    output.set_nonblocking(false).unwrap();

    serve_and_stop(output);
}

/// Regression: as the first process of a container, it ignored SIGTERM until it served.
#[test]
#[ignore = "needs user namespaces"]
fn node_stops_while_its_start_is_blocked() {
    // Reading the token file blocks, since nobody writes to it. Opening it for writing returns
    // when the node has come that far.
    let script = r#"cd "$0" && mkfifo -m 600 tokens &&
        printf '[node]\ndata = "data"\n[auth]\nclient_tokens_file = "tokens"\n' > kv.toml &&
        { { exec 3> tokens; kill 1; sleep 1000; } & exec "$@"; }"#;
    let dir = tempfile::tempdir().unwrap();
    let serve = ["serve", "--config", "kv.toml"].map(String::from);

    let (code, stderr) = Served::run(&mut in_namespace(script, dir.path(), &serve)).stops();
    assert_eq!(code, Some(128 + Signal::SIGTERM as i32), "{stderr}");
}

/// Runs a node with this stdout and stderr, writes to it, and asks it to stop.
fn serve_and_stop(output: UnixStream) -> ExitStatus {
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    let mut node = start_with_output(dir.path(), &address, output.into());

    let deadline = Instant::now() + Duration::from_secs(60);
    while !set(&address, "value").status.success() {
        assert!(node.ended().is_none() && Instant::now() < deadline, "it does not serve");
    }

    node.signal(Signal::SIGTERM);
    loop {
        if let Some(status) = node.ended() {
            return status;
        }
        assert!(Instant::now() < deadline, "it goes on");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn start_with_output(data: &Path, address: &str, output: OwnedFd) -> ProcessGroup {
    let mut command = kv();
    command.args(["serve", "--listen", address, "--data"]).arg(data);
    command.stdout(output.try_clone().unwrap()).stderr(output);
    ProcessGroup::spawn(&mut command)
}
