//! Nodes that misbehave, and commands that are wrong.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::site;
use crate::program::{processes, wait_until};

/// The argument of `bad.py`, the exit code, and parts of the message.
type Way = (&'static str, i32, &'static [&'static str]);

const WAYS: [Way; 12] = [
    ("debug-print", 1, &["got {'type': 'echo'", "write it to stderr"]),
    ("no-newline", 1, &["echo_ok", "newline"]),
    ("no-flush", 2, &["has not answered init", "flush stdout"]),
    ("wrong-src", 1, &["\"n7\"", "src must be n0"]),
    ("unknown-dest", 1, &["\"n7\"", "no such dest"]),
    ("wrong-shape", 1, &["\"payload\"", "needs the field `echo`"]),
    ("extra-field", 1, &["remove the field `note`"]),
    ("no-request", 1, &["no request with the msg_id 999"]),
    ("raises", 1, &["exit code 1", "KeyError: 'oops'"]),
    ("stops-reading", 1, &["has not read its input"]),
    ("storm", 1, &["storm of messages", " from n", "\"again\""]),
    ("fills-disk", 1, &["more than 1GiB in its directory"]),
];

fn try_ways(ways: &[Way], flags: &str) {
    let site = &site();
    let run = |(way, code, parts): &Way| {
        // A storm ends the run once its backlog is large, which takes longer on a busy machine.
        let seconds = if *way == "storm" { 120 } else { 8 };
        let ended = site.line(&format!(
            "test -w echo --node-count 1 --time-limit {seconds} {flags} --bin ./bad.py {way}"
        ));
        ended.assert(*code, &[parts, &["n0 "][..]].concat());
        assert!(ended.text.lines().count() < 16, "{}", ended.text);
    };

    std::thread::scope(|scope| {
        for way in ways {
            scope.spawn(move || run(way));
        }
    });
}

#[test]
#[ignore = "long, needs Python"]
fn misbehaviour_gets_one_message_in_real_time() {
    try_ways(&WAYS, "--backend=real");
}

#[test]
#[ignore = "long, needs virtual time"]
fn misbehaviour_gets_one_message_in_virtual_time() {
    let further: [Way; 5] = [
        ("loops", 1, &["at 0.", "a loop that never waits"]),
        ("deadlock", 1, &["at 0.", "deadlock"]),
        ("segfault", 1, &["at 0.", "SIGSEGV"]),
        ("fork-bomb", 1, &["at 0.", "more than 200 processes"]),
        ("socket", 2, &["at 0.", "opens a socket", "--backend real"]),
    ];
    let cheap = WAYS.into_iter().filter(|way| !is_costly(way));
    try_ways(&Vec::from_iter(cheap.chain(further)), "--seed 1");
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn floods_get_one_message_in_virtual_time() {
    try_ways(&Vec::from_iter(WAYS.into_iter().filter(is_costly)), "--seed 1");
}

fn is_costly((way, ..): &Way) -> bool {
    ["storm", "fills-disk"].contains(way)
}

#[test]
#[ignore = "long, needs Python"]
fn much_stderr_is_cut() {
    let site = site();
    let ended =
        site.line("test -w echo --node-count 1 --time-limit 2 --rate 20 --bin ./bad.py chatters");
    ended.assert(0, &[]);
    let log = site.path(ended.after("report: ")).with_file_name("logs/n0.log");
    assert!((1 << 20..40 << 20).contains(&log.metadata().unwrap().len()));
}

#[test]
#[ignore = "needs virtual time"]
fn wrong_commands_say_what_to_do() {
    let site = site();
    site.script("plain.py", "print(1)\n");
    site.script("windows.py", "#!/bin/sh\r\n");
    site.script("lost.py", "#!/no/python\n");

    let lines = [
        "test --bin ./node.py",
        "test --bin ./missing",
        "test --bin ./bin",
        "test --bin ./plain.py",
        "test --bin ./windows.py",
        "test --bin ./lost.py",
        "test --bin ./raft.py --time-limit 0",
        "test --bin ./raft.py --rate 100000000",
        "test --bin ./raft.py --nemesis clock --backend real",
        "test --bin ./raft.py --nemesis partition --node-count 1",
        "test --bin ./raft.py -w txn-rw-register --consistency-models serializable,strong-snapshot-isolation",
        "run no-faults --bin ./raft.py",
        "run no-faults --bin ./raft.py --system etcd",
        "run no-faults --system etcd -w kafka",
        "run no-faults --system etcd -w g-counter",
        "replay no-faults --bin ./raft.py -w lin-kv --seed 1 --backend real",
    ];
    for line in lines {
        site.line(line).explains(2, &[]);
    }
}

#[test]
#[ignore = "needs virtual time"]
fn no_process_outlives_the_runner() {
    let site = site();
    let ways = [
        ("--backend=real", Signal::SIGINT),
        ("--backend=real", Signal::SIGKILL),
        ("--seed=1", Signal::SIGINT),
        ("--seed=1", Signal::SIGKILL),
    ];
    for (time, signal) in ways {
        let mark = format!("9{}.{}", std::process::id(), signal as i32);
        site.script("wrapper", &format!("#!/bin/sh\nsetsid sleep {mark} &\n./raft.py {mark}\n"));
        let count = || {
            processes(|command| {
                command.ends_with(&format!("\0{mark}\0"))
                    && (command.starts_with("sleep") || command.contains("raft"))
            })
        };

        let mut test = site.command(&[
            "test",
            "--bin",
            "./wrapper",
            "--time-limit",
            "3000",
            "--nemesis",
            "pause",
            time,
        ]);
        let mut runner = test.stderr(Stdio::null()).spawn().unwrap();
        wait_until("the nodes run", || count() >= 10);

        kill(Pid::from_raw(runner.id().cast_signed()), signal).unwrap();
        runner.wait().unwrap();
        wait_until("the nodes are gone", || count() == 0);
    }
}
