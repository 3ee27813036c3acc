//! Runs many seeds, each on a new thread. Checks every run, and keeps those in which something
//! broke.
//!
//! The results depend on the seeds alone: reports are sorted by seed, and the speed of threads has
//! no effect. Some randomness belongs to a thread, such as the order of hash maps. A new thread for
//! each seed keeps it the same in every run of that seed.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::thread;

use checker::{Guarantee, History, Limits};
use kv_core::Fencing;

use crate::backend::Backend;
use crate::error::Error;
use crate::result::{Failure, RunResult, SeedReport};
use crate::run::script;
use crate::run_dir::{self, Reproduction};
use crate::scenario::{FaultKind, Scenario};

/// A scenario under one fencing mode, with the seeds to run.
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
            let run = || play_and_judge(backend, scenario, seed);
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| panicked(seed))
        });
        let run = run.expect("the machine has room for one more thread");
        run.join().expect("a panic is caught inside")
    })
}

fn play_and_judge(
    backend: &dyn Backend,
    scenario: &Arc<Scenario>,
    seed: u64,
) -> (SeedReport, RunResult) {
    let played = backend.run(scenario, seed, script(scenario, seed));
    let mut failures = played.failures.clone();
    let (verdicts, longest_gap) = match History::from_events(&played.history) {
        Ok(history) => {
            let (events, limits) = (&played.events, Limits::default());
            let verdicts = checker::check_all(&history, events, &Guarantee::ALL, &limits);
            (verdicts, checker::longest_gap(&history, events))
        }
        Err(error) => {
            failures.push(Failure::BadHistory { why: error.to_string() });
            (Vec::new(), None)
        }
    };
    let (ok_reads, ok_writes) = (played.ok_reads, played.ok_writes);
    (SeedReport { seed, ok_reads, ok_writes, failures, verdicts, longest_gap }, played)
}

fn panicked(seed: u64) -> (SeedReport, RunResult) {
    let message = LAST_PANIC.with(|last| last.borrow_mut().take());
    let message = message.unwrap_or_else(|| "without a message".to_owned());
    let failures = vec![Failure::Panicked { message }];
    let report = SeedReport {
        seed,
        ok_reads: 0,
        ok_writes: 0,
        failures,
        verdicts: Vec::new(),
        longest_gap: None,
    };
    (report, RunResult::default())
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
    done: &(dyn Fn() + Sync),
) -> Result<Vec<Vec<SeedReport>>, Error> {
    let work: Vec<(usize, u64)> = batches
        .iter()
        .enumerate()
        .flat_map(|(index, batch)| batch.seeds.iter().map(move |seed| (index, *seed)))
        .collect();
    let next = AtomicUsize::new(0);
    let results = Mutex::new(batches.iter().map(|_| Vec::new()).collect::<Vec<Vec<SeedReport>>>());
    let trouble: Mutex<Option<Error>> = Mutex::new(None);
    let worker = || {
        while let Some((batch, seed)) = work.get(next.fetch_add(1, Ordering::Relaxed)) {
            let scenario = &batches[*batch].scenario.drawn(*seed);
            let (report, played) = run_seed(backend, scenario, *seed);
            let kept = if report.failures.contains(&Failure::Interrupted) {
                Err(Error::Interrupted)
            } else {
                keep(config, scenario, &report, &played)
            };
            if let Err(error) = kept {
                next.store(work.len(), Ordering::Relaxed); // The others stop, too.
                trouble.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
                return;
            }
            done();
            results.lock().unwrap_or_else(PoisonError::into_inner)[*batch].push(report);
        }
    };
    thread::scope(|scope| {
        for _ in 0..config.jobs.clamp(1, work.len().max(1)) {
            scope.spawn(worker);
        }
    });
    if let Some(error) = trouble.into_inner().unwrap_or_else(PoisonError::into_inner) {
        return Err(error);
    }
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    for reports in &mut results {
        reports.sort_by_key(|report| report.seed);
    }
    Ok(results)
}

fn keep(
    config: &RunnerConfig,
    scenario: &Scenario,
    report: &SeedReport,
    played: &RunResult,
) -> Result<(), Error> {
    match &config.out {
        Some(out) if config.keep_all || report.is_worth_keeping() => {
            run_dir::write(out, scenario, report, played, &config.again).map(drop)
        }
        Some(out) => run_dir::remove(out, scenario, report.seed),
        None => Ok(()),
    }
}

/// Checks that the backend supports everything that the scenarios need.
///
/// # Errors
/// Names the first fault or feature that it does not support.
pub fn check_supported(backend: &dyn Backend, batches: &[Batch]) -> Result<(), Error> {
    for batch in batches {
        check_cluster(backend, &batch.scenario)?;
        let scenario = &batch.scenario;
        let (backend_name, id) = (backend.name(), &scenario.id);
        let refused = |kind, reason| Error::Refused {
            backend: backend_name,
            kind,
            scenario: id.clone(),
            reason,
        };
        for kind in scenario.random.iter().flat_map(|_| FaultKind::ALL) {
            if let Some(reason) = backend.unsupported(kind) {
                return Err(refused(kind, reason));
            }
        }
        for fault in scenario.faults.iter().map(|scheduled| &scheduled.fault) {
            let kind = fault.kind();
            if kind.needs_fencing() && scenario.fencing() == Fencing::None {
                let scenario = id.clone();
                return Err(Error::NeedsFencing { kind, scenario });
            }
            let unsupported = backend.unsupported(kind);
            if let Some(reason) = unsupported.or_else(|| backend.unsupported_fault(fault)) {
                return Err(refused(kind, reason));
            }
        }
    }
    Ok(())
}

/// Checks that the backend can start the scenario's cluster, regardless of the faults.
///
/// # Errors
/// Names the unsupported feature.
pub fn check_cluster(backend: &dyn Backend, scenario: &Scenario) -> Result<(), Error> {
    match backend.unsupported_cluster(scenario) {
        Some(reason) => Err(Error::RefusedCluster {
            backend: backend.name(),
            scenario: scenario.id.clone(),
            reason,
        }),
        None => Ok(()),
    }
}
