//! Runs a plan, and checks what it has recorded.
//!
//! Some randomness belongs to a thread, such as the order of hash maps. A new thread for each seed
//! keeps it the same in every run of that seed.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::thread;

use super::assess::{Record, assess};
use super::backend::Backend;
use super::cause;
use super::facts::Facts;
use super::observer::Observer;
use super::result::{Cause, Failure, Kind, RunResult, SeedReport};
use crate::error::Error;
use crate::plan::Plan;
use crate::spec::scenario::{Scenario, ScenarioFile};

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
    plan: &Plan,
    run: impl FnOnce() -> RunResult + Send,
) -> (SeedReport, RunResult) {
    quiet_panics();

    let seed = plan.seed;
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(format!("{THREAD_PREFIX}{seed}"));
        let run = thread.spawn_scoped(scope, || {
            let run = || checked(backend, plan, run());
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| panicked(seed))
        });
        let run = run.expect("the machine has room for one more thread");
        run.join().expect("a panic is caught inside")
    })
}

/// The same for a run that only watches the system.
pub fn run_observed(observer: &mut Observer<'_>, plan: &Plan) -> (SeedReport, RunResult) {
    let backend = observer.backend();
    let (report, result) = run_checked(backend, plan, || backend.run_aside(plan));
    observer.note(&result);
    (report, result)
}

/// Gathers the facts about a run, and assesses it.
fn checked(backend: &dyn Backend, plan: &Plan, mut result: RunResult) -> (SeedReport, RunResult) {
    let record = Record::of(&result);
    let facts = Facts::gather(backend, plan, &result, record.history.as_ref().ok());
    let mut report = assess(&plan.scenario, plan.seed, &record, &facts);

    cause::explain(&mut report.verdicts, &mut result);
    (report, result)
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
    let place = message.rsplit_once(" (").map_or("somewhere", |(_, place)| place);
    let failures =
        vec![Failure::new(Kind::Panicked, &message).labelled(place.trim_end_matches(')'))];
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
    report.failures.iter().try_for_each(|failure| {
        let why = failure.reason();
        match failure.kind {
            Kind::Interrupted => Err(Error::Interrupted),
            Kind::BadWorkload => Err(Error::BadWorkload { seed: report.seed, why }),
            Kind::NeedsRealTime => Err(Error::NeedsRealTime { why }),
            Kind::OutOfResources => Err(Error::OutOfResources { why }),
            _ => Ok(()),
        }
    })
}

/// Fails if the user's cluster has not started. That is an error in its files or in the
/// installation, and no finding of a test.
pub fn check_started(scenario: &Scenario, report: &SeedReport) -> Result<(), Error> {
    let Some(failure) = report.failures.first().filter(|first| first.kind == Kind::NotReady) else {
        return Ok(());
    };

    let why = failure.detail.clone();
    if failure.cause == Cause::NotInstalled {
        Err(Error::NotInstalled { why })
    } else if scenario.profile().is_built_in {
        Ok(())
    } else {
        Err(Error::NotStarted { why })
    }
}
