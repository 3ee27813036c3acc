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
        "#include <stdlib.h>
         #include <unistd.h>
         int main(int count, char **words) {
             usleep(500000);
             if (*words[1] == '3') abort();
             if (*words[1] == '4') abort();
             if (*words[1] == '1') *(volatile int *) 0 = 1; else *(volatile char *) 8 = 2;
         }",
    );
    site.shell("cc -o db db.c").assert(0, &[]);
    site.write(
        "db.toml",
        "nodes = 1\nparameters.bug = 1\nprobe.ready = 'true'\nprocess = [{ run = 'exec ./db {bug}' }]",
    );
    for bug in 1..=4 {
        site.write(&format!("{bug}.toml"), &format!("name = 'x'\ncluster.bug = {bug}"));
    }

    site.line("soak 1.toml 2.toml 3.toml 4.toml -s db.toml --seed 1 --runs 8 -j 1 -- sleep 2")
        .fails(&["node_stopped"], &[]);
    assert_eq!(found(&site).len(), 4, "{:?}", found(&site));

    // Regression: in a static program, all calls of `abort` had the name of the C library's code.
    for flags in ["-static", "-static -s"] {
        site.shell(&format!("rm -r runs && cc {flags} -o db db.c")).assert(0, &[]);
        site.line("soak 3.toml 4.toml -s db.toml --seed 1 --runs 2 -j 1 --shrink 0 -- sleep 2")
            .fails(&["node_stopped"], &[]);
        assert_eq!(found(&site).len(), 2, "{flags}: {:?}", found(&site));
    }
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

/// Regression: a real loss shrank to a scenario in which the jobs were only late.
#[test]
#[ignore = "long, needs virtual time"]
fn loss_does_not_shrink_to_a_delay() {
    let site = Site::new();
    install(&site, "loses-jobs-later");
    site.line("shrink two-losses.toml --seed 1 -s jobs.toml:patient --out small.toml")
        .assert(0, &[]);
    site.line("run small.toml -s jobs.toml:patient").fails(&["no_lost_write", "set"], &[]);
}

/// Regression: both runs ended as known failures.
#[test]
#[ignore = "needs virtual time"]
fn known_crash_or_test_hides_no_other_of_its_run() {
    let site = Site::new();
    site.write(
        "db.toml",
        "nodes = 2\nknown_failures = ['old']\nprobe.ready = 'true'\nprocess = [{ run = 'sh db {id}' }]",
    );
    site.write("db", "sleep $1; [ $1 = 1 ] && echo old || echo new; exit 1");
    site.line("run no-faults --seed 1 -s db.toml -- sleep 9").fails(&["node_stopped"], &["new"]);

    site.write("known.toml", "name = 'x'\nknown_failures = ['total fails']");
    site.write("suite", "echo not ok 1 - total; exit $1");
    site.line("run known.toml --seed 1 -- sh suite 1").assert(0, &[]);
    site.line("run known.toml --seed 1 -- sh suite 7").fails(&["exit_code"], &[]);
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

/// Regression: tests of one name were one test, and a lost report counted as a fix.
#[test]
#[ignore = "needs virtual time"]
fn test_of_a_report_is_known_by_its_module() {
    let site = Site::new();
    let case =
        |module| format!("<testcase classname='{module}' name='total'><failure/></testcase>");
    site.write("report", &format!("<testsuite>{}{}</testsuite>", case("a"), case("b")));
    site.write("suite", "cp report $SPLITBRAIN_JUNIT; exit 1");
    site.write("known.toml", "name = 'x'\nknown_failures = ['a::total fails']");

    site.line("soak known.toml --runs 1 -- sh suite").fails(&["exit_code"], &[]);
    assert_eq!(found(&site), ["b::total fails"]);

    site.write("suite", "exit 0");
    site.line("run runs/soak").assert(3, &[]);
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
    for (command, runs) in [("run --seed 2", ""), ("soak --seed 1 --runs 4 -j 1", "4 runs")] {
        let ended = site.line(&format!("{command} no-faults -- sh test.sh"));
        ended.assert(2, &[runs]);
        site.shell(&format!("grep -r evidence {}/logs", ended.after("the logs are in ")))
            .assert(0, &[]);
    }
}
