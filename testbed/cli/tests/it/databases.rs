//! The built-in clients with the workloads of databases, queues and locks, and the gallery.

use std::process::Command;

use crate::program::Site;
use crate::systems::alone;

const CRASH: &str = "
name = 'crash'
workload = { duration = '5s', clients = 3, ops_per_second = 5.0, min_ok = 10 }
fault = [{ at = '3s', kill = 'any', for = '1s' }]";

fn hold(system: &str, workloads: &[&str]) {
    let _alone = alone();
    let site = Site::new();
    site.write("crash.toml", CRASH);
    for workload in workloads {
        site.line(&format!("run crash.toml -s {system} -w {workload}")).assert(0, &[]);
    }
}

const OF_SQL: &[&str] = &["register", "set", "bank", "txn-list-append", "txn-rw-register"];

#[test]
#[ignore = "long, needs databases"]
fn workloads_of_sql_hold() {
    hold("postgres", OF_SQL);
}

#[test]
#[ignore = "nightly, needs databases"]
fn workloads_of_sql_hold_on_mariadb() {
    hold("mariadb", OF_SQL);
}

#[test]
#[ignore = "long, needs servers"]
fn logs_queues_locks_and_watches_hold() {
    hold("etcd --set nodes=1", &["lock", "watch"]);
    hold("redis-single", &["lock", "queue", "kafka"]);
    hold("nats", &["queue", "kafka"]);
}

/// Regression: the client took the mark of a deleted key for a value, and refused the `cas`.
#[test]
#[ignore = "long, needs servers"]
fn zookeeper_swaps_a_deleted_key_from_no_value() {
    const WORKLOAD: &str = r#"
[generator]
run = """while read -r line; do case $line in
    *'"type":"final"'*) echo '[]';;
    *'"type":"delete"'*) echo '{"type":"cas","key":"k","from":null,"to":1}';;
    *) echo '{"type":"delete","key":"k"}';; esac; done"""
writes = ["delete", "cas"]
ready = { type = "delete", key = "k" }

[checks]
never_refused = """if grep -q '"outcome":"fail"'
    then echo '{"verdict":"violated","why":"refused","evidence":[]}'
    else echo '{"verdict":"holds"}'; fi"""
"#;
    let site = Site::new();
    site.write("swap.toml", WORKLOAD);
    site.write("x.toml", "name = 'x'\nworkload = { duration = '2s', clients = 1, min_ok = 4 }");

    site.line("run x.toml -s zookeeper --set nodes=1 -w swap.toml --seed 1").assert(0, &[]);
}

/// The server has the commit on its disk, and dies before it replies. As `fail`, that would be a
/// read of an aborted write.
#[test]
#[ignore = "long, needs databases"]
fn commit_without_a_reply_is_indeterminate() {
    let site = Site::new();
    site.write("x.toml", &CRASH.replace("at = '3s'", "at = '3s', point = { after = 'sync' }"));

    for system in ["postgres", "mariadb"] {
        site.line(&format!("run x.toml -s {system} --out {system}")).assert(0, &[]);
        let grep = Command::new("grep")
            .args(["-rq", "\"info\".*at commit"])
            .arg(site.path(system))
            .status();
        assert!(grep.unwrap().success(), "{system}");
    }
}

/// Regression: the request counted as `fail`, although its second statement committed the first.
#[test]
#[ignore = "long, needs databases"]
fn error_after_an_implicit_commit_is_indeterminate() {
    const WORKLOAD: &str = r#"
[generator]
run = """while read -r line; do case $line in
    *'"type":"final"'*) echo '[]';;
    *insert*) echo '{"type":"sql","statements":["select 1"]}';;
    *) echo '{"type":"sql","statements":["insert into t values (1)","create table t (x int)"]}';;
    esac; done"""
writes = ["sql"]
ready = { type = "sql", statements = ["create table if not exists t (x int)"] }

[checks]
never_fails = """if grep -q '"outcome":"fail"'
    then echo '{"verdict":"violated","why":"failed","evidence":[]}'
    else echo '{"verdict":"holds"}'; fi"""
"#;
    let site = Site::new();
    site.write("ddl.toml", WORKLOAD);
    site.write("x.toml", "name = 'x'\nworkload = { duration = '2s', clients = 1, min_ok = 2 }");

    site.line("run x.toml -s mariadb:serializable -w ddl.toml --seed 1").assert(0, &[]);
}

#[test]
#[ignore = "long, needs databases"]
fn wrong_password_and_missing_build_are_named() {
    let site = Site::new();
    let file =
        site.line("explain postgres").text.replace("all all all trust", "all all all password");
    site.write("x.toml", &format!("start_timeout = '5s'\n{file}"));

    site.line("run no-faults -s x.toml").explains(2, &["`password`"]);
    site.line("run no-faults -s postgres --set program=/no/postgres")
        .assert(2, &["postgres is not installed", "the parameter `program`"]);
    site.line("explain systems").assert(0, &["installed: postgres", "MariaDB"]);
}

#[test]
#[ignore = "nightly, needs databases"]
fn example_workload_finds_write_skew() {
    let site = Site::new();
    site.write("seats.py", include_str!("../../../../examples/workload/seats.py"));
    site.write("seats.toml", include_str!("../../../../examples/workload/seats.toml"));
    site.write("rush.toml", include_str!("../../../../examples/workload/rush.toml"));

    site.line("run rush.toml -w seats.toml -s postgres:repeatable-read --runs 3")
        .fails(&["not_overbooked"], &["bookings"]);
    site.line("run rush.toml -w seats.toml -s postgres:serializable")
        .assert(0, &["not_overbooked"]);
}

fn gallery(arguments: &[&str]) {
    let _alone = alone();
    let site = Site::new();
    let path = format!("{}:{}", site.path("bin").display(), std::env::var("PATH").unwrap());

    let mut script =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/findings/gallery.py"));
    let output =
        script.args(arguments).current_dir(site.path("")).env("PATH", path).output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

/// It needs no other build than Debian's.
#[test]
#[ignore = "long, needs databases"]
fn one_finding_shows_and_its_control_passes() {
    gallery(&["postgres-async-commit", "--seed=1"]);
}

#[test]
#[ignore = "nightly, needs gallery"]
fn all_findings_show_and_their_controls_pass() {
    gallery(&["all", "--budget=600"]); // The program of the tests is not optimized.
}
