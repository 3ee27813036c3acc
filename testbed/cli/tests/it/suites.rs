//! The test suites of other projects give the same results in virtual time as on Linux.

use std::process::Command;

use crate::program::Site;
use crate::systems::alone;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tracer/suites/compare.py");

#[test]
#[ignore = "nightly, needs third-party suites"]
fn third_party_suites_agree_with_linux() {
    let _alone = alone();
    let site = Site::new();

    let path = format!("{}:{}", site.path("bin").display(), std::env::var("PATH").unwrap());
    let output = Command::new(SCRIPT).env("PATH", path).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}
