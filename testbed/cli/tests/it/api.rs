//! `Test`: only a pass is `Ok`.

use std::assert_matches;
use std::fs::{self, File};
use std::io::Write as _;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use splitbrain::workload::{
    Function, HistoryCheck, Invocation, Message, StdRng, Verdict, Workload,
};
use splitbrain::{Error, Outcome, Test, TestError};

use crate::program::Site;

/// The `sed` script of a node that echoes, and one that makes it wrong.
const ECHO: &str = r#"s/"src"/"x"/; s/"dest"/"src"/; s/"x"/"dest"/
s/"type":"[a-z]*/&_ok/; s/msg_id/in_reply_to/"#;
const BUG: &str = r#"s/"echo":"/&wrong /"#;

const SCENARIO: &str = "
    name = 'x'
    cluster.nodes = 1
    workload = { kind = 'echo', duration = '2s', clients = 1, min_ok = 1 }";

fn test(site: &Site, bug: &str, more: &str) -> Test {
    site.write("x.toml", &format!("{SCENARIO}\n{more}"));
    Test::node("sed", &["-u", "-e", bug, "-e", ECHO]).scenario(site.path("x.toml")).seeds(1..=2)
}

#[track_caller]
fn assert_ends(test: Test, outcome: Outcome, failed_checks: &[&str]) {
    let error = test.check().unwrap_err();
    let report = error.report().unwrap_or_else(|| panic!("{error}"));

    assert_eq!(report.outcome, outcome, "{error}");
    assert_eq!(Vec::from_iter(&report.failed_checks), failed_checks);
    assert!(format!("{error:?}").contains(&report.to_string()));
}

#[test]
#[ignore = "needs virtual time"]
fn violation_and_inconclusive_run_are_errors() -> Result<(), TestError> {
    let site = Site::new();
    assert_eq!(test(&site, "", "").jobs(1).check()?.cases[0].runs, 2);
    assert_ends(test(&site, BUG, "").out(site.path("out")), Outcome::Fail, &["echo"]);
    assert!(site.path("out").exists());

    let never_fires = "fault = [{ at = '1s', point = { after = 'rename' }, kill = 'all' }]";
    assert_ends(test(&site, "", never_fires).allow_known_failures(), Outcome::Inconclusive, &[]);

    let known = test(&site, BUG, "expect.echo = 'violated'");
    assert_ends(known.clone(), Outcome::KnownFailure, &["echo"]);
    known.allow_known_failures().check().map(drop)
}

#[test]
#[ignore = "needs virtual time"]
fn finding_fails_until_its_bug_is_fixed() -> Result<(), TestError> {
    let site = Site::new();
    site.write("x.toml", SCENARIO);
    let soak = |bug, out| {
        let node = Test::node("sed", &["-u", "-e", bug, "-e", ECHO]);
        node.scenario(site.path("x.toml")).soak(2, site.path(out))
    };
    soak("", "none").check()?;
    assert_ends(soak(BUG, "bug"), Outcome::Fail, &["echo"]);

    assert_ends(Test::findings(site.path("bug")), Outcome::Fail, &["echo"]);
    Test::node("sed", &["-u", ECHO]).scenario(site.path("bug")).check().map(drop)
}

#[test]
#[ignore = "needs virtual time"]
fn command_that_fails_is_an_error() -> Result<(), TestError> {
    let site = Site::new();
    site.write("idle.toml", "nodes = 1\nprobe.ready = 'true'\nprocess = [{ run = 'sleep 999' }]");
    let test = Test::system(site.path("idle.toml")).scenario("no-faults");

    assert_ends(test.clone().command("false", &[]), Outcome::Fail, &["exit_code"]);
    test.command("true", &[]).check().map(drop)
}

#[test]
fn test_without_a_run_is_an_error() {
    let empty = tempfile::tempdir().unwrap();
    for test in [
        Test::system("etcd").seeds(RangeInclusive::new(1, 0)),
        Test::system("missing.toml"),
        Test::findings(empty.path()),
        Test::findings("missing"),
    ] {
        assert_matches!(test.check(), Err(TestError::NotRun(_)));
    }
}

#[test]
#[ignore = "needs virtual time"]
fn reasons_not_to_run_have_types() {
    let site = Site::new();
    let system = |more: &str| {
        let file = "nodes = 1\nprobe.ready = 'false'\nprocess = [{ run = 'exit 1' }]";
        site.write("mine.toml", &format!("{file}\n{more}"));
        Test::system(site.path("mine.toml")).scenario("no-faults")
    };
    let error = |test: Test| match test.check().unwrap_err() {
        TestError::NotRun(error) => error,
        other => panic!("{other}"),
    };

    assert_matches!(error(system("")), Error::NoClient { .. });
    assert_matches!(error(system("").command("true", &[])), Error::NotStarted { .. });

    let missing = system("install = { version = 'absent', hint = 'run make' }");
    assert_matches!(error(missing.command("true", &[])), Error::NotInstalled { .. });

    site.write("x.toml", SCENARIO);
    let has_socket =
        Test::node("bash", &["-c", ": > /dev/tcp/127.0.0.1/80"]).scenario(site.path("x.toml"));
    assert_matches!(error(has_socket), Error::NeedsRealTime { .. });
}

/// Logs the first operation of each run to a file, which the first run opens.
#[derive(Clone)]
struct Logging {
    path: PathBuf,
    log: Arc<OnceLock<File>>,
    has_begun: bool,
}

impl Workload for Logging {
    fn name(&self) -> &'static str {
        "logging"
    }

    fn messages(&self) -> Vec<Message> {
        vec![Message::new(Function::writing("ping"), &[])]
    }

    fn readiness(&self) -> Invocation {
        Invocation::new(Function::writing("ping"), None, ())
    }

    fn next(&mut self, _: u64, _: &mut StdRng) -> Invocation {
        if !std::mem::replace(&mut self.has_begun, true) {
            let mut log = self.log.get_or_init(|| File::create(&self.path).unwrap());
            log.write_all(b"run\n").unwrap();
        }
        self.readiness()
    }

    fn checks(&self) -> Vec<HistoryCheck> {
        vec![HistoryCheck::new("anything", |_| Verdict::Holds)]
    }
}

/// Each run has its own table of descriptors, in which the number of that file means another.
#[test]
#[ignore = "needs virtual time"]
fn workload_may_share_a_file_between_runs() -> Result<(), TestError> {
    let site = Site::new();
    let logging = |path| {
        let workload = Logging { path: site.path(path), log: Arc::default(), has_begun: false };
        test(&site, "", "").workload(workload).check()
    };

    logging("log")?;
    assert_eq!(fs::read_to_string(site.path("log")).unwrap(), "run\nrun\n");

    assert!(logging("missing/log").is_err(), "a panic of the workload is no pass");
    Ok(())
}
