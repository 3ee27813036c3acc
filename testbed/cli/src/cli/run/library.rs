//! `run` for a caller in Rust: in virtual time, and without any output on stdout.

use std::ffi::OsString;

use search::batch::{RunnerConfig, run_until_error};
use testbed::error::Error;
use testbed::judge::Outcome;
use testbed::output::report::Report;
use testbed::output::summary::BatchSummary;
use testbed::run::runner::check_started;
use testbed::workload::WorkloadKind;

use super::agenda::Agenda;
use super::{Flags, findings, runner_config, write_pages};
use crate::cli::backend::{Inspection, backends};
use crate::cli::parse_flags;
use crate::cli::report::unless_failed;
use crate::cli::selection::OutputFlags;

/// Runs the named scenarios or findings with the flags of `run`. Only `--out` saves runs.
pub(crate) fn report_of(
    named: &[String],
    arguments: &[OsString],
    workload: Option<WorkloadKind>,
) -> Result<Report, Error> {
    let mut flags: Flags = parse_flags(arguments)?;
    flags.selection.workload = workload;

    if findings::are_named(named) {
        return findings::report_of(named, &flags);
    }

    let out = flags.run.out.clone();
    let systems =
        flags.selection.systems(None, &OutputFlags { out: out.clone(), keeps_data: false })?;
    let backend = &*backends(None).repeatable(&flags.selection, &Inspection::default())?;
    let agenda = Agenda::new(None, named, &flags, &systems, backend)?;
    agenda.print_notes();

    let batches = &agenda.batches;
    let config =
        RunnerConfig { out, ..runner_config(None, &flags, backend, batches, flags.run.out_dir()) };
    let (runs, error) = run_until_error(backend, batches, &config, &|_, _| {});
    let mut report = Report::of_runs_until(error, batches, &runs, &config.again)?;
    let page = unless_failed(report.outcome, write_pages(backend, &config, batches, &report))?;

    // If no run has got going, an error that the caller can match says more than the report.
    let is_untested = runs.iter().flatten().all(|run| run.ok() == 0);
    if report.outcome == Outcome::Error && is_untested {
        for (batch, runs) in batches.iter().zip(&runs) {
            runs.iter().try_for_each(|run| check_started(&batch.file.scenario, run))?;
        }
    }

    // The command line cannot replay a workload that is written in Rust.
    if flags.selection.workload.is_some() {
        let case = |batch: &BatchSummary| {
            let mut batch = batch.clone();
            batch.replay = None;
            batch.into()
        };
        report.cases = report.batches().map(case).collect();
    }
    report.notes.extend(page.map(|page| format!("the run to look at first is {}", page.display())));
    Ok(report)
}
