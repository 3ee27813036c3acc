//! Workloads and checks that are programs of the user.
//!
//! Goal: they work in every command, and a program that misbehaves never leads to a pass.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::program::{Site, processes, wait_until};
use crate::workloads::{NODE, site};

const GENERATOR: &str = r#"while read -r line; do case $line in
    *final*) echo '[]';; *) echo '{"type":"read","accounts":[0]}';; esac; done"#;

const CHECK: &str = r#"if grep -qF '"value":[101]'
    then echo '{"verdict":"violated","why":"too rich","evidence":[0]}'
    else echo '{"verdict":"holds"}'; fi"#;

const HOLDS: &str = r#"echo '{"verdict":"holds"}'"#;

fn write_workload(site: &Site, generator: &str, check: &str) {
    site.write("generator.sh", generator);
    site.write("check.sh", check);
    site.write(
        "mine.toml",
        "timeout = '3s'\nchecks.modest = 'sh check.sh'\n[generator]\nrun = 'sh generator.sh'\n\
         reads = ['read']\nready = { type = 'read', accounts = [] }",
    );
}

#[test]
#[ignore = "long, needs virtual time"]
fn own_workload_takes_part_in_every_command() {
    let site = site();
    write_workload(&site, GENERATOR, CHECK);
    let flags = format!("no-faults {NODE} -w mine.toml");
    site.line(&format!("run {flags} --seed 1")).assert(0, &["modest"]);
    site.line("test --bin ./services.py -w mine.toml --node-count 1").assert(0, &["modest"]);

    let failed = site.line(&format!("run {flags} --seed 1 -- torn-read"));
    failed.fails(&["modest"], &["too rich"]);
    assert!(fs::read_to_string(site.path(failed.after("report: "))).unwrap().contains("too rich"));
    site.line(&format!("shrink {flags} --check modest --runs 8 -- torn-read")).assert(0, &[]);

    let soak = site.line(&format!("soak {flags} --runs 1 -- torn-read"));
    soak.fails(&["modest"], &["FAILURE 1: modest", "shrunk to"]);
    site.line(soak.after("replay: ")).fails(&["modest"], &["too rich"]);
    assert!(failed.after("replay: ").contains("--workload mine.toml"), "{}", failed.text);

    site.write("x.toml", "name = 'x'\nworkload.kind = 'mine.toml'\nexpect.modest = 'violated'");
    site.line(&format!("run x.toml -w mine.toml {NODE} --seed 1 -- torn-read")).assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn own_check_joins_those_of_a_built_in_workload() {
    let site = site();
    site.write("check.sh", HOLDS);
    site.write("mine.toml", "extends = 'bank'\nchecks.modest = 'sh check.sh'");

    let line = format!("run no-faults {NODE} -w mine.toml --seed 1");
    site.line(&line).assert(0, &["bank, ", ", modest"]);
    site.line(&format!("{line} -- torn-read")).fails(&["bank"], &["wrong-total"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn program_that_misbehaves_is_named() {
    let site = site();
    let fails = |generator: &str, check: &str, parts: &[&str]| {
        write_workload(&site, generator, check);
        site.line(&format!("run no-faults {NODE} -w mine.toml --seed 1")).explains(2, parts);
    };

    let mark = format!("601.{}", std::process::id());
    let scripts: [(&str, &[&str]); 5] = [
        ("echo oops >&2; exit 1", &["oops"]),
        ("true", &[]),
        ("yes", &["`y`"]),
        ("echo {}", &["`{}`"]),
        (&format!("sleep {mark}"), &[]),
    ];
    for (script, evidence) in scripts {
        fails(script, CHECK, evidence);
        fails(GENERATOR, script, evidence);
    }
    wait_until("they are gone", || processes(|line| line == format!("sleep\0{mark}\0")) == 0);

    fails(GENERATOR, &format!("{HOLDS}; exit 1"), &[]);
    fails(GENERATOR, &format!("{HOLDS}; {HOLDS}"), &[]);

    // Regression: shrinking took a crash of the check for a pass.
    write_workload(&site, GENERATOR, &format!("mkdir once || exit 1\n{CHECK}"));
    site.line(&format!("shrink no-faults {NODE} -w mine.toml --seed 1 -- torn-read"))
        .explains(2, &[]);
}

/// Regression: Ctrl-C waited for the timeout of the program.
#[test]
#[ignore = "needs virtual time"]
fn ctrl_c_ends_the_wait_for_a_program() {
    let mark = format!("602.{}", std::process::id());
    let hang = format!("sleep {mark}");
    let hanging = || processes(|line| line == format!("sleep\0{mark}\0"));

    for (generator, check) in [(hang.as_str(), CHECK), (GENERATOR, hang.as_str())] {
        let site = site();
        write_workload(&site, generator, check);
        let workload = fs::read_to_string(site.path("mine.toml")).unwrap();
        site.write("mine.toml", &workload.replace("'3s'", "'10m'"));

        let line = format!("run no-faults {NODE} -w mine.toml --seed 1");
        let mut run = site.command(&Vec::from_iter(line.split_whitespace()));
        let runner = run.stderr(Stdio::piped()).spawn().unwrap();
        wait_until("the program hangs", || hanging() == 1);

        kill(Pid::from_raw(runner.id().cast_signed()), Signal::SIGINT).unwrap();
        wait_until("the program is gone", || hanging() == 0);
        let ended = runner.wait_with_output().unwrap();
        assert!(!ended.status.success());
        assert!(String::from_utf8_lossy(&ended.stderr).contains("interrupted"), "{ended:?}");
    }
}

/// Regression: the error listed only the built-in checks.
#[test]
fn misspelt_expectation_is_answered_with_the_own_checks() {
    let site = site();
    write_workload(&site, GENERATOR, CHECK);
    site.write("x.toml", "name = 'x'\nworkload.kind = 'mine.toml'\nexpect.modset = 'holds'");

    site.line(&format!("run x.toml -w mine.toml {NODE} --backend real")).explains(2, &[]);
}

#[test]
fn long_name_of_a_request_or_a_check_is_refused() {
    let site = site();
    for text in [
        "extends = 'echo'\nchecks.NAME = 'true'",
        "generator = { run = 'true', reads = ['NAME'], ready = {} }\nchecks.mine = 'true'",
    ] {
        site.write("mine.toml", &text.replace("NAME", &"n".repeat(41)));
        site.line(&format!("test -w mine.toml {NODE}")).explains(2, &["40"]);
    }
}
