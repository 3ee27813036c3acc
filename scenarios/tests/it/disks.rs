//! Disks in virtual time: each fault exposes the flaw that it is for, and spares correct programs.

use std::fs;

use testbed::spec::system::DiskModel;

use crate::program::{Ended, Site, violates};
use crate::sut;

fn site() -> Site {
    let site = Site::new();
    site.script("journal.py", include_str!("../nodes/journal.py"));
    site
}

/// Runs one node with a flaw under one fault.
fn run(site: &Site, model: &str, fault: &str, flaw: &str) -> Ended {
    let scenario = format!(
        "name = 'x'\ndisk_model = '{model}'\n[cluster]\nnodes = 1\n\
         [workload]\nkind = 'set'\nduration = '8s'\nmin_ok = 10\n\
         [[fault]]\nat = '2s'\n{fault}\nfor = '1s'\n"
    );
    site.write("x.toml", &scenario);
    site.line(&format!("run x.toml --seed 1 --virtual-time --bin ./journal.py -- {flaw}"))
}

fn disk(fault: &str) -> String {
    format!("disk = {{ node = 'all', fault = '{fault}' }}")
}

#[test]
#[ignore = "long, needs virtual time"]
fn node_without_fsync_loses_writes_and_the_report_says_which() {
    let site = site();
    run(&site, "journaled", "power_loss = 'all'", "none").assert(0, &[]);
    run(&site, "journaled", "kill = 'all'", "no-sync").assert(0, &[]);

    let loss = "loses bytes 0..";
    run(&site, "journaled", "power_loss = 'all'", "no-sync")
        .assert(1, &[loss, "of log, written from 0."]);
    let replay = site.line("replay x.toml --seed 1 --bin ./journal.py -- no-sync");
    assert!(replay.text.contains("its disk loses bytes 0.."), "{}", replay.text);

    let kept = site.path("runs/x/journal.py/1");
    for file in ["report.html", "disk-losses.txt"] {
        assert!(fs::read_to_string(kept.join(file)).unwrap().contains(loss), "{file}");
    }
}

/// Regression: such a node passed, whether it synced or not.
#[test]
#[ignore = "long, needs virtual time"]
fn power_loss_that_cannot_reach_the_data_is_inconclusive() {
    let site = site();
    run(&site, "journaled", "power_loss = 'all'", "wrong-directory")
        .assert(3, &["cannot reach ./log", "--scratch"]);

    // The user has the last word, and the command of a replay repeats it.
    site.line("run x.toml --seed 1 --scratch log --bin ./journal.py -- wrong-directory")
        .assert(0, &[]);
    site.line("run x.toml --seed 1 --scratch log --bin ./journal.py -- no-sync")
        .assert(1, &["--scratch log"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn missing_sync_of_a_directory_matters_only_under_the_strict_model() {
    let site = site();
    let fault = "power_loss = 'all'";
    run(&site, "journaled", fault, "no-directory-sync").assert(0, &[]);
    run(&site, "strict", fault, "no-directory-sync").assert(1, &["the creation of log"]);
    run(&site, "strict", fault, "none").assert(0, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn node_may_exit_when_its_disk_fails_but_must_not_ignore_it() {
    let site = site();
    run(&site, "journaled", &disk("failed-fsync"), "none").assert(0, &["loses bytes"]);
    run(&site, "journaled", &disk("full"), "none").assert(0, &[]);
    run(&site, "journaled", &disk("full"), "ignores-errors").assert(1, &["lost"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn torn_record_must_be_cut_off() {
    let site = site();
    let faults = format!("{}\nfor = '1s'\n[[fault]]\nat = '5s'\nkill = 'all'", disk("torn-tail"));
    run(&site, "journaled", &faults, "none").assert(0, &[]);
    run(&site, "journaled", &faults, "keeps-torn-tail").assert(1, &["the log is damaged"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn bit_flip_without_a_matching_file_is_inconclusive() {
    let fault = "disk = { node = 'all', fault = 'bit-flip', files = '*.wal' }";
    run(&site(), "journaled", fault, "none").assert(3, &["no file with content matches"]);
}

#[test]
fn pattern_and_model_are_checked_and_written_back() {
    let parse = |text: &str| sut("etcd").parse("x", "x.toml", text);
    let with = |fields: &str| {
        parse(&format!(
            "name = 'x'\ndisk_model = 'strict'\n[[fault]]\nat = '1s'\n\
             disk = {{ node = 'any', {fields} }}"
        ))
    };

    let scenario = with("fault = 'bit-flip', files = 'wal/*.wal'").unwrap();
    let again = parse(&scenario.to_toml()).unwrap();
    assert_eq!(again.faults, scenario.faults);
    assert_eq!(again.disk_model, Some(DiskModel::Strict));

    for (fields, remedy) in [
        ("fault = 'bit-flip'", "such as files ="),
        ("fault = 'bit-flip', files = '['", "write one such as"),
        ("fault = 'bit-flip', files = '*', where = 'tail'", "remove one"),
        ("fault = 'full', files = '*'", "only for bit-flip"),
    ] {
        let message = with(fields).unwrap_err().to_string();
        assert!(message.starts_with("x.toml:5: ") && message.contains(remedy), "{message}");
    }
}

/// Whether a system loses an acknowledged write in the scenario `power-loss`.
fn loses_writes(site: &Site, flags: &str, seed: u64) -> bool {
    let line = format!("run power-loss --backend virtual --json --seed {seed} {flags}");
    let output = site.command(&Vec::from_iter(line.split(' '))).output().unwrap();
    let summary: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();

    let has_lost = violates(&summary["batches"][0], "no_lost_write");
    assert!(has_lost || output.status.success(), "{summary:#}");
    has_lost
}

#[test]
#[ignore = "long, needs servers"]
fn redis_loses_writes_unless_it_syncs_each() {
    let site = Site::new();
    let flags = |mode| format!("--system redis:plain -w set --set appendfsync={mode}");
    let seed = (1..=5).find(|seed| loses_writes(&site, &flags("everysec"), *seed)).unwrap();
    assert!(!loses_writes(&site, &flags("always"), seed));
}
