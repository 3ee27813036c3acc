//! `run`: scenarios on systems, with a summary and the page that compares them.

#[cfg(not(madsim))]
pub(super) mod fallback;
mod findings;
pub(super) mod plan;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use checker::text::counted;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use search::batch::{RunnerConfig, cores, run_all};
use search::finding;
use serde_json::json;
use testbed::error::Error;
use testbed::output::matrix::{Matrix, Row};
use testbed::output::run_dir::{self, Reproduction};
use testbed::output::summary::{Outcome, Summary};
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, SeedReport};
use testbed::run::runner::Batch;
use testbed::spec::scenario::suite::Suite;
use testbed::spec::scenario::{Cost, Expectation, suite};

use self::plan::Plan;
use super::backend::{Inspection, enter, repeatable};
use super::junit::{Case, Junit};
use super::seeds::Seeds;
use super::selection::{MemoryLimit, OutputFlags, Selection};
use super::{Host, exit_code, print, runs_dir};

/// Flags of `run`.
#[derive(Debug, Args)]
pub(super) struct Flags {
    /// Run this suite if no scenario is named [default: common; kv in the simulator]
    #[arg(long)]
    suite: Option<Suite>,
    /// Print every guarantee as a matrix; the simulator then runs 100 seeds of each scenario
    #[arg(long)]
    matrix: bool,
    /// Keep the files of the nodes in the directory of each run
    #[arg(long, hide = cfg!(madsim))]
    keep_data: bool,
    #[command(flatten)]
    run: RunFlags,
    #[command(flatten)]
    selection: Selection,
}

/// The flags that `run` and `test` share.
#[derive(Debug, Args)]
pub(super) struct RunFlags {
    /// Run the seeds A..B, both ends included
    #[cfg_attr(
        not(madsim),
        doc = "[default: 1 for servers and in real time; with --bin 1..10, or 1..3 for a suite; \
               for a command in `random` 1..3, or 1..10 alone]"
    )]
    #[cfg_attr(madsim, doc = "[default: 1..100, or 1..3 for a suite]")]
    #[arg(long, value_name = "A..B")]
    pub(super) seeds: Option<Seeds>,
    /// Run a single seed
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    pub(super) seed: Option<u64>,
    /// Run up to N seeds in parallel [default: 1 in real time, otherwise one per core]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pub(super) junit: Junit,
    /// Also save the reproducible runs in which nothing failed
    #[arg(long)]
    keep_all: bool,
    /// Save the runs and their reports in this directory [default: runs]
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    #[command(flatten)]
    limit: MemoryLimit,
}

#[cfg(not(madsim))]
impl Flags {
    pub(super) fn of_test(run: RunFlags, selection: Selection) -> Self {
        Self { suite: None, matrix: false, keep_data: false, run, selection }
    }
}

/// Runs the command `run`.
pub(super) fn command(host: Host, named: &[String], flags: &Flags) -> Result<ExitCode, Error> {
    flags.run.junit.begin()?;
    if named.iter().any(|argument| finding::dir_of(argument).is_some()) {
        return findings::run(host, named, flags);
    }

    // A finding needs no --system, so a wrong path would be answered by asking for that flag.
    if host.is_none()
        && !super::finding::names_system(&flags.selection)
        && let Some(path) =
            named.iter().find(|name| suite::find(name).is_none() && !Path::new(name).exists())
    {
        return Err(Error::Usage(format!(
            "{path} is neither a finding nor a scenario; check the path, or see `splitbrain list`"
        )));
    }
    run(host, named, flags)
}

/// Runs the named scenarios, or else the suite.
pub(super) fn run(host: Host, named: &[String], flags: &Flags) -> Result<ExitCode, Error> {
    let selection = &flags.selection;
    let output = OutputFlags { out: flags.run.out.clone(), keeps_data: flags.keep_data };
    let systems = selection.systems(host, &output)?;
    let run_on =
        |backend: &dyn Backend| execute(host, Plan::new(host, named, flags, &systems, backend)?);

    #[cfg(not(madsim))]
    if host.is_none() {
        use super::backend::programs::{Time, has_processes, in_real_time, requested_time};

        let time = requested_time(selection)?;
        if selection.program.bin.is_some() {
            return selection.program.with_backend(|backend| run_on(&backend));
        }
        match time {
            Time::Either if has_processes(&systems) => {
                return fallback::run(named, flags, &systems, |plan| execute(host, plan));
            }
            Time::Either | Time::Real => return run_on(&in_real_time(selection, &systems)?),
            Time::Virtual => {}
        }
    }

    run_on(&*repeatable(host, selection, &Inspection::default())?)
}

/// Performs the runs of a plan, prints their summary, and writes their pages.
fn execute(host: Host, plan: Plan<'_>) -> Result<ExitCode, Error> {
    if let Some(code) = enter(plan.backend)? {
        return Ok(code);
    }
    plan.print_notes();
    let Plan { flags, backend, is_suite, batches, left_out } = plan;

    let root = flags.run.out.clone().unwrap_or_else(runs_dir);
    let unwritable = |source| Error::Unwritable { path: root.clone(), source };
    std::fs::create_dir_all(&root).map_err(unwritable)?;

    // A run in real time cannot be replayed, so each such backend has a directory of its own.
    let dir = Path::new(if backend.is_real_time() { backend.name() } else { "" });
    let out = root.join(dir);
    let mut locks = Vec::new();
    if backend.is_real_time() {
        for batch in &batches {
            locks.push(run_dir::lock(&out, &batch.scenario)?);
        }
    }
    let config = runner_config(host, flags, backend, &batches, out);

    let wants_details = flags.matrix
        || flags.run.json
        || flags.run.junit.is_requested()
        || !flags.selection.variant.is_empty();
    if let Some(simulator) = host
        && is_suite
        && !wants_details
    {
        return simulator.overview(&batches, &config).map(exit_code);
    }

    let summary = run_with_progress(backend, &batches, &config)?;
    let mut matrix = Matrix::new(&summary, backend.name(), dir);

    if flags.run.json {
        print(&format!("{:#}\n", json!(summary)));
    } else if flags.matrix || (is_suite && host.is_some()) {
        print(&format!("{}\n{}", summary.text(), matrix.text()));
    } else {
        print(&summary.text());
    }

    let cases = test_cases(&summary, &left_out);
    let first = write_pages(backend, &config, &batches, &summary)?;
    matrix.rows.extend(left_out);
    let index = matrix.write(&root)?;
    flags.run.junit.write(&cases)?;

    if !flags.run.json {
        print_pages(&summary, &index, first.as_deref());
    }
    Ok(exit_code(summary.outcome))
}

/// How many runs go on at once, and which are saved in `out`.
fn runner_config(
    host: Host,
    flags: &Flags,
    backend: &dyn Backend,
    batches: &[Batch],
    out: PathBuf,
) -> RunnerConfig {
    let is_real_time = backend.is_real_time();
    let default_jobs = if is_real_time { 1 } else { cores() };
    let has_single_run = host.is_none() && batches.iter().any(|batch| batch.seeds.len() == 1);

    RunnerConfig {
        jobs: flags.run.jobs.map_or(default_jobs, usize::from),
        keep_all: flags.run.keep_all || flags.keep_data || is_real_time || has_single_run,
        again: if is_real_time {
            Reproduction::Checked(out.clone())
        } else {
            Reproduction::Replayed
        },
        out: Some(out),
    }
}

/// Prints the paths of the page of all runs, and of the page to look at first.
fn print_pages(summary: &Summary, index: &Path, first: Option<&Path>) {
    if let Some(page) = first
        && summary.is_one_run()
    {
        print(&format!("    page: {}\n", page.display()));
        return;
    }

    print(&format!("All runs: {}\n", index.display()));
    if let Some(page) = first {
        print(&format!("The run to look at first: {}\n", page.display()));
    }
}

/// The cases of the JUnit report.
fn test_cases(summary: &Summary, left_out: &[Row]) -> Vec<Case> {
    let ran = summary.batches.iter().map(|batch| Case {
        class: batch.label.clone(),
        name: batch.scenario.clone(),
        outcome: Some(batch.outcome),
        reason: batch.reason().unwrap_or_default(),
        output: batch.text(),
    });
    let skipped = left_out.iter().map(|row| Case {
        class: row.system.clone(),
        name: row.scenario.clone(),
        outcome: None,
        reason: row.why.clone().unwrap_or_default(),
        output: String::new(),
    });
    ran.chain(skipped).collect()
}

fn run_with_progress(
    backend: &dyn Backend,
    batches: &[Batch],
    config: &RunnerConfig,
) -> Result<Summary, Error> {
    let total: usize = batches.iter().map(|batch| batch.seeds.len()).sum();
    let bar = ProgressBar::new(total as u64); // On stderr, and only if it is a terminal.
    let style =
        ProgressStyle::with_template("{elapsed_precise} [{wide_bar}] {pos}/{len} runs, {eta} left");
    bar.set_style(style.expect("the template is right").progress_chars("=> "));

    let is_slow = backend.is_real_time()
        || batches.iter().any(|batch| batch.scenario.profile().cost == Cost::High);
    if is_slow {
        let runs = counted(total, "run");
        let seconds: u64 = batches
            .iter()
            .map(|batch| batch.scenario.workload.duration.as_secs() * batch.seeds.len() as u64)
            .sum();
        let has_command = batches.iter().any(|batch| batch.scenario.command().is_some());
        let load = if has_command {
            "of the command".to_owned()
        } else {
            format!("with {seconds} s of workload in all")
        };
        eprintln!("{runs} {load}, on the backend {}", backend.name());
        bar.enable_steady_tick(Duration::from_secs(1));
    }

    let violation = OnceLock::new();
    let reports = run_all(backend, batches, config, &|scenario, report| {
        bar.inc(1);
        let mut violated = report.verdicts.iter().filter(|(_, verdict)| verdict.is_violated());
        if violated.any(|(check, _)| scenario.promises().expected(*check) == Expectation::Holds)
            || report.failures.iter().any(Failure::is_of_command)
        {
            violation.get_or_init(|| run_dir::replay_command(scenario, report.seed));
        }

        if is_slow && total > 1 {
            let line = format!(
                "[{}/{total}] {} on {}, seed {}: {}",
                bar.position(),
                scenario.id,
                scenario.label(),
                report.seed,
                brief_result(report)
            );
            bar.suspend(|| eprintln!("{line}"));
        }
    });
    bar.finish_and_clear();

    // Real time has fewer faults, and might pass.
    if let (Err(Error::NeedsRealTime(why)), Some(replay)) = (&reports, violation.get()) {
        return Err(Error::Backend(format!(
            "{why}\nThere is no fallback, since another run has violated a guarantee: {replay}"
        )));
    }
    Ok(Summary::new(batches, &reports?, &config.again))
}

/// The result of a run, for a line of progress.
fn brief_result(report: &SeedReport) -> &'static str {
    if !report.failures.is_empty() {
        "failed"
    } else if report.verdicts.iter().any(|(_, verdict)| verdict.is_violated()) {
        "violated"
    } else {
        "no violation"
    }
}

/// Writes the pages of the runs that the summary selects. Returns the one to look at first: of the
/// batch with the worst outcome, and of these the first with a violation.
///
/// # Errors
/// If a page cannot be written.
pub fn write_pages(
    backend: &dyn Backend,
    config: &RunnerConfig,
    batches: &[Batch],
    summary: &Summary,
) -> Result<Option<PathBuf>, Error> {
    let Some(out) = &config.out else { return Ok(None) };

    let mut first: Option<((Outcome, bool), PathBuf)> = None;
    for (batch, summary) in batches.iter().zip(&summary.batches) {
        let rank = (summary.outcome, summary.replay.is_some());
        for (place, seed) in summary.pages.iter().enumerate() {
            // The page of a pass is not worth further replays.
            if summary.replay.is_some() {
                let dir = run_dir::path(out, &batch.scenario, *seed);
                run_dir::ask_for_leaders(backend, &dir, &batch.scenario, *seed)?;
            }

            let page = run_dir::write_page(out, &batch.scenario, *seed)?;
            if place == 0 && first.as_ref().is_none_or(|(worst, _)| rank > *worst) {
                first = Some((rank, page));
            }
        }
    }
    Ok(first.map(|(_, page)| page))
}
