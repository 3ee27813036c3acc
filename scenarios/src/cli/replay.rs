//! `replay`: runs one seed, and prints its timeline.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use testbed::error::Error;
use testbed::output::run_dir::{self, Reproduction};
use testbed::output::timeline::{self, Around};
use testbed::run::fit::fit;
use testbed::run::repeat;
use testbed::run::runner::{check_not_aborted, run_seed};
use testbed::spec::scenario::Expected;
use testbed::units::ByteSize;

use super::backend::{Inspection, repeatable};
use super::selection::{Saving, Selection};
use super::{Host, print, program, runs_dir};

/// Flags of `replay`.
#[derive(Debug, Args)]
pub(super) struct ReplayFlags {
    /// Built-in scenario name or scenario file
    #[arg(value_name = "NAME|FILE")]
    scenario: String,
    /// Run this seed [default: the one in the file]
    #[arg(long)]
    seed: Option<u64>,
    /// Print only the events around `verdict`, a key, a time such as 12.5s, or an event index
    #[arg(long, value_name = "EVIDENCE")]
    around: Option<Around>,
    /// Save the run with an HTML report, and print the path of the report
    #[arg(long)]
    report: bool,
    /// Find and save runs in this directory [default: runs]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    limit: MemoryLimit,
    #[command(flatten)]
    selection: Selection,
}

/// The flag `--memory-limit`.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct MemoryLimit {
    /// Refuse a scenario if one run would need more memory than this
    #[arg(long = "memory-limit", value_name = "SIZE", default_value_t = testbed::run::fit::MEMORY_LIMIT)]
    pub(super) bytes: ByteSize,
}

pub(super) fn run(host: Host, flags: &ReplayFlags) -> Result<ExitCode, Error> {
    let selected = flags.selection.system(host, &Saving::default())?;
    let backend = repeatable(host, &flags.selection, &Inspection::default())?;
    let scenario = selected.find_one(&flags.scenario)?;
    let Some(seed) = flags.seed.or(scenario.seed) else {
        let address = checker::text::quoted(&scenario.address);
        return Err(Error::WhichSeed { program: program(host), address });
    };
    let scenario = Arc::new(fit(backend, scenario, flags.limit.bytes)?).drawn(seed);
    let (report, result) = run_seed(backend, &scenario, seed);
    check_not_aborted(&report)?;
    let timeline = match &flags.around {
        None => timeline::render(&scenario, &report, &result),
        Some(around) => {
            let text = timeline::render_around(around, &scenario, &report, &result);
            text.ok_or_else(|| Error::NothingThere { around: around.to_string() })?
        }
    };
    print(&timeline::colourize(timeline));
    let out = flags.out.clone().unwrap_or_else(runs_dir);
    // The scenario may be the file of a kept run.
    let beside = Path::new(&flags.scenario).parent().filter(|_| scenario.seed == Some(seed));
    let mut recorded =
        beside.map(Path::to_owned).into_iter().chain([run_dir::path(&out, &scenario, seed)]);
    if result.inputs.is_some() {
        let none =
            || "No run of this seed is recorded, so the replay is not compared.\n".to_owned();
        print(&recorded.find_map(|dir| repeat::compare(&dir, &result)).unwrap_or_else(none));
    }
    if flags.report {
        run_dir::write(&out, &scenario, &report, &result, &Reproduction::Replayed)?;
        let page = run_dir::write_page(&out, &scenario, seed)?;
        print(&format!("Page: {}\n", page.display()));
    }
    let counted = || {
        report
            .verdicts
            .iter()
            .filter(|(it, _)| !it.is_strict() || scenario.expected(*it) != Expected::Any)
    };
    let violated = counted().any(|(_, verdict)| verdict.is_violated());
    let unknown = counted().any(|(_, verdict)| verdict.is_unknown());
    Ok(ExitCode::from(match (violated || !report.failures.is_empty(), unknown) {
        (true, _) => 1,
        (false, true) => 3,
        (false, false) => 0,
    }))
}
