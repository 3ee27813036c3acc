//! Runs many seeds, each on a new thread. Checks every run, and keeps those in which something
//! broke.
//!
//! The results depend on the seeds alone: reports are sorted by seed, and the speed of threads has
//! no effect. Some randomness belongs to a thread, such as the order of hash maps. A new thread for
//! each seed keeps it the same in every run of that seed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::thread;

use checker::maelstrom::Promise;
use checker::{Analysis, Event, EventKind, History, Verdict};

use crate::error::Error;
use crate::run::backend::Backend;
use crate::run::result::{Failure, RunResult, SeedReport};
use crate::spec::check::Check;

use crate::output::run_dir::{self, Reproduction};
use crate::run::cause;
use crate::run::repeat;
use crate::run::statistics::Statistics;
use crate::spec::scenario::{Fault, FaultKind, Function, Scenario, WorkloadKind};
use crate::units::ByteSize;

/// A scenario under one variant, with the seeds to run.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The scenario.
    pub scenario: Arc<Scenario>,
    /// Seeds to run.
    pub seeds: Vec<u64>,
}

/// Config of the runner.
#[derive(Clone, Debug)]
pub struct RunnerConfig {
    /// Maximum number of seeds that run at the same time.
    pub jobs: usize,
    /// Directory for the runs that are kept. If `None`, no run is kept.
    pub out: Option<PathBuf>,
    /// Whether to keep runs in which nothing broke, too.
    pub keep_all: bool,
    /// Way to reproduce the result of a run.
    pub again: Reproduction,
}

/// Number of cores: the default number of runs at the same time in virtual time.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Runs one seed on a new thread, and checks the result.
#[must_use]
pub fn run_seed(
    backend: &dyn Backend,
    scenario: &Arc<Scenario>,
    seed: u64,
) -> (SeedReport, RunResult) {
    quiet_panics();
    let scenario = &scenario.drawn(seed);
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(format!("{THREAD_PREFIX}{seed}"));
        let run = thread.spawn_scoped(scope, || {
            let run = || run_and_check(backend, scenario, seed);
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| panicked(seed))
        });
        let run = run.expect("the machine has room for one more thread");
        run.join().expect("a panic is caught inside")
    })
}

fn run_and_check(backend: &dyn Backend, scenario: &Scenario, seed: u64) -> (SeedReport, RunResult) {
    let mut result = backend.run(scenario, seed);
    let (ok_reads, ok_writes, failures) =
        (result.ok_reads, result.ok_writes, result.failures.clone());
    let mut report = SeedReport { seed, ok_reads, ok_writes, failures, ..SeedReport::default() };
    report.notes.clone_from(&result.notes);
    if backend.is_real() && !scenario.is_of_programs() {
        report.failures.extend(never_works(&result.history));
    }
    if let Err(why) = check(scenario, &result, &mut report) {
        report.failures.push(Failure::BadHistory { why });
    }
    // A history in which the test did not take place as planned shows no guarantee.
    if (backend.is_real() || scenario.is_of_programs()) && !report.failures.is_empty() {
        // A missed limit explains why too few operations were ok.
        let is_whole = report.failures.iter().all(|it| matches!(it, Failure::TooFewOk { .. }));
        report.verdicts.retain(|(check, verdict)| {
            verdict.is_violated() && (is_whole || !matches!(check, Check::Limit(_)))
        });
    }
    if report.failures.iter().any(|it| matches!(it, Failure::Misbehaved { .. })) {
        report.verdicts.clear(); // They may only be its effects.
    }
    cause::explain(&mut report.verdicts, &mut result);
    (report, result)
}

/// Finds a kind of operation that is tried often, and never succeeds although others do. The
/// verdicts would say nothing about it.
fn never_works(history: &[Event]) -> Option<Failure> {
    const ATTEMPTS_MIN: usize = 20;
    let completions = || history.iter().filter(|it| it.kind != EventKind::Invoke);
    let working: BTreeSet<_> =
        completions().filter(|it| it.kind == EventKind::Ok).map(|it| &it.f).collect();
    let last = completions().rfind(|it| !working.is_empty() && !working.contains(&it.f))?;
    let (attempts, function) = (completions().filter(|it| it.f == last.f).count(), &last.f);
    let error = checker::text::printable(last.error.as_deref().unwrap_or_default());
    let what =
        format!("no `{function}` has succeeded in {attempts} attempts; the last error is: {error}");
    (attempts >= ATTEMPTS_MIN).then_some(Failure::Broken { what })
}

fn check(scenario: &Scenario, result: &RunResult, report: &mut SeedReport) -> Result<(), String> {
    let history = &History::from_events(&result.history).map_err(|it| it.to_string())?;
    let mut options = run_dir::checker_options(scenario);
    options.limits.is_verdict_enough = true;
    let mut verdicts: Vec<Verdict> = if scenario.workload.kind == WorkloadKind::Register {
        let all = checker::check_all(history, &result.events, &options.guarantees, &options.limits);
        all.into_iter().map(|(_, verdict)| verdict).collect()
    } else {
        let analysis = Analysis::new(history, None, &options).map_err(|it| it.to_string())?;
        Vec::from_iter(analysis.verdicts.into_iter().map(|it| it.checked.verdict))
    };
    if scenario.checks().contains(&Check::Promise(Promise::ReadsOwnWrites)) {
        verdicts.push(
            checker::Check::check(&Promise::ReadsOwnWrites, history)
                .map_err(|it| it.to_string())?,
        );
    }
    report.statistics =
        result.traffic.map(|it| Statistics::new(scenario, history, it.sent, &result.printed));
    if let Some(statistics) = &report.statistics {
        verdicts.extend(
            scenario.limits.checks().map(|it| statistics.check(it, scenario.limits, history)),
        );
    } else {
        report.longest_gap = checker::longest_gap(history, &result.events);
    }
    report.verdicts = scenario.checks().into_iter().zip(verdicts).collect();
    Ok(())
}

fn panicked(seed: u64) -> (SeedReport, RunResult) {
    let message = LAST_PANIC.with(|last| last.borrow_mut().take());
    let message = message.unwrap_or_else(|| "without a message".to_owned());
    let failures = vec![Failure::Panicked { message }];
    (SeedReport { seed, failures, ..SeedReport::default() }, RunResult::default())
}

const THREAD_PREFIX: &str = "seed ";

thread_local! {
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Keeps the panics of runs for their reports. Printed, they would disturb the progress bar.
fn quiet_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let loud = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let is_run =
                thread::current().name().is_some_and(|name| name.starts_with(THREAD_PREFIX));
            if !is_run {
                return loud(panic);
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

/// Runs all seeds of all batches, at most `config.jobs` at the same time. Calls `done` after each
/// seed, on its thread.
///
/// Returns the reports by batch, each sorted by seed.
///
/// # Errors
/// If a directory cannot be written, or the program is interrupted. No partial directory remains.
pub fn run_all(
    backend: &dyn Backend,
    batches: &[Batch],
    config: &RunnerConfig,
    done: &(dyn Fn(&Scenario, &SeedReport) + Sync),
) -> Result<Vec<Vec<SeedReport>>, Error> {
    let work: Vec<(usize, u64)> = batches
        .iter()
        .enumerate()
        .flat_map(|(index, batch)| batch.seeds.iter().map(move |seed| (index, *seed)))
        .collect();
    let next = AtomicUsize::new(0);
    let results = Mutex::new(batches.iter().map(|_| Vec::new()).collect::<Vec<Vec<SeedReport>>>());
    let first_error: Mutex<Option<Error>> = Mutex::new(None);
    let worker = || {
        while let Some((batch, seed)) = work.get(next.fetch_add(1, Ordering::Relaxed)) {
            let scenario = &batches[*batch].scenario.drawn(*seed);
            let (mut report, result) = run_seed(backend, scenario, *seed);
            let kept = check_not_aborted(&report).and_then(|()| {
                if result.inputs.is_some() && report.is_worth_keeping() {
                    let (again, second) = run_seed(backend, scenario, *seed);
                    check_not_aborted(&again)?;
                    report.divergence = repeat::divergence(&result, &second);
                }
                keep(config, scenario, &report, &result)
            });
            if let Err(error) = kept {
                next.store(work.len(), Ordering::Relaxed); // The others stop, too.
                first_error.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
                return;
            }
            done(scenario, &report);
            results.lock().unwrap_or_else(PoisonError::into_inner)[*batch].push(report);
        }
    };
    thread::scope(|scope| {
        for _ in 0..config.jobs.clamp(1, work.len().max(1)) {
            scope.spawn(worker);
        }
    });
    if let Some(error) = first_error.into_inner().unwrap_or_else(PoisonError::into_inner) {
        return Err(error);
    }
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    for reports in &mut results {
        reports.sort_by_key(|report| report.seed);
    }
    Ok(results)
}

/// Fails if a run has ended for a reason that applies to all further runs.
pub fn check_not_aborted(report: &SeedReport) -> Result<(), Error> {
    report.failures.iter().try_for_each(|failure| match failure {
        Failure::Interrupted => Err(Error::Interrupted),
        Failure::NeedsRealTime { what } => Err(Error::NeedsRealTime(what.clone())),
        _ => Ok(()),
    })
}

fn keep(
    config: &RunnerConfig,
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
) -> Result<(), Error> {
    match &config.out {
        Some(out) if config.keep_all || report.is_worth_keeping() => {
            run_dir::write(out, scenario, report, result, &config.again).map(drop)
        }
        Some(out) => run_dir::remove(out, scenario, report.seed),
        None => Ok(()),
    }
}

/// Default memory limit of one run.
pub const MEMORY_LIMIT: ByteSize = ByteSize(4 << 30);
/// Bytes of one operation in the history and in the checker, and of the events that it causes at
/// one member.
const OPERATION_BYTES: f64 = 1500.0;
const EVENT_BYTES: f64 = 1000.0;

/// Checks that the backend supports everything that a scenario needs, within a memory limit.
/// Returns the scenario without the random faults that the backend does not support.
///
/// # Errors
/// Names the first unsupported fault or feature, or the memory that a run would need.
pub fn fit(
    backend: &dyn Backend,
    mut scenario: Scenario,
    limit: ByteSize,
) -> Result<Scenario, Error> {
    let (name, id) = (backend.name(), scenario.id.clone());
    if let Some(reason) = backend.unsupported_cluster(&scenario) {
        return Err(Error::RefusedCluster { backend: name, scenario: id, reason });
    }
    let recurring = scenario.nemesis.iter().flat_map(|nemesis| nemesis.actions(&scenario));
    let recurring: Vec<_> = recurring.collect();
    let lacking = scenario.actions().chain(&recurring).find(|it| !it.exists_in(scenario.variant));
    if let Some(action) = lacking {
        let (system, field) = (scenario.system(), scenario.system().variant_field());
        return Err(Error::NeedsVariant {
            system: format!("{} with {field} {}", system.name, scenario.variant),
            action: action.name,
            flag: format!("--{field} {}", scenario.variants().first().unwrap_or(&"VARIANT")),
            scenario: id,
        });
    }
    let mut kinds = scenario.nemesis.iter().flat_map(|it| &it.faults).map(|it| it.kind());
    if let Some((kind, reason)) = kinds.find_map(|kind| Some((kind, backend.unsupported(kind)?))) {
        return Err(Error::Refused { backend: name, kind, scenario: id, reason });
    }
    let recurring: Vec<_> = recurring.into_iter().map(Fault::Action).collect();
    for fault in scenario.faults.iter().map(|scheduled| &scheduled.fault).chain(&recurring) {
        let kind = fault.kind();
        if let Some(reason) = backend.unsupported(kind).or_else(|| backend.unsupported_fault(fault))
        {
            return Err(Error::Refused { backend: name, kind, scenario: id, reason });
        }
    }
    if let Some(mut limits) = scenario.random.clone() {
        let lacks = |kind: &FaultKind| backend.unsupported(*kind).is_some();
        limits.without = scenario.drawn_kinds(&limits).into_iter().filter(lacks).collect();
        if scenario.drawn_kinds(&limits).is_empty() {
            let reason = "it supports none of the faults that the system tolerates".to_owned();
            return Err(Error::RefusedCluster { backend: name, scenario: id, reason });
        }
        scenario.random = Some(limits);
    }
    let needed = memory(&scenario).saturating_add(backend.memory(&scenario));
    if needed > limit.0 {
        let needed = ByteSize(needed.next_multiple_of(1 << 20));
        return Err(Error::TooLarge { scenario: id, needed, limit });
    }
    Ok(scenario)
}

/// Estimates the bytes of a run's history and events.
fn memory(scenario: &Scenario) -> u64 {
    let workload = &scenario.workload;
    let operations = workload.operations();
    let members = scenario.description().events.as_ref().map_or(0, |_| scenario.members());
    let mut each = OPERATION_BYTES + EVENT_BYTES * f64::from(members);
    if workload.kind == WorkloadKind::Set && scenario.description().client().has(Function::Add) {
        each += 3.0 * operations; // Its share of the reads, which return all elements.
    }
    if matches!(workload.kind, WorkloadKind::Broadcast | WorkloadKind::GSet) {
        each += 4.0 * operations;
    }
    (operations * each) as u64
}
