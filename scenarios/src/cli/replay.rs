//! `replay`: runs one seed, and prints its timeline.

use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;

use super::selection::Selection;
use super::{Simulator, print, program, runs_dir};
use crate::error::Error;
use crate::run_dir::{self, Reproduction};
use crate::runner::{fit, run_seed};
use crate::timeline::{self, Around};
use crate::units::ByteSize;

/// Flags of `replay`.
#[derive(Debug, Args)]
pub(super) struct ReplayFlags {
    /// Shipped scenario by name, or scenario file by path
    #[arg(value_name = "NAME|FILE")]
    scenario: String,
    /// Run this seed [default: the one in the file]
    #[arg(long)]
    seed: Option<u64>,
    /// Print only events related to this: `verdict`, a key, a time such as 12.5s, or the index
    /// of an event
    #[arg(long, value_name = "EVIDENCE")]
    around: Option<Around>,
    /// Keep the run in `runs`, with its page, and print the path of the page
    #[arg(long)]
    report: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    limit: MemoryLimit,
}

/// The flag `--memory-limit`.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct MemoryLimit {
    /// Refuse a scenario of which one run would need more memory
    #[arg(long = "memory-limit", value_name = "SIZE", default_value_t = crate::runner::MEMORY_LIMIT)]
    pub(super) bytes: ByteSize,
}

pub(super) fn run(
    simulator: &'static dyn Simulator,
    flags: &ReplayFlags,
) -> Result<ExitCode, Error> {
    let scenario = flags.selection.simulated(simulator)?.find_one(&flags.scenario)?;
    let Some(seed) = flags.seed.or(scenario.seed) else {
        let address = checker::text::quoted(&scenario.address);
        return Err(Error::WhichSeed { program: program(Some(simulator)), address });
    };
    let scenario = Arc::new(fit(simulator.backend(), scenario, flags.limit.bytes)?).drawn(seed);
    let (report, result) = run_seed(simulator.backend(), &scenario, seed);
    let timeline = match &flags.around {
        None => timeline::render(&scenario, &report, &result),
        Some(around) => {
            let text = timeline::render_around(around, &scenario, &report, &result);
            text.ok_or_else(|| Error::NothingThere { around: around.to_string() })?
        }
    };
    print(&timeline::for_people(timeline));
    if flags.report {
        let out = runs_dir();
        run_dir::write(&out, &scenario, &report, &result, &Reproduction::Replayed)?;
        let page = run_dir::write_page(&out, &scenario, seed)?;
        print(&format!("Page: {}\n", page.display()));
    }
    let violated = report.verdicts.iter().any(|(_, verdict)| verdict.is_violated());
    let unknown = report.verdicts.iter().any(|(_, verdict)| verdict.is_unknown());
    Ok(ExitCode::from(match (violated || !report.failures.is_empty(), unknown) {
        (true, _) => 1,
        (false, true) => 3,
        (false, false) => 0,
    }))
}
