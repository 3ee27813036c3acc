//! The verdicts on what follows the last fault.
//!
//! Goal: whatever stays stuck is a violation, and an outage or a failover that ends is none.

use std::fs;

use crate::program::Site;

const NODE: &str = "--bin ./recovering.py --set nodes=1";

/// The workload leaves no time to see whether the node works again.
const DOWN_UNTIL_THE_END: &str = "
name = 'down until the end'
workload = { duration = '6s', min_ok = 5, recovery_timeout = '4s' }
fault = [{ at = '4s', kill = 'all' }]";

const LEADER_ONLY: &str = "
nodes = 2
promises = ['snapshot-isolation', 'no_lost_write']
bootstrap = 'echo n1 > {shared}/leader'
process = [{ run = 'sleep 1000' }]
roles.leader = 'grep -qx {name} {shared}/leader'

[actions]
promote = { title = '{target} leads', run = 'echo {name} > {shared}/leader' }
nominate = { title = '{target} will lead', run = 'echo {name} > {shared}/successor' }
depose = { title = '{target} ends all terms', run = 'echo not {name} > {shared}/leader' }

[client]
run = 'python3 leader_only.py {shared} {name}'
operations = ['txn']
serves = 'leader'";

fn site_of_node(scenario: &str) -> Site {
    let site = Site::new();
    site.script("recovering.py", include_str!("../nodes/recovering.py"));
    site.write("x.toml", scenario);
    site
}

fn site_of_servers(action: &str) -> Site {
    let site = Site::new();
    site.write("leader_only.py", include_str!("../files/leader_only.py"));
    site.write("store.toml", LEADER_ONLY);

    let workload = "{ duration = '3s', clients = 2, min_ok = 5, recovery_timeout = '2s' }";
    let fault = format!("[{{ at = '2s', {action} = 'follower' }}]");
    site.write("x.toml", &format!("name = 'x'\nworkload = {workload}\nfault = {fault}"));
    site
}

#[test]
#[ignore = "needs virtual time"]
fn every_kind_of_operation_and_stream_must_work_again() {
    let site = site_of_node(DOWN_UNTIL_THE_END);
    for (workload, broken, parts) in [
        ("lin-kv", "cas", ["answers_again is violated", "no cas succeeded"]),
        ("lin-kv", "write", ["answers_again is violated", "accepted no write"]),
        ("unique-ids", "generate", ["answers_again is violated", "no generate succeeded"]),
        ("watch", "streams", ["watch_keeps_up is violated", "from a watcher for"]),
    ] {
        let line = format!("run x.toml {NODE} -w {workload} --seed 1");
        site.line(&line).assert(0, &[]);
        site.line(&format!("{line} -- {broken}")).assert(1, &parts);
    }
}

/// Regression: `progress` was violated if all attempts of a function fell into an outage.
#[test]
#[ignore = "needs virtual time"]
fn attempts_during_an_outage_do_not_violate_progress() {
    let site = site_of_node(
        "name = 'x'
        fault = [{ at = '500ms', kill = 'all' }]
        [workload]
        kind = 'register'
        duration = '30s'
        mix = { get = 3, set = 94, cas = 3 }
        min_ok = 1",
    );
    site.line(&format!("run x.toml {NODE} --seeds 1..4")).assert(0, &[]);
}

/// Regression: the cluster never became ready, and with a probe `keeps_writes` was unknown.
#[test]
#[ignore = "needs virtual time"]
fn only_the_present_leader_has_to_serve() {
    for action in ["promote", "nominate"] {
        site_of_servers(action).line("run x.toml -s store.toml --seed 1").assert(0, &[]);
    }
}

/// Regression: the run was "not finished", and its page "inconclusive".
#[test]
#[ignore = "needs virtual time"]
fn cluster_that_stays_without_a_leader_violates_answers_again() {
    let site = site_of_servers("depose");
    let run = site.line("run x.toml -s store.toml --seed 1");
    run.assert(1, &["answers_again is violated", "no node has the role leader"]);

    let page = run.text.split_whitespace().find(|word| word.ends_with("report.html")).unwrap();
    let page = fs::read_to_string(site.path(page)).unwrap();
    assert!(page.contains("guarantees is violated"));
}

/// Regression: the file allowed all else that its run had violated, and so hid later bugs.
#[test]
#[ignore = "needs virtual time"]
fn shrunk_file_waives_no_promise() {
    let site = site_of_node(DOWN_UNTIL_THE_END);
    let flags = format!("{NODE} -w lin-kv --seed 1");
    site.line(&format!("shrink x.toml {flags} --runs 5 --out small.toml -- data")).assert(0, &[]);

    assert!(!fs::read_to_string(site.path("small.toml")).unwrap().contains("[expect"));
    site.line(&format!("run small.toml {NODE} -- data"))
        .assert(1, &["no_lost_write is violated", "linearizable is violated"]);
}
