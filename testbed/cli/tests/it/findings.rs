//! Findings as bug reports and as regression tests.
//!
//! Goal: a finding tells nothing of its user, works in another checkout, and passes only for a fix.
//! Method: a node of a few lines of shell, whose bug depends on its text.

use std::fs;
use std::process::Command;

use crate::program::Site;

const SECRET: &str = "correct<horse>battery";

/// A node that logs private things, and echoes wrongly once it has been restarted.
const NODE: &str = r#"#!/bin/sh
echo "starting $0 in $HOME with $SERVICE_LOGIN" >&2
[ -e "$SPLITBRAIN_DATA_DIR/started" ] && bug='s/"echo":"/&wrong /'
: > "$SPLITBRAIN_DATA_DIR/started"
exec sed -u -e "$bug" -e 's/"src"/"x"/; s/"dest"/"src"/; s/"x"/"dest"/' \
    -e 's/"type":"[a-z]*/&_ok/; s/msg_id/in_reply_to/'
"#;

const SCENARIO: &str = "
    name = 'x'
    cluster.nodes = 1
    workload = { kind = 'echo', duration = '2s', clients = 1, ops_per_second = 10.0, min_ok = 1 }
    fault = [{ at = '100ms', for = '10ms', kill = 'all' }]";

fn shell(site: &Site, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(site.path("")).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Soaks the node, and returns another checkout that has the finding as `tests/bug`.
fn checkout_with_finding() -> Site {
    let first = Site::new();
    first.script("node.sh", NODE);
    first.write("x.toml", SCENARIO);
    let mut soak = first.command(&["soak", "x.toml", "--seed=1", "--runs=3", "--jobs=1", "--bin"]);
    let soaked = soak.arg(first.path("node.sh")).env("SERVICE_LOGIN", SECRET).output().unwrap();
    assert_eq!(soaked.status.code(), Some(1), "{soaked:?}");

    // Repeats are counted, but get no directory.
    first.line("check runs/soak --out all --json").assert(1, &["\"runs\": 3"]);
    assert_eq!(fs::read_dir(first.path("all/found")).unwrap().count(), 1);

    let dir = first.path("").components().as_path().display().to_string();
    let all_files = shell(&first, "find all/found -type f -exec cat {} +");
    assert!(all_files.contains("in /splitbrain/home with ${SERVICE_LOGIN}"));
    assert!(!all_files.contains("battery") && !all_files.contains(&dir));

    let second = Site::new();
    shell(&second, &format!("mkdir tests; cp -r {dir}/all/found/* tests/bug; chmod -R a+w tests"));

    // The bug does not depend on the login, which this checkout lacks.
    shell(
        &second,
        r#"sed -i 's/\("SERVICE_LOGIN": "\)[0-9a-f:]*"/\1any"/' tests/bug/finding.json"#,
    );
    second
}

fn fixed() -> String {
    NODE.replace("wrong ", "")
}

#[test]
#[ignore = "long, needs virtual time"]
fn moved_finding_fails_until_its_bug_is_fixed() {
    let site = checkout_with_finding();
    site.line("run tests --trust").explains(2, &[]);

    site.script("node.sh", NODE);
    site.line("replay tests/bug --trust").fails(&["echo"], &["the same operations"]);
    let failed = site.line("run tests --trust --junit junit.xml");
    failed.fails(&["echo"], &["still fails: echo"]);
    site.line(failed.after("replay: ")).fails(&["echo"], &["VIOLATED"]);
    assert!(fs::read_to_string(site.path("junit.xml")).unwrap().contains("failures=\"1\""));

    site.write("tests/bug/notes.txt", "mine");
    site.line("shrink tests/bug --trust").assert(0, &["tests/bug"]);
    assert!(site.path("tests/bug/notes.txt").exists());

    site.script("other.sh", &NODE.replace("bug=", "exit 1 #"));
    site.line("run tests --bin ./other.sh")
        .fails(&["node_stopped"], &["the recorded failure was: echo"]);

    site.script("node.sh", &fixed());
    site.line("replay tests/bug --trust --report")
        .assert(3, &["./node.sh", "diverges at", "Inconclusive"]);
    site.line("run tests/bug/shrunk.toml --trust --seed 7").explains(3, &[]);
    site.line("run tests --trust").assert(0, &["chance of missing it"]);

    for flag in ["--rate-factor 0.5", "--set nodes=2"] {
        site.line(&format!("run tests --trust --seed 7 {flag}")).explains(3, &["not count"]);
    }

    shell(&site, "grep -v '^#' tests/bug/shrunk.toml > lone.toml");
    site.line("replay lone.toml --bin ./node.sh").assert(3, &["To test a fix"]);
}

#[test]
#[ignore = "needs virtual time"]
fn damaged_finding_gets_one_message_and_no_pass() {
    let site = checkout_with_finding();
    site.script("node.sh", &fixed());

    for damage in [
        "rm -r logs",
        "rm finding.json",
        "truncate -s 50 finding.json",
        "sed -i '$d' history.jsonl",
        "sed -i s/kill/pause/ shrunk.toml",
        "sed -i 's/\"runs\": /&1/' finding.json",
        "sed -i 's/\"format\": /&9/' finding.json",
        "sed -i '/\"format\"/d' finding.json",
        "rm finding.json; mkfifo finding.json",
        "ln -sf /dev/zero history.jsonl",
        "rm -r ./*",
    ] {
        shell(&site, &format!("cd tests; rm -rf bad; cp -r bug bad; cd bad; {damage}"));
        for command in ["run", "replay", "shrink"] {
            let ended = site.line(&format!("{command} tests/bad"));
            ended.explains(2, &[]);
            assert_eq!(ended.text.lines().count(), 1, "{ended:?}");
        }
    }

    // Regression: these were passed over in silence.
    shell(&site, "cd tests; cp bug/shrunk.toml .x.toml; mkdir .y bug/z; touch .y/finding.json");
    site.write("tests/bug/z/finding.json", "");
    site.line("run tests --trust").assert(2, &["1 PASS, 4 ERROR"]);
}

#[test]
#[ignore = "needs virtual time"]
fn diverged_replay_of_a_saved_run_keeps_the_record() {
    let site = Site::new();
    site.script("node.sh", NODE);
    site.write("x.toml", SCENARIO);
    site.line("run x.toml --bin ./node.sh --seed 1").fails(&["echo"], &[]);
    let replay = "replay x.toml --bin ./node.sh --seed 1";
    site.line(&format!("{replay} --until 1s")).assert(3, &["the same operations"]);

    site.script("node.sh", &fixed());
    site.line(&format!("{replay} --until 1s")).assert(3, &["diverges at"]);
    site.line(&format!("{replay} --report")).assert(3, &["diverges at"]);
    site.line("replay runs/x/node.sh/1 --bin ./node.sh").assert(3, &["diverges at"]);
}

#[test]
#[ignore = "needs virtual time"]
fn point_that_no_longer_matches_is_no_fix() {
    // Only a kill right at the line of the log leaves the file behind.
    let briefly = r#"cd "$SPLITBRAIN_DATA_DIR"
        (sleep 0.5; : > started; echo compacting >&2; rm started) &"#;
    let node = NODE.replace(r#": > "$SPLITBRAIN_DATA_DIR/started""#, briefly);
    let point = "point = { after = 'log', matching = 'compacting' }, start_by = '1s', kill";

    let site = Site::new();
    site.script("node.sh", &node);
    site.write("x.toml", &SCENARIO.replace("kill", point));
    site.line("shrink x.toml --bin ./node.sh --seed 1 --runs 16 --out bug").assert(0, &[]);

    site.script("node.sh", &node.replace("compacting", "cleaning"));
    site.line("run bug").explains(3, &["not count"]);
}
