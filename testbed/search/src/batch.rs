//! Runs many seeds side by side, and keeps the runs in which something broke.
//!
//! The results depend on the seeds alone: reports are sorted by seed, and the speed of threads has
//! no effect.

use std::path::PathBuf;
use std::sync::Arc;

use testbed::error::Error;
use testbed::judge::{Judge, Judgement};
use testbed::output::run_dir::{self, Reproduction};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::effect::fired;
use testbed::run::result::{Failure, RunResult, SeedReport};
use testbed::run::runner::{Batch, check_not_aborted, run_plan};
use testbed::run::stacks;
use testbed::spec::scenario::Scenario;

use crate::aborted;
use crate::planner::Planner;
use crate::pool;
use crate::second_run;

/// Config of the runner.
#[derive(Clone, Debug)]
pub struct RunnerConfig {
    /// Maximum number of seeds that run at the same time.
    pub jobs: usize,
    /// Directory for the runs that are kept. If `None`, no run is kept.
    pub out: Option<PathBuf>,
    /// Whether to keep runs in which nothing broke, although they can be replayed.
    pub keep_all: bool,
    /// Way to reproduce the result of a run.
    pub again: Reproduction,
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
    let (reports, error) = run_until_error(backend, batches, config, done);
    error.map_or(Ok(reports), Err)
}

/// Like [`run_all`], but an error comes with the reports of the runs before it.
pub fn run_until_error(
    backend: &dyn Backend,
    batches: &[Batch],
    config: &RunnerConfig,
    done: &(dyn Fn(&Scenario, &SeedReport) + Sync),
) -> (Vec<Vec<SeedReport>>, Option<Error>) {
    let planners: Vec<_> = batches.iter().map(|batch| Planner::new(backend, &batch.file)).collect();
    let work = batches
        .iter()
        .enumerate()
        .flat_map(|(index, batch)| batch.seeds.iter().map(move |seed| (index, *seed)));
    let run = |(batch, seed): (usize, u64)| -> Result<_, Error> {
        let plan = planners[batch].plan(seed);
        let report = run_and_keep(backend, config, &batches[batch], &plan)?;
        done(&plan.scenario, &report);
        Ok((batch, report))
    };

    let mut results = vec![Vec::new(); batches.len()];
    let mut ended_by = None;
    for result in pool::map_until(config.jobs, work, run, Result::is_err) {
        match result {
            Ok((batch, report)) => results[batch].push(report),
            Err(error) => ended_by = Some(error),
        }
    }
    for reports in &mut results {
        reports.sort_by_key(|report| report.seed);
    }
    (results, ended_by)
}

/// Runs one seed. If something broke, a second run shows whether the seed can be replayed.
fn run_and_keep(
    backend: &dyn Backend,
    config: &RunnerConfig,
    batch: &Batch,
    plan: &Plan,
) -> Result<SeedReport, Error> {
    let scenario = &plan.scenario;
    let seed = plan.seed;
    let (mut report, mut result) = run_plan(backend, plan);
    if backend.is_real_time() {
        report.stacks.extend(stacks::advice_in_real_time(&report));
    }

    let kept = check_not_aborted(&report).and_then(|()| {
        match &config.out {
            _ if !report.is_worth_keeping() => {}
            None => report.divergence = second_run::divergence(backend, scenario, seed, &result)?,
            Some(out) => {
                // The cores of a hundred seeds could fill the disk.
                let cores_in = (batch.seeds[0] == seed).then_some(out.as_path());
                second_run::confirm_with_stacks(
                    backend,
                    scenario,
                    &mut report,
                    &mut result,
                    cores_in,
                )?;
                if let Some(stacks) = &result.stacks {
                    report.stacks = stacks::directions(stacks, &run_dir::path(out, scenario, seed));
                }
            }
        }
        let note = note_on_faults(backend, scenario, &report, &result);
        report.notes.extend(note);

        keep(config, scenario, &report, &result, &judge(batch, &report))
    });

    if let Err(error) = kept {
        let keep_logs = || aborted::keep(backend, config.out.as_ref()?, plan, &report, &result);
        let error = aborted::with_logs(error, keep_logs);
        result.discard_data();
        if !matches!(error, Error::Unwritable { .. })
            || !judge(batch, &report).outcome.outweighs_error()
        {
            return Err(error);
        }
        report.notes.push(format!("the run is not saved: {error}"));
    }
    Ok(report)
}

/// The judgement on a run of a batch. The only run has that of the whole batch.
fn judge(batch: &Batch, report: &SeedReport) -> Judgement {
    let judge = Judge::of_file(&batch.file);
    if batch.seeds.len() == 1 {
        judge.batch(std::slice::from_ref(report))
    } else {
        judge.run(report)
    }
}

/// If a command has failed under faults, runs its seed without them, and says what has happened.
fn note_on_faults(
    backend: &dyn Backend,
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
) -> Option<String> {
    if !report.failures.iter().any(Failure::is_of_command)
        || fired(scenario, &result.events).is_empty()
    {
        return None;
    }

    let calm = Arc::new(Scenario { faults: Vec::new(), ..scenario.clone() });
    let (report, result) = run_plan(backend, &Plan::new(calm, report.seed));
    result.discard_data();

    match report.failures.iter().find(|failure| failure.is_of_command()) {
        Some(failure) => Some(format!("{} without any fault, too", failure.name())),
        None => (report.ok() > 0).then(|| "the command passes if the faults are left out".into()),
    }
}

/// Writes the directory of a run, or else removes that of an earlier run of its seed.
fn keep(
    config: &RunnerConfig,
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
    judgement: &Judgement,
) -> Result<(), Error> {
    let is_unique = config.again != Reproduction::Replayed;
    match &config.out {
        Some(out) if config.keep_all || is_unique || report.is_worth_keeping() => {
            run_dir::write(out, scenario, report, result, judgement, &config.again).map(drop)
        }
        Some(out) => run_dir::remove(out, scenario, report.seed),
        None => Ok(()),
    }
}
