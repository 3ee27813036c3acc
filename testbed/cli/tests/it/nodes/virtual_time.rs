//! What a seed that repeats makes possible: finding, shrinking and replaying a failure.

use super::{RAFT, site};
use crate::program::Site;

/// Plants a bug in Raft, which must pass the scenario without it. Finds the bug, shrinks its run,
/// and replays the result.
fn find(scenario: &str, changes: &[(&str, &str)], runs: u32) {
    let site = site();
    site.write("x.toml", scenario);

    let mut raft = RAFT.to_owned();
    for (number, (old, new)) in changes.iter().enumerate() {
        // The last change is the bug. Those before it must be harmless.
        if number + 1 == changes.len() {
            site.script("raft.py", &raft);
            site.line("run x.toml --bin ./raft.py -w lin-kv --runs 2").assert(0, &[]);
        }
        assert_eq!(raft.matches(old).count(), 1, "{old}");
        raft = raft.replace(old, new);
    }

    site.script("raft.py", &raft);
    let found = site.line(&format!("run x.toml --bin ./raft.py -w lin-kv --runs {runs}"));
    found.fails(&["truthful_errors"], &[]); // It includes linearizability.

    let shrunk =
        site.line(&format!("{} --runs 6", found.after("replay: ").replace("replay", "shrink")));
    shrunk.assert(0, &[]);

    let replay = format!("replay{}", shrunk.after("# splitbrain replay"));
    let [first, second] = [(); 2].map(|()| site.line(&replay));
    first.fails(&["linearizable"], &["VIOLATED", "stderr", "\"type\": \"append\""]);
    assert!(first.text == second.text);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn vote_that_is_not_stored_is_found() {
    let scenario = include_str!("../../../../../course/solutions/raft/restarting-voter.toml");
    find(scenario, &[("\"vote\": vote})", "\"vote\": None})")], 12);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn read_at_a_deposed_leader_is_found() {
    let scenario = include_str!("../../../../../scenarios/suite/common/leader-isolated.toml");
    let local = "    if role == \"leader\" and operation[\"type\"] == \"read\":\n        \
                 node.reply(request, **apply(operation))\n    elif role == \"leader\":\n        waiting";
    find(scenario, &[("    if role == \"leader\":\n        waiting", local)], 1);
}

const ECHO: &str = "test -w echo --node-count 1 --time-limit 2 --seed 1";

#[test]
#[ignore = "needs virtual time"]
fn run_that_does_not_repeat_gets_no_replay() {
    let site = site();
    site.line("shrink no-faults -w echo --bin ./bad.py -- outside")
        .assert(2, &["is not deterministic"]);
    let ended = site.line(&format!("{ECHO} --bin ./bad.py outside"));
    ended.fails(&["echo"], &["no replay", "diverges at"]);
    assert!(!ended.text.contains("splitbrain replay"));

    let explained = site.line(ended.after("that differs: "));
    explained.assert(1, &["n0 node", "write("]);
    assert!(explained.after("Likely cause: ").contains("/proc/softirqs"), "{explained:?}");
}

#[test]
#[ignore = "needs virtual time"]
fn replay_stops_at_a_time_and_keeps_the_files_of_the_nodes() {
    let site = site();
    let ended = site.line("replay no-faults -w lin-kv --bin ./raft.py --seed 1 --until 2s");
    ended.assert(3, &["Stopped at 2s"]);
    assert!(site.path(ended.after("Files of n1: ")).read_dir().unwrap().count() > 0);
}

#[test]
#[ignore = "needs virtual time"]
fn unsupported_call_names_the_flag_with_which_it_works() {
    let site = site();
    site.line(&format!("{ECHO} --bin ./bad.py socket")).assert(2, &["socket", "--backend real"]);
    site.line(&format!("{ECHO} --backend real --bin ./bad.py socket")).assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn replay_names_a_changed_import_and_a_changed_variable() {
    let site = site();
    let replay = site
        .line(&format!("{ECHO} --rate 50 --out elsewhere --bin ./workloads.py echo cuts"))
        .after("replay: ")
        .to_owned();

    site.write(
        "node.py",
        &(std::fs::read_to_string(site.path("node.py")).unwrap() + "# A comment.\n"),
    );
    let ended = site.line(&replay.replace("--seed", "--env A=b --seed"));
    ended.fails(
        &["echo"],
        &["inputs differ", "node.py, the variable A", "the same operations and messages"],
    );
}

/// What a node has read from its clock.
struct ClockReading {
    node: u64,
    /// The time of the run, in seconds.
    time: f64,
    /// How far the clock is ahead of that, in seconds.
    ahead: f64,
}

/// Runs a node whose ids are the times on its clock.
fn clocks(site: &Site, faults: &str) -> Vec<ClockReading> {
    let node = "#!/usr/bin/env python3\nimport time\nfrom node import Node\nnode, began = Node(), time.time()\n\
                node.handlers['generate'] = lambda it: node.reply(it, id=[node.id, time.time() - began])\nnode.run()\n";
    site.script("clock.py", node);
    let workload = "workload = { duration = '6s', clients = 3, ops_per_second = 10.0, deadline = '5s', min_ok = 9 }";
    site.write("x.toml", &format!("name = 'x'\n{workload}\nfault = [{faults}]"));

    let ended = site.line("run x.toml --bin ./clock.py -w unique-ids --seed 1");
    ended.assert(0, &[]);

    let reading = |line: &str| {
        let event: serde_json::Value = serde_json::from_str(line).unwrap();
        let time = event["time"].as_f64()? / 1e9;
        let ahead = event["value"][1].as_f64()? - time;
        Some(ClockReading { node: event["node"].as_u64()?, time, ahead })
    };
    let history = site.path(ended.after("report: ")).with_file_name("history.jsonl");
    std::fs::read_to_string(history).unwrap().lines().filter_map(reading).collect()
}

#[test]
#[ignore = "needs virtual time"]
fn clocks_jump_drift_and_stop_for_single_nodes() {
    let faults = "{ at = '1s', for = '2s', clock = { node = 'node(1)', offset = '7s', drift_ppm = 500000 } }, \
                  { at = '1s', for = '2s', suspend = 'node(2)' }, { at = '1s', for = '2s', pause = 'node(3)' }";
    let all = clocks(&site(), faults);

    // n1 jumps by 7 s and drifts by 1 s. The clock of n2 stops, and that of n3 keeps running.
    let outside_faults = all.iter().filter(|reading| !(0.99..3.01).contains(&reading.time));
    for ClockReading { node, time, ahead } in outside_faults {
        let expected = if *time < 1.0 { 0.0 } else { [8.0, -2.0, 0.0][*node as usize - 1] };
        assert!((ahead - expected).abs() < 0.01, "n{node} is {ahead} s ahead at {time} s");
    }

    // A pause is exact.
    let resumed = all.iter().find(|reading| reading.node == 3 && reading.time > 1.001).unwrap();
    assert!((3.0..3.002).contains(&resumed.time));
}

#[test]
#[ignore = "long, needs virtual time"]
fn soaks_in_slices_merge() {
    let site = site();
    for slice in 0..2 {
        let flags = format!("--slice {slice}/2 --seed 1 --runs 1 --out s{slice}");
        site.write("x.toml", "name = 'x'\nworkload = { duration = '2s', ops_per_second = 10.0 }");
        site.line(&format!("soak x.toml {flags} -w echo --bin ./workloads.py -- echo cuts"))
            .fails(&["echo"], &["1 found"]);
    }
    site.line("check s0 s1").assert(1, &["echo"]);
}

#[test]
#[ignore = "needs virtual time"]
fn node_that_is_down_need_not_echo() {
    let site = site();
    let workload = "workload = { duration = '3s', ops_per_second = 10.0, min_ok = 5 }";
    let fault = "{ at = '1s', for = '1s', stop = 'all' }";
    site.write("x.toml", &format!("name = 'x'\n{workload}\nfault = [{fault}]"));

    let run = "run x.toml -w echo --seed 1 --bin ./workloads.py -- echo";
    site.line(run).assert(0, &[]);
    site.line(&format!("{run} cuts")).fails(&["echo"], &[]);
}
