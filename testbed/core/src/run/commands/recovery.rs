//! Ordinary tests, which expect every request to succeed. They are the load while the faults last,
//! and must pass once the system has recovered.
//!
//! ```text
//! faults    ├──x────x──┤
//! command   ├─ load ─┤   ├─ fails ─┤ ├─ fails ─┤  ├─ passes ─┤
//! ```
//!
//! A test that a fault has interrupted may leave a row behind, and then fail for ever. To tell that
//! from a system that stays broken, a **control** run interrupts the command at its requests, but
//! has no faults. The tests that fail after that are not judged.
//!
//! But a server may also leak something whenever a client goes away. A restart cures that, and
//! keeps a row. If it cures a test, either may be the cause, and the run is inconclusive. So is a
//! run in which such a test fails without reaching a server that it reaches in the control.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use checker::EventKind;
use checker::text::counted;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::output::Output;
use super::{Attempt, Commands, End, LEAD_IN, file_name, mistake, shown, skipped_by};
use crate::cluster::{Endpoint, ResolvedFault, ResolvedPoint, TestStatus, Upstream};
use crate::fault_event::FaultEvent;
use crate::nemesis::FaultResult;
use crate::plan::{Goal, Plan};
use crate::problem::listed;
use crate::run::RunAside;
use crate::run::repeat::hash;
use crate::run::result::{Failure, RunResult};
use crate::run::subject::Subject;
use crate::spec::scenario::{self, Call, Point, Scenario, Side, Start, Target};
use crate::workload::{Completion, Judged};

/// Poll interval for the end of a fault.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The first pause between two attempts to pass. It doubles.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The control interrupts a command at each of its first requests, and then at ever fewer.
const EACH_REQUEST_UP_TO: u32 = 12;

/// The time that the control gives a host to start again, and the number of attempts after that.
const RESTART_TAKES: Duration = Duration::from_secs(15);
const ATTEMPTS_AFTER_RESTART: u32 = 3;

/// What runs without faults show of a command. Tests are known by their names.
#[derive(Clone)]
struct Control {
    /// The tests that fail on a new system.
    broken: BTreeSet<String>,
    /// The others that fail once the command has been interrupted, or has run before.
    fragile: BTreeSet<String>,
    /// Those of them that pass again after a restart of all hosts.
    cured: BTreeSet<String>,
    /// Whether the command was interrupted at every one of its requests.
    is_complete: bool,
    /// The upstreams that reply while the fragile tests fail.
    answered: BTreeSet<Upstream>,
}

/// Who is to blame for the tests that fail after the faults.
enum Conclusion {
    /// The system, for all tests but these.
    Blame { excused: BTreeSet<String> },
    /// The tests themselves.
    Excuse,
    /// Either may be, for this reason.
    Doubt(String),
}

impl Commands<'_> {
    /// Runs a command as the load, and again after the faults.
    pub(super) async fn run_ordinary(&self, words: &[String], aside: Option<RunAside>) {
        let Some(interrupted) = self.load(words).await else { return };

        // A short command must not cut an outage short.
        while self.has_lasting_fault() && !self.nemesis.time_left().is_zero() {
            sleep(POLL_INTERVAL).await;
        }
        let results = self.end_faults().await;
        if !results.iter().any(|result| matches!(result, FaultResult::NotRecovered(_))) {
            sleep(self.scenario.variant().settle_time()).await;
            self.pass_again(words, &interrupted, aside).await;
        }
    }

    /// Runs the command, and once more at the time of each fault that it would miss. Returns the
    /// tests that have failed meanwhile, or `None` if there is nothing to recover from.
    async fn load(&self, words: &[String]) -> Option<BTreeSet<String>> {
        let mut interrupted = BTreeSet::new();
        loop {
            // A request without a timeout may wait for ever for a machine that has lost power.
            let stop = async {
                sleep(self.nemesis.time_left()).await;
                if !self.has_met_fault() {
                    pending::<()>().await;
                }
            };
            let attempt = self.attempt(0, words, stop).await?;

            let is_mistake = mistake(words, attempt.end.status()).is_some();
            if is_mistake || !self.has_met_fault() {
                self.judge(attempt).then_some(())?;
            } else {
                interrupted.extend(failed_tests(&attempt));
                self.pass_over(attempt);
            }

            let Some(wait) = self.time_to_next_fault() else { break };
            sleep(wait + LEAD_IN).await;
        }
        self.has_met_fault().then_some(interrupted)
    }

    /// The time until the next fault begins that waits for no call.
    fn time_to_next_fault(&self) -> Option<Duration> {
        let times = self.scenario.faults.iter().filter_map(|fault| match fault.start {
            Start::At(time) if fault.point.is_none() => time.checked_sub(self.record.now()),
            _ => None,
        });
        times.min().filter(|wait| *wait < self.nemesis.time_left())
    }

    /// Whether a fault has begun that will end by itself.
    fn has_lasting_fault(&self) -> bool {
        let begun = self.record.with_events(|events| {
            Vec::from_iter(events.iter().filter_map(FaultEvent::beginning).map(|event| event.index))
        });
        begun.into_iter().any(|index| {
            let scheduled = &self.scenario.faults[index];
            matches!(scheduled.end, scenario::End::Until(_) | scenario::End::For(_))
                && !scheduled.fault.is_instantaneous()
                && !self.record.has_healed(index)
        })
    }

    /// Repeats the command until it passes, or `recovery_timeout` is over.
    async fn pass_again(
        &self,
        words: &[String],
        interrupted: &BTreeSet<String>,
        aside: Option<RunAside>,
    ) {
        let wait = self.record.patience.wait();
        let healed = self.cluster.traffic();
        let mut old_connections = healed.connections.clone();
        let mut pause = PAUSE_MIN;
        loop {
            let Some(attempt) = self.attempt_at_each_replica(words).await else { return };
            let failed = failed_tests(&attempt);
            let traffic = self.cluster.traffic();

            // A server may need a failed request for each of its old connections, and can have any
            // number of them. So an attempt that has made it close one costs no patience.
            let held_before = old_connections.len();
            old_connections.retain(|id| traffic.connections.contains(id));
            let has_closed_some = old_connections.len() < held_before;

            if failed.is_empty() {
                // Many tests skip themselves while the system is unavailable.
                let skipped = skipped_by(&*attempt.command);
                match aside.map_or(0, |run| further_skips(self.scenario, skipped, run)) {
                    0 => {
                        self.judge(attempt);
                        return;
                    }
                    count if wait.is_over() && !has_closed_some => {
                        return self.doubt(attempt, describe_skips(words, count));
                    }
                    _ => {}
                }
            } else if !has_closed_some && (pause > PAUSE_MIN || wait.is_over()) {
                // The control is costly, so one failure is not enough to ask it.
                let conclusion = match aside.and_then(|run| self.control(run)) {
                    Some(control) => {
                        let answered = traffic.answered_since(&healed);
                        let silent = control.silent_upstream(&answered, &self.record.lost());
                        control.conclude(&failed, interrupted, silent, wait.is_over())
                    }
                    None => wait.is_over().then(|| Conclusion::Doubt(describe_no_control(words))),
                };
                match conclusion {
                    Some(Conclusion::Blame { excused }) => return self.blame(attempt, &excused),
                    Some(Conclusion::Excuse) => return self.excuse(attempt, &failed),
                    Some(Conclusion::Doubt(why)) => return self.doubt(attempt, why),
                    None => {}
                }
            }

            self.pass_over(attempt);
            if !has_closed_some {
                wait.pause(pause.min(wait.left())).await;
                pause *= 2;
            }
        }
    }

    /// Makes an attempt to pass. A short command may pass at one replica while another is broken.
    /// So it is repeated until it fails or each replica has replied, but at most once for each.
    async fn attempt_at_each_replica<'w>(&self, words: &'w [String]) -> Option<Attempt<'w>> {
        *self.attempts_after_faults.lock() += 1;
        let before = self.cluster.traffic();

        let mut passes = 0;
        loop {
            let attempt = self.attempt(0, words, pending()).await?;
            if !failed_tests(&attempt).is_empty() {
                return Some(attempt);
            }

            passes += 1;
            if passes >= self.cluster.traffic().partly_used_replicas(&before) {
                return Some(attempt);
            }
            self.pass_over(attempt);
        }
    }

    /// Records an attempt whose failure says nothing about the system.
    fn pass_over(&self, attempt: Attempt<'_>) {
        let completion = match attempt.end {
            End::Exited(status) if status.success() => Completion::ok(checker::Value::Null),
            End::Exited(status) => {
                Completion::info(super::ending(status) + ", which is not judged")
            }
            End::Hangs | End::Stopped => Completion::info("it was stopped"),
        };
        self.complete(attempt, &completion);
    }

    /// Reports the failed tests, except some.
    fn blame(&self, attempt: Attempt<'_>, excused: &BTreeSet<String>) {
        self.judge(attempt);
        self.failures.lock().retain(|failure| {
            !matches!(failure, Failure::CommandFailed { test, .. } if excused.contains(test))
        });
    }

    /// Ends a run in which only such tests fail as do so without faults, too.
    fn excuse(&self, attempt: Attempt<'_>, excused: &BTreeSet<String>) {
        let why = "after an earlier or an interrupted run of the command, even without faults";
        let output = Output::new(&attempt.command.output());
        let mut tests = attempt.command.junit().unwrap_or_else(|| output.listed_tests());
        tests.retain(|test| test.status != TestStatus::Failed);

        if tests.iter().any(|test| test.status == TestStatus::Passed) || output.counts_a_pass() {
            let note = format!("not judged: {}, which can fail {why}", listed(excused));
            self.notes.lock().push(note);
            self.last.lock().not_judged.clone_from(excused);
            self.tests.lock().extend(tests);
            return self.complete(attempt, &Completion::ok(checker::Value::Null));
        }

        let what = format!(
            "{} fails {why}, so it cannot show a recovery; let each test use data of its own{}",
            shown(attempt.words),
            output.end()
        );
        self.failures.lock().push(Failure::NothingTested { what });
        self.pass_over(attempt);
    }

    /// Ends a run in which either the system has not recovered, or its tests are to blame.
    fn doubt(&self, attempt: Attempt<'_>, why: String) {
        let what = why + &Output::new(&attempt.command.output()).end();
        self.failures.lock().push(Failure::UnclearRecovery { what });
        self.pass_over(attempt);
    }

    /// Makes the runs without faults.
    fn control(&self, run: RunAside) -> Option<Control> {
        static KNOWN: Mutex<BTreeMap<String, Option<Control>>> = Mutex::new(BTreeMap::new());

        let (plain, key) = plain_run(self.scenario)?;
        let compute = || {
            let program = &self.scenario.command()?.words[0];
            let broken = failed_in(&run(&plain), program);

            let result = run(&Plan { goal: Goal::Leftovers, ..plain.clone() });
            let stops = result.history.iter().filter(|event| event.kind == EventKind::Info);
            let is_complete = stops.count() <= EACH_REQUEST_UP_TO as usize;
            let fragile = &failed_in(&result, program) - &broken;
            let answered = result.last_command.answered;

            let mut cured = fragile.clone();
            if !cured.is_empty() {
                let result = run(&Plan { goal: Goal::LeftoversOnDisk, ..plain.clone() });
                cured = &cured - &failed_in(&result, program);
            }
            Some(Control { broken, fragile, cured, is_complete, answered })
        };
        KNOWN.lock().entry(key).or_insert_with(compute).clone()
    }

    /// The workload of the control: kills the command after its first request, then after its
    /// second one, and so on, until it no longer gets that far.
    pub(super) async fn interrupt(&self, words: &[String]) {
        let mut nth = 1;
        loop {
            let point = ResolvedPoint {
                point: Point::new(Side::After, Call::Send, nth, Target::Clients.into()),
                callers: [Endpoint::Clients].into(),
                receivers: None,
            };
            let stop = async { _ = self.cluster.reach(point).await };
            let Some(attempt) = self.attempt(0, words, stop).await else { return };

            let was_stopped = matches!(attempt.end, End::Stopped);
            self.pass_over(attempt);
            sleep(PAUSE_MIN).await; // The system completes the last request.
            if !was_stopped {
                break;
            }
            nth += 1 + nth / EACH_REQUEST_UP_TO;
        }
    }

    /// Restarts one host after the other, and judges the command then. Its first attempts may only
    /// clear old connections.
    pub(super) async fn run_after_restarts(&self, words: &[String]) {
        let topology = self.scenario.topology();
        let is_job = |host: &Endpoint| topology.section_of(*host).is_some_and(|part| part.job);
        for host in topology.hosts().filter(|host| !is_job(host)) {
            let stop = ResolvedFault::Stop(host);
            if self.cluster.inject(&stop).await.is_ok() {
                // A stop that takes too long ends as a kill.
                let _ = self.cluster.inject(&ResolvedFault::Kill(host)).await;
                let _ = self.cluster.heal(&stop).await;
                sleep(RESTART_TAKES).await;
            }
        }

        for _ in 1..ATTEMPTS_AFTER_RESTART {
            let Some(attempt) = self.attempt(0, words, pending()).await else { return };
            let has_passed = failed_tests(&attempt).is_empty();
            self.pass_over(attempt);
            if has_passed {
                return;
            }
            sleep(RESTART_TAKES).await;
        }
        self.run(0, words).await;
    }
}

impl Control {
    /// Decides who is to blame for some failed tests. `None` if another attempt may tell more.
    fn conclude(
        &self,
        failed: &BTreeSet<String>,
        interrupted: &BTreeSet<String>,
        silent: Option<Upstream>,
        is_last_attempt: bool,
    ) -> Option<Conclusion> {
        let excused = self.excused(failed, interrupted);
        if excused != *failed {
            let is_final = is_last_attempt || !failed.is_disjoint(&self.broken);
            return is_final.then_some(Conclusion::Blame { excused });
        }
        if !failed.is_disjoint(&self.cured) {
            return Some(Conclusion::Doubt(describe_leak(&(failed & &self.cured))));
        }

        let Some(silent) = silent else { return Some(Conclusion::Excuse) };
        is_last_attempt.then(|| Conclusion::Doubt(describe_silence(failed, silent)))
    }

    /// Those of some failed tests for which the system may not be to blame.
    fn excused(
        &self,
        failed: &BTreeSet<String>,
        interrupted: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        // In a suite that leaves things behind, a fault may have found a place that the control has
        // skipped.
        let may_lack_some = !self.is_complete && !self.fragile.is_empty();
        let is_excused = |test: &&String| {
            self.fragile.contains(*test)
                || (may_lack_some && interrupted.contains(*test) && !self.broken.contains(*test))
        };
        failed.iter().filter(is_excused).cloned().collect()
    }

    /// An upstream that replies in the control, but is not among those that have `answered` in a
    /// run. Leftovers do not explain that. Any replica will do, and `lost` nodes ask nobody.
    fn silent_upstream(
        &self,
        answered: &BTreeSet<Upstream>,
        lost: &BTreeSet<u64>,
    ) -> Option<Upstream> {
        self.answered.iter().copied().find(|usual| {
            let is_lost = usual.client.node().is_some_and(|node| lost.contains(&node));
            !is_lost && !answered.iter().any(|one| one.is_like(*usual))
        })
    }
}

/// Doubts the pass of a run in real time whose command has skipped more tests after the recovery
/// than it does without faults. Such a run cannot wait for a control, which therefore follows it.
pub(in crate::run) fn doubt_skips(
    scenario: &Scenario,
    result: &RunResult,
    run: impl FnOnce(&Plan) -> RunResult,
) -> Option<Failure> {
    if scenario.judged() != Some(Judged::AfterRecovery) || scenario.faults.is_empty() {
        return None;
    }

    let count = further_skips(scenario, result.last_command.skipped, run);
    let words = &scenario.command()?.words;
    (count > 0).then(|| Failure::UnclearRecovery { what: describe_skips(words, count) })
}

/// By how many `skipped` exceeds the number of tests that the command skips without faults.
fn further_skips(
    scenario: &Scenario,
    skipped: usize,
    run: impl FnOnce(&Plan) -> RunResult,
) -> usize {
    static KNOWN: Mutex<BTreeMap<String, Option<usize>>> = Mutex::new(BTreeMap::new());

    let Some((plain, key)) = plain_run(scenario).filter(|_| skipped > 0) else { return 0 };

    // A command that fails without faults has no count to compare with.
    let compute = || {
        let result = run(&plain);
        let has_failed = result.failures.iter().any(Failure::is_of_command);
        (!has_failed).then_some(result.last_command.skipped)
    };
    let usual = *KNOWN.lock().entry(key).or_insert_with(compute);
    usual.map_or(0, |usual| skipped.saturating_sub(usual))
}

fn describe_skips(words: &[String], count: usize) -> String {
    format!(
        "after the faults, {} skips {} that it runs without faults, so the system may not have \
         recovered; let a test fail if the system is unavailable",
        shown(words),
        counted(count, "test")
    )
}

fn describe_leak(cured: &BTreeSet<String>) -> String {
    format!(
        "after an interrupted run of the command, {} fails until the servers are restarted; either \
         a server leaks something when a client goes away, or it keeps the data of a test in \
         memory; mend the server, or let each test use data of its own",
        listed(cured)
    )
}

fn describe_silence(
    failed: &BTreeSet<String>,
    Upstream { client, server, .. }: Upstream,
) -> String {
    format!(
        "{} can fail for what earlier runs of the command have left behind, but {server} has not \
         replied to {client} since the faults, so the system may not have recovered; let each test \
         use data of its own",
        listed(failed)
    )
}

/// A run in real time cannot make a control.
fn describe_no_control(words: &[String]) -> String {
    format!(
        "{} fails after the faults, perhaps for what its earlier runs have left behind; virtual \
         time can tell",
        shown(words)
    )
}

/// The run without faults, which is the same for all seeds, and a key for its results.
fn plain_run(scenario: &Scenario) -> Option<(Plan, String)> {
    let plain = Plan::new(scenario.without_faults()?, 0);
    let flags = serde_json::to_string(&Subject::of(&plain.scenario)).ok()?;
    let key = hash((plain.scenario.to_toml(), &plain.scenario.system().text, flags));
    Some((plain, key))
}

/// The tests that have failed in an attempt. If the command names none, it stands for them.
fn failed_tests(attempt: &Attempt<'_>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if let End::Exited(status) = attempt.end {
        if status.success() {
            return names;
        }
        let output = Output::new(&attempt.command.output());
        let junit = attempt.command.junit();
        let tests = junit.map_or_else(|| output.failed_tests(), |all| output.explain(&all));
        names.extend(tests.into_iter().map(|test| test.name));
    }

    if names.is_empty() {
        names.insert(file_name(&attempt.words[0]));
    }
    names
}

/// The same for a whole run.
fn failed_in(result: &RunResult, program: &str) -> BTreeSet<String> {
    let name = |failure: &Failure| match failure {
        Failure::CommandFailed { test, .. } => Some(test.clone()),
        Failure::CommandHangs { .. } => Some(file_name(program)),
        _ => None,
    };
    result.failures.iter().filter_map(name).collect()
}
