//! What a student gets to see of a failed run: its reason, a smaller run, and a page.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use hosts::stdio::Stdio;
use search::batch::{RunnerConfig, run_all};
use search::planner::Planner;
use search::shrink::{Options, is_shrunk, main_symptom, shrink};
use testbed::error::Error;
use testbed::judge::Judge;
use testbed::output::report::Report;
use testbed::output::run_dir::{self, Reproduction};
use testbed::plan::Plan;
use testbed::run::result::{Cause, RunResult, SeedReport, Symptom};
use testbed::run::runner::Batch;
use testbed::run::stacks;
use testbed::spec::scenario::{Scenario, ScenarioFile, SystemUnderTest};

use super::allowance::Allowance;

/// The processor time of a run that uses up its budget.
const RUN_MAX: Duration = Duration::from_secs(30);

/// A run of a part.
pub(crate) struct Run {
    /// The file that repeats it.
    pub(super) file: ScenarioFile,
    pub(super) report: SeedReport,
    /// Present if the node has run away, since such a run is too costly to repeat for its page.
    pub(super) runaway: Option<Box<RunResult>>,
    /// Whether a cluster has served writes under faults, and no node has reported that it leads.
    /// The faults that aim at a leader or its followers have then been skipped.
    pub(super) hides_its_leader: bool,
}

impl Run {
    pub(super) fn new(plan: &Plan, report: SeedReport, result: RunResult) -> Self {
        let runs_away = report.failures.iter().any(|failure| failure.cause == Cause::RunsAway);

        let scenario = &plan.scenario;
        let needs_leader = scenario.cluster.nodes > 1 && !scenario.faults.is_empty();
        let has_leader = result.events.iter().any(|event| event.kind.has_name("leader"));
        let hides_its_leader = needs_leader && report.ok_writes > 0 && !has_leader;

        let file = Scenario::clone(scenario).into();
        Self { file, report, runaway: runs_away.then(|| Box::new(result)), hides_its_leader }
    }

    /// Whether a node has looped, flooded the network, or exceeded the budget.
    pub(super) fn runs_away(&self) -> bool {
        self.runaway.is_some()
    }

    /// What is wrong with it, in a line.
    pub(super) fn reason(&self) -> String {
        let summary = summary(&self.file, &self.report);
        let guarantees = || summary.batches().flat_map(|batch| &batch.guarantees);
        let unexpected = || guarantees().filter(|row| !row.outcome.is_success());

        // The verdicts on a run that was cut short would only distract.
        let violated = unexpected().find(|row| row.violated > 0).filter(|_| !self.runs_away());
        let reason = if let Some(violated) = violated {
            format!("{} is violated: {}", violated.guarantee, violated.why.as_deref().unwrap_or(""))
        } else if let Some(failure) = self.report.failures.first() {
            failure.reason()
        } else if let Some(unknown) = unexpected().next() {
            format!("{} is unknown: {}", unknown.guarantee, unknown.why.as_deref().unwrap_or(""))
        } else {
            String::new()
        };

        reason.lines().next().unwrap_or_default().trim_end_matches([':', ' ']).to_owned()
    }
}

/// Presents the failed runs of a student's node.
pub(crate) struct Reporter<'a> {
    pub(crate) sut: &'a SystemUnderTest,
    pub(crate) backend: &'a Stdio,
    pub(crate) allowance: &'a Allowance,
    /// The directory of the failed runs.
    pub(crate) out: &'a Path,
}

impl Reporter<'_> {
    /// Shrinks a failed run for at most this time, and writes the result with its page. Returns its
    /// summary and the path of the page.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub(crate) fn smallest(&self, run: Run, time: Duration) -> Result<(String, PathBuf), Error> {
        let Run { mut file, mut report, runaway, .. } = run;
        let mut text = String::new();

        if let Some(mut result) = runaway {
            let scenario = &file.scenario;
            if self.has_time() {
                stacks::add(self.backend, scenario, &mut report, &mut result, None);
            }

            let judgement = Judge::of(scenario).run(&report);
            let again = Reproduction::Replayed;
            let dir = run_dir::write(self.out, scenario, &report, &result, &judgement, &again)?;
            if let Some(stacks) = &result.stacks {
                report.stacks = stacks::directions(stacks, &dir);
            }
        } else {
            let mut seed = report.seed;
            if let Some(shrunk) = self.shrunk(&file, &report, time)? {
                (text, file, seed) = shrunk;
            }
            report = self.run_and_keep(&file, seed)?;
        }

        text += &summary(&file, &report).to_string();
        Ok((text, run_dir::write_page(self.out, &file.scenario, report.seed)?))
    }

    /// A line about a smaller run with the same failure, its file and its seed.
    fn shrunk(
        &self,
        file: &ScenarioFile,
        report: &SeedReport,
        time: Duration,
    ) -> Result<Option<(String, ScenarioFile, u64)>, Error> {
        // Every run that is small enough misses a limit.
        let symptom = main_symptom(&file.scenario, report)
            .filter(|symptom| !matches!(symptom, Symptom::Violated(check, _) if check.is_limit()));
        if symptom.is_none() || time.is_zero() || !self.has_time() {
            return Ok(None);
        }

        let end = Instant::now() + time;
        let go_on = |_| {
            if Instant::now() < end && self.has_time() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        let options = Options { symptom, runs_max: None, makes_test: false };
        let mut file = file.clone();
        file.scenario.limits = Default::default();

        let plan = Planner::new(self.backend, &file).plan(report.seed);
        let shrunk = match shrink(self.backend, &plan, options, &go_on) {
            // The summary of the whole run then says where a second one differs.
            Err(Error::NotRepeatable { .. } | Error::NothingToShrink { .. }) => return Ok(None),
            shrunk => shrunk?,
        };

        let path = self.out.join(format!("{}-smallest.toml", file.scenario.id));
        run_dir::check_replaceable(&path, "a shrunk scenario", is_shrunk)?;
        run_dir::write_file(&path, &shrunk.file(&path.display().to_string()))?;
        let line =
            format!("Reduced from {} to {}: {}\n", shrunk.before, shrunk.after, path.display());
        Ok(Some((line, self.sut.load(&path)?, shrunk.seed)))
    }

    /// Whether the stage's allowance covers any further run.
    fn has_time(&self) -> bool {
        self.allowance.left() > RUN_MAX
    }

    fn run_and_keep(&self, file: &ScenarioFile, seed: u64) -> Result<SeedReport, Error> {
        let batch = Batch { file: file.clone(), seeds: vec![seed] };
        let out = Some(self.out.to_owned());
        let config = RunnerConfig { jobs: 1, out, keep_all: true, again: Reproduction::Replayed };
        Ok(run_all(self.backend, &[batch], &config, &|_, _| {})?.remove(0).remove(0))
    }
}

/// The summary of a single run.
fn summary(file: &ScenarioFile, report: &SeedReport) -> Report {
    let batch = Batch { file: file.clone(), seeds: vec![report.seed] };
    Report::of_runs(&[batch], &[vec![report.clone()]], &Reproduction::Replayed)
}
