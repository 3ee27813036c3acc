//! `cargo sim shrink`: reduces a failing run to a small scenario file.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;

use checker::Guarantee;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use kv_core::Fencing;

use super::{FencingFlag, backend, print, runs_dir};
use crate::error::Error;
use crate::run_dir::write_file;
use crate::runner::{Batch, check_supported};
use crate::scenario::Scenario;
use crate::scenario::suite;
use crate::shrink::{Options, Symptom, shrink};

/// Flags of `shrink`.
#[derive(Debug, Args)]
pub(super) struct ShrinkFlags {
    /// Scenario of the suite by name, or scenario file by path
    #[arg(value_name = "NAME|FILE")]
    scenario: String,
    /// Shrink the run of this seed [default: the one in the file]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Use this protocol [default: the one in the file]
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
    let Some(seed) = flags.seed.or(scenario.seed) else {
        let address = scenario.address;
        return Err(Error::WhichSeed { address });
    };
    let fencing = flags.fencing.map_or(scenario.fencing(), Fencing::from);
    let scenario = scenario.under(fencing);
    let backend = backend::simulated()?;
    let batch = Batch { scenario: scenario.clone().into(), seeds: vec![seed] };
    check_supported(&*backend, &[batch])?;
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
