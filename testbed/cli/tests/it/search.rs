//! A soak finds planted bugs without a scenario, spares correct programs, and hears their own
//! assertions. The programs and the bugs are those of `testbed/search/benchmark/findings`.

use std::fs;
use std::process::Command;

use crate::program::Site;

const FILES: [(&str, &str); 5] = [
    ("node.py", include_str!("../../../../examples/nodes/node.py")),
    ("raft.py", include_str!("../../../../course/solutions/raft/raft.py")),
    ("backup.py", include_str!("../../../search/benchmark/findings/backup.py")),
    ("server.py", include_str!("../../../search/benchmark/findings/server.py")),
    ("server.toml", include_str!("../../../search/benchmark/findings/server.toml")),
];

const SERVER: &str = "--system server.toml";

fn site() -> Site {
    let site = Site::new();
    for (name, text) in FILES {
        site.script(name, text);
    }
    site
}

fn edit(site: &Site, file: &str, old: &str, new: &str) {
    let text = fs::read_to_string(site.path(file)).unwrap();
    assert_eq!(text.matches(old).count(), 1, "{file}: {old}");
    site.script(file, &text.replace(old, new));
}

fn bugs() -> Vec<toml::Value> {
    let files = [
        include_str!("../../../search/benchmark/findings/known.toml"),
        include_str!("../../../search/benchmark/findings/blind.toml"),
    ];
    let bugs = |file: &str| file.parse::<toml::Table>().unwrap()["bug"].as_array().cloned();
    files.into_iter().flat_map(bugs).flatten().collect()
}

fn with_bug(name: &str) -> Site {
    let site = site();
    let bug = bugs().into_iter().find(|bug| bug["name"].as_str() == Some(name)).unwrap();
    apply(&site, &bug);
    site
}

fn apply(site: &Site, patch: &toml::Value) {
    for change in patch["edits"].as_array().unwrap() {
        let [file, old, new] = ["file", "old", "new"].map(|field| change[field].as_str().unwrap());
        edit(site, file, old, new);
    }
}

fn change_harmlessly(site: &Site) {
    let file: toml::Table =
        include_str!("../../../search/benchmark/findings/harmless.toml").parse().unwrap();
    for change in file["change"].as_array().unwrap() {
        apply(site, change);
    }
}

/// Shrinks a failing seed of a scenario to the directory `finding`, and returns the faults.
fn shrunk_faults(site: &Site, scenario: &str, flags: &str) -> Vec<toml::Value> {
    site.write("x.toml", &format!("name = 'x'\n{scenario}"));
    site.line(&format!("shrink x.toml --out finding {flags}")).assert(0, &[]);

    let file = fs::read_to_string(site.path("finding/shrunk.toml")).unwrap();
    file.parse::<toml::Table>().unwrap()["fault"].as_array().unwrap().clone()
}

/// Soaks until the first failure, and replays it with the printed command.
fn finds(site: &Site, flags: &str, parts: &[&str]) {
    let found = site.line(&format!("soak --seed 1 --runs 300 --jobs 1 --fail-fast {flags}"));
    found.assert(1, parts);

    let replay = found.text.lines().rfind(|line| line.contains("replay: ")).expect(&found.text);
    site.line(replay.trim().trim_start_matches("replay: ")).assert(1, &[]);
}

#[test]
fn bugs_of_the_benchmark_can_be_planted() {
    for bug in bugs() {
        change_harmlessly(&with_bug(bug["name"].as_str().unwrap()));
    }
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn finds_a_crash_between_two_calls() {
    finds(&with_bug("cuts-log-before-rename"), SERVER, &["FAILURE 1", "shrunk to"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn crash_at_a_numbered_call_outlasts_changes_of_the_program() {
    // With one client, each of the 40 writes before the snapshot has a sync of its own.
    let scenario = "
        workload = { clients = 1, ops_per_second = 30, mix = { get = 1, set = 99 }, duration = '2s' }
        fault = [{ point = { after = 'sync', nth = NTH }, kill = 'node(1)' }]";
    let site = with_bug("trips-over-temporary-file");

    // A few of these writes precede the workload.
    let fails = |scenario: &String| {
        site.write("x.toml", &format!("name = 'x'\n{scenario}"));
        site.line(&format!("run x.toml {SERVER} --seed 1")).text.contains("FileExistsError")
    };
    let mut crashes = (30..=41).rev().map(|nth| scenario.replace("NTH", &nth.to_string()));
    let scenario = crashes.find(fails).expect("one sync is that of the snapshot");

    let faults = shrunk_faults(&site, &scenario, &format!("{SERVER} --seed 1 --runs 16"));
    assert!(faults[0]["point"]["matching"].as_str().unwrap().contains("snapshot"), "{faults:?}");

    // Regression: shrinking it again replaced the lasting scenario by the smallest.
    site.line("shrink finding --runs 2").assert(0, &[]);
    let manifest = fs::read_to_string(site.path("finding/finding.json")).unwrap();
    assert!(manifest.contains(r#""file": "lasting.toml""#), "{manifest}");

    change_harmlessly(&site);
    site.line("run finding").fails(&["node_stopped"], &["FileExistsError"]);
}

/// Regression: both findings kept the numbers of their calls, and passed after the changes.
#[test]
#[ignore = "long, needs virtual time"]
fn crash_in_the_start_up_or_at_a_directory_outlasts_changes_of_the_program() {
    for bug in ["trips-over-temporary-file", "renames-unsynced-snapshot"] {
        let site = with_bug(bug);
        site.line(&format!("soak {SERVER} --crash-points --fail-fast --seed 1000000 --shrink 40"))
            .assert(1, &["shrunk to"]);

        change_harmlessly(&site);
        site.line("run runs/soak").assert(1, &["still fails"]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn power_losses_of_named_nodes_become_one_of_all() {
    let scenario = "
        workload = { kind = 'lin-kv', clients = 3, duration = '4s', min_ok = 0 }
        expect = { progress = 'any' }
        fault = [
            { at = '3s', power_loss = 'node(1)' },
            { at = '3.1s', power_loss = ['node(2)', 'node(3)'] },
        ]";
    let site = site();
    edit(&site, "node.py", "os.fsync(self.journal.fileno())\n", "\n");
    let faults = shrunk_faults(&site, scenario, "--bin ./raft.py --set nodes=3 --runs 9");
    assert!(matches!(&faults[..], [only] if only["power_loss"] == "all".into()), "{faults:?}");
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn finds_a_race_of_threads() {
    finds(&with_bug("compares-outside-lock"), &format!("{SERVER} --faults slow_threads"), &[]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn finds_the_bugs_of_raft() {
    for bug in ["forgets-vote", "commits-old-term", "answers-before-saving", "counts-old-vote"] {
        finds(&with_bug(bug), "--bin ./raft.py -w lin-kv --shrink 0", &[]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn correct_programs_pass_and_the_summary_says_what_was_tested() {
    let parts = ["virtual time", "at a system call", "crash points"];
    site().line(&format!("soak --seed 1 --runs 4 {SERVER}")).assert(0, &parts);

    let ended = site().line("soak --seed 1 --runs 7 --bin ./backup.py -w lin-kv");
    ended.assert(0, &parts);
    assert!(!ended.text.contains(" 0 changes"), "{ended:?}");

    // The program waits for 0.8 s, and looks every 0.1 s.
    let timeout: f64 = ended.after("timeouts").split_whitespace().next().unwrap().parse().unwrap();
    assert!((0.6..1.1).contains(&timeout), "{ended:?}");
}

#[test]
#[ignore = "nightly, needs Go and Node.js and Java"]
fn finds_most_of_a_sample_of_the_benchmark() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../search/benchmark/measure.py");
    let bugs = [
        "known/raft/pre-vote",
        "known/raft/restore-keeps",
        "known/raft/transfer-never",
        "known/raft/installed-snapshot",
        "known/raft/commits-unmatched",
        "known/raft/reads-before",
        "known/jobs/leaks",
        "known/jobs/requeue",
    ];

    // Tests have a slower build than the benchmark.
    let command = format!("'{script}' {} --starts 1 --limit 240 --at-least 7", bugs.join(" "));
    Site::new().shell(&format!("PATH=$PWD/bin:$PATH {command}")).assert(0, &[]);
}

/// Regression: a file that the first start had not synced ended nearly every run.
#[test]
#[ignore = "long, needs virtual time"]
fn only_new_disks_lose_the_files_of_the_first_start() {
    let site = journal();
    let id = "os.path.exists('id') or open('id', 'w').write('1')\nint(open('id').read())\n";
    edit(&site, "journal.py", "elements = recover()\n", &format!("{id}elements = recover()\n"));
    edit(&site, "x.toml", "min_ok = 0", "min_ok = 0\n[[fault]]\nat = '990ms'\npower_loss = 'all'");

    let run = "run x.toml --seed 1 --bin ./journal.py -- none";
    site.line(run).fails(&["node_stopped"], &[]);
    edit(&site, "x.toml", "name = 'x'", "name = 'x'\nold_disks = true");
    site.line(run).assert(0, &[]);
}

/// Regression: under the default model, no crash kept the name of a new file without its data.
#[test]
#[ignore = "long, needs virtual time"]
fn finds_a_file_that_is_renamed_before_its_sync() {
    let site = journal();
    let id = "if not os.path.exists('id'):\n    \
                  open('new', 'w').write('1'); os.rename('new', 'id'); os.fsync(open('id'))\n\
              int(open('id').read())\n";
    edit(&site, "journal.py", "elements = recover()\n", &format!("{id}elements = recover()\n"));
    finds(&site, "x.toml --crash-points --shrink 0 --bin ./journal.py -- none", &["ValueError"]);
}

/// Redis with one action, and no fault that restarts it.
fn redis_with_action(command: &str) -> Site {
    let site = Site::new();
    let system = format!(
        "nodes = 1\npromises = ['linearizable']\ntolerates = ['pause', 'tidy']\n\
         client.builtin = 'redis'\nactions.tidy = {{ title = 'x', run = '{command}' }}\n\
         process = [{{ run = 'exec redis-server --protected-mode no --dir {{dir}}/data' }}]"
    );
    site.write("mine.toml", &system);
    site
}

/// Regression: a soak passed although its survey had seen the system fail.
#[test]
#[ignore = "long, needs servers"]
fn failure_in_the_survey_counts() {
    assert_survey_fails_the_soak("--seed 1");
}

#[test]
#[ignore = "nightly, needs servers"]
fn failure_in_the_survey_counts_beside_other_seeds_and_crash_points() {
    assert_survey_fails_the_soak("--seed 2");
    assert_survey_fails_the_soak("--seed 3 --crash-points --faults kill,tidy");
}

fn assert_survey_fails_the_soak(flags: &str) {
    let site = redis_with_action("redis-cli -h {ip} flushall");
    edit(&site, "mine.toml", "--dir", "--appendonly yes --appendfsync always --dir");

    let ended = site.line(&format!("soak -s mine.toml {flags} --runs 1 --shrink 0"));
    ended.assert(1, &[]);
    site.line(ended.after("replay: ")).assert(1, &[]);
}

/// Regression: the clients of a soak no longer started once our program had been updated.
#[test]
#[ignore = "long, needs servers"]
fn soak_survives_an_update_of_our_program() {
    let script = "cp bin/splitbrain old; cp old new
                  ./old soak no-faults -s mine.toml --seed 1 --runs 2 --jobs 1 &
                  while [ ! -d runs/soak ] && kill -0 $!; do sleep 0.01; done
                  mv new old; wait $!";
    redis_with_action("true").shell(script).assert(0, &[]);
}

/// Regression: `answers_again` blamed the server for it.
#[test]
#[ignore = "long, needs servers"]
fn client_that_breaks_before_the_final_reads_is_an_error() {
    let site = redis_with_action("true");
    let client = "client.run = '[ $(date +%S) -lt 5 ] && exec splitbrain client redis {ip}:6379'";
    edit(&site, "mine.toml", "client.builtin = 'redis'", client);
    site.write(
        "x.toml",
        "name = 'x'\nworkload = { duration = '6s', min_ok = 1, load = [{ at = '2s', factor = 0 }] }",
    );
    site.line("run x.toml -s mine.toml --seed 1").assert(2, &["the client of n1 has ended"]);
}

/// Regression: ZooKeeper failed a run, since it was still backing off after a long partition.
#[test]
#[ignore = "long, needs servers"]
fn heal_waits_for_a_system_that_recovers_late() {
    let site = redis_with_action("true");
    let heal = "sleep 10; [ $(redis-cli -h {ip} incr attempts) -gt 8 ] || exit 75";
    edit(&site, "mine.toml", "run = 'true'", &format!("run = 'true', heal = '{heal}'"));
    site.write(
        "x.toml",
        "name = 'x'\nworkload = { duration = '2s', min_ok = 1 }\n\
         fault = [{ at = '1s', tidy = 'any' }]",
    );
    site.line("run x.toml -s mine.toml --seed 1").assert(0, &[]);
}

/// Regression: the soak passed, although it had not tested the action.
#[test]
#[ignore = "long, needs servers"]
fn action_that_never_works_makes_a_soak_inconclusive() {
    redis_with_action("sleep 1; exit 75")
        .line("soak random -s mine.toml --seed 1 --runs 10")
        .assert(3, &["the action tidy has never worked", "tidy, whose command has failed"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn slow_launcher_is_named_with_its_remedy() {
    let site = journal();
    site.shell("mkdir shims").assert(0, &[]);
    site.script("shims/python3", "#!/bin/sh\nexec /usr/bin/python3 \"$@\"\n");

    let soak = "bin/splitbrain soak x.toml --seed 1 --runs 1 --bin ./journal.py -- none";
    site.shell(&format!("PATH=$PWD/shims:$PATH {soak}")).assert(0, &["python3 is a shim"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn seeds_that_would_only_fail_again_are_skipped() {
    let soak = "soak random --seed 1 --runs 25 --jobs 1 --shrink 0 --faults power_loss,pause,kill";
    let ended =
        journal().line(&format!("{soak} -w set --set nodes=1 --bin ./journal.py -- no-sync"));
    assert!(ended.after("skipped").contains("power_loss"), "{ended:?}");
}

fn journal() -> Site {
    let site = Site::new();
    site.script("journal.py", include_str!("../nodes/journal.py"));
    let scenario = "name = 'x'\ncluster.nodes = 1\n\
                    [workload]\nkind = 'set'\nduration = '1s'\nclients = 2\nmin_ok = 0";
    site.write("x.toml", scenario);
    site
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn every_crash_point_is_reached() {
    let site = journal();
    let ended = site.line("soak x.toml --crash-points --seed 1 --bin ./journal.py -- none");
    let (tried, all) = ended.after("crash points").trim().split_once(" of ").unwrap();
    assert!(all.starts_with(&format!("{tried},")), "{ended:?}");
    ended.assert(0, &[]);

    finds(&site, "x.toml --crash-points --bin ./journal.py -- no-sync", &["loses power"]);
}

#[test]
#[ignore = "long, needs antithesis"]
fn assertions_of_the_real_sdk_survive_a_power_loss() {
    let site = journal();
    let copy = "cp -rp $(python3 -c 'import antithesis; print(*antithesis.__path__)')* .";
    let copied = Command::new("sh").args(["-c", copy]).current_dir(site.path("")).status();
    assert!(copied.unwrap().success());

    let asserts = "from antithesis.assertions import always, sometimes\n\
                   elements = recover()\n\
                   sometimes(True, 'starts', {})\n\
                   sometimes(len(elements) > 999, 'has much', {})\n\
                   always(FLAW == 'none' or bool(elements), 'has some', {'flaw': FLAW})\n";
    edit(&site, "journal.py", "elements = recover()\n", asserts);
    edit(&site, "x.toml", "min_ok = 0", "min_ok = 0\n[[fault]]\nat = '990ms'\npower_loss = 'all'");

    for command in ["run x.toml --seed 1", "soak x.toml --seed 1 --runs 1"] {
        let passed = site.line(&format!("{command} --bin ./journal.py -- none"));
        passed.assert(0, &["never happened: \"has much\""]);
        assert!(!passed.text.contains("starts"), "{passed:?}");
    }
    finds(&site, "x.toml --bin ./journal.py -- other", &["\"has some\"", r#"{"flaw":"other"}"#]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn log_failures_count_in_virtual_time_and_recur_in_real_time() {
    let site = site();
    edit(&site, "server.toml", "nodes = 1", "nodes = 1\nlog_failures = ['^FATAL \\d']");
    site.write("x.toml", "name = 'x'\n[workload]\nduration = '1s'\nclients = 2\nmin_ok = 0");
    site.line(&format!("run x.toml {SERVER}")).assert(0, &["assertions"]);

    edit(&site, "server.toml", "exec python3", "echo FATAL 7; exec python3");
    finds(&site, &format!("x.toml {SERVER}"), &["n1 has logged", "FATAL 7"]);

    let real = site.line(&format!("soak x.toml {SERVER} --backend plain --runs 1"));
    real.fails(&["assertions"], &["reproduces with 4 of 4", "report: "]);
    site.line(real.after("test a fix: ")).fails(&["assertions"], &["FATAL 7"]);
}

/// Regression: both passed.
#[test]
#[ignore = "needs virtual time"]
fn soak_without_a_fault_is_inconclusive_and_so_is_its_merge() {
    let site = journal();
    let fault = "[[fault]]\npoint = { after = 'rename' }\nstart_by = '900ms'\nkill = 'all'";
    edit(&site, "x.toml", "min_ok = 0", &format!("min_ok = 0\n{fault}"));

    let soak =
        |flags| site.line(&format!("soak x.toml --seed 1 {flags} --bin ./journal.py -- none"));
    soak("--runs 1").assert(3, &[]);
    soak("--runs 9 --resume").explains(3, &["10 runs"]);
    site.line("check runs/soak --out all").assert(3, &["in 10 runs"]);
    site.line("check all").explains(3, &["kill"]);
}

/// Regression: only the logs at the end of a run were searched.
#[test]
#[ignore = "needs virtual time"]
fn log_failure_counts_although_a_fault_erases_it() {
    let site = site();
    let once = "(mkdir {shared}/once && sleep 2 && echo FATAL) > {dir}/x.log & exec python3";
    edit(&site, "server.toml", "exec python3", once);
    edit(&site, "server.toml", "nodes = 1", "nodes = 1\nlog_failures = ['FATAL']");

    for fault in ["kill", "power_loss"] {
        let workload = "workload = { duration = '4s', clients = 1, min_ok = 0 }";
        site.write(
            "x.toml",
            &format!("name = 'x'\n{workload}\nfault = [{{ at = '3s', {fault} = 'all' }}]"),
        );
        site.line(&format!("run x.toml {SERVER}")).fails(&["assertions"], &["n1 has logged"]);
    }
}
