//! Regression tests: systems and scenarios that once got a wrong verdict. Most use the store in
//! `tests/flaws/`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::flaws::trial::{SYSTEM, Trial, Verdict, Way, assert_verdicts, site};
use crate::flaws::{BOTH_WAYS, NODES};
use crate::program::Site;

const SHORT: &str = "
name = 'short'
[workload]
duration = '3s'
clients = 3
ops_per_second = 30.0
min_ok = 20
";

const ALL_KILLED: &str = "
[[fault]]
at = '1s'
kill = 'all'
until = '1500ms'
";

const ONE_CLIENT: &str = "
name = 'one client, one node, no faults'
cluster = { nodes = 1 }
[workload]
clients = 1
ops_per_second = 20.0
";

/// The start of the command of the client in the system file.
const CLIENT: &str = "python3 client.py";

/// The correct store, which must pass a short run without faults.
fn correct(workload: &'static str) -> Trial {
    Trial {
        workload,
        flaw: "none",
        bad_node: "n1",
        scenario: SHORT.to_owned(),
        system: SYSTEM.to_owned(),
        verdict: Verdict::Passes,
    }
}

/// Runs servers that promise only `linearizable`, with the flaw at each node in turn.
#[track_caller]
fn assert_found_at_each_node(flaw: &'static str, verdict: Verdict) {
    let trials = NODES.map(|bad_node| Trial {
        flaw,
        bad_node,
        scenario: format!("{SHORT}recovery_timeout = '4s'\n{ALL_KILLED}"),
        system: format!("promises = ['linearizable']\n{SYSTEM}"),
        verdict,
        ..correct("set")
    });
    assert_verdicts(&trials, &[Way::Servers]);
}

/// Runs a trial as servers, and returns the events of its history.
fn history_of_servers(trial: &Trial) -> Vec<Value> {
    let site = site();
    trial.run(&site, Way::Servers).unwrap_or_else(|report| panic!("{report}"));

    let path = format!("runs/plain/scenario.{}/store/1/history.jsonl", trial.workload);
    let history = std::fs::read_to_string(site.path(&path)).unwrap();
    history.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Regression: the final reads asked one node, so the run passed unless that was the bad one.
#[test]
#[ignore = "long, needs Python"]
fn empty_replica_is_found_and_named() {
    assert_found_at_each_node("empty", Verdict::ViolatesAtBadNode("no_lost_write"));
}

/// Regression: the run passed, or for one of the nodes said "shard 0 accepted no write".
#[test]
#[ignore = "long, needs Python"]
fn node_that_never_serves_again_is_found_and_named() {
    assert_found_at_each_node("refuses", Verdict::FailsAtBadNode("answered no read"));
}

/// Regression: transactions accepted the promise `no_lost_write`, and never checked it.
#[test]
#[ignore = "long, needs Python"]
fn lost_appends_break_the_promise_no_lost_write() {
    let trial = Trial {
        flaw: "loses",
        system: format!(
            "promises = ['no_lost_write', 'read-uncommitted']\nrecovery_timeout = '5s'\n{SYSTEM}"
        ),
        verdict: Verdict::ViolatesAtBadNode("no_lost_write"),
        ..correct("txn-list-append")
    };
    assert_verdicts(&[trial], &[Way::Servers]);
}

/// Regression: only `linearizable` noticed a value that nobody had written.
#[test]
#[ignore = "long, needs Python"]
fn invented_value_breaks_the_promise_no_phantom() {
    let trial = Trial {
        flaw: "invents",
        system: format!("promises = ['no_phantom']\n{SYSTEM}"),
        verdict: Verdict::ViolatesAtBadNode("no_invented_value"),
        ..correct("register")
    };
    assert_verdicts(&[trial], &[Way::Servers]);
}

/// Regression: a system that promised everything could return an old set.
#[test]
#[ignore = "long, needs Python"]
fn stale_set_passes_only_if_the_file_allows_it() {
    let stale = || Trial { flaw: "stale", ..correct("set") };
    let allowed = Trial { system: format!("{SYSTEM}stale = true\n"), ..stale() };
    assert_verdicts(
        &[Trial { verdict: Verdict::Violates("set"), ..stale() }, allowed],
        &[Way::Servers],
    );
}

/// Regression: `settle` was ignored without faults, and came before the last write.
#[test]
#[ignore = "long, needs Python"]
fn final_reads_wait_for_settle_after_the_last_write() {
    let system = format!("settle = '2s'\n{SYSTEM}");
    let history = history_of_servers(&Trial { system, ..correct("set") });
    let time = |event: Option<&Value>| event.unwrap()["time"].as_u64().unwrap();

    let last_write = time(history.iter().rfind(|event| event["f"] == "add"));
    let first_read = time(history.iter().find(|event| event["final"] == true));
    assert!(first_read - last_write >= 2_000_000_000);
}

/// Regression: the fault was over before the first operation, and the run passed.
#[test]
#[ignore = "long, needs Python"]
fn clock_starts_once_slow_clients_are_ready() {
    let history = history_of_servers(&Trial {
        scenario: format!("{SHORT}{ALL_KILLED}"),
        system: SYSTEM.replace(CLIENT, &format!("sleep 3; {CLIENT}")),
        ..correct("set")
    });

    let first = |kind: &str| history.iter().position(|event| event["type"] == kind);
    let first_ok = first("ok").unwrap();
    let first_refused = first("fail").expect("no operation met the fault");
    assert!(first_ok < first_refused, "no operation succeeded before the fault");
}

/// Regression: the readers wrote, and few of the keys were used.
#[test]
#[ignore = "long, needs Python"]
fn transactions_obey_readers_and_keys() {
    let history = history_of_servers(&Trial {
        scenario: format!("{SHORT}readers = 2\nkeys = 1000"),
        ..correct("txn-list-append")
    });

    // The write and the reads that end the run come later.
    let invocations = history.iter().filter(|event| event["type"] == "invoke").take(60);
    let mut writers = BTreeSet::new();
    let mut keys = BTreeSet::new();
    for invocation in invocations {
        for step in invocation["value"].as_array().unwrap() {
            keys.insert(step[1].as_i64());
            if step[0] == "append" {
                writers.insert(invocation["process"].as_u64());
            }
        }
    }

    assert_eq!(writers.len(), 1, "{writers:?}");
    assert!(keys.len() > 30, "60 transactions used only the keys {keys:?}");
}

/// Regression: a set at 5,000 operations a second was refused, because it "needs 47 GB".
#[test]
fn heavy_set_workload_is_not_refused() {
    let site = Site::new();
    let workload = "kind = 'set', duration = '25s', clients = 32, ops_per_second = 20.0";
    site.write("heavy.toml", &format!("name = 'heavy'\nworkload = {{ {workload} }}"));

    // The estimate precedes the start of the cluster, so the run need not get any further.
    let server = "[[process]]\nrun = 'echo the server was started >&2; exit 1'";
    let client = "[client]\nrun = 'sleep 600'\noperations = ['add', 'read']";
    site.write("exits.toml", &format!("{server}\n{client}\n[probe]\nready = 'false'"));

    site.line("run heavy.toml --system exits.toml --backend plain")
        .assert(2, &["the server was started"]);
}

/// Regression: the refusal of a server was verified only if it had a token of our store.
#[test]
#[ignore = "long, needs virtual time"]
fn false_refusal_of_a_cas_fails_a_single_node() {
    let trial = Trial {
        flaw: "lies-about-cas",
        scenario: format!("{ONE_CLIENT}duration = '4s'\nmin_ok = 20"),
        verdict: Verdict::Violates("truthful_errors"),
        ..correct("register")
    };
    assert_verdicts(&[trial], BOTH_WAYS);
}

/// Regression: a server passed, because `min_ok` was computed before its rate was multiplied.
#[test]
#[ignore = "long, needs virtual time"]
fn outage_for_most_of_a_run_without_faults_is_inconclusive() {
    let trial = Trial {
        flaw: "outage",
        scenario: format!("{ONE_CLIENT}duration = '9s'"),
        verdict: Verdict::Inconclusive,
        ..correct("register")
    };
    let site = site();
    trial.run(&site, Way::Nodes).unwrap_or_else(|report| panic!("{report}"));

    // A trial would turn the multiplication off.
    let servers = "--system store.toml --backend plain --set flaw=outage --set bad_node=n1";
    site.line(&format!("run scenario.toml {servers}")).assert(3, &[]);
}

/// Regression: a version had to be a pair, as in our store, or the run ended with exit code 2.
#[test]
#[ignore = "long, needs Python"]
fn version_of_a_reply_may_be_a_number() {
    let add_version = r#"sed -u '/write_ok/s/}$/, \"version\": 7}/'"#;
    let client = format!("{CLIENT} {{shared}} {{name}}");
    let system = SYSTEM.replace(&client, &format!("{client} | {add_version}"));
    assert_ne!(system, SYSTEM);

    assert_verdicts(&[Trial { system, ..correct("register") }], &[Way::Servers]);
}

/// A correct broadcast for one node. Like a nil slice in Go, its empty list is `null`.
const NULL_LIST: &str = r#"#!/usr/bin/env python3
import json, sys

values = []
for message in map(json.loads, sys.stdin):
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "broadcast":
        values.append(request["message"])
    if request["type"] == "read":
        reply["messages"] = values or None
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
"#;

/// Regression: the reply was refused as invalid.
#[test]
#[ignore = "needs virtual time"]
fn null_is_an_empty_list() {
    let site = Site::new();
    site.script("null_list.py", NULL_LIST);

    // Only a run that begins with a read sees the empty list, so there are several seeds.
    let test = "test -w broadcast --node-count 1 --time-limit 2 --rate 10 --bin ./null_list.py";
    site.line(&format!("{test} --seed 1 --runs 16 --log-net-recv"))
        .assert(0, &[r#""messages": null"#]);
}

/// The command line of `test` for the store with a flaw at every node.
fn test(workload: &str, flaw: &str, flags: &str) -> String {
    let common = "--node-count 2 --time-limit 3 --rate 50 --seed 1";
    format!("test -w {workload} {common} {flags} --bin ./as_node.py {workload} {flaw} all")
}

/// Regression: nodes that store nothing passed, even with `--strict`.
#[test]
#[ignore = "needs virtual time"]
fn transactions_that_store_nothing_fail_with_strict() {
    let site = site();
    let run = |flags: &str| {
        let flags = format!("--consistency-models read-committed {flags}");
        site.line(&test("txn-rw-register", "empty", &flags))
    };

    run("").assert(0, &["--strict"]);
    run("--strict").fails(&["keeps_writes"], &[]);
}

/// Regression: `reads_own_writes` held, although each read returned a value that nobody wrote.
#[test]
#[ignore = "needs virtual time"]
fn invented_value_is_not_an_own_write() {
    let line = test("txn-rw-register", "invents", "--consistency-models read-uncommitted");
    site().line(&line).fails(&["read-uncommitted"], &["reads_own_writes is violated"]);
}

/// Regression: a list passed as a set, because no element was ever added twice.
#[test]
#[ignore = "needs virtual time"]
fn list_does_not_pass_as_a_set() {
    site().line(&test("g-set", "set-as-list", "--strict")).fails(&["no_invented_element"], &[]);
}

/// Regression: `explain` knew only the guarantees of registers.
#[test]
fn checks_of_every_workload_are_explained() {
    let site = Site::new();
    for check in ["truthful_errors", "keeps_writes", "set", "counter", "serializable", "progress"] {
        site.run(&["explain", check]).assert(0, &[check]);
    }
}
