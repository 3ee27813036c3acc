//! Keeps the table of `examples/servers/README.md` true.

use std::process::Command;

use crate::program::Site;
use crate::systems::alone;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/servers/tried.py");

#[test]
#[ignore = "nightly, needs tried servers"]
fn every_row_has_its_version_survives_a_kill_and_repeats() {
    let _alone = alone();
    let site = Site::new();
    site.install("kv");
    site.install("rust-node");

    let path = format!("{}:{}", site.path("bin").display(), std::env::var("PATH").unwrap());
    let output = Command::new(SCRIPT).arg("all").env("PATH", path).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}
