//! Two bugs are two findings, and a finding is about its own bug.

use std::fs;

use serde_json::Value;

use crate::program::Site;
use crate::verdicts::install;

/// The names of the failures that a soak has kept.
fn found(site: &Site) -> Vec<String> {
    let name = |dir: fs::DirEntry| {
        let manifest = fs::read(dir.path().join("finding.json")).unwrap();
        serde_json::from_slice::<Value>(&manifest).unwrap()["what"].as_str().unwrap().to_owned()
    };
    fs::read_dir(site.path("runs/soak/found")).unwrap().flatten().map(name).collect()
}

/// Regression: all crashes counted as one failure.
#[test]
#[ignore = "long, needs virtual time"]
fn silent_crashes_are_told_apart_by_their_instructions() {
    let site = Site::new();
    site.write(
        "db.c",
        "#include <unistd.h>
         int main(int count, char **words) {
             usleep(500000);
             if (*words[1] == '1') *(volatile int *) 0 = 1; else *(volatile char *) 8 = 2;
         }",
    );
    site.shell("cc -o db db.c").assert(0, &[]);
    site.write(
        "db.toml",
        "nodes = 1\nparameters.bug = 1\nprobe.ready = 'true'\nprocess = [{ run = 'exec ./db {bug}' }]",
    );
    for bug in [1, 2] {
        site.write(&format!("{bug}.toml"), &format!("name = 'x'\ncluster.bug = {bug}"));
    }

    site.line("soak 1.toml 2.toml -s db.toml --start 1 --runs 4 -j 1 -- sleep 2")
        .fails(&["node_stopped"], &[]);
    assert_eq!(found(&site).len(), 2, "{:?}", found(&site));
}

#[test]
#[ignore = "long, needs virtual time"]
fn known_loss_does_not_hide_a_stuck_worker() {
    let site = Site::new();
    let run = |flaw| {
        install(&site, flaw);
        site.shell("sed -i 's/has no owner/no_lost_write/' jobs.toml").assert(0, &[]);
        site.line("run power-loss.toml --seed 1 -s jobs.toml:patient")
    };
    run("loses-jobs").assert(0, &["KNOWN FAILURE"]);
    run("worker-hangs").fails(&["answers_again", "no_lost_write", "set"], &["stuck"]);
    run("backs-off").assert(0, &["late: "]);
}

/// Regression: skipping the test counted as a fix.
#[test]
#[ignore = "needs virtual time"]
fn finding_passes_only_if_its_test_has_run() {
    let site = Site::new();
    let suite = |rest: &str| site.write("suite", &format!("echo ok 1 - other; {rest}"));
    suite("echo not ok 2 - total; exit 1");
    site.line("shrink --seed 1 --out bug -- sh suite").assert(0, &[]);

    for (rest, code) in [("echo 'ok 2 - total # SKIP'", 3), ("", 3), ("echo ok 2 - total", 0)] {
        suite(rest);
        site.line("run bug").assert(code, &[]);
    }

    site.write("suite", "exit 0");
    let blind = site.line("run bug");
    blind.assert(0, &["not known"]);
    assert!(!blind.text.contains('%'), "{}", blind.text);
}

#[test]
#[ignore = "long, needs applications"]
fn report_of_pytest_shows_that_all_tests_were_skipped() {
    let site = Site::new();
    site.write("test_a.py", "import pytest\ndef test_a(): pytest.skip()");
    site.write("quiet", "python3 -m pytest > /dev/null");
    site.line("run --seed 1 -- sh quiet").assert(3, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn failure_names_the_calls_that_were_denied() {
    let site = Site::new();
    site.write("ring.py", "import ctypes\nctypes.CDLL(None).syscall(425, 4, 0)");
    site.write("test.sh", "python3 -S ring.py; sleep 5; false");
    site.line("run --seed 1 -- sh test.sh").fails(&["exit_code"], &["io_uring_setup"]);
}

#[test]
#[ignore = "needs virtual time"]
fn aborted_run_keeps_its_logs_and_ends_no_soak() {
    let site = Site::new();
    site.write("test.sh", "[ $SPLITBRAIN_SEED != 2 ] || { echo evidence; exit 127; }");
    for (command, runs) in [("run --seed 2", ""), ("soak --start 1 --runs 4 -j 1", "4 runs")] {
        let ended = site.line(&format!("{command} no-faults -- sh test.sh"));
        ended.assert(2, &[runs]);
        site.shell(&format!("grep -r evidence {}/logs", ended.after("the logs are in ")))
            .assert(0, &[]);
    }
}
