//! Data directories and a backup that version 0.3 has written. Version 0.4 has the same formats.
//!
//! On each engine, a single node set `early` and `gone`, took a checkpoint, deleted `gone`, set
//! `late`, and was killed.

use std::process::Command;

use crate::support::ports::free_addresses;
use crate::support::served::{Served, kv};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/files/data-0.3.tar.gz");

fn unpack() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    assert!(
        Command::new("tar").args(["xzf", ARCHIVE]).current_dir(&dir).status().unwrap().success()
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
    let dir = unpack();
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
    let dir = unpack();
    let address = free_addresses(1).remove(0);
    let _node = Served::spawn(&dir.path().join("new"), &address, &[]).wait();

    run(&address, &["backup", "restore", dir.path().join("backup").to_str().unwrap()]);
    has_the_old_data(&address);
}
