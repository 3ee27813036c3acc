//! Runs the commands of a workload in place of its sessions.
//!
//! ```text
//! faults     ├──x────x──┤ duration, or the end of the last command
//! command    ├───────────────── timeout ┤ faults end ├───────── timeout ┤ a hang
//! ```
//!
//! Each command is an operation of the history: `ok` if it exits with 0, and otherwise `fail`. That
//! is how tests are judged that were written for faults. `commands/recovery.rs` has all others.

mod control;
mod output;
mod recovery;
mod timeline;

use std::collections::BTreeMap;
use std::future::pending;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use checker::text::{printable, seconds, shortened};
use checker::{Event, EventKind, Value};
use futures::future::{BoxFuture, Either, FutureExt as _, Shared, join_all, select};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

pub(super) use self::control::{doubt_skips, usual_skips};
use self::output::{FailedTest, Output};
pub(super) use self::recovery::FRAGILE;
use super::result::{Failure, Kind, LastCommand, Symptom};
use super::{Aside, effect};
use crate::cluster::record::{ClientId, RunRecorder};
use crate::cluster::{Cluster, RunningCommand, TestCase, TestStatus};
use crate::nemesis::{FaultResult, Nemesis};
use crate::plan::{Goal, Plan};
use crate::spec::scenario::{Expectation, Scenario};
use crate::units::{HumanDuration, nanoseconds};
use crate::workload::templates::short_name;
use crate::workload::{Check, CommandLine, Completion, Function, Invocation, Judged, shell_line};

/// The default of `timeout`, as in `go test`.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Time in which the faults at 0 s begin, or begin to wait for their points.
const LEAD_IN: Duration = Duration::from_millis(1);

/// Maximum number of characters of a command in a message.
const SHOWN_CHARS_MAX: usize = 80;

/// The exit codes by which runners say that tests have failed: most, CTest, nextest and Rust's own.
const OF_FAILED_TESTS: [i32; 4] = [1, 8, 100, 101];

/// The commands of one run. Several may run at once, each in a session of its own.
pub(super) struct Commands<'a> {
    scenario: &'a Scenario,
    cluster: &'a dyn Cluster,
    nemesis: &'a Nemesis,
    record: &'a RunRecorder,
    /// Completes when all faults are over.
    faults: Shared<BoxFuture<'static, Vec<FaultResult>>>,
    failures: Mutex<Vec<Failure>>,
    /// The failures of the tests that can fail without faults, too.
    fragile: Mutex<Vec<Failure>>,
    tests: Mutex<Vec<TestCase>>,
    last: Mutex<LastCommand>,
    /// The number of attempts to pass that have begun after the faults.
    attempts_after_faults: Mutex<usize>,
    notes: Mutex<Vec<String>>,
    /// The session of each command whose outcome is `info`. It goes on as a new process of the
    /// history.
    kills: Mutex<Vec<u64>>,
}

/// How the wait for a command has ended.
enum End {
    Exited(ExitStatus),
    Hangs,
    Stopped,
}

impl End {
    fn status(&self) -> Option<ExitStatus> {
        if let Self::Exited(status) = self { Some(*status) } else { None }
    }
}

/// A command that has ended, but whose operation is still open.
struct Attempt<'w> {
    words: &'w [String],
    command: Box<dyn RunningCommand>,
    end: End,
    client: ClientId,
    invocation: Invocation,
}

impl<'a> Commands<'a> {
    /// `faults` are the tasks of the nemesis.
    pub(super) fn new(
        scenario: &'a Scenario,
        cluster: &'a dyn Cluster,
        nemesis: &'a Nemesis,
        faults: Vec<JoinHandle<FaultResult>>,
    ) -> Self {
        let results = faults
            .into_iter()
            .map(|task| async { task.await.expect("the nemesis does not panic") });
        Self {
            scenario,
            cluster,
            nemesis,
            record: nemesis.record(),
            faults: join_all(results).boxed().shared(),
            failures: Mutex::default(),
            fragile: Mutex::default(),
            tests: Mutex::default(),
            last: Mutex::default(),
            attempts_after_faults: Mutex::default(),
            notes: Mutex::default(),
            kills: Mutex::default(),
        }
    }

    /// Performs the workload.
    pub(super) async fn drive(&self, command: &CommandLine, plan: &Plan, aside: Option<Aside>) {
        sleep(LEAD_IN).await;
        let judged = self.scenario.judged().filter(|_| !self.scenario.faults.is_empty());
        self.notes.lock().extend(judged.map(|judged| judged.sentence().to_owned()));

        match &command.templates {
            Some(templates) => timeline::drive(self, templates.timeline(plan.seed)).await,
            None if plan.goal == Goal::Leftovers => {
                self.interrupt(&command.words).await;
                let before = self.cluster.traffic();
                self.run(0, &command.words).await;
                self.last.lock().answered = self.cluster.traffic().answered_since(&before);
            }
            None if plan.goal == Goal::LeftoversOnDisk => {
                self.interrupt(&command.words).await;
                self.run_after_restarts(&command.words).await;
            }
            None if judged == Some(Judged::AfterRecovery) => {
                self.run_ordinary(&command.words, aside).await
            }
            None => _ = self.run(0, &command.words).await,
        }
    }

    /// Runs the `first_` command of a template, and returns its failures.
    pub(super) async fn run_first(self, path: &str) -> Vec<Failure> {
        let work = async { _ = self.run(0, &[path.to_owned()]).await };
        timeline::with_quiet_periods(&self, work).await;
        self.failures.into_inner()
    }

    /// Runs a command to its end. Returns whether it has passed.
    async fn run(&self, session: u64, words: &[String]) -> bool {
        self.run_until(session, words, pending()).await
    }

    /// The same, but kills the command when `stop` completes. That is no failure.
    async fn run_until(
        &self,
        session: u64,
        words: &[String],
        stop: impl Future<Output = ()>,
    ) -> bool {
        self.attempt(session, words, stop).await.is_some_and(|attempt| self.judge(attempt))
    }

    /// Runs a command until it ends, or `stop` completes. `None` if it cannot be started.
    async fn attempt<'w>(
        &self,
        session: u64,
        words: &'w [String],
        stop: impl Future<Output = ()>,
    ) -> Option<Attempt<'w>> {
        let mut command = match self.cluster.start_command(session, words) {
            Ok(command) => command,
            Err(error) => {
                let what = format!("cannot start {}: {error}", shown(words));
                self.failures.lock().push(Failure::new(Kind::BadWorkload, what));
                return None;
            }
        };

        let kills = self.kills.lock().iter().filter(|killed| **killed == session).count() as u64;
        let client =
            ClientId { session, process: session + kills * self.scenario.sessions().count() };
        let invocation = Invocation::new(Function::RUN, None, shell_line(words).as_str());
        self.record.invoke(client, &invocation);

        let end = match select(pin!(self.wait(&mut *command)), pin!(stop)).await {
            Either::Left((end, _)) => end,
            Either::Right(_) => End::Stopped,
        };
        Some(Attempt { words, command, end, client, invocation })
    }

    /// Records an attempt with its failures. Returns whether it has passed.
    fn judge(&self, attempt: Attempt<'_>) -> bool {
        let Attempt { words, command, .. } = &attempt;
        let completion = match attempt.end {
            End::Exited(status) if status.success() => {
                self.examine_pass(words, &**command);
                Completion::ok(Value::Null)
            }
            End::Exited(status) => {
                self.report(words, &**command, Some(status));
                Completion::fail(ending(status))
            }
            End::Hangs => {
                self.report(words, &**command, None);
                Completion::fail("it hangs")
            }
            End::Stopped => Completion::info("it was stopped"),
        };
        self.complete(attempt, &completion);
        completion.error.is_none()
    }

    /// Closes the operation of an attempt. A command that has failed stays, for its stacks.
    fn complete(&self, attempt: Attempt<'_>, completion: &Completion) {
        if completion.kind == EventKind::Info {
            attempt.command.kill();
            self.kills.lock().push(attempt.client.session);
        }
        self.record.complete(attempt.client, &attempt.invocation, completion);
    }

    async fn wait(&self, command: &mut dyn RunningCommand) -> End {
        let mut status = timeout(self.timeout(), command.wait()).await;

        // Time that a fault has cost is no sign of a hang.
        if status.is_err() && self.has_met_fault() {
            self.end_faults().await;
            let recovery = self.scenario.workload.recovery_timeout.unwrap_or_default();
            status = timeout(self.timeout().max(recovery), command.wait()).await;
        }
        status.map_or(End::Hangs, End::Exited)
    }

    fn timeout(&self) -> Duration {
        self.scenario.workload.timeout.unwrap_or(TIMEOUT)
    }

    fn has_met_fault(&self) -> bool {
        self.record.with_events(|events| !effect::fired(self.scenario, events).is_empty())
    }

    /// Heals all faults, skips those that have not begun, and waits until the services answer.
    async fn end_faults(&self) -> Vec<FaultResult> {
        self.record.end_workload();
        self.faults.clone().await
    }

    /// Doubts an exit code of 0 that the report of the test runner does not bear out.
    fn examine_pass(&self, words: &[String], command: &dyn RunningCommand) {
        let output = Output::new(&command.output());
        let (tests, failed, has_none) = match command.junit() {
            Some(tests) => {
                let failed = tests.iter().find(|test| test.status == TestStatus::Failed).cloned();

                // A script may have started other runners than the one whose report is left.
                let has_none = tests.iter().all(|test| test.status == TestStatus::Skipped)
                    && !output.counts_a_pass();
                (tests, failed, has_none)
            }
            None => {
                let tests = output.listed_tests();
                let has_none = output.counts_no_test(&tests);
                (tests, None, has_none)
            }
        };
        self.tests.lock().extend(tests);
        self.last.lock().skipped = skipped_by(command);

        let why = match failed {
            Some(test) => format!(
                "exits with 0, but reports that {} has failed; let it pass on the result of its \
                 tests",
                test.name
            ),
            None if has_none => "has run no test, or skipped all; check its arguments, and pass \
                                 the variables that it needs with --env"
                .to_owned(),
            None => return,
        };
        let what = format!("{} {why}{}", shown(words), output.end());
        self.failures.lock().push(Failure::new(Kind::NothingTested, what));
    }

    /// The tests that the commands have reported.
    pub(super) fn take_tests(&self) -> Vec<TestCase> {
        std::mem::take(&mut self.tests.lock())
    }

    /// The failures that have the excuse [`FRAGILE`].
    pub(super) fn take_fragile(&self) -> Vec<Failure> {
        std::mem::take(&mut self.fragile.lock())
    }

    /// What else the last command has shown.
    pub(super) fn take_last(&self) -> LastCommand {
        std::mem::take(&mut self.last.lock())
    }

    /// What the output should say about how they were judged.
    pub(super) fn take_notes(&self) -> Vec<String> {
        std::mem::take(&mut self.notes.lock())
    }

    /// Records why a command has not passed. One without a status hangs.
    fn report(&self, words: &[String], command: &dyn RunningCommand, status: Option<ExitStatus>) {
        let output = Output::new(&command.output());
        let shown = shown(words);
        let mut failures = self.failures.lock();

        let unresolved = command.unresolved_names();
        if let Some(why) = mistake(words, status) {
            let what = format!("{shown} {why}{}", output.end());
            return failures.push(Failure::new(Kind::BadWorkload, what));
        }
        if self.scenario.promises().expected(Check::EXIT_CODE) != Expectation::Holds {
            return;
        }

        let time = seconds(nanoseconds(self.record.now()));
        let calm = if self.has_met_fault() { "" } else { " without any fault" };
        let Some(status) = status else {
            let what = format!(
                "{shown} hangs{calm}: it still runs at {time}; if it needs more than {}, raise \
                 --timeout{}",
                HumanDuration(self.timeout()),
                output.end()
            );
            return failures.push(Failure::new(Kind::CommandHangs, what));
        };

        let lookup = unresolved.first().map_or(String::new(), |name| {
            format!(", after a lookup of {}, which is outside the run", printable(name))
        });
        let retries = match *self.attempts_after_faults.lock() {
            0 | 1 => String::new(),
            count => format!(", even after {count} attempts since the last fault"),
        };
        let how = format!("fails{calm} ({} at {time}){retries}{lookup}", ending(status));
        let junit = command.junit();
        let tests = junit.as_ref().map_or_else(|| output.failed_tests(), |all| output.explain(all));
        self.tests.lock().extend(junit.unwrap_or_else(|| output.listed_tests()));

        // A known test must not hide a panic or an abort of the runner.
        let is_known = |test: &FailedTest| {
            Symptom::Failed(failed_test(&test.name, "")).is_known(self.scenario)
        };
        let is_explained =
            status.code().is_some_and(|code| !tests.is_empty() && OF_FAILED_TESTS.contains(&code));
        if !is_explained && tests.iter().all(is_known) {
            let what = format!("{shown} {how}{}", output.end());
            failures.push(failed_test(&file_name(&words[0]), &what));
        }
        for test in tests {
            let what = format!("{} {how}{}", test.name, test.excerpt);
            failures.push(failed_test(&test.name, &what));
        }
    }

    /// Ends the faults, and returns the failures of the workload.
    pub(super) async fn finish(self) -> Vec<Failure> {
        let time = seconds(nanoseconds(self.record.now()));
        let results = self.end_faults().await;
        let mut of_faults = effect::failures(self.scenario, self.nemesis, results);
        let is_unfired =
            |failure: &Failure| matches!(failure.kind, Kind::NeverFired | Kind::NoDrawnFault);

        let mut failures = std::mem::take(&mut *self.failures.lock());
        failures.dedup(); // Copies of a parallel driver may fail at the same moment.
        if !failures.is_empty() {
            // A command that fails ends early, and needs none of the later faults.
            of_faults.retain(|failure| !failure.is_vacuous());
        } else if !self.scenario.faults.is_empty() && !self.has_met_fault() {
            of_faults.retain(|failure| !is_unfired(failure));
            let why = format!(
                "the command ended at {time}, before any fault had hit; it must use the system \
                 until a fault comes, or the fault must come earlier"
            );
            failures.push(Failure::new(Kind::CommandMissedFaults, why));
        }
        failures.extend(of_faults);
        failures
    }
}

/// The failure of a test, or of a program that names none.
fn failed_test(name: &str, detail: &str) -> Failure {
    Failure::new(Kind::CommandFailed, detail).labelled(name)
}

/// The number of tests that a command has skipped. Some runners count them, but do not name them.
fn skipped_by(command: &dyn RunningCommand) -> usize {
    let reported = command.junit().unwrap_or_default();
    let in_report = reported.iter().filter(|test| test.status == TestStatus::Skipped).count();
    in_report.max(Output::new(&command.output()).skipped())
}

/// Why a command could not test anything, if that is the reason for its failure. The text continues
/// a sentence about the command.
fn mistake(words: &[String], status: Option<ExitStatus>) -> Option<&'static str> {
    let is_pytest = words.iter().any(|word| file_name(word) == "pytest");
    Some(match status?.code()? {
        126 => "needs a program that cannot be run (exit code 126); check its permissions",
        127 => "needs a program that is missing (exit code 127); install it, or correct its name",
        4 | 5 if is_pytest => "has run no test; check its arguments",
        _ => return None,
    })
}

/// The test commands that a run has started, each with the number of times that it has passed.
pub fn passes(scenario: &Scenario, seed: u64, history: &[Event]) -> BTreeMap<String, u64> {
    let mut passes = BTreeMap::new();
    let Some(templates) = scenario.templates() else { return passes };

    for path in templates.paths() {
        let line = shell_line(&[path.to_owned()]);
        for event in history.iter().filter(|event| event.value.as_str() == Some(&line)) {
            *passes.entry(short_name(path)).or_default() += u64::from(event.kind == EventKind::Ok);
        }
    }

    // The history has the first command only if that has failed.
    if let Some(first) = templates.timeline(seed).first.as_ref().filter(|_| !history.is_empty()) {
        passes.entry(short_name(&first.path)).or_insert(1);
    }
    passes
}

fn shown(words: &[String]) -> String {
    format!("`{}`", shortened(&printable(&shell_line(words)), SHOWN_CHARS_MAX))
}

fn file_name(path: &str) -> String {
    Path::new(path).file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn ending(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => signal_hook::low_level::signal_name(signal)
            .map_or_else(|| format!("signal {signal}"), str::to_owned),
        None => format!("exit code {}", status.code().unwrap_or_default()),
    }
}
