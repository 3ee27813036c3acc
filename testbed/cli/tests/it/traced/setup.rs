//! The cache of `setup`.
//!
//! Goal: a run is the same with and without the cache, and never gets a stale result.
//! Method: the server prints the file that the setup has made, and exits.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use crate::program::Site;

/// Makes a setup costly enough to be cached.
const WORK: &str = "dd if=/dev/zero of=/dev/null count=2000";

const SERVER: &str = "cd {dir}; ls -fils data > list; echo made: $(cat data/made /tmp/left)";

fn site(setup: &str, more: &str) -> Site {
    let site = Site::new();

    // The hard links of other tests change the ctime of the program, and so the key of the cache.
    let copy = "cp splitbrain own && mv own splitbrain";
    let copied = Command::new("sh").args(["-c", copy]).current_dir(site.path("bin")).status();
    assert!(copied.unwrap().success());

    let system = format!(
        "nodes = 1\nsetup = '{WORK}; ({setup}) > {{dir}}/data/made'\nclient.builtin = 'etcd'\n\
         process = [{{ run = '{SERVER}' }}]\n{more}"
    );
    site.write("x.toml", &system);
    site
}

fn made(site: &Site, flags: &str) -> String {
    site.line(&format!("replay no-faults --system x.toml {flags}")).after("| made: ").to_owned()
}

/// The time at which each entry of the cache was stored.
fn entries(site: &Site) -> Vec<(i64, i64)> {
    let dirs = fs::read_dir(site.path(".cache/splitbrain/setup")).into_iter().flatten();
    let dirs = dirs.map(|entry| entry.unwrap().metadata().unwrap());
    dirs.map(|dir| (dir.ctime(), dir.ctime_nsec())).collect()
}

#[test]
#[ignore = "needs virtual time"]
fn run_is_the_same_with_and_without_the_cache() {
    let site = site("sleep 1; touch {dir}/data/b {dir}/data/a; od -N8 /dev/urandom", "");
    let calls = || {
        made(&site, "--seed 1 --calls calls.log");
        fs::read_to_string(site.path("calls.log")).unwrap()
    };
    let without = calls();

    // Another seed fills the cache.
    fs::remove_dir_all(site.path(".cache")).unwrap();
    made(&site, "--seed 2");
    let stored = entries(&site);

    assert!(calls() == without);
    assert_eq!(entries(&site), stored);
}

/// Regression: the run got the damaged files.
#[test]
#[ignore = "needs virtual time"]
fn damaged_entry_is_made_again() {
    let site = site("echo whole", "");
    assert_eq!(made(&site, "--seed 1"), "whole");

    for damage in ["rm files/n1/data/made", ": > files/n1/data/made", "rm -r files"] {
        site.shell(&format!("cd .cache/splitbrain/setup/* && {damage}")).assert(0, &[]);
        assert_eq!(made(&site, "--seed 1"), "whole", "{damage}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn every_changed_input_makes_the_setup_run_again() {
    let site = site(
        "cat read; test -r tested && echo found; ls listed; echo {word}",
        "parameters.word = 'one'",
    );
    fs::create_dir(site.path("listed")).unwrap();

    for (file, text, wanted) in [
        ("read", "a ", "a one"),
        ("read", "b ", "b one"),
        ("tested", "", "b found one"),
        ("listed/new", "", "b found new one"),
    ] {
        site.write(file, text);
        assert_eq!(made(&site, "--seed 1"), wanted);
    }
    assert_eq!(made(&site, "--seed 1 --set word=two"), "b found new two");
    assert_eq!(entries(&site).len(), 2);
}

#[test]
#[ignore = "needs virtual time"]
fn setup_that_depends_on_its_run_or_has_other_effects_is_not_cached() {
    let service = "services.helper.run = 'echo {seed} > {shared}/seed; sleep 100'";
    for (setup, more, wanted) in [
        ("echo {seed}", "", ["1", "2"]),
        ("sleep 1; cat {shared}/seed", service, ["1", "2"]),
        ("echo >> count; wc -l < count", "", ["1", "1"]),
        ("echo here > /tmp/left", "", ["here", "here"]),
    ] {
        let site = site(setup, more);
        assert_eq!(["--seed 1", "--seed 2"].map(|seed| made(&site, seed)), wanted, "{setup}");
        assert_eq!(entries(&site), [], "{setup}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn setups_of_nodes_and_services_are_cached_unless_they_need_a_running_service() {
    let service = format!(
        "files.address = '{{db_ip}}/7000'\n[services.db]\n\
         setup = '{WORK}; echo ok > {{dir}}/data/made'\n\
         run = 'cat {{dir}}/data/made && python3 -m http.server 7000'\n\
         ready = 'bash -c \": </dev/tcp/{{ip}}/7000\"'"
    );

    let calls = "bash -c \": </dev/tcp/$(cat {dir}/address)\" && echo up || echo down";
    for (setup, is_cached) in [("echo up", true), (calls, false)] {
        let site = site(setup, &service);
        assert_eq!(made(&site, "--seed 1"), "up");
        let stored = entries(&site);
        assert_eq!(made(&site, "--seed 2"), "up");
        assert_eq!(entries(&site), stored);

        let entry = fs::read_dir(site.path(".cache/splitbrain/setup")).unwrap().next().unwrap();
        let files = entry.unwrap().path().join("files");
        assert!(files.join("db/data/made").exists());
        assert_eq!(files.join("n1/data/made").exists(), is_cached);
    }
}
