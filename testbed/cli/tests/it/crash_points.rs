//! Crash points reach the first start, recoveries and rare steps, and a soak tries the stricter
//! disk models.
//!
//! Method: a store with one flaw for each of these, and the same store without a flaw.

use crate::program::{Ended, Site};
use crate::sut;

const SHORT: &str = "name = 'x'\ncluster.nodes = 1\n\
                     workload = { duration = '1s', clients = 2, min_ok = 0 }\n";

fn site(faults: &str) -> Site {
    let site = Site::new();
    site.script("careless.py", include_str!("../nodes/careless.py"));
    site.write("x.toml", &format!("{SHORT}{faults}"));
    site
}

fn with_flaw(site: &Site, command: &str, flaw: &str) -> Ended {
    site.line(&format!("{command} -w set --set nodes=1 --bin ./careless.py -- {flaw}"))
}

/// Tries crash points until the first failure, and replays it.
fn finds(scenario: &str, flaw: &str, parts: &[&str]) {
    let site = site("");
    let soak = format!("soak {scenario} --crash-points --seed 1 --runs 150 --jobs 1 --fail-fast");
    let found = with_flaw(&site, &soak, flaw);
    found.assert(1, parts);
    site.line(found.after("replay: ")).assert(1, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn finds_a_flaw_of_the_first_start() {
    finds("x.toml", "start-up", &["during start-up"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn finds_a_flaw_of_the_recovery() {
    finds("x.toml", "recovery", &["shrunk to 2 faults"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn finds_a_flaw_of_a_compaction() {
    finds("", "compaction", &["shrunk to 1 fault"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn correct_store_passes_every_point_under_the_strictest_model() {
    let ended = with_flaw(&site(""), "soak --crash-points --seed 1 --disk-model strict", "none");
    ended.assert(0, &[]);

    let (fired, listed) = ended.after("crash points").trim().split_once(" of ").unwrap();
    assert!(listed.starts_with(&format!("{fired},")), "{ended:?}");
}

#[test]
#[ignore = "long, needs virtual time"]
fn failure_under_a_stricter_model_counts_only_with_the_flag() {
    let fault = "[[fault]]\npoint = { before = 'sync', nth = 2 }\npower_loss = 'all'";
    let soak = "soak x.toml --seed 1 --runs 30 --jobs 1";
    with_flaw(&site(fault), soak, "none").assert(0, &["and strict in", "30 runs"]);

    for (flaw, model) in [("trusts-size", "writeback"), ("no-directory-sync", "strict")] {
        let site = site(fault);
        let flag = format!("--disk-model {model}");
        let ended = with_flaw(&site, soak, flaw);
        ended.assert(0, &[&flag, "under the disk model journaled"]);
        site.line("check runs/soak --out all").assert(0, &[&flag]);
        site.line("check all").assert(0, &[&flag]);

        let replay = ended.after("replay: ");
        site.line(replay).assert(1, &[]);
        let run = replay.replacen(" replay ", " run --disk-model journaled ", 1);
        // Everything holds there, though one seed of a saved failure is too few for a pass.
        site.line(&run).explains(3, &["disk model: journaled"]);
    }
}

/// A server that is not ready is a mistake of the user, unless a crash has brought it there.
#[test]
#[ignore = "long, needs virtual time"]
fn servers_and_services_must_start_after_a_crash_in_their_first_start() {
    let in_place = "test -e id || (echo a; echo b) > id";
    let by_rename = "test -e id || ((echo a; echo b) > new; mv new id)";

    for target in ["all", "db"] {
        let site = site(&format!(
            "[[fault]]\nwhen = 'start-up'\npoint = {{ after = 'write' }}\nkill = '{target}'"
        ));
        site.write("sqlite.py", include_str!("../files/sqlite.py"));

        for (create, code) in [(in_place, 1), (by_rename, 0)] {
            let run = format!("run = 'cd {{dir}}; {create}; grep -q b id && exec sleep 999'");
            let ready = "ready = 'grep -q b {dir}/id'";
            let system = format!(
                "promises = ['linearizable']\n\
                 client.run = 'python3 sqlite.py {{shared}}/db none {{ip}}'\n\
                 probe.{ready}\n[[process]]\n{run}\n[services.db]\n{run}\n{ready}"
            );
            site.write("mine.toml", &system);
            site.line("run x.toml --seed 1 --system mine.toml").assert(code, &[]);
        }
    }
}

#[test]
fn wrong_faults_of_the_start_up_are_refused() {
    for (fields, remedy) in [
        ("kill = 'all'", "add `point`"),
        ("pause = 'all'\npoint = { after = 'sync' }", "`power_loss`"),
        ("kill = 'all'\npoint = { after = 'sync' }\nfor = '1s'", "remove its end"),
        ("kill = 'leader'\npoint = { after = 'sync' }", "without a role"),
    ] {
        let text = format!("name = 'x'\n[[fault]]\nwhen = 'start-up'\n{fields}");
        let error = sut("etcd").parse("x", "x.toml", &text).unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}

/// Regression: a store that never syncs passed, since its loss was blamed on a stricter model.
#[test]
#[ignore = "long, needs virtual time"]
fn failure_that_needs_no_stricter_model_counts() {
    let site = site(
        "crash_state = 'torn'\n\
         [[fault]]\nat = '600ms'\npoint = { after = 'write' }\npower_loss = 'all'",
    );
    site.script("journal.py", include_str!("../nodes/journal.py"));

    let soak = "soak x.toml --runs 60 --fail-fast --shrink 0 --seed 1 -w set";
    let ended = site.line(&format!("{soak} --bin ./journal.py -- no-sync"));
    ended.fails(&["no_lost_write"], &[]);
    let replay = ended.after("test a fix: ").replacen(" run ", " replay ", 1);
    site.line(&replay).fails(&["no_lost_write"], &[]);
}
