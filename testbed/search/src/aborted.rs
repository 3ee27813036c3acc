//! Keeps the logs of a run that has reached no verdict. They mostly show what is wrong.

use std::path::Path;

use testbed::error::Error;
use testbed::judge::Judge;
use testbed::output::run_dir::{self, Reproduction};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::{RunResult, SeedReport};
use testbed::run::stacks;

/// Writes the directory of a run, and returns the line that leads to it. An error in doing so must
/// not take the place of the run's own.
pub(crate) fn keep(
    backend: &dyn Backend,
    out: &Path,
    Plan { scenario, .. }: &Plan,
    report: &SeedReport,
    result: &RunResult,
) -> Option<String> {
    // The stack of an endless loop says more than any log.
    let mut report = report.clone();
    let mut result = result.clone();
    if result.incidents.as_ref().is_some_and(|incidents| incidents.has_stuck_program) {
        stacks::add(backend, scenario, &mut report, &mut result, None);
    }

    let judgement = Judge::of(scenario).run(&report);
    let again = Reproduction::on(backend, out);
    let dir = run_dir::write(out, scenario, &report, &result, &judgement, &again).ok()?;
    let stacks = if result.stacks.is_some() { "the stacks and " } else { "" };
    Some(format!("{stacks}the logs are in {}", dir.display()))
}

/// Adds that line to the error with which a run ends its command.
pub(crate) fn with_logs(mut error: Error, keep: impl FnOnce() -> Option<String>) -> Error {
    if let Error::BadWorkload { why, .. }
    | Error::NeedsRealTime { why }
    | Error::OutOfResources { why }
    | Error::NotStarted { why } = &mut error
    {
        why.extend(keep().map(|line| format!("\n{line}")));
    }
    error
}
