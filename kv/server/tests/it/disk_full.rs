//! A node whose disk is full refuses writes. If a write fails all the same, it stops with one clear
//! error. It loses no acknowledged write.
//!
//! The disks are real: a small file system, or one that is mounted read-only, in a separate
//! namespace. A limit on the size of files needs no namespace.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::ports::free_address;
use crate::support::served::{Served, kv, refusal};

const ENGINES: [&str; 3] = ["memory", "redb", "sled"];
const VALUE_BYTES: usize = 150_000;

/// Runs a script in a separate namespace. `$0` is the directory, and `"$@"` is `kv serve`.
pub(crate) fn in_namespace(script: &str, dir: &Path, serve: &[String]) -> Command {
    let mut command = Command::new("unshare");
    command.args(["-Urmpf", "--kill-child", "sh", "-c", script]).arg(dir);
    command.arg(env!("CARGO_BIN_EXE_kv")).args(serve);
    command
}

fn serve(data: &Path, address: &str, engine: &str) -> Vec<String> {
    let words = ["serve", "--data", data.to_str().unwrap(), "--listen", address];
    let flags = ["--engine", engine, "--checkpoint-mib", "1", "--wal-segment-mib", "1"];
    words.iter().chain(&flags).map(|word| (*word).to_owned()).collect()
}

/// Sets new keys until a write fails. Returns the number of acknowledged writes.
fn fill(dir: &Path, address: &str) -> usize {
    let file = dir.join("value");
    std::fs::write(&file, "v".repeat(VALUE_BYTES)).unwrap();

    let started = Instant::now();
    for key in 0.. {
        let mut set = kv();
        set.args(["set", &key.to_string(), "--file", file.to_str().unwrap()]);
        let set = set.args(["--node", address, "--timeout", "20s"]).output();
        if !set.unwrap().status.success() {
            return key;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "it takes all");
    }
    unreachable!("there are more keys than bytes")
}

fn holds(address: &str, keys: usize) {
    for key in 0..keys {
        let get = || {
            let mut get = kv();
            get.args(["get", &key.to_string(), "--node", address, "--timeout", "20s"]);
            get.output().unwrap()
        };
        let got = get();
        assert_eq!(got.stdout.len(), VALUE_BYTES, "{key}: {got:?}");
    }
}

fn run(address: &str, words: &[&str]) -> std::process::Output {
    let target = ["--node", address, "--timeout", "20s"];
    kv().args(words).args(target).output().unwrap()
}

/// Regression: after a client had filled the disk, the node could not start, so no data could be
/// deleted.
#[test]
#[ignore = "needs user namespaces"]
fn full_disk_refuses_values_and_lets_the_node_restart_read_and_delete() {
    for engine in ["memory", "redb"] {
        let dir = tempfile::tempdir().unwrap();
        let disk = dir.path().join("disk");
        std::fs::create_dir(&disk).unwrap();
        let script = r#"mount -t tmpfs -o size=16m tmpfs "$0" || exit 9; while "$@"; do :; done
            echo "ended with $?""#;
        let address = free_address();
        let mut serve = serve(&disk.join("data"), &address, engine);
        serve.push("--allow-kill".to_owned());
        let mut node = Served::run(&mut in_namespace(script, &disk, &serve)).wait();

        let keys = fill(dir.path(), &address);
        let largest = dir.path().join("largest");
        std::fs::write(&largest, "v".repeat(kv_core::limits::VALUE_BYTES_MAX)).unwrap();
        let refused = run(&address, &["set", "more", "--file", largest.to_str().unwrap()]);
        let line = refusal(refused.status.code(), &String::from_utf8_lossy(&refused.stderr));
        assert!(line.contains("disk is full"), "{engine}: {line}");
        holds(&address, keys);

        for _ in 0..2 {
            assert!(run(&address, &["kill"]).status.success(), "{engine}");
            assert!(node.says().contains("stopped by a client"), "{engine}");
            node = node.wait();
            holds(&address, keys);
            let deleted = run(&address, &["delete", "none"]);
            assert!(deleted.status.success(), "{engine}: {deleted:?}");
        }

        for key in 0..keys {
            let deleted = run(&address, &["delete", &key.to_string()]);
            assert!(deleted.status.success(), "{engine}: {deleted:?}");
        }
        let started = Instant::now();
        while !run(&address, &["set", "new", "value"]).status.success() {
            assert!(started.elapsed() < Duration::from_secs(60), "{engine}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

/// Other programs' data leaves only 64 KiB of the disk.
#[test]
#[ignore = "needs user namespaces"]
fn full_disk_refuses_all_writes_until_space_is_freed() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let disk = dir.path().join("disk");
        std::fs::create_dir(&disk).unwrap();

        // A node that sees its disk fill up makes a checkpoint, after which the filler would leave
        // nothing. So it is paused meanwhile.
        let script = r#"mount -t tmpfs -o size=16m tmpfs "$0" || exit 9; "$@" &
            until [ -e "$0/../full" ]; do sleep 0.1; done
            kill -STOP $!
            head -c $(($(df --output=avail "$0" | tail -1) - 64))K /dev/zero > "$0/filler"
            kill -CONT $!; echo "full"
            while [ -e "$0/../full" ]; do sleep 0.1; done
            rm "$0/filler"; echo "freed"; wait"#;
        let address = free_address();
        let serve = serve(&disk.join("data"), &address, engine);
        let node = Served::run(&mut in_namespace(script, &disk, &serve)).wait();

        let keys = 3; // Too few for a checkpoint, which could still run when the disk fills up.
        let file = dir.path().join("value");
        std::fs::write(&file, "v".repeat(VALUE_BYTES)).unwrap();
        for key in 0..keys {
            let key = key.to_string();
            let words = ["set", &key, "--file", file.to_str().unwrap()];
            assert!(run(&address, &words).status.success(), "{engine}");
        }

        std::fs::write(dir.path().join("full"), "").unwrap();
        assert_eq!(node.says(), "full", "{engine}");

        let refused = run(&address, &["delete", "none"]);
        let line = refusal(refused.status.code(), &String::from_utf8_lossy(&refused.stderr));
        assert!(line.contains("disk is full"), "{engine}: {line}");
        holds(&address, keys);

        std::fs::remove_file(dir.path().join("full")).unwrap();
        assert_eq!(node.says(), "freed", "{engine}");
        assert!(run(&address, &["delete", "none"]).status.success(), "{engine}");
        holds(&address, keys);
        let said = node.kill_and_read();
        assert!(!said.contains("panicked"), "{engine}: {said}");
    }
}

/// Regression: the node's embedded coordination service could not write, so it sent no more
/// replies. The node continued without an error, and served no requests.
#[test]
#[ignore = "needs user namespaces"]
fn full_disk_at_startup_is_reported() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let (data, disk) = (dir.path().join("data"), dir.path().join("disk"));
        std::fs::create_dir(&disk).unwrap();
        let address = free_address();
        let node = Served::spawn(&data, &address, &["--engine", engine]).wait();
        let set = kv().args(["set", "a", "b", "--node", &address]).output();
        assert!(set.unwrap().status.success());
        node.kill();

        let script = r#"mount -t tmpfs -o size=16m tmpfs "$0" && cp -r "$0/../data" "$0" || exit 9
            cat /dev/zero > "$0/filler" 2> /dev/null; exec "$@""#;
        let serve = serve(&disk.join("data"), &address, engine);
        let (code, said) = Served::run(&mut in_namespace(script, &disk, &serve)).stops();
        let line = refusal(code, &said);
        assert!(line.contains("No space left on device"), "{engine}: {line}");
    }
}

/// Regression: a read used the engine after its checkpoint had failed, and before the node knew of
/// that. The node then stopped without an error about the disk.
#[test]
fn file_size_limit_stops_the_node() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let address = free_address();

        let mut limited = Command::new("sh");
        // The limit is in blocks of 512 bytes. A segment of the log fits. Eight values do not fit
        // in one of sled's blobs, which it soon creates. (One of sixteen values may take long to
        // appear.) A process that ignores the signal gets an error, as from a full disk.
        limited.args(["-c", r#"trap "" XFSZ; ulimit -f 2300; exec "$0" "$@""#]);
        limited.arg(env!("CARGO_BIN_EXE_kv"));
        let words = serve(&data, &address, engine);
        let node = Served::run(limited.args(&words)).wait();

        let keys = fill(dir.path(), &address);
        assert!(keys > 2, "vacuous: {keys} keys with {engine}");
        let (code, said) = node.stops();
        let line = refusal(code, &said);
        assert!(line.contains("File too large"), "{engine}: {line}");

        let node = Served::run(kv().args(&words)).wait();
        holds(&address, keys);
        node.kill();
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn a_read_only_dir_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let address = free_address();
    let node = Served::spawn(&data, &address, &[]).wait();
    let set = kv().args(["set", "a", "b", "--node", &address]).output();
    assert!(set.unwrap().status.success());
    node.kill();

    let within = |path: PathBuf| path.to_str().unwrap().to_owned();
    let there = within(data.clone());
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    for command in [
        words(&["serve", "--listen", &address, "--data", &there]),
        words(&["serve", "--listen", &address, "--data", &within(data.join("new"))]),
        words(&["data", "stat", &there]),
        words(&["data", "migrate", "--to", "sled", &there]),
    ] {
        let script = r#"mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@""#;
        let (code, said) = Served::run(&mut in_namespace(script, &data, &command)).stops();
        let line = refusal(code, &said);
        assert!(line.contains("Read-only file system") && line.contains(&there), "{line}");
    }

    let node = Served::spawn(&data, &address, &[]).wait();
    node.kill();
}
