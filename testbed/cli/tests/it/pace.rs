//! Verdicts do not depend on the timeouts of a system, and cover what it does during a fault.
//!
//! Method: the example Raft with planted bugs and longer timeouts, and Sentinel with its default.

use crate::program::Site;

const RAFT: &str = include_str!("../../../../examples/nodes/raft.py");
const NODE: &str = include_str!("../../../../examples/nodes/node.py");

/// A text of the example, and what replaces it.
type Patch = [&'static str; 2];

const COMMITS_ALONE: Patch = ["index = ends[(len(ends) - 1) // 2]", "index = ends[-1]"];
const NEVER_CATCHES_UP: Patch =
    ["if \"retry\" in message:", "if \"retry\" in message:\n        return"];
const IGNORES_DEAFNESS: Patch = ["if is_deaf():", "if False:"];

/// Installs the example as `raft.py`, with all its timeouts multiplied.
fn install(site: &Site, factor: u32, patches: &[Patch]) {
    let timeouts = format!("HEARTBEAT *= {factor}\nELECTION_TIMEOUT = ({factor} / 2, {factor})\n");
    let mut raft = RAFT.replace("node = Node()", &(timeouts + "node = Node()"));
    for [old, new] in patches {
        assert!(raft.contains(old), "{old}");
        raft = raft.replace(old, new);
    }
    site.write("node.py", NODE);
    site.script("raft.py", &raft);
}

/// The program changes in place, so this also shows that no outdated pace is used.
#[test]
#[ignore = "long, needs virtual time"]
fn slow_raft_gets_the_verdicts_of_a_fast_one() {
    let site = Site::new();
    let run = "run leader-isolated --seed 1 -w lin-kv --bin ./raft.py";
    for factor in [1, 30] {
        install(&site, factor, &[]);
        site.line(run).assert(0, &[]);
        install(&site, factor, &[COMMITS_ALONE]);
        assert!(site.line(run).failed_checks.contains(&"linearizable".to_owned()));
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn deaf_leader_breaks_the_promise_that_a_majority_serves() {
    let site = Site::new();
    let run = "run leader-deaf --seed 1 -w lin-kv --bin ./raft.py --set majority_serves=true";
    install(&site, 1, &[]);
    site.line(run).assert(0, &["majority_serves"]);
    install(&site, 1, &[IGNORES_DEAFNESS]);
    site.line(run).fails(&["majority_serves"], &[]);
}

/// Regression: it passed the final reads on to its leader, and so looked healthy.
#[test]
#[ignore = "long, needs virtual time"]
fn follower_that_never_catches_up_fails() {
    let site = Site::new();
    install(&site, 1, &[NEVER_CATCHES_UP]);
    site.line("run follower-isolated --seed 1 -w lin-kv --bin ./raft.py")
        .fails(&["answers_again"], &[]);
}

/// Regression: the first command failed, and the second saw no failover and passed.
#[test]
#[ignore = "nightly, needs servers"]
fn sentinel_with_its_default_timeout_recovers_and_loses_writes() {
    let site = Site::new();
    let system = "-s redis --set down_after_ms=30000";
    site.line(&format!("run leader-killed --seed 1 {system}")).assert(0, &[]);

    let faults = "--set can_lose=0 -w set --faults partition --start 1 --runs 2";
    let soak = site.line(&format!("soak random {system} {faults}"));
    assert!(soak.failed_checks.contains(&"no_lost_write".to_owned()), "{}", soak.text);
}
