//! `init`, and the commands that find its files in their directory.
//!
//! Goal: two commands lead from an empty directory to a bug, and no file is overwritten.

use std::fs;

use crate::program::Site;

#[test]
fn no_file_is_overwritten() {
    let site = Site::new();
    site.write("system.toml", "mine");
    site.write("system.schema.json", "mine");

    site.line("init").explains(2, &[]);
    site.line("init --example shop").assert(2, &[]);
    assert!(!site.path("web.py").exists());

    assert_eq!(fs::read_to_string(site.path("system.toml")).unwrap(), "mine");

    fs::remove_file(site.path("system.toml")).unwrap();
    site.line("init").assert(0, &[]);
    assert_eq!(fs::read_to_string(site.path("system.schema.json")).unwrap(), "mine");
}

#[test]
fn compose_file_gets_the_command_that_tests_it() {
    let site = Site::new();
    site.write("compose.yaml", "");
    site.line("init").assert(0, &["soak -s compose.yaml"]);
}

#[test]
fn directory_with_no_system_or_with_two_is_refused() {
    let site = Site::new();
    site.line("soak").explains(2, &["splitbrain init"]);

    site.write("node.toml", "run = []\nworkload = 'echo'");
    site.line("soak").explains(2, &[]);
    site.line("init").assert(2, &["node.toml already exists"]);
    site.line("soak node.toml").assert(2, &["write --system node.toml"]);
    site.script("mine.sh", "#!/bin/sh");
    site.line("run mine.sh").assert(2, &["write --bin mine.sh"]);
    site.write("system.toml", "");
    site.line("soak").explains(2, &["both"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn example_runs_and_loses_writes_only_without_syncs() {
    let site = Site::new();
    site.line("init").assert(0, &[]);
    let fault = "[[fault]]\nat = '2s'\npower_loss = 'all'\nfor = '1s'";
    site.write("loss.toml", &format!("name = 'x'\nworkload.duration = '8s'\n{fault}"));

    site.line("run loss.toml").assert(0, &[]);
    site.line("run loss.toml --set synchronous=off").fails(&["no_lost_write"], &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn soak_tests_its_saved_findings_first() {
    let site = Site::new();
    let journal = include_str!("../nodes/journal.py");
    site.script("journal.py", journal);
    site.write(
        "node.toml",
        "run = ['./journal.py', 'no-sync']\nworkload = 'set'\nnodes = 1\nfaults = ['power_loss']",
    );
    let found = site.line("soak --seed 1 --jobs 1");
    found.fails(&["no_lost_write"], &["FAILURE 1"]);
    assert!(site.path(found.after("report: ")).is_file());

    // The finding decides, whether or not the search goes on, and however the flags are spelled.
    for flags in ["", "-s node.toml -w set --disk-model journaled --env UNUSED=1"] {
        let again = site.line(&format!("soak {flags}"));
        again.fails(&["no_lost_write"], &["1 saved finding still fails"]);
        assert!(!again.text.contains("seeds from"), "{}", again.text);
        let page = fs::read_to_string(site.path(again.after("Report: "))).unwrap();
        assert!(page.contains("still fails"));
    }
    site.line("soak --runs 1 --shrink 0").assert(1, &["still fails", "seeds from"]);

    // Without its faults, the finding says nothing.
    let other = site.line("soak --faults pause --runs 1 --shrink 0");
    assert!(other.text.contains("it needs the fault power_loss"), "{}", other.text);

    site.script("journal.py", &journal.replace("no-sync", "mended"));

    // Regression: with another flag, only the recorded seed was tried, and nothing was printed.
    for flags in ["", "--env UNUSED=1"] {
        let fixed = site.line(&format!("soak --runs 1 {flags}"));
        assert!(fixed.code != 1 && fixed.text.contains("new seeds passed"), "{}", fixed.text);
    }
}

/// Regression: the finding kept its three nodes, and so failed the corrected system for ever.
#[test]
#[ignore = "long, needs servers"]
fn finding_does_not_outlast_the_size_of_its_cluster() {
    let site = Site::new();
    let correct = site.line("explain redis-single").text;

    site.write("system.toml", &correct.replace("nodes = 1", "nodes = 2"));
    site.line("soak --seed 1 --jobs 1 --shrink 0 --faults pause").assert(1, &[]);

    site.write("system.toml", &correct);
    site.line("run runs/soak").assert(2, &["found with 2 nodes"]);
    let soak = site.line("soak --runs 1 --faults pause");
    assert!(soak.code != 1 && soak.text.contains("found with 2 nodes"), "{}", soak.text);
}

/// Regression: the finding kept its setting, and so failed a soak of the safe default.
#[test]
#[ignore = "long, needs servers"]
fn finding_counts_only_with_its_setting() {
    let site = Site::new();
    let safe = site.line("explain redis-single").text;
    let soak = |flags| site.line(&format!("soak -w set --faults power_loss --shrink 0 {flags}"));

    site.write("system.toml", &safe);
    soak("--seed 1 --jobs 1 --set appendfsync=no").assert(1, &[]);
    let ended = soak("--runs 1");
    assert!(ended.code != 1 && ended.text.contains("value of appendfsync"), "{}", ended.text);

    site.write("system.toml", &safe.replace(r#"default = "always""#, r#"default = "no""#));
    soak("").assert(1, &["still fails"]);

    site.write("system.toml", &safe.replace("--appendfsync {appendfsync}", "--appendfsync always"));
    let ended = soak("--runs 1 --set appendfsync=no");
    assert!(ended.code != 1 && ended.text.contains("only its recorded seed"), "{}", ended.text);
}

/// Regression: `run` crashed a node whose file says that it need not survive that.
#[test]
#[ignore = "long, needs virtual time"]
fn run_injects_only_the_faults_of_the_node_file() {
    let site = Site::new();
    site.line("init --example broadcast").assert(0, &[]);
    site.write("node.toml", "run = ['./mine.py']\nworkload = 'broadcast'\nfaults = ['slow_disk']");

    let ended = site.line("run --seed 1");
    assert!(ended.text.contains("left out: all-killed"), "{}", ended.text);
    assert!(ended.text.contains("random-"), "{}", ended.text);
}

#[test]
#[ignore = "long, needs virtual time"]
fn nodes_flag_is_a_number_in_every_command() {
    let site = Site::new();
    site.line("init --example broadcast").assert(0, &[]);

    // Regression: `test` took 5 as the name of a single node.
    for line in [
        "test -w broadcast --bin ./mine.py --nodes 5 --time-limit 1 --seed 1",
        "run no-faults --nodes 5 --seed 1",
    ] {
        let ended = site.line(line);
        let scenario = site.path(ended.after("report: ")).with_file_name("scenario.toml");
        assert!(fs::read_to_string(scenario).unwrap().contains("nodes = 5"), "{line}");
    }
}
