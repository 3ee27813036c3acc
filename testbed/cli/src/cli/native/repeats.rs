//! `repeats`: runs seeds twice, and compares all their system calls.

use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checker::text::{counted, printable};
use clap::Args;
use search::fit;
use search::planner::Planner;
use search::pool;
use testbed::error::Error;
use testbed::notice;
use testbed::output::run_dir;
use testbed::plan::Plan;
use testbed::run::repeat::calls::{self, Comparison};
use testbed::run::repeat::divergence;
use testbed::run::repeat::suspects::Suspects;
use testbed::run::result::RunResult;
use testbed::run::runner::{check_not_aborted, run_plan};

use crate::cli::backend::Inspection;
use crate::cli::backend::programs::in_virtual_time;
use crate::cli::seeds::{SeedFlags, Seeds};
use crate::cli::selection::{MemoryLimit, OutputFlags, Selection};
use crate::cli::{print, runs_dir};

/// Flags of `repeats`.
#[derive(Debug, Args)]
pub(in crate::cli) struct Flags {
    /// Built-in scenario name or scenario file
    #[arg(value_name = "NAME|FILE", default_value = "random")]
    scenario: String,
    #[command(flatten)]
    seeds: SeedFlags,
    /// Run up to N seeds in parallel [default: one per core]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Keep the logs of runs that differ in this directory [default: `runs/repeats`]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    limit: MemoryLimit,
    #[command(flatten)]
    selection: Selection,
}

/// Default number of seeds. One pair of runs may be equal by chance.
const SEEDS: u32 = 4;

/// The result of two runs of a seed.
enum Pair {
    Equal { calls: u64 },
    Different { explanation: String },
}

/// Compares the runs of each seed, up to the first seed that does not repeat.
pub(super) fn run(flags: Flags) -> Result<ExitCode, Error> {
    let flags = &Flags { selection: flags.selection.or_found_here(None)?, ..flags };
    let selected = flags.selection.system(None, &OutputFlags::default())?;
    let backend = in_virtual_time(&flags.selection, &Inspection::default())?;
    let file = selected.find_one(&flags.scenario)?;
    fit::check(&*backend, &file, flags.limit.bytes)?;
    let planner = &Planner::new(&*backend, &file);
    let scenario = &file.scenario;
    let label = scenario.label();

    let single = scenario.seed.map(|seed| Seeds::counted(seed, 1));
    let seeds: Vec<u64> =
        flags.seeds.chosen().or(single).unwrap_or(Seeds::counted(1, SEEDS)).iter().collect();
    let all = counted(seeds.len(), "seed");
    notice!("{all} of {} on {label}, each run twice", scenario.id);

    for seeds in seeds.chunks(pool::jobs(&*backend, flags.jobs)) {
        let run = |seed: &u64| run_twice(flags, &planner.plan(*seed));
        let pairs = pool::map_until(seeds.len(), seeds.iter(), run, Result::is_err);

        for (seed, pair) in seeds.iter().zip(pairs) {
            match pair? {
                Pair::Equal { calls } => {
                    print(&format!("seed {seed}: the same {calls} system calls\n"))
                }
                Pair::Different { explanation } => {
                    print(&format!("seed {seed}: {explanation}{label} does not repeat.\n"));
                    return Ok(ExitCode::FAILURE);
                }
            }
        }
    }

    print(&format!("{label} repeats on this machine, in {all} of {}.\n", scenario.id));
    Ok(ExitCode::SUCCESS)
}

/// Runs a seed twice. The logs of the calls are kept only if the runs differ.
fn run_twice(flags: &Flags, plan: &Plan) -> Result<Pair, Error> {
    let out = flags.out.clone().unwrap_or_else(|| runs_dir().join("repeats"));
    let dir = run_dir::path(&out, &plan.scenario, plan.seed);
    let unwritable = |source| Error::Unwritable { path: dir.clone(), source };
    fs::create_dir_all(&dir).map_err(unwritable)?;
    let first_log = dir.join("first.log");
    let second_log = dir.join("second.log");

    // One after the other, so that the second run meets what the first has left behind.
    let first = run_with_log(flags, plan, &first_log)?;
    let suspects = Suspects::new(&first.inputs.clone().unwrap_or_default().files);
    let second = run_with_log(flags, plan, &second_log)?;

    let open = |path| File::open(path).map(BufReader::new).map_err(unwritable);
    let comparison = calls::compare(open(&first_log)?, open(&second_log)?).map_err(unwritable)?;
    let divergence = divergence(&first, &second);
    if comparison.difference.is_none() && divergence.is_none() {
        fs::remove_file(&first_log).map_err(unwritable)?;
        fs::remove_file(&second_log).map_err(unwritable)?;
        let _ = fs::remove_dir(&dir); // It may hold a saved run, too.
        return Ok(Pair::Equal { calls: comparison.equal });
    }

    let mut explanation = explain(&comparison, divergence, &suspects);
    explanation += &format!("Both logs: {}\n", dir.display());
    Ok(Pair::Different { explanation })
}

fn run_with_log(flags: &Flags, plan: &Plan, log: &Path) -> Result<RunResult, Error> {
    let inspection = Inspection { calls: Some(log.to_owned()), ..Inspection::default() };
    let backend = in_virtual_time(&flags.selection, &inspection)?;
    let (report, result) = run_plan(&*backend, plan);
    check_not_aborted(&report)?;

    // Two runs that do not get going are equal, but say nothing about the system.
    match report.failures.first() {
        Some(failure) if report.ok() == 0 && !failure.is_of_command() => {
            Err(Error::NotWorking { seed: plan.seed, why: failure.to_string() })
        }
        _ => Ok(result),
    }
}

/// Describes the first difference and its causes.
fn explain(comparison: &Comparison, divergence: Option<String>, suspects: &Suspects) -> String {
    let mut lines = Vec::new();
    let mut opened = &[][..];
    if let Some(difference) = &comparison.difference {
        lines.push(format!("system call {} differs", comparison.equal + 1));
        for call in &difference.context {
            lines.push(format!("  both:   {}", printable(call)));
        }
        for (label, call) in [("first: ", &difference.first), ("second:", &difference.second)] {
            let call = call.as_deref().unwrap_or("no more calls");
            lines.push(format!("  {label} {}", printable(call)));
        }
        opened = &difference.opened;
    }
    lines.extend(divergence.map(|divergence| format!("The second run {divergence}")));

    match &suspects.causes(opened)[..] {
        [] => lines.push(
            "No cause was found. Look for a use of inode numbers, of the order of a directory, or \
             of the instructions rdrand and cpuid."
                .to_owned(),
        ),
        [likely, others @ ..] => {
            lines.push(format!("Likely cause: {likely}"));
            lines.extend(others.iter().map(|cause| format!("Also possible: {cause}")));
        }
    }
    lines.join("\n") + "\n"
}
