//! Lists and runs the tests of a test program, through the JSON interface of libtest.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use cargo_metadata::libtest::{TestEvent, TestMessage};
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
/// If the program ends before each of them has an outcome. A failed test is no error.
pub(super) fn run(mut command: Command, names: &[String]) -> anyhow::Result<Vec<Outcome>> {
    assert!(!names.is_empty(), "without a name, all tests would run");
    command.args(["--report-time", "--include-ignored", "--exact"]).args(names);

    // The programs that a test starts may print the cause of its failure there.
    let log = tempfile::NamedTempFile::new()?;
    let outcomes = outcomes_of(command.stderr(log.as_file().try_clone()?), names.len());
    if !outcomes.as_ref().is_ok_and(|all| all.iter().all(|test| test.failure.is_none())) {
        eprint!("{}", String::from_utf8_lossy(&std::fs::read(log)?));
    }
    outcomes
}

/// Runs a command that reports this many tests in the JSON of libtest.
///
/// # Errors
/// If an outcome is missing, or the command fails although no test has.
pub(super) fn outcomes_of(command: &mut Command, count: usize) -> anyhow::Result<Vec<Outcome>> {
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut program = command.spawn().context("cannot start the tests")?;

    let mut results = Results::default();
    for line in BufReader::new(program.stdout.take().context("it is a pipe")?).split(b'\n') {
        results.add(&String::from_utf8_lossy(&line?));
    }
    let status = program.wait()?;

    let Results { outcomes, running } = results;
    let has_failed = outcomes.iter().any(|test| test.failure.is_some());
    ensure!(
        outcomes.len() == count && (status.success() || has_failed),
        "the program ended after {} of {count} tests ({status}); these were running: {}",
        outcomes.len(),
        Vec::from_iter(running).join(", "),
    );
    Ok(outcomes)
}

/// What a test program has reported so far.
#[derive(Default)]
struct Results {
    outcomes: Vec<Outcome>,
    /// The names of the tests that have begun, and not ended.
    running: BTreeSet<String>,
}

impl Results {
    /// Adds a line of the output.
    fn add(&mut self, line: &str) {
        let (name, seconds, failure) = match message(line) {
            Some(TestMessage::Test(TestEvent::Ok { name, exec_time, .. })) => {
                (name, exec_time, None)
            }
            Some(TestMessage::Test(TestEvent::Failed {
                name, exec_time, stdout, message, ..
            })) => (name, exec_time, Some(stdout.into_iter().chain(message).collect())),
            Some(TestMessage::Test(TestEvent::Started { name })) => {
                self.running.insert(name);
                return;
            }
            Some(TestMessage::Test(TestEvent::Timeout { name })) => {
                eprintln!("   still running after a minute: {name}");
                return;
            }
            _ => return,
        };

        self.running.remove(&name);
        self.outcomes.push(Outcome { name, time: Duration::from_secs_f32(seconds), failure });
    }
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
        assert_eq!(Vec::from_iter(reasons), ["", "long", ""]);

        let run = |name: &str| run(command(&program), &[name.to_owned()]);
        assert_eq!(run("prints").unwrap()[0].failure, None);
        assert!(run("fails").unwrap()[0].failure.as_ref().unwrap().contains("the cause"));
        assert!(run("exits").unwrap_err().to_string().contains("after 0 of 1 tests"));
    }
}
