//! Servers that virtual time cannot run, and runners that are ended.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::program::{Ended, Site, processes, wait_until};

const RUN: [&str; 4] = ["run", "no-faults", "--system=x.toml", "--seed=1"];

/// A system whose second node runs a script after a while.
fn site(script: &str) -> Site {
    let site = Site::new();
    site.write("server.sh", &format!("[ $1 = n2 ] || sleep 1000\nsleep 2.5\n{script}"));
    site.write(
        "x.toml",
        "process = [{ run = 'sh server.sh {name}' }]\nprobe.ready = 'true'\nclient.builtin = 'etcd'",
    );
    site
}

fn is_refused(script: &str, reason: &str) -> Ended {
    let ended = site(script).run(&RUN);
    ended.assert(2, &["after 2.", "of virtual time, n2 ", "--backend real"]);
    assert_eq!(ended.text.matches(reason).count(), 1, "{ended:?}");
    ended
}

#[test]
#[ignore = "long, needs virtual time"]
fn spin_without_calls_is_refused() {
    is_refused("while :; do :; done", "a loop that never waits");
}

#[test]
#[ignore = "needs virtual time"]
fn server_that_needs_a_denied_call_is_refused() {
    is_refused("unshare --user true", "the system call unshare");
}

#[test]
#[ignore = "long, needs virtual time"]
fn storm_of_messages_is_refused() {
    let send = "while True: udp.sendto(b'x', ('10.77.0.1', 9))";
    let storm = format!("from socket import *\nudp = socket(AF_INET, SOCK_DGRAM)\n{send}");
    is_refused(&format!("python3 -c \"{storm}\""), "storm of messages")
        .assert(2, &["from n2 to n1"]);
}

#[test]
#[ignore = "needs virtual time"]
fn no_process_and_no_directory_survives_the_runner() {
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        let mark = format!("700.{}", std::process::id());
        let site = site(&format!("setsid sleep {mark} & while sleep 0.0001; do :; done"));
        let daemons = || processes(|command| command == format!("sleep\0{mark}\0"));
        let has_directory = || {
            let mut names =
                fs::read_dir(site.path("")).unwrap().map(|entry| entry.unwrap().file_name());
            names.any(|name| name.to_string_lossy().starts_with("splitbrain-"))
        };

        let mut run = site.command(&RUN);
        let mut runner = run.env("TMPDIR", site.path("")).stderr(Stdio::null()).spawn().unwrap();
        wait_until("the daemon runs", || daemons() == 1 && has_directory());

        kill(Pid::from_raw(runner.id().cast_signed()), signal).unwrap();
        wait_until("all is gone", || daemons() == 0 && !has_directory());
        assert!(!runner.wait().unwrap().success());
    }
}
