//! A command of the workload, as its backend runs it.

use std::process::ExitStatus;
use std::time::Duration;

use async_trait::async_trait;

/// A command on the machine of the clients. Unless it is killed, its processes stay until the run
/// ends: a hang keeps its stacks, and a server that it has started keeps serving.
#[async_trait]
pub trait RunningCommand: Send {
    /// Waits for the end of its first process. The wait may be cancelled and repeated.
    async fn wait(&mut self) -> ExitStatus;

    /// Kills all its processes.
    fn kill(self: Box<Self>);

    /// The end of what it has written to stdout and stderr.
    fn output(&self) -> String;

    /// The tests in its JUnit reports. `None` if it has written none.
    fn junit(&self) -> Option<Vec<TestCase>>;

    /// The names for which it has asked DNS in vain, if the backend can tell.
    fn unresolved_names(&self) -> Vec<String>;
}

/// One test in the report of a test runner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestCase {
    /// The name of its failure. The cases of a parametrized test share it.
    pub name: String,
    /// What tells it from all others.
    pub id: String,
    /// How it has ended.
    pub status: TestStatus,
    /// Whether it is from a JUnit report. Unlike some outputs, that lists the passed tests, too.
    pub is_of_report: bool,
    /// Why it has failed, if the report says so.
    pub message: String,
}

/// How a test has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestStatus {
    /// It has run, and passed.
    Passed,
    /// It has failed, or its set-up has.
    Failed,
    /// It has not run, or its result does not count.
    Skipped,
}

/// The wish of a command that the faults stop for a while.
pub struct QuietRequest {
    /// The time without faults.
    pub length: Duration,
    /// Lets the command go on.
    pub grant: Box<dyn FnOnce() + Send>,
}
