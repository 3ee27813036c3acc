//! Scores the parts of a stage.
//!
//! Scoring always ends. Each run has a budget, and a node that exceeds it or loops ends the stage,
//! since every further run could cost as much. The stage as a whole has an [`Allowance`].

use std::path::Path;
use std::time::Duration;

use checker::Verdict;
use checker::maelstrom::Promise;
use checker::text::shortened;
use hosts::stdio::Stdio;
use search::fit::{self, MEMORY_LIMIT};
use search::planner::Planner;
use search::pool::{cores, map_until};
use serde::Serialize;
use testbed::error::Error;
use testbed::judge::{Judge, Outcome, SoakCounts};
use testbed::output::run_dir;
use testbed::plan::Plan;
use testbed::run::result::{Failure, SeedReport};
use testbed::run::runner::{check_not_aborted, run_plan};
use testbed::spec::scenario::{Draws, FaultKind, Scenario, ScenarioFile, SystemUnderTest};
use testbed::workload::{Check, WorkloadKind};

use super::allowance::Allowance;
use super::finding::Run;
use super::{Part, STAGES_DIR, Stage};

/// Maximum number of runs at the same time. The allowance must cover the budgets of all of them.
const JOBS_MAX: usize = 3;

/// Limits of a scenario that a student writes.
const BREAK_NODES: u16 = 3;
const BREAK_OPERATIONS_MAX: f64 = 2000.0;
const BREAK_DURATION_MAX: Duration = Duration::from_secs(30);

/// Maximum number of characters of a failure in the table of points.
const FAILURE_MAX: usize = 240;

/// The name of error 10 in a history. A starter replies with it to each request that it lacks.
const NOT_SUPPORTED: &str = "not-supported";

/// Why a run without a report of a leader earns nothing.
const NO_LEADER: &str = "no node has reported that it leads; a leader sends the body \
                         {\"type\":\"leader\"} to \"splitbrain\"";

/// Runs the scenarios of a stage on a student's node.
pub(crate) struct Scorer<'a> {
    pub(crate) stage: &'a Stage,
    pub(crate) sut: &'a SystemUnderTest,
    pub(crate) backend: Stdio,
    pub(crate) first_seed: u64,
    pub(crate) allowance: &'a Allowance,
    /// The directory of the failed runs.
    pub(crate) out: &'a Path,
}

/// Result of a part.
#[derive(Serialize)]
pub(crate) struct PartScore {
    pub(crate) name: String,
    pub(crate) points: u32,
    pub(crate) points_max: u32,
    /// Why it has no points, in a line.
    pub(crate) failure: Option<String>,
    /// What the part looks for, if the node has tried it and failed.
    pub(crate) hint: Option<String>,
    /// The first run that failed, if it is worth a look.
    #[serde(skip)]
    pub(crate) run: Option<Run>,
}

/// Why a part has no score.
pub(crate) enum Unscored {
    /// The allowance is used up. Points for the earlier parts would depend on the machine's speed.
    OutOfTime,
    /// The node needs real time, or a file cannot be written.
    Error(Error),
}

impl From<Error> for Unscored {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Scorer<'_> {
    /// Scores a part. `before` are the results of the earlier parts.
    pub(crate) fn score(&self, part: &Part, before: &[PartScore]) -> Result<PartScore, Unscored> {
        let mut score = PartScore {
            name: part.name.clone(),
            points: 0,
            points_max: part.points,
            failure: None,
            hint: None,
            run: None,
        };

        if let Some(missed) = before.iter().find(|earlier| self.blocks(earlier, part)) {
            score.failure = Some(format!("not run: it counts when {} passes", missed.name));
            return Ok(score);
        }

        if part.breaks {
            score.failure = self.why_unbroken(part)?;
        } else if let Some(run) = self.first_failure(part)? {
            let reason = run.reason();
            if run.hides_its_leader && reason.is_empty() {
                score.failure = Some(NO_LEADER.to_owned());
                return Ok(score);
            }

            // Code that is missing has no mistake that a hint or a run could show.
            if let Some((_, text)) = reason.split_once(NOT_SUPPORTED) {
                let text = shortened(text, FAILURE_MAX);
                score.failure = Some(format!("your node replies with error 10{text}"));
                return Ok(score);
            }

            let reason = shortened(&reason, FAILURE_MAX);
            score.failure = Some(format!("seed {}: {reason}", run.report.seed));
            score.run = Some(run);
        }

        if score.failure.is_none() {
            score.points = part.points;
        } else if !score.run.as_ref().is_some_and(Run::runs_away) {
            score.hint = Some(format!("This part looks for {}", part.looks_for));
        }
        Ok(score)
    }

    /// Whether the result of an earlier part keeps a part from being run.
    fn blocks(&self, earlier: &PartScore, part: &Part) -> bool {
        let is_required = |other: &Part| other.name == earlier.name && other.required;
        let has_run_away = earlier.run.as_ref().is_some_and(Run::runs_away);

        // Breaking a node proves nothing unless the node has passed all earlier parts.
        earlier.failure.is_some()
            && (part.breaks || has_run_away || self.stage.parts().any(is_required))
    }

    fn first_failure(&self, part: &Part) -> Result<Option<Run>, Unscored> {
        let stage = part.from_stage.unwrap_or(self.stage.number);
        let text = Stage::file(stage, &part.name).expect("each part has its file");
        let source = format!("{STAGES_DIR}/{stage}/{}.toml", part.name);
        let file = self.sut.parse(&part.name, &source, text).map_err(Error::from)?;

        let planner = Planner::new(&self.backend, &file);
        let seeds = (0..).map(|offset| self.first_seed.wrapping_add(offset));
        if file.random().is_some() {
            let plans = seeds.filter_map(|seed| super::search::plan(&planner, part, seed));
            return self.search(plans.take(part.seeds));
        }

        let plans = seeds.take(part.seeds).map(|seed| planner.plan(seed));
        let passes = |run: &Run| Judge::of_file(&file).run(&run.report).outcome.is_success();
        let fails = |run: &Run| run.hides_its_leader || !passes(run);
        let last = self.run_until(plans, fails)?.pop().filter(fails);
        Ok(last.map(|run| Run { file: file.clone(), ..run }))
    }

    /// The run that keeps a search from passing. The search is judged as a soak is.
    fn search(&self, plans: impl Iterator<Item = Plan> + Send) -> Result<Option<Run>, Unscored> {
        // A run that has only tested too little may be made up for by the others.
        let decides = |run: &Run| {
            let counts = counts_of(std::slice::from_ref(run));
            run.hides_its_leader
                || counts.has_serious_doubt
                || counts.judge().outcome > Outcome::Inconclusive
        };

        let mut runs = self.run_until(plans, decides)?;
        let passes = |runs: &[Run]| counts_of(runs).judge().outcome.is_success();
        if passes(&runs) && !runs.last().is_some_and(decides) {
            return Ok(None);
        }

        runs.retain(|run| decides(run) || !passes(std::slice::from_ref(run)));
        Ok(runs.pop().map(|run| self.with_own_file(run)).transpose()?)
    }

    /// Writes the scenario that a search has drawn, so that `replay` can repeat its run.
    fn with_own_file(&self, run: Run) -> Result<Run, Error> {
        let path = self.out.join(format!("{}-failed.toml", run.file.scenario.id));
        run_dir::check_replaceable(&path, "a scenario", |start| start.starts_with(b"name = "))?;
        run_dir::write_file(&path, &run.file.to_toml())?;

        let mut file = self.sut.load(&path)?;
        file.scenario.id.clone_from(&run.file.scenario.id);
        Ok(Run { file, ..run })
    }

    /// Runs plans, up to the first run for which `is_last` holds. The number of cores and their
    /// speed have no effect on the result.
    fn run_until(
        &self,
        plans: impl Iterator<Item = Plan> + Send,
        is_last: impl Fn(&Run) -> bool + Sync,
    ) -> Result<Vec<Run>, Unscored> {
        let run = |plan: Plan| {
            let (report, result) = run_plan(&self.backend, &plan);
            if self.allowance.is_used_up() {
                return Err(Unscored::OutOfTime);
            }
            check_not_aborted(&report)?;
            Ok(Run::new(&plan, report, result))
        };

        let is_last = |run: &Result<Run, Unscored>| run.as_ref().map_or(true, &is_last);
        map_until(cores().min(JOBS_MAX), plans, run, is_last).into_iter().collect()
    }

    /// The reason why the student's scenario does not show that partitions break the node.
    fn why_unbroken(&self, part: &Part) -> Result<Option<String>, Unscored> {
        let file = format!("{}.toml", part.name);
        if !Path::new(&file).is_file() {
            return Ok(Some(format!("write {file}, as the chapter describes")));
        }

        let loaded = self.sut.load(file.as_ref()).map_err(Error::from);
        let fitted = |file| fit::check(&self.backend, &file, MEMORY_LIMIT).map(|()| file);
        let ScenarioFile { mut scenario, draws } = match loaded.and_then(fitted) {
            Ok(file) => file,
            Err(error) => return Ok(Some(error.to_string())),
        };
        if draws != Draws::Nothing || !is_within_limits(&scenario) {
            return Ok(Some(format!(
                "{file} must have {BREAK_NODES} nodes, the workload lin-kv for at most {} s and \
                 {BREAK_OPERATIONS_MAX} operations, and no faults but [[fault]] with `partition`",
                BREAK_DURATION_MAX.as_secs()
            )));
        }
        scenario.cluster.parameters.insert("services".into(), false.into());

        // The student has chosen these runs, so a grader's seeds do not apply.
        let seeds =
            scenario.seed.map_or_else(|| Vec::from_iter(1..=part.seeds as u64), |seed| vec![seed]);
        let is_broken = |report: &&SeedReport| {
            // It includes linearizability.
            report.verdict(Check::from(Promise::TruthfulErrors)).is_some_and(Verdict::is_violated)
        };
        let reports = self.reports(&scenario, &seeds)?;
        let Some(&SeedReport { seed, .. }) = reports.iter().find(is_broken) else {
            let replay = run_dir::replay_command(&scenario, seeds[0]);
            return Ok(Some(format!(
                "no run of {file} violates linearizability; look at one with `{replay}`"
            )));
        };

        // The violation must come from the partitions.
        if reports.iter().any(invents_a_value) {
            return Ok(Some(format!(
                "with {file}, a read returns a value that no client has written to its key; no \
                 partition can cause that"
            )));
        }
        scenario.faults.clear();
        let without_faults = self.reports(&scenario, &[seed])?;
        if without_faults.iter().any(|report| is_broken(&report)) {
            return Ok(Some(format!(
                "{file} violates linearizability without its partitions, too"
            )));
        }
        if !without_faults.iter().all(is_shown_linearizable) {
            return Ok(Some(format!(
                "without its partitions, {file} does not show that your store works: a node fails, \
                 or no read or no write succeeds"
            )));
        }
        Ok(None)
    }

    /// Runs the seeds of a scenario, unless the node runs away in one of them.
    fn reports(&self, scenario: &Scenario, seeds: &[u64]) -> Result<Vec<SeedReport>, Unscored> {
        let plans = seeds.iter().map(|seed| Plan::new(scenario.clone(), *seed));
        Ok(self.run_until(plans, Run::runs_away)?.into_iter().map(|run| run.report).collect())
    }
}

/// What the judge needs to know about the runs of a search.
fn counts_of(runs: &[Run]) -> SoakCounts {
    let mut counts = SoakCounts::default();
    for run in runs {
        counts.count(Judge::of(&run.file.scenario), &run.report);
    }
    counts
}

/// Whether a read returns a value that was never written. Replicas that diverge return old values.
fn invents_a_value(report: &SeedReport) -> bool {
    let mut verdicts = report.verdicts.iter();
    verdicts.any(|(check, verdict)| check.name() == "no_invented_value" && verdict.is_violated())
}

/// Whether a run has reads and writes, and is linearizable.
fn is_shown_linearizable(report: &SeedReport) -> bool {
    report.verdict(Check::from(Promise::TruthfulErrors)).is_some_and(Verdict::holds)
        && report.failures.iter().all(Failure::is_vacuous)
        && report.ok_reads > 0
        && report.ok_writes > 0
}

/// Whether a student's scenario has only partitions, and the required workload and size.
fn is_within_limits(scenario: &Scenario) -> bool {
    let workload = &scenario.workload;
    scenario.faults.iter().all(|scheduled| scheduled.fault.kind() == FaultKind::Partition)
        && scenario.cluster.nodes == BREAK_NODES
        && workload.kind == WorkloadKind::LIN_KV
        && workload.duration <= BREAK_DURATION_MAX
        && workload.operations() <= BREAK_OPERATIONS_MAX
}
