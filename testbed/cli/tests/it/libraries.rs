//! The results of `examples/libraries/README.md`, with the pinned versions from PyPI.

use std::process::Command;

use crate::program::{Ended, Site};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/libraries");

/// The examples, with the libraries beside them, where Python finds them first.
fn site() -> Site {
    let site = Site::new();
    let script = r#"cp "$0"/*.* . && python3 -m pip install -q --target . -r requirements.txt"#;
    let done =
        Command::new("sh").args(["-c", script, EXAMPLES]).current_dir(site.path("")).status();
    assert!(done.unwrap().success());
    site
}

fn run(site: &Site, scenario: &str, system: &str) -> Ended {
    site.line(&format!("run {scenario} -s {system}.toml"))
}

#[test]
#[ignore = "nightly, needs applications"]
fn dramatiq_delivers_again_after_a_crash_but_not_after_a_lost_reply() {
    let site = site();
    run(&site, "dead-worker.toml", "jobs").assert(0, &[]);
    run(&site, "lost-fetch.toml", "jobs").fails(&["no_lost_write"], &[]);
}

#[test]
#[ignore = "nightly, needs applications"]
fn redlock_survives_power_losses_only_if_its_servers_sync() {
    let site = site();
    run(&site, "outage.toml", "locks").assert(0, &[]);
    run(&site, "outage.toml --set appendfsync=no", "locks").fails(&["exclusive_leases"], &[]);
}
