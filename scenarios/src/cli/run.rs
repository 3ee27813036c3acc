//! `run`: scenarios on systems, with a summary and the page that compares them.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use testbed::error::Error;
use testbed::output::matrix::{Matrix, Row};
use testbed::output::run_dir::{self, Reproduction};
use testbed::output::summary::{Outcome, Summary};
use testbed::run::backend::Backend;
use testbed::run::fit::fit;
use testbed::run::runner::Batch;
use testbed::search::batch::{RunnerConfig, run_all};
use testbed::spec::scenario::suite::Suite;
use testbed::spec::scenario::{Expected, SEEDS_TO_SHOW_VIOLATION, Scenario, ScenarioError};

use super::junit::{Case, Junit};
use super::replay::MemoryLimit;
use super::seeds::Seeds;
use super::selection::{Selected, Selection};
use super::{Host, default_suite, exit_code, print, runs_dir};

/// Number of runs of each scenario if the whole suite runs in a simulator.
const SUITE_RUNS: u64 = 3;
/// Number of runs of a scenario with programs in virtual time.
const PROGRAM_RUNS: u64 = 10;

/// Factor by which the clients' request rate is increased on a real backend. There, time cannot be
/// skipped.
const REAL_RATE_FACTOR: f64 = 8.0;

/// Flags of `run`.
#[derive(Debug, Args)]
pub(super) struct Flags {
    /// Test these built-in systems or system files; NAME:VARIANT selects a variant
    #[arg(short, long, value_name = "NAME|FILE", value_delimiter = ',')]
    system: Vec<String>,

    /// Run on this backend: local (a network namespace for each node), plain (loopback, without
    /// network faults) or docker [default: local; docker if the system file has only containers]
    #[arg(long, value_name = "BACKEND")]
    backend: Option<String>,
    /// Run this suite if no scenario is named [default: common; kv in the simulator]
    #[arg(long)]
    suite: Option<Suite>,
    /// Print every guarantee as a matrix; the simulator then runs 100 seeds of each scenario
    #[arg(long)]
    matrix: bool,
    /// Multiply the clients' request rate by this factor, 0.1 to 100 [default: 8; 1 in the
    /// simulator, with --bin, and for the scenario of a saved run]
    #[arg(long, value_name = "FACTOR", value_parser = rate_factor)]
    rate_factor: Option<f64>,
    #[command(flatten)]
    run: RunFlags,
    #[command(flatten)]
    selection: Selection,
}

/// The flags that `run` and `test` share.
#[derive(Debug, Args)]
pub(super) struct RunFlags {
    /// Run the seeds A..B, both ends included [default: 1 in real time; otherwise 1..3 for a whole
    /// suite, 1..10 with --bin, 1..100 in the simulator]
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
        Self {
            system: Vec::new(),
            backend: None,
            suite: None,
            matrix: false,
            rate_factor: None,
            run,
            selection,
        }
    }
}

fn rate_factor(text: &str) -> Result<f64, String> {
    let factor = text.parse().ok();
    let factor = factor.filter(|factor| (0.1..=100.0).contains(factor));
    factor.ok_or_else(|| "expected a number from 0.1 to 100".to_owned())
}

/// The backend of real servers that a flag names.
#[cfg(not(madsim))]
pub(super) fn real_backend(
    flag: Option<&str>,
    systems: &[Selected],
) -> Result<hosts::real::RealBackend, Error> {
    let has_processes = systems.iter().any(|it| !it.subject.system.base().process.is_empty());
    let name = flag.unwrap_or(if has_processes { "local" } else { "docker" });
    clap::ValueEnum::from_str(name, false).map_err(|_| {
        Error::Usage(match name {
            "stdio" => "the backend stdio needs a node; name it with --bin".to_owned(),
            "sim" => "this program has no simulator; in Splitbrain's repository, run `cargo sim`"
                .to_owned(),
            _ => {
                format!("there is no backend \"{name}\"; the backends are local, plain and docker")
            }
        })
    })
}

fn backend(
    host: Host,
    flag: Option<&str>,
    _systems: &[Selected],
) -> Result<&'static dyn Backend, Error> {
    #[cfg(not(madsim))]
    if host.is_none() {
        return Ok(Box::leak(Box::new(real_backend(flag, _systems)?)));
    }
    let simulated =
        host.map(|it| it.backend()).filter(|it| flag.is_none_or(|name| name == it.name()));
    simulated.ok_or_else(|| {
        Error::Usage("this program has only the simulator; run `cargo splitbrain`".to_owned())
    })
}

/// Enters the namespaces that a backend needs. Returns an exit code if another process has done
/// the work there.
pub(super) fn enter(_backend: &dyn Backend) -> Result<Option<ExitCode>, Error> {
    #[cfg(all(not(madsim), target_os = "linux"))]
    if _backend.name() == "local" {
        return hosts::real::namespaces::enter().map_err(Error::Backend);
    }
    Ok(None)
}

/// What is run, and what is left out.
struct Plan<'a> {
    flags: &'a Flags,
    backend: &'a dyn Backend,
    is_suite: bool,
    batches: Vec<Batch>,
    left_out: Vec<Row>,
}

impl Plan<'_> {
    /// Adds a scenario on all systems. A scenario that was named must run on one.
    fn add(&mut self, name: &str, systems: &[Selected]) -> Result<(), Error> {
        let (before, mut first_error) = (self.batches.len(), None);
        for selected in systems {
            let (scenario, outcomes) = match selected.subject.find(name) {
                Ok(scenario) => {
                    let variants =
                        selected.variants_of(&scenario).into_iter().map(|it| scenario.under(it));
                    (scenario.id.clone(), variants.map(|it| (it.label(), self.batch(it))).collect())
                }
                Err(error @ ScenarioError::Line(_)) => {
                    let any = selected.subject.parse("", "", "name = \"x\"");
                    let label = any.map_or(selected.subject.system.name.clone(), |any| {
                        any.under(selected.variants.first().unwrap_or(&any.variant)).label()
                    });
                    let id = Path::new(name).file_stem().unwrap_or_default().to_string_lossy();
                    (id.into_owned(), vec![(label, Err(error.into()))])
                }
                Err(error) => return Err(error.into()),
            };
            for (system, batch) in outcomes {
                match batch {
                    Ok(batch) => self.add_batch(batch)?,
                    Err(error) => {
                        let (scenario, backend) =
                            (scenario.clone(), self.backend.name().to_owned());
                        let why = Some(error.to_string());
                        self.left_out.push(Row {
                            scenario,
                            system,
                            backend,
                            why,
                            ..Row::default()
                        });
                        first_error.get_or_insert(error);
                    }
                }
            }
        }
        first_error.filter(|_| !self.is_suite && self.batches.len() == before).map_or(Ok(()), Err)
    }

    fn add_batch(&mut self, batch: Batch) -> Result<(), Error> {
        let dir = run_dir::of_batch(&batch.scenario);
        if self.batches.iter().any(|other| run_dir::of_batch(&other.scenario) == dir) {
            let (id, label) = (&batch.scenario.id, batch.scenario.label());
            return Err(Error::Usage(format!(
                "{id} on {label} is named twice; remove one, or rename its file"
            )));
        }
        self.batches.push(batch);
        Ok(())
    }

    fn batch(&self, mut scenario: Scenario) -> Result<Batch, Error> {
        let (flags, is_real) = (self.flags, self.backend.is_real());
        let runs = match (is_real, self.is_suite && !flags.matrix) {
            (true, _) => 1,
            (false, true) => SUITE_RUNS,
            (false, false) if scenario.has_stdio_nodes() => PROGRAM_RUNS,
            (false, false) => SEEDS_TO_SHOW_VIOLATION as u64,
        };
        let seeds = match (flags.run.seed, &flags.run.seeds, scenario.seed) {
            (Some(seed), _, _) | (None, None, Some(seed)) => vec![seed],
            (None, Some(seeds), _) => seeds.iter().collect(),
            (None, None, None) => (1..=runs).collect(),
        };
        let rate_factor = if is_real && scenario.seed.is_none() && !scenario.has_stdio_nodes() {
            REAL_RATE_FACTOR
        } else {
            1.0
        };
        let workload = &mut scenario.workload;
        let has_default_min_ok =
            workload.min_ok > 0 && workload.min_ok == workload.default_min_ok();
        workload.ops_per_second *= flags.rate_factor.unwrap_or(rate_factor);
        if has_default_min_ok {
            workload.min_ok = workload.default_min_ok();
        }
        let scenario = fit(self.backend, scenario, flags.run.limit.bytes)?;
        if let Some(fault) = untolerated(&scenario).filter(|_| is_real && self.is_suite) {
            return Err(Error::Usage(format!(
                "{} does not claim to tolerate {fault}",
                scenario.system().name
            )));
        }
        Ok(Batch { scenario: Arc::new(scenario), seeds })
    }
}

/// A fault of the scenario that its system does not claim to survive.
fn untolerated(scenario: &Scenario) -> Option<String> {
    let mut faults = scenario.faults.iter().map(|scheduled| scheduled.fault.name());
    faults.find(|name| !scenario.description().tolerates(name))
}

/// Runs the command `run`.
pub(super) fn command(host: Host, named: &[String], flags: &Flags) -> Result<ExitCode, Error> {
    flags.run.junit.begin()?;
    run(host, named, flags)
}

/// Runs the named scenarios, or else the suite.
pub(super) fn run(host: Host, named: &[String], flags: &Flags) -> Result<ExitCode, Error> {
    let systems = flags.selection.systems(host, &flags.system, flags.run.out.clone())?;
    #[cfg(not(madsim))]
    if flags.selection.program.bin.is_some() {
        if let Some(other) = flags.backend.as_ref().filter(|it| *it != "stdio") {
            return Err(Error::Usage(format!(
                "the nodes of --bin run on the backend stdio; remove --backend {other}"
            )));
        }
        return flags
            .selection
            .program
            .with_backend(|it| run_on(host, named, flags, &systems, &it));
    }
    run_on(host, named, flags, &systems, backend(host, flags.backend.as_deref(), &systems)?)
}

fn run_on(
    host: Host,
    named: &[String],
    flags: &Flags,
    systems: &[Selected],
    backend: &dyn Backend,
) -> Result<ExitCode, Error> {
    let is_suite = named.is_empty();
    let mut plan = Plan { flags, backend, is_suite, batches: Vec::new(), left_out: Vec::new() };
    let suite = flags.suite.unwrap_or(default_suite(host)).names().filter(|_| is_suite);
    for name in named.iter().map(String::as_str).chain(suite.map(|name| name as &str)) {
        plan.add(name, systems)?;
    }
    let Plan { batches, mut left_out, .. } = plan;
    if let Some(why) =
        left_out.first().and_then(|it| it.why.as_ref()).filter(|_| batches.is_empty())
    {
        return Err(Error::Usage(format!("no scenario of the suite applies: {why}")));
    }
    if let Some(code) = enter(backend)? {
        return Ok(code);
    }

    // A simulator's suite has scenarios for only one variant. They need no notice.
    left_out.retain(|_| host.is_none() || !is_suite);
    for Row { scenario, system, why, .. } in &left_out {
        eprintln!("left out: {scenario} on {system}: {}", why.as_deref().unwrap_or_default());
    }
    for scenario in batches
        .iter()
        .map(|batch| &batch.scenario)
        .filter(|it| backend.is_real() && !it.has_stdio_nodes())
    {
        if let Some(fault) = untolerated(scenario) {
            eprintln!(
                "note: {} has the fault {fault}, which {} does not claim to tolerate",
                scenario.id,
                scenario.label()
            );
        }
        if scenario
            .checks()
            .into_iter()
            .all(|it| it.is_required() || scenario.expected(it) == Expected::Any)
        {
            let (label, kind, id) = (scenario.label(), scenario.workload.kind, &scenario.id);
            eprintln!(
                "note: {label} promises nothing for the workload {kind}, so a violation does not \
                 fail {id}"
            );
        }
    }
    let root = flags.run.out.clone().unwrap_or_else(runs_dir);
    let unwritable = |source| Error::Unwritable { path: root.clone(), source };
    std::fs::create_dir_all(&root).map_err(unwritable)?;
    let dir = Path::new(if backend.is_real() { backend.name() } else { "" });
    let real = batches.iter().filter(|_| backend.is_real());
    let _locks = real
        .map(|it| run_dir::lock(&root.join(dir), &it.scenario))
        .collect::<Result<Vec<_>, _>>()?;
    let cores = testbed::search::batch::cores();
    let config = RunnerConfig {
        jobs: flags.run.jobs.map_or(if backend.is_real() { 1 } else { cores }, usize::from),
        keep_all: flags.run.keep_all
            || backend.is_real()
            || batches.iter().any(|it| it.scenario.has_stdio_nodes() && it.seeds.len() == 1),
        out: Some(root.join(dir)),
        again: if backend.is_real() {
            Reproduction::Checked(root.join(dir))
        } else {
            Reproduction::Replayed
        },
    };
    let wants_details = flags.matrix
        || flags.run.json
        || flags.run.junit.is_requested()
        || !flags.selection.variant.is_empty();
    if let Some(simulator) = host.filter(|_| is_suite && !wants_details) {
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
    let first = write_pages(&config, &batches, &summary)?;
    matrix.rows.extend(left_out);
    let index = matrix.write(&root)?;
    flags.run.junit.write(&cases)?;
    if let Some(page) = first.as_ref().filter(|_| summary.is_one_run_of_nodes() && !flags.run.json)
    {
        print(&format!("    page: {}\n", page.display()));
    } else if !flags.run.json {
        print(&format!("All runs: {}\n", index.display()));
        first
            .iter()
            .for_each(|page| print(&format!("The run to look at first: {}\n", page.display())));
    }
    Ok(exit_code(summary.outcome))
}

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
    if backend.is_real() {
        let seconds = |it: &Batch| it.scenario.workload.duration.as_secs() * it.seeds.len() as u64;
        let (runs, seconds) =
            (checker::text::counted(total, "run"), batches.iter().map(seconds).sum::<u64>());
        eprintln!("{runs} with {seconds} s of workload in all, on the backend {}", backend.name());
        bar.enable_steady_tick(std::time::Duration::from_secs(1));
    }
    let reports = run_all(backend, batches, config, &|scenario, report| {
        bar.inc(1);
        if backend.is_real() && total > 1 {
            let violated = report.verdicts.iter().any(|(_, verdict)| verdict.is_violated());
            let word = if !report.failures.is_empty() {
                "failed"
            } else if violated {
                "violated"
            } else {
                "no violation"
            };
            let (done, id, label, seed) =
                (bar.position(), &scenario.id, scenario.label(), report.seed);
            bar.suspend(|| eprintln!("[{done}/{total}] {id} on {label}, seed {seed}: {word}"));
        }
    });
    bar.finish_and_clear();
    Ok(Summary::new(batches, &reports?, &config.again))
}

/// Writes the pages of the runs that the summary selects. Returns the one to look at first: of the
/// batch with the worst outcome, and of these the first with a violation.
///
/// # Errors
/// If a page cannot be written.
pub fn write_pages(
    config: &RunnerConfig,
    batches: &[Batch],
    summary: &Summary,
) -> Result<Option<PathBuf>, Error> {
    let mut first: Option<((Outcome, bool), PathBuf)> = None;
    let Some(out) = &config.out else {
        return Ok(None);
    };
    for (batch, summary) in batches.iter().zip(&summary.batches) {
        let rank = (summary.outcome, summary.replay.is_some());
        for (place, seed) in summary.pages.iter().enumerate() {
            let page = run_dir::write_page(out, &batch.scenario, *seed)?;
            if place == 0 && first.as_ref().is_none_or(|(worst, _)| rank > *worst) {
                first = Some((rank, page));
            }
        }
    }
    Ok(first.map(|(_, page)| page))
}
