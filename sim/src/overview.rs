//! The output of `cargo sim` without arguments, which is the first that a newcomer sees.
//!
//! It says in plain words how both protocols have done, and then shows one lost write.
//! `cargo sim --matrix` prints every guarantee of every scenario.

mod tally;

use std::path::Path;

use checker::{Guarantee, Verdict};
use kv_core::Fencing;
use search::batch::{RunnerConfig, run_all};
use search::planner::Planner;
use splitbrain::cli::{Simulator, names, print, write_pages};
use testbed::error::Error;
use testbed::judge::{Judge, Outcome};
use testbed::output::matrix::Matrix;
use testbed::output::report::Report;
use testbed::output::{run_dir, timeline};
use testbed::run::backend::Backend;
use testbed::run::result::SeedReport;
use testbed::run::runner::{Batch, run_plan};
use testbed::spec::scenario::{ScenarioFile, SystemHooks};
use testbed::spec::system::System;
use textwrap::{Options, WordSplitter};

use self::tally::Tally;
use crate::backend::SimBackend;
use crate::system::{StoreHooks, store, system};

/// The simulated store, as the command line of `splitbrain` sees it.
pub struct Store;

impl Simulator for Store {
    fn system(&self) -> System {
        system()
    }

    fn hooks(&self) -> &'static dyn SystemHooks {
        &StoreHooks
    }

    fn backend(&self) -> Box<dyn Backend> {
        Box::new(SimBackend)
    }

    fn example(&self, command: &str) -> Option<&'static str> {
        match command {
            "run" => Some("writer-isolated --runs 10"),
            "replay" => Some("writer-isolated --seed 3"),
            "shrink" => Some("writer-isolated --seed 1 --fencing none"),
            "soak" => Some("--for 2m"),
            _ => None,
        }
    }

    fn overview(&self, batches: &[Batch], config: &RunnerConfig) -> Result<Report, Error> {
        run(batches, config, &SimBackend)
    }

    fn demo(&self) -> Result<Outcome, Error> {
        demo(&SimBackend)
    }
}

/// Width of a terminal.
const LINE_WIDTH: usize = 100;
/// Column at which the text of an event begins in a timeline.
const TIMELINE_INDENT: usize = 39;

/// Scenario with which `cargo sim demo` shows a lost write.
const DEMO: &str = "writer-isolated";
const DEMO_SEEDS: std::ops::RangeInclusive<u64> = 1..=20;

/// Runs the suite, and prints its result.
fn run(
    all_batches: &[Batch],
    config: &RunnerConfig,
    backend: &dyn Backend,
) -> Result<Report, Error> {
    let scenarios: Vec<&[Batch]> =
        all_batches.chunk_by(|one, next| one.file.scenario.id == next.file.scenario.id).collect();
    let mut cases = Vec::new();
    let mut example = None;

    eprint!("Running {} fault scenarios against our store:", scenarios.len());
    for (index, batches) in scenarios.iter().enumerate() {
        let reports = run_all(backend, batches, config, &|_, _| {})?;
        let summary = Report::of_runs(batches, &reports, &config.again);

        for ((batch, reports), summary) in batches.iter().zip(&reports).zip(summary.batches()) {
            remove_runs_without_page(config, batch, reports, &summary.pages)?;

            if example.is_none() && summary.variant == Fencing::None.name() {
                let lost = reports.iter().find(|report| loses_a_write(report));
                example = lost.and_then(|report| lost_write(backend, &batch.file, report.seed));
            }
        }
        write_pages(backend, config, batches, &summary)?;

        cases.extend(summary.cases);
        show_progress(index + 1, scenarios.len());
    }
    eprintln!("\n");

    let total = Report::of_cases(cases);
    print(&Tally::of(&total).to_string());
    print(&example.unwrap_or_default());
    if let Some(out) = &config.out {
        let index = Matrix::new(&total, backend.name(), Path::new("")).write(out)?;
        print(&format!("\nEvery scenario, with diagrams: {}\n", index.display()));
    }
    print(&format!("Every guarantee, over 100 seeds: {} --matrix\n", names::simulator()));
    Ok(total)
}

/// Adds each tenth to the line of progress. That reads well in a terminal and in a log.
fn show_progress(done: usize, all: usize) {
    let tenths = done * 10 / all;
    if tenths > (done - 1) * 10 / all {
        eprint!(" {tenths}0%");
    }
}

/// Shows one acknowledged write that is lost under the unfenced protocol, and the same run under
/// the fenced one.
fn demo(backend: &dyn Backend) -> Result<Outcome, Error> {
    let file = store().find(DEMO)?;
    let unfenced = file.under("none");

    for seed in DEMO_SEEDS {
        let Some(text) = lost_write(backend, &unfenced, seed) else {
            continue;
        };

        let fenced = file.under("epoch");
        let (report, _) = run_plan(backend, &Planner::new(backend, &fenced).plan(seed));
        let is_safe = Judge::of_file(&fenced).run(&report).outcome == Outcome::Pass;
        let fenced = if is_safe { "no acknowledged write is lost" } else { "A WRITE IS LOST, TOO" };

        print(&format!("{}\nThe same faults with fencing: {fenced}.\n", text.trim_start()));
        return Ok(if is_safe { Outcome::Pass } else { Outcome::Fail });
    }

    print("no write was lost in any run\n");
    Ok(Outcome::Fail)
}

fn loses_a_write(report: &SeedReport) -> bool {
    report.verdicts.iter().any(|(guarantee, verdict)| {
        *guarantee == Guarantee::NoLostWrite && matches!(verdict, Verdict::Violated(_))
    })
}

/// Short timeline of a lost write, or `None` if the run loses none.
fn lost_write(backend: &dyn Backend, file: &ScenarioFile, seed: u64) -> Option<String> {
    let (report, result) = run_plan(backend, &Planner::new(backend, file).plan(seed));
    let lost = timeline::render_lost_write(&report, &result)?;
    let replay = run_dir::replay_command(&file.scenario, seed);

    let mut events = lost.events.map_lines(|line| wrapped(line, TIMELINE_INDENT)).for_stdout();
    events += &wrapped(&format!("So {}.", lost.why), "So ".len());

    let id = &file.scenario.id;
    Some(format!(
        "\nA lost write without fencing ({id}, seed {seed}):\n{events}\
         Replay it: {replay} --around verdict\n"
    ))
}

/// Wraps a line to the width of a terminal, and indents its continuation lines.
fn wrapped(line: &str, indent: usize) -> String {
    let indent = " ".repeat(indent);
    let options = Options::new(LINE_WIDTH)
        .subsequent_indent(&indent)
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);
    textwrap::fill(line, options) + "\n"
}

/// Removes the runs of a batch that have no page, so that the runs do not fill the disk.
fn remove_runs_without_page(
    config: &RunnerConfig,
    batch: &Batch,
    reports: &[SeedReport],
    pages: &[u64],
) -> Result<(), Error> {
    let Some(out) = config.out.as_ref().filter(|_| !config.keep_all) else {
        return Ok(());
    };

    let others = reports.iter().filter(|report| !pages.contains(&report.seed));
    for report in others.filter(|report| report.is_worth_keeping()) {
        run_dir::remove(out, &batch.file.scenario, report.seed)?;
    }
    Ok(())
}
