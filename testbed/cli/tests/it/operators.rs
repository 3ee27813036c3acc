//! The actions of the shipped servers. One that is broken exits with 75, so a soak would pass.

use crate::program::Site;
use crate::systems::alone;

const WORKLOAD: &str =
    "workload = { duration = '3s', clients = 3, ops_per_second = 5.0, min_ok = 5 }";

/// Runs one action. A log or the history must then have the evidence.
fn takes_effect(system: &str, action: &str, evidence: &str) {
    let _alone = alone();
    let site = Site::new();
    site.write("x.toml", &format!("name = 'x'\n{WORKLOAD}\n[[fault]]\nat = '1s'\n{action}"));
    site.line(&format!("run x.toml -s {system} --seed 1 --out out")).assert(0, &[]);

    let files = "--include '*.log' --include history.jsonl";
    let found = site.shell(&format!("grep -rq {files} '{evidence}' out"));
    assert_eq!(found.code, 0, "{system}, {action}: no \"{evidence}\"");
}

#[test]
#[ignore = "nightly, needs servers"]
fn actions_of_etcd_take_effect() {
    takes_effect("etcd", "move_leader = 'leader'", "leadership transfer finished");
    takes_effect("etcd", "defragment = 'follower'", "finished defragment");
    takes_effect("etcd", "backup = 'follower'", "successfully sent database snapshot");
}

#[test]
#[ignore = "nightly, needs servers"]
fn actions_of_redis_take_effect() {
    // A replica also rewrites its file at its first start. The lines of a primary have an `M`.
    for system in ["redis", "redis-single --set password=sesame"] {
        takes_effect(system, "rewrite_aof = 'all'", ":M .*AOF rewrite finished successfully");
        takes_effect(system, "save = 'all'", ":M .*Background saving terminated with success");
    }
}

#[test]
#[ignore = "nightly, needs servers"]
fn action_of_nats_takes_effect() {
    takes_effect("nats", "step_down = 'follower'", "stepdown_response.*success.:true");
}

#[test]
#[ignore = "nightly, needs servers"]
fn action_of_zookeeper_takes_effect() {
    let action = "demote = 'follower'\n[cluster]\nvariant = 'reconfig'";
    takes_effect("zookeeper", action, "Peer state changed: observing");
}

#[test]
#[ignore = "nightly, needs databases"]
fn actions_of_postgres_take_effect() {
    for system in ["postgres", "postgres-standby"] {
        takes_effect(system, "checkpoint = 'node(1)'", "checkpoint starting: immediate force");
        takes_effect(system, "vacuum = 'node(1)'", "^VACUUM$");
        takes_effect(system, "disconnect = 'all'", "terminating connection due to administrator");
    }
}

#[test]
#[ignore = "nightly, needs databases"]
fn actions_of_mariadb_take_effect() {
    takes_effect("mariadb", "optimize = 'any'", "splitbrain_values.optimize.status.OK");
    takes_effect("mariadb", "disconnect = 'any'", "connection closed");
}
