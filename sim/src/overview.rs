//! Output of `cargo sim` without arguments: violations under the unfenced protocol, and results
//! under the fenced one.
//!
//! The scenarios run one after another, each under both protocols. The line of a scenario is
//! printed as soon as its runs are done. `cargo sim --matrix` prints all guarantees.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use checker::{Guarantee, Verdict};
use splitbrain::cli::{Simulator, print, write_pages};
use testbed::error::Error;
use testbed::output::matrix::Matrix;
use testbed::output::summary::{BatchSummary, Outcome, Summary, Tally};
use testbed::output::{run_dir, timeline};
use testbed::run::backend::Backend;
use testbed::run::result::SeedReport;
use testbed::run::runner::{Batch, run_seed};
use testbed::search::batch::{RunnerConfig, run_all};
use testbed::spec::scenario::{Rules, Scenario};
use testbed::spec::system::System;
use testbed::workload::Check;

use crate::backend::SimBackend;
use crate::system::{StoreRules, store, system};

/// The simulated store, as the command line of `splitbrain` sees it.
pub struct Store;

impl Simulator for Store {
    fn system(&self) -> System {
        system()
    }

    fn rules(&self) -> &'static dyn Rules {
        &StoreRules
    }

    fn backend(&self) -> &'static dyn Backend {
        &SimBackend
    }

    fn overview(&self, batches: &[Batch], config: &RunnerConfig) -> Result<Outcome, Error> {
        run(batches, config, &SimBackend)
    }

    fn demo(&self) -> Result<Outcome, Error> {
        demo(&SimBackend)
    }
}

/// Maximum number of scenarios that get a line. The HTML report and `--matrix` list all of them.
const LINES_MAX: usize = 32;
/// Maximum number of guarantees named in a scenario's line.
const NAMED_MAX: usize = 3;

/// Width of a terminal.
const LINE_WIDTH: usize = 100;
/// Column at which the text of an event begins in a timeline.
const TIMELINE_INDENT: usize = 39;

/// Scenario with which `cargo sim demo` shows a lost write.
const DEMO: &str = "writer-isolated";
const DEMO_SEEDS: std::ops::RangeInclusive<u64> = 1..=20;

/// Results of all scenarios so far.
#[derive(Default)]
struct Totals {
    outcome: Option<Outcome>,
    fenced_runs: usize,
    /// Scenarios in which a guarantee was violated under the fenced protocol, as expected.
    fenced_breaks: BTreeMap<Check, Vec<String>>,
    unfenced_scenarios: usize,
    /// Number of scenarios in which each guarantee was violated under the unfenced protocol.
    breaks: BTreeMap<Check, usize>,
    broken_scenarios: usize,
    lost_write: Option<(Arc<Scenario>, u64)>,
    batches: Vec<BatchSummary>,
}

/// Runs the suite, and prints a line for each scenario with a violation.
fn run(all: &[Batch], options: &RunnerConfig, backend: &dyn Backend) -> Result<Outcome, Error> {
    let scenarios: Vec<&[Batch]> = all.chunk_by(|a, b| a.scenario.id == b.scenario.id).collect();
    print(&format!(
        "{} scenarios, {} runs each under both protocols. What broke under the unfenced one:\n\n",
        scenarios.len(),
        all[0].seeds.len(),
    ));
    let mut totals = Totals::default();
    for batches in scenarios {
        let reports = run_all(backend, batches, options, &|_, _| {})?;
        let summary = Summary::new(batches, &reports, &options.again);
        for ((batch, reports), summary) in batches.iter().zip(&reports).zip(&summary.batches) {
            remove_others(options, batch, reports, &summary.pages)?;
        }
        write_pages(options, batches, &summary)?;
        print(&totals.add(&summary));
        if totals.lost_write.is_none()
            && let (Some(unfenced), Some(reports)) = (batches.get(1), reports.get(1))
        {
            let lost = reports.iter().find(|report| loses_a_write(report));
            totals.lost_write = lost.map(|report| (Arc::clone(&unfenced.scenario), report.seed));
        }
    }
    print(&totals.text());
    if let Some((scenario, seed)) = &totals.lost_write {
        print(&lost_write(backend, scenario, *seed).unwrap_or_default());
    }
    let outcome = totals.outcome.unwrap_or(Outcome::AsExpected);
    if let Some(out) = &options.out {
        let batches = totals.batches;
        let index =
            Matrix::new(&Summary { outcome, batches }, backend.name(), Path::new("")).write(out)?;
        print(&format!("\nPages of the runs: {}\n", index.display()));
    }
    print("All guarantees, 100 runs each: cargo sim --matrix\n");
    Ok(outcome)
}

/// Shows one acknowledged write that is lost under the unfenced protocol, and the same run under
/// the fenced one.
fn demo(backend: &dyn Backend) -> Result<Outcome, Error> {
    let scenario = store().find(DEMO)?;
    let unfenced = Arc::new(scenario.under("none"));
    for seed in DEMO_SEEDS {
        let Some(text) = lost_write(backend, &unfenced, seed) else {
            continue;
        };
        let fenced = Arc::new(scenario.under("epoch"));
        let (report, _) = run_seed(backend, &fenced, seed);
        let is_safe = report.failures.is_empty() && !loses_a_write(&report);
        let fenced = if is_safe { "no acknowledged write is lost" } else { "A WRITE IS LOST, TOO" };
        print(&format!(
            "{}\nThe same faults under the fenced protocol: {fenced}.\n",
            text.trim_start()
        ));
        return Ok(if is_safe { Outcome::AsExpected } else { Outcome::NotAsExpected });
    }
    print("no write was lost in any run\n");
    Ok(Outcome::NotAsExpected)
}

fn loses_a_write(report: &SeedReport) -> bool {
    report.verdicts.iter().any(|(guarantee, verdict)| {
        *guarantee == Guarantee::NoLostWrite && matches!(verdict, Verdict::Violated(_))
    })
}

/// Short timeline of a lost write, or `None` if the run loses none.
fn lost_write(backend: &dyn Backend, scenario: &Arc<Scenario>, seed: u64) -> Option<String> {
    let (report, result) = run_seed(backend, scenario, seed);
    let events = timeline::render_lost_write(&report, &result)?;
    let replay = run_dir::replay_command(scenario, seed);
    let events: String = events.lines().map(wrapped).collect();
    let (id, events) = (&scenario.id, timeline::colourize(events));
    Some(format!(
        "\nA lost write under the unfenced protocol ({id}, seed {seed}):\n{events}Replay it: {replay} --around verdict\n"
    ))
}

/// Wraps a line of a timeline to the width of a terminal. Continuation lines are aligned with the
/// text of the event.
fn wrapped(line: &str) -> String {
    let indent = if line.starts_with("So ") { 3 } else { TIMELINE_INDENT };
    let mut text = String::new();
    let mut width = 0;
    for word in line.split_inclusive(' ') {
        if width + word.trim_end().chars().count() > LINE_WIDTH {
            text.truncate(text.trim_end().len());
            text.push('\n');
            text.extend(std::iter::repeat_n(' ', indent));
            width = indent;
        }
        text.push_str(word);
        width += word.chars().count();
    }
    text.push('\n');
    text
}

/// Removes the runs of a batch that have no page, so that the runs do not fill the disk.
fn remove_others(
    options: &RunnerConfig,
    batch: &Batch,
    reports: &[SeedReport],
    pages: &[u64],
) -> Result<(), Error> {
    let Some(out) = options.out.as_ref().filter(|_| !options.keep_all) else {
        return Ok(());
    };
    let others = reports.iter().filter(|report| !pages.contains(&report.seed));
    for report in others.filter(|report| report.is_worth_keeping()) {
        run_dir::remove(out, &batch.scenario, report.seed)?;
    }
    Ok(())
}

impl Totals {
    /// Adds a scenario. Returns its line if a guarantee was violated.
    fn add(&mut self, summary: &Summary) -> String {
        self.outcome = self.outcome.max(Some(summary.outcome));
        self.batches.extend_from_slice(&summary.batches);
        let mut text = String::new();
        for batch in &summary.batches {
            let broken: Vec<&Tally> =
                batch.guarantees.iter().filter(|tally| tally.violated > 0).collect();
            if batch.variant == kv_core::Fencing::Epoch.name() {
                self.add_fenced(batch, &broken)
            } else {
                text += &self.add_unfenced(batch, &broken)
            }
        }
        for batch in &summary.batches {
            if batch.outcome != Outcome::AsExpected {
                let (outcome, fencing) = (batch.outcome.text(), batch.variant);
                let replay = batch.replay.as_deref().unwrap_or_default();
                text += &format!("{:<30} {outcome} ({fencing}): {replay}\n", batch.scenario);
            }
        }
        text
    }

    fn add_fenced(&mut self, batch: &BatchSummary, broken: &[&Tally]) {
        self.fenced_runs += batch.seeds;
        for tally in broken {
            let scenarios = self.fenced_breaks.entry(tally.guarantee).or_default();
            scenarios.push(batch.scenario.clone());
        }
    }

    fn add_unfenced(&mut self, batch: &BatchSummary, broken: &[&Tally]) -> String {
        self.unfenced_scenarios += 1;
        if broken.is_empty() {
            return String::new();
        }
        self.broken_scenarios += 1;
        for tally in broken {
            *self.breaks.entry(tally.guarantee).or_default() += 1;
        }
        if self.broken_scenarios > LINES_MAX {
            return String::new();
        }
        let named = broken.iter().rev().take(NAMED_MAX);
        let named =
            named.map(|tally| format!("{} {}/{}", tally.guarantee, tally.violated, batch.seeds));
        let mut named: Vec<String> = named.collect();
        if broken.len() > NAMED_MAX {
            named.push(format!("{} more", broken.len() - NAMED_MAX));
        }
        format!("{:<30} {}\n", batch.scenario, named.join(", "))
    }

    fn text(&self) -> String {
        let mut broken: Vec<(&Check, &usize)> = self.breaks.iter().collect();
        broken.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        let worst = broken.iter().take(NAMED_MAX);
        let worst = worst.map(|(guarantee, count)| format!("{guarantee} in {count}"));
        let worst: Vec<String> = worst.collect();
        let mut text = match self.broken_scenarios.saturating_sub(LINES_MAX) {
            0 => String::new(),
            more => format!("and {more} more scenarios\n"),
        };
        text += &format!(
            "\nUnfenced protocol: {} of {} guarantees broke, in {} of {} scenarios\n    ({}).\n",
            self.breaks.len(),
            Guarantee::ALL.len(),
            self.broken_scenarios,
            self.unfenced_scenarios,
            worst.join(", "),
        );
        let runs = self.fenced_runs;
        text += &if self.fenced_breaks.is_empty() {
            format!("Fenced protocol: every guarantee held in all {runs} runs.\n")
        } else {
            format!("Fenced protocol: every guarantee held in {runs} runs, except\n")
        };
        for (guarantee, scenarios) in &self.fenced_breaks {
            text += &format!("    {guarantee} in {}.\n", scenarios.join(" and "));
        }
        text
    }
}
