//! The command line.
//!
//! Results go to stdout, the progress bar and errors to stderr. Exit codes: 0 as expected, 1 not as
//! expected, 2 usage error or unreadable input, 3 a guarantee that must hold could not be checked.

mod backend;
mod colour;
mod overview;
mod seeds;
mod shrink;
mod soak;
mod stop;
#[cfg(not(madsim))]
mod up;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::thread::available_parallelism;

use clap::{Args, Parser, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use kv_core::Fencing;
use serde_json::json;

#[cfg(not(madsim))]
use self::backend::BackendFlag;
use self::backend::BackendFlags;
use self::seeds::Seeds;
use crate::backend::Backend;
use crate::error::Error;
use crate::matrix::Matrix;
use crate::run_dir::{self, Reproduction};
use crate::runner::{Batch, RunnerConfig, check_supported, run_all, run_seed};
use crate::scenario::{SEEDS_TO_SHOW_VIOLATION, Scenario, ScenarioError, suite};
use crate::summary::{Outcome, Summary};
use crate::timeline;
use crate::timeline::Around;

/// Run a distributed store, inject faults, and check what the clients observed.
///
/// Without a command, run every scenario of the suite that the backend supports, and print a
/// summary. The simulator runs them under both protocols. `cargo sim` is the simulator;
/// `cargo scenarios` has the backends local and docker.
#[derive(Debug, Parser)]
#[command(
    name = PROGRAM,
    bin_name = PROGRAM,
    version,
    args_conflicts_with_subcommands = true
)]
#[command(after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    flags: Flags,
}

/// Command that runs this build.
const PROGRAM: &str = if cfg!(madsim) { "cargo sim" } else { "cargo scenarios" };

const EXIT_CODES: &str = "Exit codes: 0 all as expected, 1 not as expected, 2 usage or unreadable input, \
                          3 something that must hold could not be judged.";

#[derive(Debug, Subcommand)]
enum Command {
    /// List the scenarios of the suite
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show an acknowledged write that is lost under the unfenced protocol, and why
    Demo,
    /// Run scenarios over many seeds, and print a summary
    #[command(after_help = EXIT_CODES)]
    Run {
        /// Scenarios of the suite by name, or scenario files by path
        #[arg(value_name = "NAME|FILE", required = true)]
        scenarios: Vec<String>,
        #[command(flatten)]
        flags: Flags,
    },
    /// Start a cluster of processes or containers for interactive use
    #[cfg(not(madsim))]
    Up(up::UpFlags),
    /// Remove clusters that `up` has started, and the remains of earlier runs
    #[cfg(not(madsim))]
    Down(up::DownFlags),
    /// Run the process that owns a cluster of `up`
    #[cfg(not(madsim))]
    #[command(hide = true)]
    Keep(up::UpFlags),
    /// Run one seed, and print its timeline with the verdicts and their evidence
    #[command(
        after_help = "Exit codes: 0 every guarantee holds, 1 one is violated or the run failed, \
                            2 usage or unreadable input, 3 one could not be judged."
    )]
    Replay {
        /// Scenario of the suite by name, or scenario file by path
        #[arg(value_name = "NAME|FILE")]
        scenario: String,
        /// Run this seed [default: the one in the file]
        #[arg(long)]
        seed: Option<u64>,
        /// Use this protocol [default: the one in the file]
        #[arg(long)]
        fencing: Option<FencingFlag>,
        /// Print only events related to this: `verdict`, a key, a time such as 12.5s, or the index
        /// of an event
        #[arg(long, value_name = "EVIDENCE")]
        around: Option<Around>,
        /// Keep the run in `runs`, with its page, and print the path of the page
        #[arg(long)]
        report: bool,
    },
    /// Reduce a failing run to a small scenario file that violates the same guarantee
    #[command(
        after_help = "Exit codes: 0 the file is written, 2 usage, unreadable input, or nothing is violated."
    )]
    Shrink(shrink::ShrinkFlags),
    /// Run new random seeds until stopped, and keep each failure with a small scenario that
    /// reproduces it
    #[command(
        after_help = "Exit codes: 0 nothing found, 1 something found, 2 usage or unreadable input."
    )]
    Soak(soak::SoakFlags),
    /// Merge the findings of several machines: one line for each type of failure
    #[command(
        after_help = "Exit codes: 0 nothing found, 1 something found, 2 usage or unreadable input."
    )]
    Merge(soak::MergeFlags),
}

#[derive(Debug, Args)]
struct Flags {
    /// Run the seeds A..B or A..=B, both ends included [default: 1..3 for the suite, 1..100 for a
    /// scenario or with --matrix; with local and docker 1..5 for the suite, 1 for a scenario]
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Run a single seed
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Use only this protocol [default: both; for a scenario file the one that it names, and any
    /// for which it has expectations; with local and docker epoch]
    #[arg(long)]
    fencing: Option<FencingFlag>,
    /// Run up to N seeds at the same time [default: one per core; 1 with local and docker]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    /// Run the whole suite with 100 seeds of each scenario, and print every guarantee as a matrix.
    #[arg(long)]
    matrix: bool,
    /// Keep the directories of all runs, not only of those in which a guarantee or the run failed
    #[arg(long)]
    keep_all: bool,
    /// Keep the directories of runs in DIR/NAME/FENCING/SEED/ [default: `runs` in the repository]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Multiply the clients' request rate by this factor, 0.1 to 100 [default: 1; 8 with local and
    /// docker]
    #[arg(long, value_name = "FACTOR", value_parser = rate_factor)]
    rate_factor: Option<f64>,
    #[command(flatten)]
    backend: BackendFlags,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FencingFlag {
    /// Fenced by epochs; every guarantee must hold
    Epoch,
    /// Unfenced
    None,
}

impl From<FencingFlag> for Fencing {
    fn from(flag: FencingFlag) -> Self {
        match flag {
            FencingFlag::Epoch => Self::Epoch,
            FencingFlag::None => Self::None,
        }
    }
}

/// Runs the program and returns its exit code.
#[must_use]
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    #[cfg(not(madsim))]
    if wants_simulator(&arguments) {
        return ended(backend::run_cargo_sim().map_err(Error::NoCargo));
    }
    let done = match arguments {
        Arguments { command: None, flags } => run_suite(&flags),
        Arguments { command: Some(Command::List { json }), .. } => list(json),
        Arguments { command: Some(Command::Run { scenarios, flags }), .. } => {
            run_some(&scenarios, &flags)
        }
        Arguments { command: Some(Command::Demo), .. } => {
            backend::simulated().map_err(Error::from).and_then(|backend| overview::demo(&*backend))
        }
        Arguments {
            command: Some(Command::Replay { scenario, seed, fencing, around, report }),
            ..
        } => replay(&scenario, seed, fencing.map(Fencing::from), around.as_ref(), report),
        #[cfg(not(madsim))]
        Arguments { command: Some(Command::Up(flags)), .. } => up::up(&flags),
        #[cfg(not(madsim))]
        Arguments { command: Some(Command::Down(flags)), .. } => up::down(&flags),
        #[cfg(not(madsim))]
        Arguments { command: Some(Command::Keep(flags)), .. } => up::keep(&flags),
        Arguments { command: Some(Command::Shrink(flags)), .. } => shrink::run(&flags),
        Arguments { command: Some(Command::Soak(flags)), .. } => soak::run(&flags),
        Arguments { command: Some(Command::Merge(flags)), .. } => soak::merge(&flags),
    };
    ended(done)
}

fn ended(done: Result<ExitCode, Error>) -> ExitCode {
    done.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(USAGE)
    })
}

/// Whether the command needs the simulator, which is another build of this program.
#[cfg(not(madsim))]
fn wants_simulator(arguments: &Arguments) -> bool {
    let flags = match &arguments.command {
        None => &arguments.flags,
        Some(Command::Run { flags, .. }) => flags,
        Some(_) => return false,
    };
    flags.backend.backend == Some(BackendFlag::Sim)
}

const USAGE: u8 = 2;

fn list(json: bool) -> Result<ExitCode, Error> {
    let scenarios = suite::all()?;
    let text = if json {
        let one = |scenario: &Scenario| json!({ "name": scenario.id, "title": scenario.title });
        let mut text = format!("{:#}", json!(scenarios.iter().map(one).collect::<Vec<_>>()));
        text.push('\n');
        text
    } else {
        let lines =
            scenarios.iter().map(|scenario| format!("{:<30} {}\n", scenario.id, scenario.title));
        lines.collect()
    };
    print(&text);
    Ok(ExitCode::SUCCESS)
}

fn run_suite(flags: &Flags) -> Result<ExitCode, Error> {
    let backend = flags.backend.selected()?;
    let wants_details = flags.matrix || flags.json || flags.fencing.is_some();
    if !backend.is_real() && !wants_details {
        return overview::run(flags, &options(flags, &*backend), &*backend);
    }
    let runs = match (backend.is_real(), flags.matrix) {
        (true, _) => REAL_SUITE_RUNS,
        (false, true) => SEEDS_TO_SHOW_VIOLATION as u64,
        (false, false) => SUITE_RUNS,
    };
    let mut batches = Vec::new();
    for scenario in suite::all()? {
        let is_chosen = |fencing: &Fencing| match (flags.fencing, backend.is_real()) {
            (Some(chosen), _) => *fencing == chosen.into(),
            (None, true) => *fencing == Fencing::Epoch,
            (None, false) => true,
        };
        let fencings = scenario.protocols().iter().copied().filter(is_chosen);
        let all: Vec<Batch> = fencings
            .map(|fencing| batch(scenario.under(fencing), flags, runs, &*backend))
            .collect();
        match check_supported(&*backend, &all) {
            Err(refusal) if backend.is_real() => eprintln!("left out: {refusal}"),
            Err(refusal) => return Err(refusal),
            Ok(()) => batches.extend(all),
        }
    }
    run(batches, flags, Shown::Matrix, &*backend)
}

/// Number of runs of each scenario if the whole suite runs in the simulator.
const SUITE_RUNS: u64 = 3;
/// The same on a real backend.
const REAL_SUITE_RUNS: u64 = 5;
/// Factor by which the clients' request rate is increased on a real backend. There, time cannot be
/// skipped.
const REAL_RATE_FACTOR: f64 = 8.0;

fn rate_factor(text: &str) -> Result<f64, String> {
    let factor = text.parse().ok();
    let factor = factor.filter(|factor| (0.1..=100.0).contains(factor));
    factor.ok_or_else(|| "a number from 0.1 to 100".to_owned())
}

/// Output for many runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shown {
    /// The summary.
    Summary,
    /// The summary and the matrix. The matrix is also written to a file.
    Matrix,
}

fn run_some(names_or_files: &[String], flags: &Flags) -> Result<ExitCode, Error> {
    let scenarios = names_or_files.iter().map(|name_or_file| suite::find(name_or_file));
    let scenarios: Vec<Scenario> = scenarios.collect::<Result<_, ScenarioError>>()?;
    let backend = flags.backend.selected()?;
    let runs = if backend.is_real() { 1 } else { SEEDS_TO_SHOW_VIOLATION as u64 };
    let mut batches = Vec::new();
    for scenario in scenarios {
        let fencings = match flags.fencing {
            Some(fencing) => vec![fencing.into()],
            None => protocols(&scenario, &*backend),
        };
        for fencing in fencings {
            batches.push(batch(scenario.under(fencing), flags, runs, &*backend));
        }
    }
    check_supported(&*backend, &batches)?;
    run(batches, flags, Shown::Summary, &*backend)
}

/// The protocols under which a scenario runs unless the user chooses one.
fn protocols(scenario: &Scenario, backend: &dyn Backend) -> Vec<Fencing> {
    let is_of_suite = scenario.address == scenario.id;
    match (is_of_suite, backend.is_real()) {
        (true, false) => scenario.protocols().to_vec(),
        (true, true) => vec![scenario.fencing()],
        (false, _) => scenario.stated_protocols(),
    }
}

/// Selects the seeds of a scenario. The default is `runs` seeds.
fn batch(mut scenario: Scenario, flags: &Flags, runs: u64, backend: &dyn Backend) -> Batch {
    let rate_factor = if backend.is_real() { REAL_RATE_FACTOR } else { 1.0 };
    let seeds = match (flags.seed, &flags.seeds, scenario.seed) {
        (Some(seed), _, _) | (None, None, Some(seed)) => vec![seed],
        (None, Some(seeds), _) => seeds.iter().collect(),
        (None, None, None) => (1..=runs).collect(),
    };
    scenario.workload.ops_per_second *= flags.rate_factor.unwrap_or(rate_factor);
    Batch { scenario: Arc::new(scenario), seeds }
}

fn options(flags: &Flags, backend: &dyn Backend) -> RunnerConfig {
    let cores = available_parallelism().map_or(1, std::num::NonZero::get);
    let jobs = if backend.is_real() { 1 } else { cores };
    let out = flags.out.clone().unwrap_or_else(runs_dir);
    let (out, again) = if backend.is_real() {
        (out.join(backend.name()), Reproduction::Judged(out.join(backend.name())))
    } else {
        (out, Reproduction::Replayed)
    };
    RunnerConfig {
        jobs: flags.jobs.map_or(jobs, usize::from),
        keep_all: flags.keep_all || backend.is_real(),
        out: Some(out),
        again,
    }
}

fn run(
    batches: Vec<Batch>,
    flags: &Flags,
    shown: Shown,
    backend: &dyn Backend,
) -> Result<ExitCode, Error> {
    backend.prepare()?;
    let options = options(flags, backend);
    let total: usize = batches.iter().map(|batch| batch.seeds.len()).sum();
    let bar = ProgressBar::new(total as u64); // On stderr, and only if it is a terminal.
    let style =
        ProgressStyle::with_template("{elapsed_precise} [{wide_bar}] {pos}/{len} runs, {eta} left");
    bar.set_style(style.expect("the template is right").progress_chars("=> "));
    let reports = run_all(backend, &batches, &options, &|| bar.inc(1));
    bar.finish_and_clear();
    let summary = Summary::new(&batches, &reports?, &options.again);
    let matrix = Matrix::new(&summary);
    let first = write_pages(&options, &batches, &summary)?;
    let index = options.out.as_ref().map(|out| matrix.write(out));
    match (flags.json, shown) {
        (true, _) => print(&format!("{:#}\n", json!(summary))),
        (false, Shown::Summary) => print(&summary.text()),
        (false, Shown::Matrix) => print(&format!("{}\n{}", summary.text(), matrix.text())),
    }
    if let Some(index) = index.transpose()?.filter(|_| !flags.json) {
        print(&format!("All runs: {}\n", index.display()));
    }
    if let Some(page) = first.filter(|_| !flags.json) {
        print(&format!("The run to look at first: {}\n", page.display()));
    }
    Ok(ExitCode::from(summary.outcome.exit_code()))
}

/// Writes the pages of the runs that the summary selects. Returns the one to look at first: of the
/// batch with the worst outcome.
fn write_pages(
    options: &RunnerConfig,
    batches: &[Batch],
    summary: &Summary,
) -> Result<Option<PathBuf>, Error> {
    let mut first: Option<(Outcome, PathBuf)> = None;
    let Some(out) = &options.out else {
        return Ok(None);
    };
    for (batch, summary) in batches.iter().zip(&summary.batches) {
        for (place, seed) in summary.pages.iter().enumerate() {
            let page = run_dir::write_page(out, &batch.scenario, *seed)?;
            if place == 0 && first.as_ref().is_none_or(|(worst, _)| summary.outcome > *worst) {
                first = Some((summary.outcome, page));
            }
        }
    }
    Ok(first.map(|(_, page)| page))
}

fn replay(
    name_or_file: &str,
    seed: Option<u64>,
    fencing: Option<Fencing>,
    around: Option<&Around>,
    keeps_report: bool,
) -> Result<ExitCode, Error> {
    let scenario = suite::find(name_or_file)?;
    let Some(seed) = seed.or(scenario.seed) else {
        return Err(Error::WhichSeed { address: scenario.address });
    };
    let fencing = fencing.unwrap_or(scenario.fencing());
    let scenario = Arc::new(scenario.under(fencing)).drawn(seed);
    let backend = backend::simulated()?;
    check_supported(&*backend, &[Batch { scenario: scenario.clone(), seeds: vec![seed] }])?;
    let (report, played) = run_seed(&*backend, &scenario, seed);
    let timeline = match around {
        None => timeline::render(&scenario, &report, &played),
        Some(around) => {
            let text = timeline::render_around(around, &scenario, &report, &played);
            text.ok_or_else(|| Error::NothingThere { around: around.to_string() })?
        }
    };
    print(&colour::for_people(timeline));
    if keeps_report {
        let out = runs_dir();
        run_dir::write(&out, &scenario, &report, &played, &Reproduction::Replayed)?;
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

/// `runs` in the repository, or in the working directory if the repository has moved.
fn runs_dir() -> PathBuf {
    repository().join("runs")
}

fn repository() -> &'static Path {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    let repository = repository.filter(|repository| repository.is_dir());
    repository.unwrap_or(Path::new("."))
}

/// Directory of real clusters while they run. It does not depend on `--out`.
#[cfg(not(madsim))]
fn sites_dir() -> PathBuf {
    runs_dir().join(".sites")
}

/// Prints to stdout. Ignores errors, since a reader such as `head` may close the pipe early.
fn print(text: &str) {
    let mut out = io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
