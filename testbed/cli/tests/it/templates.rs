//! Test templates: directories of commands with the prefixes of Antithesis.
//!
//! Goal: in every seed, a command runs only where its prefix allows. The commands check that
//! themselves, with locks that a kill releases.

use std::fs;

use crate::program::Site;

const SYSTEM: &str = "nodes = 1\ntolerates = ['pause', 'kill']\nsettle = '1s'\n\
    client.builtin = 'redis'\nparameters.aof = 'yes'\n[[process]]\n\
    run = 'exec redis-server --protected-mode no --dir {dir}/data --appendonly {aof}'";

const PING: &str = "timeout 0.3 redis-cli -h n1 ping";

/// A site with these commands in `suite/`, and the scenario `brief.toml`.
fn site(commands: &[(&str, &str)], faults: &str) -> Site {
    let site = Site::new();
    site.write("db.toml", SYSTEM);
    site.write("brief.toml", &format!("name = 'x'\nworkload.duration = '6s'\nfault = [{faults}]"));
    for (name, text) in commands {
        let name = format!("suite/{name}");
        fs::create_dir_all(site.path(&name).parent().unwrap()).unwrap();
        site.script(&name, &format!("#!/bin/sh -ex\ncd /tmp\n{text}\n"));
    }
    site
}

#[test]
#[ignore = "long, needs virtual time"]
fn commands_run_only_where_their_prefixes_allow() {
    // Its arguments are the modes of the locks against all commands, and against drivers.
    let helper = "test -e first; test ! -e last; test ! -e other
        exec 8> all 9> drivers; flock -n $1 8; flock -n $2 9
        : > open.$$; sleep 0.9; rm open.$$";
    let work = "/opt/antithesis/test/v1/a/helper_work";
    let first = "test ! -e all; sleep 7; mkdir first";
    let driver = |mode| format!("test ! -e singleton; : > driven; {work} -s {mode}");
    let last = format!("test -e driven; {work} -x -x; : > last");
    let site = site(
        &[
            ("a/helper_work", helper),
            ("a/first_one", first),
            ("a/first_two", first),
            ("a/parallel_driver_x", &driver("-s")),
            ("a/serial_driver_x", &driver("-x")),
            ("a/singleton_driver_x", &format!("mkdir driven singleton; {work} -s -x")),
            ("a/anytime_x", &format!("{work} -s -u")),
            ("a/eventually_x", &last),
            ("a/finally_x", &format!("{last}; test ! -e open.*")),
            ("b/anytime_x", "test ! -e first; : > other"),
        ],
        "",
    );

    // A soak passes only if each command has started.
    site.line("soak brief.toml --seed 1 --runs 9 -j 1 -- suite").assert(0, &["4 a/finally_x"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn parallel_drivers_overlap_and_only_eventually_kills_them() {
    let run = |commands: &[_]| site(commands, "").line("run brief.toml -- suite");
    run(&[("parallel_driver_x", "flock -n x sleep 0.01")])
        .fails(&["exit_code"], &["parallel_driver_x"]);

    let slow = ("serial_driver_x", "sleep 20; : > done");
    run(&[slow, ("finally_x", "test -e done")]).assert(0, &[]);
    run(&[slow, ("eventually_x", "sleep 30; test -e done")])
        .fails(&["exit_code"], &["eventually_x"]);
    run(&[slow, ("first_x", "exit 3")]).fails(&["exit_code"], &["first_x", "without any fault"]);
}

#[test]
#[ignore = "long, needs applications"]
fn faults_spare_the_first_and_the_last_command_and_quiet_periods() {
    let driver = format!(
        "sleep 0.1; {PING} && exit 1; $ANTITHESIS_STOP_FAULTS 2; {PING}
         sleep 1.5; {PING}; sleep 2; ! {PING}"
    );
    let pauses = ["0s", "1s", "3s"].map(|at| format!("{{ at = '{at}', pause = 'all' }}"));
    let commands = [
        ("first_x", &*format!("sleep 4; {PING}")),
        ("singleton_driver_x", &driver),
        ("finally_x", PING),
    ];
    site(&commands, &pauses.join(",")).line("run brief.toml -s db.toml -- suite").assert(0, &[]);
}

#[test]
#[ignore = "nightly, needs applications"]
fn soak_finds_a_lost_write_and_needs_every_command_to_pass() {
    let driver = "if redis-cli -e -h n1 incr count; then echo >> acknowledged; fi";
    let check = "test $(redis-cli -h n1 incrby count 0) -ge $(wc -l < acknowledged)";
    let site =
        site(&[("parallel_driver_add", driver), ("eventually_x", check), ("finally_x", check)], "");
    let soak = |flags| site.line(&format!("soak -s db.toml --seed 1 -j 1 {flags} -- suite"));

    soak("--runs 1").explains(3, &[]);
    soak("--runs 4").assert(0, &[]);
    let failed = soak("--runs 10 --fail-fast --set aof=no");
    failed.assert(1, &["shrunk to 1 fault"]);
    site.line(failed.after("replay: ")).assert(1, &[]);
}

#[test]
fn directory_in_which_a_command_would_not_run_is_refused() {
    for names in [
        &["helper_x"][..],
        &["first_x", "finally_x"],
        &["anytime_x", "finaly_x"],
        &["anytime_x", "inner/anytime_x"],
    ] {
        let commands = Vec::from_iter(names.iter().map(|name| (*name, "")));
        site(&commands, "").line("soak -- suite").explains(2, &[]);
    }

    let site = site(&[("serial_driver_x", "")], "");
    site.write("suite/finally_x.py", "");
    site.line("soak -- suite").explains(2, &[]);
}
