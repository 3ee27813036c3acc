//! Runs a seed again before any output promises that it can be replayed.

use std::path::Path;
use std::sync::Arc;

use testbed::error::Error;
use testbed::output::run_dir::command;
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::repeat::{self, suspects::Suspects};
use testbed::run::result::{RunResult, SeedReport};
use testbed::run::runner::{check_not_aborted, run_plan};
use testbed::run::stacks;
use testbed::spec::scenario::Scenario;

/// Returns where and why a second run differs, as the end of "a second run …". Only a run with
/// inputs from this machine is run again: a simulation has none, and real time promises nothing.
pub(crate) fn divergence(
    backend: &dyn Backend,
    scenario: &Scenario,
    seed: u64,
    first: &RunResult,
) -> Result<Option<String>, Error> {
    compare(scenario, seed, first, || run_plan(backend, &Plan::new(scenario.clone(), seed)))
}

/// Notes in a report where a second run differs. That run also [adds the stacks](stacks::add).
pub(crate) fn confirm_with_stacks(
    backend: &dyn Backend,
    scenario: &Arc<Scenario>,
    report: &mut SeedReport,
    first: &mut RunResult,
    cores_in: Option<&Path>,
) -> Result<(), Error> {
    let mut taken = None;
    report.divergence = compare(scenario, report.seed, first, || {
        let (report, mut second) = stacks::run_again(backend, scenario, report, first, cores_in)
            .unwrap_or_else(|| run_plan(backend, &Plan::new(scenario.clone(), report.seed)));
        taken = second.stacks.take();
        (report, second)
    })?;

    stacks::adopt(taken, report, first);
    Ok(())
}

fn compare(
    scenario: &Scenario,
    seed: u64,
    first: &RunResult,
    run_again: impl FnOnce() -> (SeedReport, RunResult),
) -> Result<Option<String>, Error> {
    let Some(inputs) = &first.inputs else { return Ok(None) };
    let suspects = Suspects::new(&inputs.files);

    let (report, second) = run_again();
    second.discard_data();
    check_not_aborted(&report)?;

    let Some(mut text) = repeat::divergence(first, &second) else { return Ok(None) };
    for cause in suspects.causes(&[]) {
        text += &format!("\npossible cause: {cause}");
    }
    text += &format!("\nfind the first call that differs: {}", command("repeats", scenario, seed));
    Ok(Some(text))
}
