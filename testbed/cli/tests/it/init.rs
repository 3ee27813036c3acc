//! `splitbrain init`: its example runs, and it overwrites nothing.

use std::fs;

use crate::program::Site;

#[test]
fn no_file_is_overwritten() {
    let site = Site::new();
    site.write("system.toml", "mine");
    site.write("system.schema.json", "mine");

    site.line("init").explains(2, &[]);
    site.line("init -o other.toml").assert(0, &[]);
    for file in ["system.toml", "system.schema.json"] {
        assert_eq!(fs::read_to_string(site.path(file)).unwrap(), "mine");
    }
}

#[test]
fn compose_file_gets_the_command_that_tests_it() {
    let site = Site::new();
    site.write("compose.yaml", "");
    site.line("init compose.yaml").explains(2, &["soak -s compose.yaml"]);
    site.line("init").assert(0, &["soak -s compose.yaml"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn example_runs_and_loses_writes_only_without_syncs() {
    let site = Site::new();
    site.line("init").assert(0, &[]);
    let fault = "[[fault]]\nat = '2s'\npower_loss = 'all'\nfor = '1s'";
    site.write("loss.toml", &format!("name = 'x'\nworkload.duration = '8s'\n{fault}"));

    site.line("run loss.toml -s system.toml").assert(0, &[]);
    site.line("run loss.toml -s system.toml --set synchronous=off").fails(&["no_lost_write"], &[]);
}
