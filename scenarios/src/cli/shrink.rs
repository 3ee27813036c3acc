//! `cargo sim shrink`: reduces a failing run to a small scenario file.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use checker::Guarantee;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};

use super::{FencingFlag, backend, print, protocols, runs_dir};
use crate::backend::Backend;
use crate::error::Error;
use crate::run_dir::write_file;
use crate::runner::{Batch, check_supported, run_seed};
use crate::scenario::{SEEDS_TO_SHOW_VIOLATION, Scenario, suite};
use crate::shrink::{Options, Symptom, shrink};

/// Flags of `shrink`.
#[derive(Debug, Args)]
pub(super) struct ShrinkFlags {
    /// Scenario of the suite by name, or scenario file by path
    #[arg(value_name = "NAME|FILE")]
    scenario: String,
    /// Shrink the run of this seed [default: the one in the file, or the first of 1..100 that
    /// fails]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Use this protocol [default: the first that fails of those that `run` uses]
    #[arg(long)]
    fencing: Option<FencingFlag>,
    /// Keep this guarantee violated, such as `linearizable`
    ///
    /// Default: a violated guarantee, preferably one that the scenario expects to be violated. If
    /// there is none, a panic or another failure of the run. If there is none either, a guarantee
    /// that could not be checked.
    #[arg(long, value_name = "GUARANTEE")]
    guarantee: Option<Guarantee>,
    /// Write this file [default: `runs/shrunk/NAME-FENCING-SEED-GUARANTEE.toml` in the repository]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Stop after N runs
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
}

/// Shrinks a run, writes the file, and prints it.
pub(super) fn run(flags: &ShrinkFlags) -> Result<ExitCode, Error> {
    let scenario = suite::find(&flags.scenario)?;
    let backend = backend::simulated()?;
    let (scenario, seed) = failing_run(&*backend, &scenario, flags)?;
    let bar = ProgressBar::new_spinner(); // On stderr, and only if it is a terminal.
    let style = ProgressStyle::with_template("{elapsed_precise} {spinner} {msg}");
    bar.set_style(style.expect("the template is right"));
    let options = Options { symptom: flags.guarantee.map(Symptom::Violated), runs_max: flags.runs };
    let shrunk = shrink(&*backend, &scenario, seed, options, &|progress| {
        bar.set_message(format!("{} runs: {}", progress.runs, progress.size));
        bar.tick();
        ControlFlow::Continue(())
    });
    bar.finish_and_clear();
    let shrunk = shrunk?;
    let path = match &flags.out {
        Some(path) => path.clone(),
        None => default_path(&scenario, seed, &shrunk.symptom),
    };
    let text = shrunk.file(&path.display().to_string());
    write_file(&path, &text)?;
    print(&format!(
        "{text}\n{} runs, from {}\nto {}: {}\n",
        shrunk.runs,
        shrunk.before,
        shrunk.after,
        path.display()
    ));
    Ok(ExitCode::SUCCESS)
}

/// Chooses the protocol and the seed that the flags and the file leave open: those of the first run
/// that fails. If none does, shrinking any of them reports that.
fn failing_run(
    backend: &dyn Backend,
    scenario: &Scenario,
    flags: &ShrinkFlags,
) -> Result<(Arc<Scenario>, u64), Error> {
    let seeds: Vec<u64> = match flags.seed.or(scenario.seed) {
        Some(seed) => vec![seed],
        None => (1..=SEEDS_TO_SHOW_VIOLATION as u64).collect(),
    };
    let fencings = match flags.fencing {
        Some(fencing) => vec![fencing.into()],
        None => protocols(scenario, backend),
    };
    let batch =
        |fencing| Batch { scenario: Arc::new(scenario.under(fencing)), seeds: seeds.clone() };
    let batches: Vec<Batch> = fencings.into_iter().map(batch).collect();
    check_supported(backend, &batches)?;
    let fails = |(scenario, seed): &(Arc<Scenario>, u64)| {
        let (report, _) = run_seed(backend, scenario, *seed);
        match flags.guarantee {
            Some(wanted) => {
                report.verdicts.iter().any(|(it, verdict)| *it == wanted && verdict.is_violated())
            }
            None => Symptom::of(scenario, &report).is_some(),
        }
    };
    let mut runs =
        seeds.iter().flat_map(|seed| batches.iter().map(|it| (it.scenario.clone(), *seed)));
    Ok(runs.find(fails).unwrap_or((batches[batches.len() - 1].scenario.clone(), seeds[0])))
}

fn default_path(scenario: &Scenario, seed: u64, symptom: &Symptom) -> PathBuf {
    let fencing = scenario.fencing().name();
    let what = match symptom {
        Symptom::Violated(guarantee) => guarantee.name().to_owned(),
        Symptom::Unknown(guarantee) => format!("{guarantee}-unknown"),
        Symptom::Failed(_) => "failed".to_owned(),
    };
    let name = format!("{}-{fencing}-{seed}-{what}.toml", scenario.id);
    runs_dir().join("shrunk").join(name)
}
