//! Verdicts do not depend on the timeouts of a system.
//!
//! Method: five programs with and without a bug, whose timeouts are multiplied; and Sentinel with
//! its default, as the system and as a service. The table of verdicts has the short cases.

use crate::program::Site;

/// A text of a program, and what replaces it.
type Patch = [&'static str; 2];

struct Program {
    source: &'static str,
    /// The flags that test it as `./program`.
    flags: &'static str,
    /// Multiplies all its timeouts by `FACTOR`.
    slower: Patch,
    bug: Patch,
    /// The checks that the bug can violate.
    checks: &'static [&'static str],
}

const WORKERS: &str = r#"
promises = ["set"]
services.queue.system = "redis-single"
kinds.web.run = "exec /usr/bin/python3 program web"
kinds.worker.run = "exec /usr/bin/python3 program worker"

[client]
builtin = "http"
address = "{ip}:8000"
requests.set.add = { put = "/{element}" }
requests.set.read = { get = "/" }
"#;

/// Each soak changes the program in place, so this also shows that no outdated pace is used.
fn assert_same_verdicts(Program { source, flags, slower, bug, checks }: Program) {
    let site = Site::new();
    site.write("node.py", include_str!("../../../../examples/nodes/node.py"));
    site.write("workers.toml", WORKERS);

    let patched = |text: &str, [old, new]: Patch| {
        assert!(text.contains(old), "{old}");
        text.replace(old, new)
    };
    let soak = |text: &str, runs: u32| {
        site.script("program", text);
        site.shell("rm -rf runs").assert(0, &[]);
        site.line(&format!("soak random {flags} --seed 1 --runs {runs} --fail-fast --shrink 0"))
    };

    for factor in ["1", "30"] {
        let correct = patched(source, slower).replace("FACTOR", factor);

        // A pass needs each main kind of fault, which few seeds may lack.
        let mut soaks = [10, 30].into_iter().map(|runs| soak(&correct, runs));
        soaks.find(|ended| ended.code != 3).expect("a soak is conclusive").assert(0, &[]);

        let broken = soak(&patched(&correct, bug), 30);
        let is_found = broken.failed_checks.iter().any(|check| checks.contains(&&**check));
        assert!(is_found, "{factor}: {}", broken.text);
    }
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn raft_keeps_its_verdicts() {
    assert_same_verdicts(Program {
        source: include_str!("../../../../course/solutions/raft/raft.py"),
        flags: "-w lin-kv --bin ./program",
        slower: [
            "node = Node()",
            "HEARTBEAT *= FACTOR; ELECTION_TIMEOUT = (FACTOR / 2, FACTOR); node = Node()",
        ],
        bug: ["index = ends[(len(ends) - 1) // 2]", "index = ends[-1]"],
        checks: &["linearizable"],
    });
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn broadcast_keeps_its_verdicts() {
    assert_same_verdicts(Program {
        source: include_str!("../../../../examples/nodes/broadcast.py"),
        flags: "-w broadcast --bin ./program",
        slower: ["every(0.3", "every(0.3 * FACTOR"],
        bug: ["values=batch)", "values=batch); missing.clear()"],
        checks: &["no_lost_write"],
    });
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn counter_keeps_its_verdicts() {
    assert_same_verdicts(Program {
        source: include_str!("../../../../examples/nodes/g_counter.py"),
        flags: "-w g-counter --bin ./program",
        slower: ["every(0.5", "every(0.5 * FACTOR"],
        bug: ["sum(node.load())", "max(node.load(), default=0)"],
        checks: &["no_lost_write"],
    });
}

#[test]
#[ignore = "nightly, needs applications"]
fn worker_keeps_its_verdicts() {
    assert_same_verdicts(Program {
        source: include_str!("../files/worker.py"),
        flags: "-s workers.toml",
        slower: ["SECOND = 1.0", "SECOND = FACTOR"],
        bug: [r#"lrange("jobs", 0, -1)"#, r#"lpop("jobs", 1000) or []"#],
        checks: &["no_lost_write"],
    });
}

#[test]
#[ignore = "nightly, needs servers"]
fn etcd_keeps_its_verdicts() {
    assert_same_verdicts(Program {
        source: "#!/bin/sh\nexec etcd \"$@\"",
        flags: "-s etcd -w set --set program=./program",
        slower: [r#""$@""#, r#""$@" --heartbeat-interval FACTOR00 --election-timeout FACTOR000"#],
        bug: ["exec etcd", "exec etcd --unsafe-no-fsync"],
        checks: &["node_stopped", "no_lost_write"],
    });
}

/// Regression: the first command failed, and the second saw no failover and passed.
#[test]
#[ignore = "nightly, needs servers"]
fn sentinel_with_its_default_timeout_recovers_and_loses_writes() {
    let site = Site::new();
    let system = "-s redis --set down_after_ms=30000";
    site.line(&format!("run leader-killed --seed 1 {system}")).assert(0, &[]);

    let faults = "--set can_lose=0 -w set --faults partition --seed 1 --runs 2";
    let soak = site.line(&format!("soak random {system} {faults}"));
    assert!(soak.failed_checks.contains(&"no_lost_write".to_owned()), "{}", soak.text);
}

/// Regression: no fault of a command, or of a service, lasted until a slow failover.
#[test]
#[ignore = "long, needs servers"]
fn command_meets_the_slow_failover_of_a_service() {
    let site = Site::new();
    site.write(
        "app.toml",
        "nodes = 1\ntolerates = []\nprocess = [{ run = 'exec sleep 1d' }]\nprobe.ready = 'true'\n\
         services.db.system = 'redis'",
    );
    site.write("test.sh", "for round in 1 2 3 4; do redis-cli -h db-1 ping; done; sleep 15");

    let flags = "-s app.toml --set db.down_after_ms=10000 --faults pause --runs 1";
    let soak = |seed| site.line(&format!("soak {flags} --seed {seed} --out {seed} -- sh test.sh"));

    // One seed in five keeps the leader away. The others have only brief faults.
    soak(4).assert(0, &[]);
    soak(2).assert(3, &[]);
}

/// Regression: it passed the final reads on to its leader, and so looked healthy.
#[test]
#[ignore = "nightly, needs virtual time"]
fn shipped_scenario_fails_a_follower_that_never_catches_up() {
    let site = Site::new();
    crate::verdicts::install(&site, "never-catches-up");
    site.line("run follower-isolated --seed 1 -w lin-kv --bin ./raft.py")
        .fails(&["answers_again"], &[]);
}
