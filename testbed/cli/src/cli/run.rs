//! `run`: scenarios on systems, with a summary and the page that compares them.

pub(super) mod agenda;
pub(super) mod findings;
pub(super) mod library;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use checker::text::counted;
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use search::batch::{RunnerConfig, run_until_error};
use search::pool;
use testbed::error::Error;
use testbed::judge::{Judge, Outcome};
use testbed::notice;
use testbed::output::matrix::Matrix;
use testbed::output::report::Report;
use testbed::output::run_dir::{self, Reproduction};
use testbed::run::backend::Backend;
use testbed::run::redaction::masked;
use testbed::run::runner::Batch;
use testbed::spec::scenario::suite::Suite;
use testbed::spec::scenario::{Cost, suite};

use self::agenda::Agenda;
use super::backend::backends;
use super::report::{ReportFlags, unless_failed};
use super::seeds::SeedFlags;
use super::selection::{MemoryLimit, OutputFlags, Selection, here};
use super::{Host, print, runs_dir};

/// Flags of `run`.
#[derive(Debug, Args)]
pub(super) struct Flags {
    /// The suite that stands in place of the scenarios.
    #[arg(skip)]
    suite: Option<Suite>,
    /// Print every check as a matrix, of 100 seeds of each scenario
    #[arg(long, hide = true)]
    matrix: bool,
    /// Run the scenario `random` with only these faults, such as partition,pause
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    faults: Option<Vec<String>>,
    #[command(flatten)]
    run: RunFlags,
    #[command(flatten)]
    selection: Selection,
}

/// The flags that `run` and `test` share.
#[derive(Debug, Default, Args)]
pub(super) struct RunFlags {
    #[command(flatten)]
    pub(super) seeds: SeedFlags,
    /// Run up to N seeds in parallel [default: one per core; 1 in real time]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    #[command(flatten)]
    pub(super) report: ReportFlags,
    /// Also save the runs that pass (all), and the files of their nodes (data)
    #[arg(long, value_name = "WHAT")]
    keep: Option<Keep>,
    /// Save the runs and their reports in this directory [default: runs]
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    #[command(flatten)]
    limit: MemoryLimit,
}

/// What is saved of the runs that pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Keep {
    All,
    Data,
}

impl RunFlags {
    /// The directory of the runs.
    pub(super) fn out_dir(&self) -> PathBuf {
        self.out.clone().unwrap_or_else(runs_dir)
    }
}

impl Flags {
    pub(super) fn of_test(run: RunFlags, selection: Selection) -> Self {
        Self { suite: None, matrix: false, faults: None, run, selection }
    }

    /// The flags with which a soak tests the findings in its directory.
    pub(super) fn of_soak(
        selection: Selection,
        out: Option<PathBuf>,
        jobs: Option<u16>,
        limit: MemoryLimit,
    ) -> Self {
        Self::of_test(RunFlags { jobs, out, limit, ..RunFlags::default() }, selection)
    }
}

/// Runs the command `run`.
pub(super) fn command(host: Host, named: Vec<String>, flags: Flags) -> Result<ExitCode, Error> {
    let report = flags.run.report.clone();
    report.around(&flags.run.out_dir(), || findings_or_scenarios(host, named, flags))
}

fn findings_or_scenarios(
    host: Host,
    mut named: Vec<String>,
    mut flags: Flags,
) -> Result<ExitCode, Error> {
    if let [name] = &named[..]
        && let Ok(suite) = Suite::from_str(name, false)
    {
        flags.suite = Some(suite);
        named.clear();
    }

    here::refuse_systems(&named)?;
    if flags.faults.is_some() {
        if flags.suite.is_some() || named.iter().any(|name| name != "random") {
            let why = "only the scenario `random` takes --faults, since all others and findings \
                       have their own; remove the flag";
            return Err(Error::Usage(why.to_owned()));
        }
        named = vec!["random".to_owned()];
    } else if findings::are_named(&named) {
        return findings::run(host, &named, &flags);
    }
    flags.selection = flags.selection.or_found_here(host)?;

    // A finding needs no --system, so a wrong path would be answered by asking for that flag.
    if host.is_none()
        && !flags.selection.names_system()
        && let Some(path) =
            named.iter().find(|name| suite::find(name).is_none() && !Path::new(name).exists())
    {
        return Err(Error::Usage(format!(
            "{path} is neither a finding nor a scenario; check the path, or see `splitbrain \
             explain scenarios`"
        )));
    }
    run(host, &named, &flags)
}

/// Runs the named scenarios, or else the suite.
pub(super) fn run(host: Host, named: &[String], flags: &Flags) -> Result<ExitCode, Error> {
    let selection = &flags.selection;
    let keeps_data = flags.run.keep == Some(Keep::Data);
    let output = OutputFlags { out: flags.run.out.clone(), keeps_data };
    let systems = selection.systems(host, &output)?;
    let backend = backends(host).choose(selection, &systems)?;
    execute(host, Agenda::new(host, named, flags, &systems, &*backend)?)
}

/// Performs the runs of an agenda, prints their report, and writes their pages.
fn execute(host: Host, agenda: Agenda<'_>) -> Result<ExitCode, Error> {
    if let Some(code) = backends(host).enter(agenda.backend)? {
        return Ok(code);
    }
    agenda.print_notes();
    let Agenda { flags, backend, is_suite, batches, left_out } = agenda;

    let root = flags.run.out_dir();
    let unwritable = |source| Error::Unwritable { path: root.clone(), source };
    std::fs::create_dir_all(&root).map_err(unwritable)?;

    // A run in real time cannot be replayed, so each such backend has a directory of its own.
    let dir = Path::new(if backend.is_real_time() { backend.name() } else { "" });
    let out = root.join(dir);
    let mut locks = Vec::new();
    if backend.is_real_time() {
        for batch in &batches {
            locks.push(run_dir::lock(&out, &batch.file.scenario)?);
        }
    }
    let config = runner_config(host, flags, backend, &batches, out);

    let wants_details =
        flags.matrix || flags.run.report.is_for_program() || !flags.selection.variant.is_empty();
    if let Some(simulator) = host
        && is_suite
        && !wants_details
    {
        return flags.run.report.finish(&simulator.overview(&batches, &config)?, Some(&root));
    }

    // The index must not keep showing a pass of an earlier command.
    let unfinished = |outcome, why: &str| {
        Matrix::unfinished(&batches, backend.name(), outcome, why).write(&root)
    };
    unfinished(Outcome::Inconclusive, "the command is still running, or was killed")?;
    let mut report = run_with_progress(backend, &batches, &config).inspect_err(|error| {
        let _ = unfinished(Outcome::Error, &error.to_string()); // The first error matters.
    })?;

    let matrix = |report: &Report| Matrix::new(report, backend.name(), dir);
    print(&report.to_string());
    if flags.matrix || (is_suite && host.is_some()) {
        print(&format!("\n{}", matrix(&report).text()));
    }
    report.cases.extend(left_out);

    // The index links only to pages that exist, so it comes last.
    let first = write_pages(backend, &config, &batches, &report);
    let written = matrix(&report).write(&root).and_then(|index| {
        print_pages(&report, &index, first?.as_deref());
        Ok(())
    });
    unless_failed(report.outcome, written)?;
    flags.run.report.finish(&report, Some(&root))
}

/// How many runs go on at once, and which are saved in `out`.
fn runner_config(
    host: Host,
    flags: &Flags,
    backend: &dyn Backend,
    batches: &[Batch],
    out: PathBuf,
) -> RunnerConfig {
    let has_single_run = host.is_none() && batches.iter().any(|batch| batch.seeds.len() == 1);

    RunnerConfig {
        jobs: pool::jobs(backend, flags.run.jobs),
        keep_all: flags.run.keep.is_some() || has_single_run,
        again: Reproduction::on(backend, &out),
        out: Some(out),
    }
}

/// Prints the paths of the page of all runs, and of the page to look at first.
fn print_pages(report: &Report, index: &Path, first: Option<&Path>) {
    if let Some(page) = first
        && report.batches().map(|batch| batch.seeds).eq([1])
    {
        print(&format!("    report: {}\n", page.display()));
        return;
    }

    print(&format!("All runs: {}\n", index.display()));
    if let Some(page) = first {
        print(&format!("The run to look at first: {}\n", page.display()));
    }
}

fn run_with_progress(
    backend: &dyn Backend,
    batches: &[Batch],
    config: &RunnerConfig,
) -> Result<Report, Error> {
    let total: usize = batches.iter().map(|batch| batch.seeds.len()).sum();
    let bar = ProgressBar::new(total as u64); // On stderr, and only if it is a terminal.
    let style =
        ProgressStyle::with_template("{elapsed_precise} [{wide_bar}] {pos}/{len} runs, {eta} left");
    bar.set_style(style.expect("the template is right").progress_chars("=> "));

    let is_slow = backend.is_real_time()
        || batches.iter().any(|batch| batch.file.scenario.profile().cost == Cost::High);
    if is_slow {
        let runs = counted(total, "run");
        let seconds: u64 = batches
            .iter()
            .map(|batch| batch.file.scenario.workload.duration.as_secs() * batch.seeds.len() as u64)
            .sum();
        let has_command = batches.iter().any(|batch| batch.file.scenario.command().is_some());
        let load = if has_command {
            "of the command".to_owned()
        } else {
            format!("with {seconds} s of workload in all")
        };
        notice!("{runs} {load}, on the backend {}", backend.name());
        bar.enable_steady_tick(Duration::from_secs(1));
    }

    let (runs, error) = run_until_error(backend, batches, config, &|scenario, report| {
        bar.inc(1);
        if is_slow && total > 1 {
            let line = format!(
                "[{}/{total}] {} on {}, seed {}: {}",
                bar.position(),
                scenario.id,
                scenario.label(),
                report.seed,
                Judge::of(scenario).run(report).outcome
            );
            bar.suspend(|| notice!("{}", masked(&line)));
        }
    });
    bar.finish_and_clear();

    Report::of_runs_until(error, batches, &runs, &config.again)
}

/// Writes the pages of the runs that the report selects. Returns the one to look at first: of the
/// batch with the worst outcome, and of these the first with a violation.
///
/// # Errors
/// If a page cannot be written.
pub fn write_pages(
    backend: &dyn Backend,
    config: &RunnerConfig,
    batches: &[Batch],
    report: &Report,
) -> Result<Option<PathBuf>, Error> {
    let Some(out) = &config.out else { return Ok(None) };

    let mut first: Option<((Outcome, bool), PathBuf)> = None;
    for (batch, summary) in batches.iter().zip(report.batches()) {
        let rank = (summary.judgement.outcome, summary.replay.is_some());
        for (place, seed) in summary.pages.iter().enumerate() {
            // The page of a pass is not worth further replays.
            if summary.replay.is_some() {
                let dir = run_dir::path(out, &batch.file.scenario, *seed);
                run_dir::ask_for_leaders(backend, &dir, &batch.file.scenario, *seed)?;
            }

            let page = run_dir::write_page(out, &batch.file.scenario, *seed)?;
            if place == 0 && first.as_ref().is_none_or(|(worst, _)| rank > *worst) {
                first = Some((rank, page));
            }
        }
    }
    Ok(first.map(|(_, page)| page))
}
