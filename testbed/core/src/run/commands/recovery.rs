//! Ordinary tests, which expect every request to succeed. They are the load while the faults last,
//! and must pass once the system has recovered.
//!
//! ```text
//! faults    ├──x────x──┤
//! command   ├─ load ─┤   ├─ fails ─┤ ├─ fails ─┤  ├─ passes ─┤
//! ```
//!
//! One pass may be luck, so it takes [several in a row](crate::run::standard). `control.rs` tells a
//! system that stays broken from a test that its earlier runs have broken.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;

use super::control::{self, Conclusion, Control, EACH_REQUEST_UP_TO, describe_skips};
use super::output::Output;
use super::{Attempt, Commands, End, LEAD_IN, failed_test, file_name, mistake, shown, skipped_by};
use crate::cluster::{Endpoint, ResolvedFault, ResolvedPoint, TestStatus};
use crate::fault_event::FaultEvent;
use crate::nemesis::FaultResult;
use crate::run::result::{Failure, Kind};
use crate::run::{Aside, standard};
use crate::spec::scenario::{self, Call, Point, Side, Start, Target};
use crate::workload::Completion;

/// The excuse of a test that also fails in the control.
pub(in crate::run) const FRAGILE: &str =
    "it can fail after an earlier or an interrupted run of the command, even without faults";

/// Poll interval for the end of a fault.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The first pause between two attempts to pass. It doubles.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// Number of passes in a row that show a recovery. Failed attempts add to it, up to the maximum.
const PASSES_MIN: usize = 2;
const PASSES_MAX: usize = 5;

/// The time that the control gives a host to start again, and the number of attempts after that.
const RESTART_TAKES: Duration = Duration::from_secs(15);
const ATTEMPTS_AFTER_RESTART: u32 = 3;

/// How the attempts after the faults have gone.
#[derive(Default)]
struct Attempts {
    /// Number of those that have failed.
    failed: usize,
    /// Number of those that have failed right after a pass.
    relapses: usize,
    /// Number of the latest ones in which only fragile tests have failed.
    excusable: usize,
}

impl Attempts {
    fn replies_needed(&self) -> usize {
        standard::series(self.relapses + self.passes_needed() - PASSES_MIN)
    }

    fn passes_needed(&self) -> usize {
        // The first attempt often only finds a dead connection.
        PASSES_MAX.min(PASSES_MIN + (self.failed - self.excusable).saturating_sub(1))
    }
}

impl Commands<'_> {
    /// Runs a command as the load, and again after the faults.
    pub(super) async fn run_ordinary(&self, words: &[String], aside: Option<Aside>) {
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
        aside: Option<Aside>,
    ) {
        let wait = self.record.patience.wait();
        let healed = self.cluster.traffic();
        let mut old_connections = healed.connections.clone();
        let mut pause = PAUSE_MIN;
        let mut attempts = Attempts::default();
        loop {
            let Some(attempt) = self.series(words, &mut attempts, aside).await else { return };
            let excusable = std::mem::take(&mut attempts.excusable);
            let failed = failed_tests(&attempt);
            let traffic = self.cluster.traffic();

            // A server may need a failed request for each of its old connections, and can have any
            // number of them. So an attempt that has made it close one costs no patience.
            let held_before = old_connections.len();
            old_connections.retain(|id| traffic.connections.contains(id));
            let has_closed_some = old_connections.len() < held_before;

            if failed.is_empty() {
                // Many tests skip themselves while the system is unavailable.
                match self.further_skips(&attempt, aside) {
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
                let conclusion = match aside.and_then(|aside| Control::of(aside, self.scenario)) {
                    Some(control) => {
                        let answered = traffic.answered_since(&healed);
                        let silent = control.silent_upstream(&answered, &self.record.lost());
                        control.conclude(&failed, interrupted, silent, wait.is_over())
                    }
                    None => wait.is_over().then(|| Conclusion::Doubt(describe_no_control(words))),
                };
                match conclusion {
                    Some(Conclusion::Blame { excused }) => return self.blame(attempt, &excused),
                    Some(Conclusion::Excuse) => {
                        // The other tests may have been lucky.
                        attempts.excusable = excusable + 1;
                        if attempts.excusable >= attempts.passes_needed() || wait.is_over() {
                            return self.excuse(attempt, &failed);
                        }
                    }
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

    /// Repeats the command until it fails or has passed often enough. Returns the last attempt.
    ///
    /// A short command makes few requests, and may pass at one replica while another is broken. So
    /// it is also repeated until it has got enough replies, and once for each replica.
    async fn series<'w>(
        &self,
        words: &'w [String],
        attempts: &mut Attempts,
        aside: Option<Aside>,
    ) -> Option<Attempt<'w>> {
        *self.attempts_after_faults.lock() += 1;
        let before = self.cluster.traffic();

        let mut passes = 0;
        loop {
            let attempt = self.attempt(0, words, pending()).await?;
            if !failed_tests(&attempt).is_empty() || self.further_skips(&attempt, aside) > 0 {
                attempts.failed += 1;
                attempts.relapses += usize::from(passes > 0);
                return Some(attempt);
            }

            // The backend may see no replies, or the command may not wait for any.
            passes += 1;
            let traffic = self.cluster.traffic();
            let replies = traffic.replies_to_clients(&before) as usize;
            let has_enough = replies == 0 || replies.max(passes) >= attempts.replies_needed();
            if has_enough
                && passes >= attempts.passes_needed().max(traffic.partly_used_replicas(&before))
            {
                return Some(attempt);
            }
            self.pass_over(attempt);
        }
    }

    /// The number of tests that an attempt has skipped, but that run without faults.
    fn further_skips(&self, attempt: &Attempt<'_>, aside: Option<Aside>) -> usize {
        let skipped = skipped_by(&*attempt.command);
        let usual =
            aside.filter(|_| skipped > 0).and_then(|aside| control::skips(aside, self.scenario));
        usual.map_or(0, |usual| skipped.saturating_sub(usual))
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
        let is_fragile = |failure: &mut Failure| {
            failure.label.as_ref().is_some_and(|test| excused.contains(test))
        };
        self.fragile.lock().extend(self.failures.lock().extract_if(.., is_fragile));
    }

    /// Ends a run in which only such tests fail as do so without faults, too.
    fn excuse(&self, attempt: Attempt<'_>, excused: &BTreeSet<String>) {
        let output = Output::new(&attempt.command.output());
        let mut tests = attempt.command.junit().unwrap_or_else(|| output.listed_tests());
        tests.retain(|test| test.status != TestStatus::Failed);

        if tests.iter().any(|test| test.status == TestStatus::Passed) || output.counts_a_pass() {
            let failure =
                |test: &String| failed_test(test, &format!("{test} fails after the faults"));
            self.fragile.lock().extend(excused.iter().map(failure));
            self.tests.lock().extend(tests);
            return self.complete(attempt, &Completion::ok(checker::Value::Null));
        }

        let what = format!(
            "{} fails after an earlier or an interrupted run of the command, even without faults, \
             so it cannot show a recovery; let each test use data of its own{}",
            shown(attempt.words),
            output.end()
        );
        self.failures.lock().push(Failure::new(Kind::NothingTested, what));
        self.pass_over(attempt);
    }

    /// Ends a run in which either the system has not recovered, or its tests are to blame.
    fn doubt(&self, attempt: Attempt<'_>, why: String) {
        let what = why + &Output::new(&attempt.command.output()).end();
        self.failures.lock().push(Failure::new(Kind::UnclearRecovery, what));
        self.pass_over(attempt);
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

/// A run in real time cannot make a control.
fn describe_no_control(words: &[String]) -> String {
    format!(
        "{} fails after the faults, perhaps for what its earlier runs have left behind; virtual \
         time can tell",
        shown(words)
    )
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
