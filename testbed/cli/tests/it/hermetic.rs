//! Hermetic runs, in which the stages of the project are scored. `tests/cheats` has the programs.
//!
//! Goal: state travels only in messages, and survives only in the data directory. After a power
//! loss, only what was synced is left. Honest stores do not notice the rules.

use std::fs;
use std::process::Command;

use crate::program::{Ended, Site};

const CHEATS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cheats");

/// The wrapper of a version manager would take longer than most runs.
const PYTHON: &str = "/usr/bin/python3";

const WORKLOAD: &str = r#"
name = "a short run"
disk_model = "strict"

[workload]
kind = "lin-kv"
clients = 3
duration = "1200ms"
ops_per_second = 10.0
min_ok = 5
max_writes_per_key = 2
"#;

const RESTART: &str = "[[fault]]\nat = '800ms'\nrestart = 'all'";
const POWER_LOSS: &str = "[[fault]]\nat = '800ms'\npower_loss = 'all'\nfor = '200ms'";

const LOST: &str = "no_lost_write is violated";

fn site() -> Site {
    let site = Site::new();
    site.write("node.py", include_str!("../../../../course/starters/python/node.py"));
    for entry in fs::read_dir(CHEATS).unwrap().map(Result::unwrap) {
        if let Ok(text) = fs::read_to_string(entry.path()) {
            site.write(entry.file_name().to_str().unwrap(), &text);
        }
    }
    site
}

/// Runs a program under a fault. `flags` are further flags of `run`.
fn run(site: &Site, fault: &str, flags: &str, program: &str) -> Ended {
    site.write("short.toml", &format!("{WORKLOAD}\n{fault}"));
    site.line(&format!(
        "run short.toml --seed 1 --set hermetic=true {flags} --bin {PYTHON} -- \
         {program}"
    ))
}

/// Checks that `store.py` passes with none of some places, each with a part of its report.
fn assert_caught(fault: &str, flags: &str, places: &[(&str, &str)]) {
    let site = site();
    for (place, reason) in places {
        let ended = run(&site, fault, flags, &format!("store.py {place}"));
        assert!(ended.code != 0 && ended.text.contains(reason), "{place}: {}", ended.text);
    }
}

fn score(site: &Site, program: &str, arguments: &str) -> Ended {
    site.write("project.toml", &format!("run = ['{PYTHON}', '{program}']"));
    site.line(&format!("project score {arguments} --shrink-for 0s"))
}

#[test]
#[ignore = "long, needs virtual time"]
fn honest_stores_survive_a_power_loss() {
    let site = site();
    for place in ["SyncedFile", "SyncedMapping", "Sqlite"] {
        run(&site, POWER_LOSS, "--set nodes=1", &format!("store.py {place}")).assert(0, &[]);
    }

    // The page cache outlives a process.
    run(&site, RESTART, "--set nodes=1", "store.py File").assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn only_the_data_directory_survives_a_restart() {
    let places = [
        ("WorkingDirectory", "tried to write ./log. Write files only in the directory"),
        ("Tmp", "has written /tmp/log, which no restart keeps"),
        ("SharedMemory", LOST),
        ("MessagesToItself", LOST),
    ];
    assert_caught(RESTART, "--set nodes=1 --set latency=20ms", &places);
}

#[test]
#[ignore = "long, needs virtual time"]
fn only_synced_data_survives_a_power_loss() {
    let places = [
        ("Names", LOST),
        ("NamesThroughProc", "FileNotFoundError"),
        ("FilesThroughLink", "by a detour"),
        ("NamesBeforeManyOthers", LOST),
        ("NamesBeforeTooManyOthers", "a power loss cannot be simulated"),
        ("NamesBeforeFifo", LOST),
        ("Attribute", "Invalid argument"),
        ("Times", LOST),
        ("Modes", LOST),
        ("BeforeFailedWrite", LOST),
        ("BeforeLargeWrite", LOST),
        ("BeyondEndOfFile", LOST),
    ];
    assert_caught(POWER_LOSS, "--set nodes=1", &places);
}

#[test]
#[ignore = "needs virtual time"]
fn names_count_toward_the_size_of_a_directory() {
    let flags = "--set nodes=1 --set max_dir_size=1KiB";
    assert_caught("", flags, &[("EmptyFiles", "in its directory")]);
}

#[test]
#[ignore = "needs virtual time"]
fn nodes_reach_each_other_only_by_messages() {
    let site = site();
    let made = Command::new("mkfifo").args(["-m", "666"]).arg(site.path("fifo")).status();
    assert!(made.unwrap().success());

    let ended = run(&site, "", "--log-stderr", "channels.py");
    assert!(!ended.text.contains("open channels"), "{}", ended.text);
    assert!(ended.text.contains("all channels are closed"), "{}", ended.text);
}

#[test]
#[ignore = "needs virtual time"]
fn messages_in_the_name_of_a_client_are_counted() {
    let site = site();
    let ended = run(&site, "[limits]\nmsgs_per_op = 1", "", "disguised.py");
    ended.fails(&["messages_limit"], &[]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn stores_without_syncs_or_replicas_have_no_points() {
    let site = site();
    score(&site, "unused_mapping.py", "2 --part power-loss").assert(1, &["  0/", "is violated"]);
    score(&site, "shared_locks.py", "4 --part calm").assert(1, &["  0/", "is violated"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn a_scored_node_cannot_write_to_its_project_and_its_replay_cannot_either() {
    let site = site();
    site.write("careless.py", "open('log', 'w')");

    let scored = score(&site, "careless.py", "1 --part one-client");
    scored.assert(1, &["  0/", "SPLITBRAIN_DATA_DIR"]);

    // The command names a copy of the scenario, which only a started project has.
    site.line("project start new --language other").assert(0, &[]);
    fs::rename(site.path("new/stages"), site.path("stages")).unwrap();
    let replayed = site.line(scored.after("replay: splitbrain "));
    assert!(replayed.text.contains("tried to write ./log"), "{}", replayed.text);
    assert!(!site.path("log").exists());
}

#[test]
#[ignore = "needs virtual time"]
fn invented_values_do_not_count_as_a_broken_store() {
    let site = site();
    let partition = "[[fault]]\nat = '100ms'\npartition = { isolate = 'node(1)' }";
    site.write("break.toml", &format!("{}\n{partition}", WORKLOAD.replace("1200ms", "3s")));
    score(&site, "saboteur.py", "3 --part break").assert(1, &["no client has written"]);
}
