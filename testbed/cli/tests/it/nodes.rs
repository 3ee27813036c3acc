//! Nodes over stdin and stdout.
//!
//! Goal: for every workload a correct node passes, and a subtly wrong one fails with the right
//! explanation. A node that misbehaves gets one clear message. No process survives a run.

mod bad_input;
mod groups;
mod maelstrom;
mod virtual_time;

use crate::program::Site;

const RAFT: &str = include_str!("../../../../course/solutions/raft/raft.py");

/// A directory with the examples and the nodes of the tests.
fn site() -> Site {
    let site = Site::new();
    site.write("node.py", include_str!("../../../../examples/nodes/node.py"));
    site.script("broadcast.py", include_str!("../../../../examples/nodes/broadcast.py"));
    site.script("g_counter.py", include_str!("../../../../examples/nodes/g_counter.py"));
    site.script("raft.py", RAFT);
    site.script("workloads.py", include_str!("../nodes/workloads.py"));
    site.script("bad.py", include_str!("../nodes/bad.py"));
    site.script("exact.py", include_str!("../nodes/exact.py"));
    site
}

/// The command line for a workload, with the node that has a bug or none.
fn test(workload: &str, bug: &str, flags: &str) -> String {
    let common = "--node-count 3 --concurrency 2n --time-limit 3 --rate 80 --latency 3 --seed 1";
    format!("test -w {workload} {common} {flags} --bin ./workloads.py {workload} {bug}")
}

const PARTITIONS: &str = "--nemesis partition";

/// Workload, bug, further flags, and parts of the explanation.
const BUGS: [(&str, &str, &str, &[&str]); 12] = [
    ("echo", "cuts", "", &["echo is violated", "received \"Please echo 1", "but echoed"]),
    ("unique-ids", "small-random", "", &["unique_ids is violated", "returned it again"]),
    ("broadcast", "sends-once", PARTITIONS, &["never returned", "once, at", "lost in a partition"]),
    ("g-set", "sends-once", "--nemesis loss", &["no_lost_element is violated", "on a lossy link"]),
    (
        "g-set",
        "",
        "--nemesis restart --nemesis-interval 0.3 --node-count 1",
        &["has lost", "was restarted at"],
    ),
    ("g-counter", "sends-once", "--nemesis duplicate", &["final_count is violated", "too many"]),
    ("pn-counter", "only-grows", "", &["the acknowledged adds sum to", "all nodes agree"]),
    ("lin-kv", "seq-kv", "", &["linearizable is violated", "read"]),
    ("kafka", "blind-write", "", &["consistent_log is violated", "shared-offset"]),
    ("kafka", "skips", "", &["consistent_log is violated", "offset"]),
    ("txn-list-append", "blind-write", "", &["strict-serializable is violated"]),
    (
        "txn-rw-register",
        "blind-write",
        "--consistency-models serializable --key-count 1 --latency 10",
        &["serializable is violated"],
    ),
];

fn workloads() -> impl Iterator<Item = &'static str> {
    std::collections::BTreeSet::from(BUGS.map(|(workload, ..)| workload)).into_iter()
}

#[test]
#[ignore = "needs virtual time"]
fn correct_nodes_pass_every_workload() {
    let site = site();
    for workload in workloads() {
        let flags =
            "--strict --availability 0.8 --nemesis partition,one-way,loss,duplicate,reorder";
        site.line(&test(workload, "", flags)).assert(0, &["virtual time", "progress"]);
    }
}

#[test]
#[ignore = "long, needs Python"]
fn correct_nodes_pass_in_real_time() {
    let site = site();
    let flags = "--node-count 3 --time-limit 8 --rate 30 --nemesis partition,pause,kill \
                 --nemesis-interval 2 --seed 1 --strict --backend real";
    let examples = [("lin-kv", "raft"), ("broadcast", "broadcast"), ("g-counter", "g_counter")]
        .map(|(workload, node)| format!("test -w {workload} --bin ./{node}.py {flags}"));
    let others = ["echo", "kafka", "txn-list-append"]
        .map(|workload| test(workload, "", "--strict --backend real"));

    std::thread::scope(|scope| {
        for line in examples.iter().chain(&others) {
            scope.spawn(|| site.line(line).assert(0, &["real time", "progress"]));
        }
    });
}

/// Regression: our store violated `availability` in real time, beside two compilers.
#[test]
#[ignore = "nightly, needs Python"]
fn overloaded_machine_excuses_a_missed_limit_but_no_wrong_answer() {
    let site = site();
    let starved = |bug| {
        let flags = "--backend real --time-limit 12 --rate 300 --nemesis kill --nemesis-interval 2 \
                     --availability total";
        // The run shares one processor with a loop that has a much higher priority.
        site.shell(&format!(
            "taskset -cp $(taskset -cp $$ | grep -o '[0-9]*$') $$
             timeout 20 sh -c 'while :; do :; done' &
             nice -n 12 bin/splitbrain {}",
            test("echo", bug, flags)
        ))
    };

    starved("").assert(3, &["the machine was overloaded", "That may be why"]);
    starved("cuts").assert(1, &["echo is violated"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn wrong_nodes_fail_with_an_explanation_and_a_page() {
    let site = site();
    for (workload, bug, flags, parts) in BUGS {
        let ended = site.line(&test(workload, bug, flags));
        ended.assert(1, parts);
        let page = std::fs::read_to_string(site.path(ended.after("report: "))).unwrap();
        assert!(page.contains("Messages around the evidence\">"), "{workload} has no diagram");
        assert!(page.contains("Node output") || workload != "broadcast");

        // The history alone shows the same.
        let check = page.split("<code>splitbrain check").nth(1).unwrap().split('<').next().unwrap();
        site.line(&format!("check {check}")).assert(1, &[]);
    }
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn stricter_checks_count_only_with_strict() {
    let site = site();
    let gaps = [
        ("g-set", "invents", "no_invented_element"),
        ("g-counter", "invents", "possible_counts"),
        ("lin-kv", "denies", "truthful_errors"),
        ("lin-kv", "stays-down --nemesis restart", "answers_again"),
        (
            "txn-rw-register",
            "reads-nothing --consistency-models read-committed",
            "reads_own_writes",
        ),
        ("kafka", "forgets-commits", "committed_offsets"),
    ];
    for (workload, bug, check) in gaps {
        let tolerated = site.line(&test(workload, bug, ""));
        tolerated.assert(0, &["--strict"]);
        assert!(tolerated.failed_checks.iter().any(|failed| failed == check), "{tolerated:?}");

        site.line(&test(workload, bug, "--strict")).fails(&[check], &[]);
    }
}

/// Maelstrom sees such a node only if it happens to be read last.
#[test]
#[ignore = "nightly, needs virtual time"]
fn node_that_never_converges_is_seen_in_every_seed() {
    let ended =
        site().line(&test("g-set", "deaf", "--rate 10").replace("--seed 1", "--seed 1 --runs 8"));
    ended.fails(
        &["no_lost_element"],
        &["all_nodes_converge is violated in 8 of 8", "n1 never returned", "did reach n1"],
    );
    assert!(!ended.text.contains("no_lost_element is violated in 8"), "{}", ended.text);
}

#[test]
#[ignore = "needs virtual time"]
fn statistics_can_be_limited() {
    let site = site();
    // Each value is sent to the two other nodes at once, and half of the operations are reads.
    let run = |limits: &str| {
        site.line(&test("broadcast", "sends-once", limits).replace("--latency 3", "--latency 100"))
    };
    let ended = run(
        "--max-msgs-per-op 1.3 --max-median-latency 100 --max-latency 101 --availability total",
    );
    ended.assert(0, &["availability_limit, messages_limit, latency_limit"]);
    run("--max-msgs-per-op 0.7").fails(&["messages_limit"], &[]);
    run("--max-median-latency 50").fails(&["latency_limit"], &["the median stable latency is"]);
    run("--max-latency 90").fails(&["latency_limit"], &["the maximum stable latency is"]);

    let down = test("echo", "", "--nemesis kill --availability 0.99");
    site.line(&down).fails(&["availability_limit"], &["the node is down"]);

    // A quorum of two nodes never forms. That is no fault of the nodes, and shows nothing.
    let scenario = "name = 'x'\n[workload]\nduration = '3s'\nmin_ok = 0\n[[fault]]\nat = '0s'\n\
                    partition = { split = ['node(1)', 'node(2)', 'node(3)'] }";
    site.write("x.toml", scenario);
    site.line("run x.toml --bin ./raft.py -w lin-kv --seed 1")
        .explains(3, &["progress is unknown"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn examples_pass_the_common_suite() {
    let site = site();
    site.line("run --bin ./raft.py --workload lin-kv --seed 1")
        .assert(0, &["leader-killed", "left out: leader-disk-full"]);
    for (node, workload) in [("broadcast", "broadcast"), ("g_counter", "g-counter")] {
        site.line(&format!(
            "run random all-killed stop-each --bin ./{node}.py -w {workload} --runs 2"
        ))
        .assert(0, &[]);
    }
    site.line("run leader-killed --bin ./broadcast.py -w broadcast --seed 1").explains(3, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn command_lines_of_gossip_glomers_work() {
    let site = site();
    let lines = [
        "-w echo --node-count 1 --time-limit 10",
        "-w unique-ids --time-limit 30 --rate 1000 --node-count 3 --availability total --nemesis partition",
        "-w broadcast --node-count 5 --time-limit 20 --rate 10 --nemesis partition --topology tree4",
        "-w g-counter --node-count 3 --rate 100 --time-limit 20 --nemesis partition --log-stderr",
        "-w kafka --node-count 2 --concurrency 2n --time-limit 20 --rate 1000",
        "-w txn-rw-register --node-count 2 --concurrency 2n --time-limit 20 --rate 1000 \
         --consistency-models read-committed --availability total --nemesis partition",
    ];
    for line in lines {
        // Only the flags matter here, so the fast ones are short.
        let line = if line.contains("1000") {
            line.replace("limit 20", "limit 1").replace("limit 30", "limit 1")
        } else {
            line.to_owned()
        };
        let workload = line.split(' ').nth(1).unwrap();
        site.line(&format!("test {line} --bin ./workloads.py {workload}")).assert(0, &[]);
    }
}
