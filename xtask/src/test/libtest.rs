//! Lists and runs the tests of a test program, through the JSON interface of libtest.
//!
//! cargo-nextest cannot take this over. It does not select tests by the reason in `#[ignore]`, and
//! the test command must work with nothing but Rust.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Seek as _};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cargo_metadata::libtest::{SuiteEvent, TestEvent, TestMessage};
use grader::programs::Executable;
use serde::Deserialize;

use crate::steps::captured;

/// A test that a program has.
#[derive(Deserialize)]
pub(super) struct Test {
    pub(super) name: String,
    pub(super) ignore: bool,
    /// The reason in its `#[ignore]`, or nothing.
    pub(super) ignore_message: String,
}

/// A line of `--list`.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum ListEntry {
    Test(Test),
    Suite,
}

/// How a test has ended.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) time: Duration,
    /// Its output, if it has failed.
    pub(super) failure: Option<String>,
}

/// A test program that prints JSON.
pub(super) fn command(program: &Executable) -> Command {
    let mut command = Command::new(&program.path);
    command.args(["-Zunstable-options", "--format=json"]);
    command.current_dir(&program.directory).env_remove("BUG");

    // Any value enables the format on stable Rust. This one names no crate, so it has no effect on
    // a compiler that a test starts.
    command.env("RUSTC_BOOTSTRAP", "libtest");
    command
}

/// All tests of a program, the ignored ones included.
pub(super) fn list(program: &Executable) -> anyhow::Result<Vec<Test>> {
    let mut tests = Vec::new();
    for line in captured(command(program).arg("--list"))?.lines() {
        let entry = serde_json::from_str(line).with_context(|| format!("not a test: {line}"))?;
        if let ListEntry::Test(test) = entry {
            tests.push(test);
        }
    }
    Ok(tests)
}

/// Runs the named tests with a [`command`], whether they are ignored or not.
///
/// # Errors
/// If the program ends before each of them has an outcome, or is killed because none has ended
/// within `timeout`. A failed test is no error.
pub(super) fn run(
    mut command: Command,
    names: &[String],
    timeout: Duration,
) -> anyhow::Result<Vec<Outcome>> {
    assert!(!names.is_empty(), "without a name, all tests would run");
    command.args(["--report-time", "--include-ignored", "--exact"]).args(names);
    let mut log = tempfile::tempfile()?;
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log.try_clone()?);
    let mut program = command.spawn().context("cannot start the tests")?;
    let lines = lines_of(program.stdout.take().context("the output is a pipe")?);

    let mut results = Results::default();
    let mut deadline = Instant::now() + timeout;
    let has_timed_out = loop {
        match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(line) if results.add(&line) => deadline = Instant::now() + timeout,
            Ok(_) => {}
            Err(error) => break error == RecvTimeoutError::Timeout,
        }
    };
    if has_timed_out {
        program.kill()?;
    }
    let status = program.wait()?;

    let mut stderr = Vec::new();
    log.rewind().and_then(|()| log.read_to_end(&mut stderr))?;
    let stderr = String::from_utf8_lossy(&stderr);
    let Results { outcomes, running, has_failed, stdout } = results;
    if has_failed {
        eprint!("{stderr}"); // The programs that a test starts may have printed the cause there.
    }

    let running = Vec::from_iter(running).join(", ");
    ensure!(
        !has_timed_out,
        "no test has ended for {timeout:?}, so the program was killed; these hang: {running}\n\
         {stdout}{stderr}"
    );
    ensure!(
        outcomes.len() == names.len() && (status.success() || has_failed),
        "the program ended after {} of {} tests ({status}); these were running: {running}\n\
         {stdout}{stderr}",
        outcomes.len(),
        names.len(),
    );
    Ok(outcomes)
}

/// What a test program has reported so far.
#[derive(Default)]
struct Results {
    outcomes: Vec<Outcome>,
    /// The names of the tests that have begun, and not ended.
    running: BTreeSet<String>,
    has_failed: bool,
    stdout: String,
}

impl Results {
    /// Adds a line of the output. Returns whether a test has ended.
    fn add(&mut self, line: &str) -> bool {
        self.stdout.extend([line, "\n"]);

        let (name, seconds, failure) = match message(line) {
            Some(TestMessage::Test(TestEvent::Ok { name, exec_time, .. })) => {
                (name, exec_time, None)
            }
            Some(TestMessage::Test(TestEvent::Failed {
                name, exec_time, stdout, message, ..
            })) => (name, exec_time, Some(stdout.into_iter().chain(message).collect())),
            Some(TestMessage::Test(TestEvent::Started { name })) => {
                self.running.insert(name);
                return false;
            }
            // CI may end the job before the timeout does, and its log must name the test.
            Some(TestMessage::Test(TestEvent::Timeout { name })) => {
                eprintln!("   still running after a minute: {name}");
                return false;
            }
            Some(TestMessage::Suite(SuiteEvent::Failed { .. })) => {
                self.has_failed = true;
                return false;
            }
            _ => return false,
        };

        self.running.remove(&name);
        self.outcomes.push(Outcome { name, time: Duration::from_secs_f32(seconds), failure });
        true
    }
}

/// The lines of a pipe, as they arrive.
fn lines_of(pipe: ChildStdout) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut lines = BufReader::new(pipe).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send(String::from_utf8_lossy_owned(line)))
    });
    receiver
}

/// The message at the end of a line. A program that a test has started may have written the rest.
fn message(line: &str) -> Option<TestMessage> {
    line.match_indices('{').find_map(|(start, _)| serde_json::from_str(&line[start..]).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = r#"
        #[test] fn exits() { std::process::exit(0) }
        #[test] #[ignore = "long"] fn fails() { panic!("the cause") }
        #[test] fn hangs() { loop { std::thread::park() } }
        #[test] fn prints() { std::process::Command::new("printf").arg("{").status().unwrap(); }
    "#;

    #[test]
    fn each_test_of_a_real_program_gets_its_outcome() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("it.rs"), SOURCE).unwrap();
        captured(Command::new("rustc").args(["--test", "it.rs"]).current_dir(&dir)).unwrap();
        let program = Executable {
            package: "example".to_owned(),
            target: "it".to_owned(),
            path: dir.path().join("it"),
            directory: dir.path().to_owned(),
        };

        let reasons = list(&program).unwrap().into_iter().map(|test| test.ignore_message);
        assert_eq!(Vec::from_iter(reasons), ["", "long", "", ""]);

        let hung = run(command(&program), &["hangs".to_owned()], Duration::from_secs(2));
        assert!(hung.unwrap_err().to_string().contains("these hang: hangs\n"));

        let run = |name: &str| run(command(&program), &[name.to_owned()], Duration::from_mins(1));
        assert_eq!(run("prints").unwrap()[0].failure, None);
        assert!(run("fails").unwrap()[0].failure.as_ref().unwrap().contains("the cause"));
        assert!(run("exits").unwrap_err().to_string().contains("after 0 of 1 tests"));
    }
}
