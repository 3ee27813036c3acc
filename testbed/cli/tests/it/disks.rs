//! Disks in virtual time: each fault exposes the flaw that it is for, and spares correct programs.

use std::fs;

use testbed::spec::scenario::CrashState;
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
    site.line(&format!("run x.toml --seed 1 --bin ./journal.py -- {flaw}"))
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
        .fails(&["no_lost_write"], &[loss, "of log, written from 0."]);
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
    run(&site, "journaled", "power_loss = 'all'", "wrong-directory").explains(3, &[]);

    // The user has the last word, and the command of a replay repeats it.
    site.line("run x.toml --seed 1 --scratch log --bin ./journal.py -- wrong-directory")
        .assert(0, &["declared as scratch: ./log"]);
    site.line("run x.toml --seed 1 --scratch log --bin ./journal.py -- no-sync")
        .fails(&["no_lost_write"], &["--scratch log"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn sync_of_a_new_file_saves_its_name_except_under_the_strict_model() {
    let site = site();
    let fault = "power_loss = 'all'";
    run(&site, "journaled", fault, "no-directory-sync").assert(0, &[]);
    run(&site, "strict", fault, "no-directory-sync")
        .fails(&["no_lost_write"], &["the creation of log"]);
    run(&site, "strict", fault, "none").assert(0, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn node_may_exit_when_its_disk_fails_but_must_not_ignore_it() {
    let site = site();
    run(&site, "journaled", &disk("failed-fsync"), "none").assert(0, &["loses bytes"]);
    run(&site, "journaled", &disk("full"), "none").assert(0, &[]);
    run(&site, "journaled", &disk("full"), "ignores-errors").fails(&["no_lost_write"], &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn torn_record_must_be_cut_off() {
    let site = site();
    let faults = format!("{}\nfor = '1s'\n[[fault]]\nat = '5s'\nkill = 'all'", disk("torn-tail"));
    run(&site, "journaled", &faults, "none").assert(0, &[]);
    run(&site, "journaled", &faults, "keeps-torn-tail")
        .fails(&["node_stopped"], &["the log is damaged"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn bit_flip_without_a_matching_file_is_inconclusive() {
    let fault = "disk = { node = 'all', fault = 'bit-flip', files = '*.wal' }";
    run(&site(), "journaled", fault, "none").explains(3, &[]);
}

/// Runs a design of `table.py` under one fault. `settings` go to the top of the scenario.
fn run_table(settings: &str, fault: &str, design: &str) -> Ended {
    let site = Site::new();
    site.script("table.py", include_str!("../nodes/table.py"));
    let scenario = format!(
        "name = 'x'\n{settings}\n[cluster]\nnodes = 1\n\
         [workload]\nkind = 'set'\nduration = '2s'\nmin_ok = 1\n\
         [[fault]]\nat = '1s'\n{fault}\nfor = '200ms'\n"
    );
    site.write("x.toml", &scenario);
    site.line(&format!("run x.toml --seed 1 --bin ./table.py -- {design}"))
}

/// Asserts that a power loss shows the flaw of a design, and spares its fix.
fn assert_is_found(settings: &str, point: &str, design: &str, evidence: &str) {
    let fault = format!("power_loss = 'all'\n{point}");
    run_table(settings, &fault, design).assert(1, &[evidence]);
    run_table(settings, &fault, &format!("{design} fixed")).assert(0, &[]);
}

const BEFORE_SYNC: &str = "point = { before = 'sync' }";

/// Regression: all that was written before the workload counted as durable.
#[test]
#[ignore = "long, needs virtual time"]
fn what_the_first_start_has_not_synced_is_lost() {
    assert_is_found("", "", "unsynced-format", "of format, written during start-up");
    assert_is_found("disk_model = 'strict'", "", "no-directory-sync", "no_lost_write");
}

#[test]
#[ignore = "long, needs virtual time"]
fn header_can_survive_without_its_data() {
    assert_is_found("crash_state = 'last-write'", BEFORE_SYNC, "no-barrier", "header is ahead");
}

#[test]
#[ignore = "long, needs virtual time"]
fn small_append_can_leave_zeros() {
    for model in ["journaled", "writeback"] {
        let settings = format!("crash_state = 'sizes'\ndisk_model = '{model}'");
        assert_is_found(&settings, BEFORE_SYNC, "trusts-size", "a record is damaged");
    }
}

/// Regression: these passed, since they also write a diary.
#[test]
#[ignore = "long, needs virtual time"]
fn stores_to_a_mapping_need_a_sync_that_covers_them() {
    assert_is_found("", "", "mapped-no-sync", "of table");
    assert_is_found("", "", "mapped-wrong-range", "of table");
}

/// Regression: it waited for a write across sectors, which this node never makes.
#[test]
#[ignore = "long, needs virtual time"]
fn torn_write_at_a_point_takes_that_write() {
    let fault = disk("torn-tail") + "\npoint = { before = 'write', matching = 'table', nth = 2 }";
    run_table("crash_state = 'torn'", &fault, "no-barrier").assert(0, &["bytes 0..8 of table"]);
}

#[test]
fn pattern_and_model_are_checked_and_written_back() {
    let parse = |text: &str| sut("etcd").parse("x", "x.toml", text).map(|file| file.scenario);
    let with = |fields: &str| {
        parse(&format!(
            "name = 'x'\ndisk_model = 'strict'\ncrash_state = 'all-but-one'\n[[fault]]\nat = '1s'\n\
             disk = {{ node = 'any', {fields} }}"
        ))
    };

    let scenario = with("fault = 'bit-flip', files = 'wal/*.wal'").unwrap();
    let again = parse(&scenario.to_toml()).unwrap();
    assert_eq!(again.faults, scenario.faults);
    assert_eq!(again.disk_model, Some(DiskModel::Strict));
    assert_eq!(again.crash_state, Some(CrashState::AllButOne));

    for (fields, remedy) in [
        ("fault = 'bit-flip'", "such as files ="),
        ("fault = 'bit-flip', files = '['", "write one such as"),
        ("fault = 'bit-flip', files = '*', where = 'tail'", "remove one"),
        ("fault = 'full', files = '*'", "only for bit-flip"),
    ] {
        let message = with(fields).unwrap_err().to_string();
        assert!(message.starts_with("x.toml:6: ") && message.contains(remedy), "{message}");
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
