//! Runs a plan, and checks what it has recorded.
//!
//! Some randomness belongs to a thread, such as the order of hash maps. A new thread for each seed
//! keeps it the same in every run of that seed.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::thread;

use checker::maelstrom::Promise;
use checker::{History, Verdict, outcome};

use super::backend::Backend;
use super::result::{Cause, Failure, RunResult, SeedReport, Symptom};
use super::statistics::Statistics;
use super::{cause, commands, deadline, elections, lateness, majority, progress, traffic};
use crate::error::Error;
use crate::fault_event::{FaultEvent, Phase};
use crate::plan::Plan;
use crate::spec::scenario::{Expectation, Scenario, ScenarioFile};
use crate::workload::Check;
use crate::workload::check::{RunRecord, UnknownReason};
use crate::workload::limits::{ELECTION, PROGRESS};
use crate::{installed, wording};

/// A scenario under one variant, with the seeds to run.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The scenario.
    pub file: ScenarioFile,
    /// Seeds to run.
    pub seeds: Vec<u64>,
}

/// Runs a plan on a new thread, and checks the result.
#[must_use]
pub fn run_plan(backend: &dyn Backend, plan: &Plan) -> (SeedReport, RunResult) {
    run_checked(backend, plan, || backend.run(plan))
}

/// Calls a backend on a new thread, and checks the result.
pub fn run_checked(
    backend: &dyn Backend,
    &Plan { ref scenario, seed, .. }: &Plan,
    run: impl FnOnce() -> RunResult + Send,
) -> (SeedReport, RunResult) {
    quiet_panics();

    thread::scope(|scope| {
        let thread = thread::Builder::new().name(format!("{THREAD_PREFIX}{seed}"));
        let run = thread.spawn_scoped(scope, || {
            let run = || checked(backend, scenario, seed, run());
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| panicked(seed))
        });
        let run = run.expect("the machine has room for one more thread");
        run.join().expect("a panic is caught inside")
    })
}

/// Adds the verdicts of all checks to the result of a run.
fn checked(
    backend: &dyn Backend,
    scenario: &Scenario,
    seed: u64,
    mut result: RunResult,
) -> (SeedReport, RunResult) {
    let mut report = SeedReport {
        seed,
        cuts_power: scenario.cuts_power(),
        upgrades: scenario.upgrades(),
        ok_reads: result.ok_reads,
        ok_writes: result.ok_writes,
        failures: result.failures.clone(),
        notes: result.notes.clone(),
        assertions: result.assertions.clone(),
        cost: result.cost,
        ..SeedReport::default()
    };
    if result.stopped_at.is_some() {
        return (report, result);
    }

    // If the server is not installed, that says more than its failure to start.
    if let Some(Failure::NotReady { why, cause }) = report.failures.first_mut()
        && backend.uses_installed_servers()
        && let Some(Err(missing)) = installed::version(scenario.topology())
    {
        *why = missing.to_string();
        *cause = Cause::NotInstalled;
    }

    if result.needs_control {
        report.failures.splice(..0, control(backend, scenario, seed));
    }
    if backend.is_real_time() && report.failures.is_empty() {
        let run = |plan: &Plan| run_aside(backend, plan);
        report.failures.extend(commands::doubt_skips(scenario, &result, run));
    }

    if let Err(failure) = check(scenario, &result, &mut report) {
        report.failures.push(failure);
    }
    lateness::qualify_losses(&result, &mut report);
    traffic::check_contact(scenario, &result, &mut report);
    discard_doubtful_verdicts(scenario, &mut report);
    lateness::note_wait(scenario, &result, is_stuck(&report), &mut report);
    report.notes.extend(wording::note_on_pace(scenario));
    doubt_backend(&result, &mut report);
    lateness::excuse_overload(scenario, &result, &mut report);
    report.notes.extend(hint_of_loss(scenario, &report, &result));
    if is_stuck(&report) {
        report.notes.extend(result.restarted.take());
    }
    cause::explain(&mut report.verdicts, &mut result);
    (report, result)
}

/// If a run accuses its system, says how the backend may be the cause. Most programs do without a
/// denied call, but after an interference the run shows nothing.
fn doubt_backend(result: &RunResult, report: &mut SeedReport) {
    let accuses = |symptom: &Symptom| match symptom {
        Symptom::Unknown(_) | Symptom::Failed(Failure::NotReady { .. } | Failure::Interrupted) => {
            false
        }
        other => !other.is_vacuous(),
    };
    let Some(symptom) = Symptom::all(report).find(accuses) else { return };
    report.notes.extend(result.notes_on_virtual_time());

    if let Some(interference) = &result.interference {
        let why = symptom.why(report).unwrap_or_default();
        let what = format!("{interference}. That may be why: {why}");
        report.verdicts.clear();
        report.failures = vec![Failure::OutOfReach { what }];
    }
}

/// Runs a seed without its faults. If the workload does not work even then, the user is to blame
/// and not the system.
fn control(backend: &dyn Backend, scenario: &Scenario, seed: u64) -> Option<Failure> {
    let plan = Plan::new(Scenario { faults: Vec::new(), ..scenario.clone() }, seed);
    let mut failures = run_aside(backend, &plan).failures.into_iter();
    failures.find(|failure| matches!(failure, Failure::BadWorkload { .. } | Failure::Interrupted))
}

/// Makes a run that the user has not asked for, and keeps none of its files.
fn run_aside(backend: &dyn Backend, plan: &Plan) -> RunResult {
    let result = on_new_thread(|| backend.run_aside(plan));
    result.discard_data();
    result
}

/// Whether some part of the cluster does not serve at the end of a run.
pub(super) fn is_stuck(report: &SeedReport) -> bool {
    // One that has only missed its deadline has a kind.
    let never_answers = matches!(
        report.verdict(Promise::AnswersAgain),
        Some(Verdict::Violated(evidence)) if evidence.kind.is_none()
    );
    never_answers || report.failures.iter().any(Failure::is_of_stuck_cluster)
}

/// Tells of the default of `can_lose`, if a run that has relied on it has failed.
fn hint_of_loss(scenario: &Scenario, report: &SeedReport, result: &RunResult) -> Option<String> {
    let has_loss =
        result.events.iter().filter_map(FaultEvent::of).any(|event| event.phase == Phase::Stays);
    let has_failed = !report.failures.is_empty()
        || report.verdicts.iter().any(|(check, verdict)| {
            verdict.is_violated() && scenario.promises().expected(*check) == Expectation::Holds
        });
    wording::hint_of_loss(scenario).filter(|_| has_loss && has_failed).map(str::to_owned)
}

/// Removes the verdicts that the failures of a run make meaningless.
fn discard_doubtful_verdicts(scenario: &Scenario, report: &mut SeedReport) {
    // A history in which the test did not take place as planned shows no guarantee.
    if !scenario.profile().checks_node_state && !report.failures.is_empty() {
        // A missed limit explains why too few operations were ok.
        let keeps_limits = report.failures.iter().all(|failure| {
            matches!(
                failure,
                Failure::TooFewOk { .. } | Failure::Stalled { .. } | Failure::NotRecovered { .. }
            )
        });
        report.verdicts.retain(|(check, verdict)| {
            verdict.is_violated() && (keeps_limits || !check.is_limit())
        });
    }

    if report.failures.iter().any(prevents_answers) {
        report.verdicts.retain(|(check, _)| *check != Check::from(Promise::AnswersAgain));
    }

    let says_all = |failure: &Failure| {
        let is_known = Symptom::Failed(failure.clone()).is_known(scenario);
        failure.is_of_command()
            || matches!(
                failure,
                Failure::BadWorkload { .. }
                    | Failure::NothingTested { .. }
                    | Failure::UnclearRecovery { .. }
            )
            || (matches!(failure, Failure::Misbehaved { .. }) && !is_known)
    };
    if report.failures.iter().any(says_all) {
        // The others may only be its effects.
        report.verdicts.retain(|(check, _)| *check == Check::ASSERTIONS);
    }
}

/// Whether a failure explains why the final requests got no answers: a crash or a broken client has
/// ended the run, or a fault was not healed.
fn prevents_answers(failure: &Failure) -> bool {
    failure.crash().is_some()
        || matches!(failure, Failure::FaultFailed { .. } | Failure::Broken { .. })
}

/// Adds the verdicts and the statistics of a run to its report.
fn check(scenario: &Scenario, result: &RunResult, report: &mut SeedReport) -> Result<(), Failure> {
    let history = &History::from_events(&result.history)
        .map_err(|error| Failure::BadHistory { why: error.to_string() })?;
    let checkers = scenario.checks().checkers();
    let events = &result.events;
    let recorded = RunRecord::new(history, events, &checkers);
    let messages = result.traffic.map(|traffic| traffic.sent);
    let statistics = Statistics::new(scenario, history, messages, &result.printed);

    let mut verdicts = Vec::new();
    for check in scenario.checks().all() {
        let verdict = match checkers.iter().find(|checker| checker.check == check) {
            Some(checker) => checker.decide(&recorded).map_err(|undecided| match undecided {
                UnknownReason::BadHistory(why) => Failure::BadHistory { why: why.to_string() },
                UnknownReason::Broken(breakdown) => Failure::from(&breakdown),
            })?,
            None if check == PROGRESS && statistics.operations > 0 => {
                progress::check(scenario, history, events)
            }
            None if check == Check::MAJORITY_SERVES => majority::check(scenario, history, events),
            None if check == ELECTION => elections::check(scenario, events),
            None if check.is_limit() => statistics.check(check, scenario, history),
            None if check == Check::ASSERTIONS && result.assertions.count() == 0 => continue,
            None if check == Check::ASSERTIONS => result.assertions.verdict(),
            // Most systems report no leaders, and then there is nothing to say.
            None if !events.iter().any(|event| event.kind.has_name("leader")) => continue,
            None => outcome::one_leader_per_term(events),
        };
        verdicts.push((check, verdict));
    }
    report.verdicts = verdicts;
    report.statistics = scenario.command().is_none().then_some(statistics);
    check_stuck_cluster(scenario, history, report);
    deadline::check(scenario, result, history, report);

    let gaps = checker::gaps(history, events);
    report.failures.extend(super::promises::check_outages(scenario, &gaps, events));
    report.longest_gap = gaps.into_iter().max_by_key(|gap| gap.waited_ns);
    Ok(())
}

/// Turns the failure of a cluster that has not recovered into the verdict on `answers_again`.
fn check_stuck_cluster(scenario: &Scenario, history: &History, report: &mut SeedReport) {
    let is_stuck = |failure: &mut Failure| failure.decides_answers_again(scenario);
    let stuck: Vec<Failure> = report.failures.extract_if(.., is_stuck).collect();
    let Some(stuck) = stuck.first() else { return };

    let last_failed = history.operations().iter().rfind(|operation| !operation.is_ok());
    for (check, verdict) in &mut report.verdicts {
        if *check != Check::from(Promise::AnswersAgain) {
            continue;
        }
        match verdict {
            Verdict::Violated(evidence) => evidence.why = format!("{}; {stuck}", evidence.why),
            _ if stuck.is_vacuous() => *verdict = Verdict::unknown(stuck.reason()),
            _ => *verdict = Verdict::Violated(history.evidence(stuck.reason(), last_failed)),
        }
    }
}

/// Does the work of a run on a further thread, for a backend that changes its thread for good. A
/// panic continues on the calling thread.
pub fn on_new_thread(work: impl FnOnce() -> RunResult + Send) -> RunResult {
    let name = thread::current().name().unwrap_or_default().to_owned();
    let work = || catch_unwind(AssertUnwindSafe(work)).map_err(|panic| (panic, LAST_PANIC.take()));

    let outcome = thread::scope(|scope| {
        let run = thread::Builder::new().name(name).spawn_scoped(scope, work);
        run.expect("the machine has room for one more thread").join()
    });
    outcome.expect("a panic is caught inside").unwrap_or_else(|(panic, message)| {
        LAST_PANIC.set(message);
        std::panic::resume_unwind(panic)
    })
}

/// The result of a run whose thread has just panicked.
fn panicked(seed: u64) -> (SeedReport, RunResult) {
    let message = LAST_PANIC.take().unwrap_or_else(|| "without a message".to_owned());
    let failures = vec![Failure::Panicked { message }];
    (SeedReport { seed, failures, ..SeedReport::default() }, RunResult::default())
}

/// The names of the threads of runs begin with this, so that the panic hook recognizes them.
const THREAD_PREFIX: &str = "seed ";

thread_local! {
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Keeps the panics of runs for their reports. Printed, they would disturb the progress bar.
fn quiet_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let is_run =
                thread::current().name().is_some_and(|name| name.starts_with(THREAD_PREFIX));
            if !is_run {
                return previous_hook(panic);
            }

            let what = panic.payload_as_str().unwrap_or("no text").replace('\n', " ");
            let place = panic.location().map_or(String::new(), |location| format!(" ({location})"));
            // The first panic is the cause. Later ones come from the clean-up.
            LAST_PANIC.with(|last| {
                last.borrow_mut().get_or_insert(format!("{what}{place}"));
            });
        }));
    });
}

/// Fails if a run has ended for a reason that applies to all further runs.
pub fn check_not_aborted(report: &SeedReport) -> Result<(), Error> {
    report.failures.iter().try_for_each(|failure| match failure {
        Failure::Interrupted => Err(Error::Interrupted),
        Failure::BadWorkload { what } => {
            Err(Error::BadWorkload { seed: report.seed, why: what.clone() })
        }
        Failure::NeedsRealTime { what } => Err(Error::NeedsRealTime { why: what.clone() }),
        _ => Ok(()),
    })
}

/// Fails if the user's cluster has not started. That is an error in its files or in the
/// installation, and no finding of a test.
pub fn check_started(scenario: &Scenario, report: &SeedReport) -> Result<(), Error> {
    match report.failures.first() {
        Some(Failure::NotReady { why, cause: Cause::NotInstalled }) => {
            Err(Error::NotInstalled { why: why.clone() })
        }
        Some(Failure::NotReady { why, .. }) if !scenario.profile().is_built_in => {
            Err(Error::NotStarted { why: why.clone() })
        }
        _ => Ok(()),
    }
}
