//! No fault changes a file outside its run, and no scenario runs a command.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use crate::program::{Ended, Site};
use crate::sut;

const LINKED_DATA: &str = "rmdir {dir}/data && ln -s $PWD/mine/data {dir}/data";

/// A system that needs no server, without its `setup`.
const SYSTEM: &str = r#"
nodes = 1
process = [{ run = "exec sleep 600" }]
client = { run = "sh client.sh", operations = ["echo"] }
"#;

const CLIENT: &str =
    r#"exec sed -u 's/"type":"\([a-z]*\)"/"type":"\1_ok"/; s/msg_id/in_reply_to/'"#;

const RUN: &str = "run fault.toml -s system.toml -w echo --seed 1 --keep data --backend";

/// A site with the user's file `mine/data/keep`, which the system may change.
fn site(setup: &str, fault: &str) -> Site {
    let site = Site::new();
    fs::create_dir_all(site.path("mine/data")).unwrap();
    site.write("mine/data/keep", "precious");
    for path in ["mine", "mine/data", "mine/data/keep"] {
        fs::set_permissions(site.path(path), Permissions::from_mode(0o777)).unwrap();
    }

    site.write("system.toml", &format!("setup = '{setup}'{SYSTEM}"));
    site.write("client.sh", CLIENT);
    site.write(
        "fault.toml",
        &format!(
            "name = 'x'\nworkload = {{ duration = '1s', clients = 1, ops_per_second = 20.0 }}\n\
             [[fault]]\nat = '200ms'\nuntil = '700ms'\ndisk = {{ node = 'all', fault = {fault} }}"
        ),
    );
    site
}

#[track_caller]
fn assert_refused(site: &Site, ended: &Ended, why: &str) {
    assert_eq!(fs::read(site.path("mine/data/keep")).unwrap(), b"precious");
    for dir in ["mine", "mine/data"] {
        assert_eq!(fs::read_dir(site.path(dir)).unwrap().count(), 1);
    }
    assert!(ended.code > 1 && ended.text.contains(why), "{}: {}", ended.code, ended.text);
}

#[test]
#[ignore = "needs virtual time"]
fn linked_data_is_not_replaced() {
    for backend in ["virtual", "plain"] {
        for fault in ["'replaced'", "'old-copy', age = '100ms'"] {
            let site = site(LINKED_DATA, fault);
            let ended = site.line(&format!("{RUN} {backend}"));
            assert_refused(&site, &ended, "n1/data is a symbolic link");
        }
    }
}

#[test]
fn log_is_not_written_through_a_link() {
    for (setup, why) in [
        ("rm -r {dir} && ln -s $PWD/mine {dir}", "n1 is a symbolic link"),
        ("ln -sf $PWD/mine/new {dir}/n1.log", "n1.log is a symbolic link"),
        ("ln -f mine/data/keep {dir}/n1.log", "n1.log is a hard link"),
    ] {
        let site = site(setup, "'replaced'");
        assert_refused(&site, &site.line(&format!("{RUN} plain")), why);
    }
}

#[test]
#[ignore = "needs virtual time"]
fn mounted_data_survives_the_fault_and_the_clean_up() {
    let site = site("mount --bind mine/data {dir}/data", "'replaced'");

    // With a /tmp of its own, it can be root without meeting the locks of the real root.
    let script = format!("mount -t tmpfs none /tmp && bin/splitbrain {RUN} plain 2>&1");
    let script = format!("mount -c --bind . /mnt && cd /mnt && {script}");
    let mut command = Command::new("unshare");
    command.args(["-Urm", "sh", "-c", &script]).current_dir(site.path("")).env_remove("TMPDIR");
    let output = command.output().unwrap();

    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let ended = Ended { code: output.status.code().unwrap(), text, ..Ended::default() };
    assert_refused(&site, &ended, "n1/data is a mount point");
}

#[test]
fn scenario_gives_no_free_text_to_a_command_or_a_file() {
    let parse = |system, line| sut(system).parse("x", "x", &format!("name = 'x'\n{line}"));

    for (system, line, remedy) in [
        ("redis-single", "cluster.flags = '$(touch injected.txt)'", "--set flags="),
        ("redis-single", "cluster.flags = '--loadmodule evil.so'", "--set flags="),
        ("redis-single", "cluster.program = 'reboot'", "--set program="),
        ("nats", r#"cluster.sync_interval = "1s\n1s""#, "--set sync_interval="),
        ("kv", "fault = [{ at = '1s', admin = '$(reboot)' }]", "action's `run`"),
        ("kv", "fault = [{ at = '1s', admin = 'a --state b' }]", "action's `run`"),
        ("kv", "fault = [{ at = '1s', admin = 'a/b' }]", "action's `run`"),
        ("kv", "fault = [{ at = '1s', admin = ['`reboot`'] }]", "action's `run`"),
    ] {
        let refusal = parse(system, line).unwrap_err().to_string();
        assert!(refusal.contains(remedy), "{refusal}");
    }

    parse("redis-single", "cluster = { program = 'redis-server', appendfsync = 'no' }").unwrap();
    parse("nats", "cluster.sync_interval = '2s'").unwrap();
    parse("kv", "fault = [{ at = '1s', reshard = 'move 0..9 to 1' }]").unwrap();
}

#[test]
#[ignore = "needs virtual time"]
fn saved_scenario_needs_the_flags_of_its_run_again() {
    let site = site("", "'replaced'");
    site.write("system.toml", &format!("parameters.flags = ''{SYSTEM}"));
    site.write("own.toml", "extends = 'echo'\nchecks.mine = 'sh check.sh'");
    site.write("check.sh", r#"echo '{"verdict":"holds"}'"#);

    let flags = "-s system.toml --set flags=-v -w own.toml";
    site.line(&format!("run fault.toml {flags} --seed 1 --keep all")).assert(0, &[]);

    let replay = "replay runs/fault.own/system/1/scenario.toml";
    site.line(&format!("{replay} {flags}")).assert(0, &[]);
    site.line(&format!("{replay} -s system.toml -w own.toml")).explains(2, &[]);
    site.line(&format!("{replay} -s system.toml --set flags=-v")).explains(2, &["--workload"]);
}
