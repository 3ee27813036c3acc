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

const TWO_NODES: &str = "
nodes = 2
promises = ['no_lost_write', 'watch_keeps_up']
process = [{ run = 'echo >> {shared}/starts; sleep 1000' }]
probe.ready = 'true'
parameters.change = 'none'
disk.scratch = ['{shared}']
client.run = 'python3 after_restart.py {shared} {name} {change}'
client.operations = ['read', 'write', 'cas', 'watch']
";

const SECOND_LOSES_POWER: &str = "
name = 'x'
fault = [{ at = '3s', power_loss = 'node(2)' }]
[workload]
duration = '4s'
clients = 2
min_ok = 5
recovery_timeout = '2s'
";

const OWN_WORKLOAD: &str = r#"
checks.anything = """cat > /dev/null; echo '{"verdict": "holds"}'"""
[generator]
run = """sed -u 's/.*"final".*/[]/; t; s/.*/{"type": "generate"}/'"""
writes = ['generate']
reads = ['watch']
ready = { type = 'watch', after = 0 }
"#;

fn site_of_two_nodes(more_of_system: &str) -> Site {
    let site = Site::new();
    site.write("after_restart.py", include_str!("../files/after_restart.py"));
    site.write("store.toml", &format!("{TWO_NODES}{more_of_system}"));
    site.write("x.toml", SECOND_LOSES_POWER);
    site
}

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
    for (workload, broken, check, evidence) in [
        ("lin-kv", "cas", "answers_again", "no cas succeeded"),
        ("lin-kv", "write", "answers_again", "accepted no write"),
        ("unique-ids", "generate", "answers_again", "no generate succeeded"),
        ("watch", "streams", "watch_keeps_up", "from a watcher for"),
    ] {
        let line = format!("run x.toml {NODE} -w {workload} --seed 1");
        site.line(&line).assert(0, &[]);
        site.line(&format!("{line} -- {broken}")).fails(&[check], &[evidence]);
    }
}

/// Regression: an answer of any node was enough.
#[test]
#[ignore = "needs virtual time"]
fn each_node_must_write_again_unless_followers_refuse() {
    let site = site_of_two_nodes("");
    let line = "run x.toml -s store.toml -w register --seed 1 --set change";
    site.line(&format!("{line}=failover")).assert(0, &[]);
    site.line(&format!("{line}=n2-write")).fails(&["answers_again"], &["no write succeeded at"]);
}

/// Regression: a power loss excused all streams, and those of the workload ended with it.
#[test]
#[ignore = "needs virtual time"]
fn power_loss_excuses_only_the_streams_of_its_node() {
    let site = site_of_two_nodes("");
    let line = "run x.toml -s store.toml -w watch --seed 1 --set change";
    site.line(&format!("{line}=n2-streams")).assert(0, &[]);
    site.line(&format!("{line}=n1-streams")).fails(&["watch_keeps_up"], &[]);
}

/// Regression: such a system had neither the check nor the last attempts.
#[test]
#[ignore = "needs virtual time"]
fn system_with_events_must_answer_again() {
    let site = site_of_two_nodes("client.serves = 'all'\nevents.file = 'events.jsonl'");
    let line = "run x.toml -s store.toml -w watch --seed 1 --set change";
    site.line(&format!("{line}=none")).assert(0, &[]);
    site.line(&format!("{line}=n2-write")).fails(&["answers_again"], &[]);
}

/// Regression: `fail` counted as an answer.
#[test]
#[ignore = "needs virtual time"]
fn own_request_that_fails_since_the_faults_is_inconclusive() {
    let site = site_of_node(DOWN_UNTIL_THE_END);
    site.write("own.toml", OWN_WORKLOAD);
    let line = format!("run x.toml {NODE} -w own.toml --seed 1");
    site.line(&line).assert(0, &[]);
    site.line(&format!("{line} -- generate")).explains(3, &[]);
}

/// Regression: a soak's file that was shrunk to no faults passed although a function never worked.
#[test]
#[ignore = "needs virtual time"]
fn waiver_of_progress_hides_no_broken_function() {
    let site = site_of_node(
        "name = 'x'
        workload = { duration = '4s', min_ok = 5, recovery_timeout = '2s' }
        expect.progress = 'any'",
    );
    let line = format!("run x.toml {NODE} -w lin-kv --seed 1");
    site.line(&line).assert(0, &[]);
    site.line(&format!("{line} -- cas always")).fails(&["answers_again"], &["no cas succeeded"]);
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
    site.line(&format!("run x.toml {NODE} --runs 4")).assert(0, &[]);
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
    run.fails(&["answers_again"], &["no node has the role leader"]);

    let page = run.text.split_whitespace().find(|word| word.ends_with("report.html")).unwrap();
    let page = fs::read_to_string(site.path(page)).unwrap();
    assert!(page.contains("checks is violated"));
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
        .fails(&["no_lost_write", "linearizable"], &[]);

    // Nor does the pass of its one seed count as a fix.
    site.line(&format!("run small.toml {NODE}")).explains(3, &[]);
}
