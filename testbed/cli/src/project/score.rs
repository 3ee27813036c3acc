//! Scores the parts of a stage, and reduces the first failure to a small run.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checker::Verdict;
use checker::maelstrom::Promise;
use checker::text::shortened;
use hosts::stdio::Stdio;
use search::batch::{RunnerConfig, run_all};
use search::fit::{self, MEMORY_LIMIT};
use search::planner::Planner;
use search::pool::cores;
use search::shrink::{Options, main_symptom, shrink};
use serde::Serialize;
use testbed::error::Error;
use testbed::judge::Judge;
use testbed::output::report::Report;
use testbed::output::run_dir::{self, Reproduction};
use testbed::run::result::{Failure, SeedReport, Symptom};
use testbed::run::runner::Batch;
use testbed::spec::scenario::{Draws, FaultKind, Scenario, ScenarioFile, SystemUnderTest};
use testbed::workload::{Check, WorkloadKind};

use super::{Part, STAGES_DIR, Stage};

/// Limits of a scenario that a student writes.
const BREAK_NODES: u16 = 3;
const BREAK_OPERATIONS_MAX: f64 = 2000.0;
const BREAK_DURATION_MAX: Duration = Duration::from_secs(30);

/// Maximum number of characters of a failure in the table of points.
const FAILURE_MAX: usize = 240;

/// The name of error 10 in a history. A starter replies with it to each request that it lacks.
const NOT_SUPPORTED: &str = "not-supported";

/// Runs the scenarios of a stage on a student's node.
pub(crate) struct Scorer<'a> {
    pub(crate) stage: &'a Stage,
    pub(crate) sut: &'a SystemUnderTest,
    pub(crate) backend: Stdio,
    pub(crate) first_seed: u64,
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
    /// The hint of the part, if the node has tried it and failed.
    pub(crate) hint: Option<String>,
    /// The first run that failed, if it is worth a look.
    #[serde(skip)]
    pub(crate) run: Option<FailedRun>,
}

/// A run that is not as its scenario expects.
pub(crate) struct FailedRun {
    pub(crate) file: ScenarioFile,
    pub(crate) report: SeedReport,
}

impl Scorer<'_> {
    /// Scores a part. `before` are the results of the earlier parts.
    ///
    /// # Errors
    /// If the node needs real time, or a run cannot be written.
    pub(crate) fn score(&self, part: &Part, before: &[PartScore]) -> Result<PartScore, Error> {
        let mut score = PartScore {
            name: part.name.clone(),
            points: 0,
            points_max: part.points,
            failure: None,
            hint: None,
            run: None,
        };

        // Breaking a node proves nothing unless the node has passed all earlier parts.
        let blocks = |name: &str| {
            part.breaks || self.stage.parts().any(|other| other.name == name && other.required)
        };
        if let Some(missed) =
            before.iter().find(|earlier| earlier.failure.is_some() && blocks(&earlier.name))
        {
            score.failure = Some(format!("not run: it counts when {} passes", missed.name));
            return Ok(score);
        }

        if part.breaks {
            score.failure = self.why_unbroken(part)?;
        } else if let Some(run) = self.first_failure(part)? {
            let reason = reason(&run);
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

        if score.failure.is_some() {
            score.hint.clone_from(&part.hint);
        } else {
            score.points = part.points;
        }
        Ok(score)
    }

    fn first_failure(&self, part: &Part) -> Result<Option<FailedRun>, Error> {
        let stage = part.from_stage.unwrap_or(self.stage.number);
        let text = Stage::file(stage, &part.name).expect("each part has its file");
        let source = format!("{STAGES_DIR}/{stage}/{}.toml", part.name);
        let file = self.sut.parse(&part.name, &source, text)?;

        // One seed for each core at a time, so that few runs follow a failure.
        let seeds: Vec<u64> =
            (0..part.seeds).map(|offset| self.first_seed.wrapping_add(offset)).collect();
        for seeds in seeds.chunks(cores()) {
            for report in self.run(&file, seeds, None)? {
                if !Judge::of_file(&file).run(&report).outcome.is_success() {
                    return Ok(Some(FailedRun { file, report }));
                }
            }
        }
        Ok(None)
    }

    /// The reason why the student's scenario does not show that partitions break the node.
    fn why_unbroken(&self, part: &Part) -> Result<Option<String>, Error> {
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
        let seeds = scenario.seed.map_or_else(|| Vec::from_iter(1..=part.seeds), |seed| vec![seed]);
        let is_broken = |report: &&SeedReport| {
            // It includes linearizability.
            report.verdict(Check::from(Promise::TruthfulErrors)).is_some_and(Verdict::is_violated)
        };
        let reports = self.run(&scenario.clone().into(), &seeds, None)?;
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
        let without_faults = self.run(&scenario.into(), &[seed], None)?;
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

    fn run(
        &self,
        file: &ScenarioFile,
        seeds: &[u64],
        out: Option<&Path>,
    ) -> Result<Vec<SeedReport>, Error> {
        let batch = Batch { file: file.clone(), seeds: seeds.to_vec() };
        let out = out.map(Path::to_owned);
        let config =
            RunnerConfig { jobs: cores(), out, keep_all: true, again: Reproduction::Replayed };
        Ok(run_all(&self.backend, &[batch], &config, &|_, _| {})?.remove(0))
    }

    /// Shrinks a failed run for at most this time, and writes the result with its page. Returns its
    /// summary and the path of the page.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub(crate) fn smallest(
        &self,
        file: &ScenarioFile,
        report: &SeedReport,
        time: Duration,
    ) -> Result<(String, PathBuf), Error> {
        // Every run that is small enough misses a limit.
        let symptom = main_symptom(&file.scenario, report)
            .filter(|symptom| !matches!(symptom, Symptom::Violated(check, _) if check.is_limit()));

        let mut text = String::new();
        let mut file = file.clone();
        let mut seed = report.seed;
        if symptom.is_some() && report.divergence.is_none() && !time.is_zero() {
            let end = Instant::now() + time;
            let go_on = |_| {
                if Instant::now() < end {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            };
            let options = Options { symptom, runs_max: None, makes_test: false };
            file.scenario.limits = Default::default();
            let plan = Planner::new(&self.backend, &file).plan(seed);
            let shrunk = shrink(&self.backend, &plan, options, &go_on)?;

            let path = self.out.join(format!("{}-smallest.toml", file.scenario.id));
            run_dir::write_file(&path, &shrunk.file(&path.display().to_string()))?;
            text =
                format!("Reduced from {} to {}: {}\n", shrunk.before, shrunk.after, path.display());
            file = self.sut.load(&path)?;
            seed = shrunk.seed;
        }

        let again = self.run(&file, &[seed], Some(self.out))?.remove(0);
        // The first report shows where a nondeterministic run diverged.
        let shown = if report.divergence.is_some() { report } else { &again };
        text += &summary(&file, shown).to_string();
        Ok((text, run_dir::write_page(self.out, &file.scenario, seed)?))
    }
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

/// The summary of a single run.
fn summary(file: &ScenarioFile, report: &SeedReport) -> Report {
    let batch = Batch { file: file.clone(), seeds: vec![report.seed] };
    Report::of_runs(&[batch], &[vec![report.clone()]], &Reproduction::Replayed)
}

/// What is wrong with a run, in a line.
fn reason(FailedRun { file, report }: &FailedRun) -> String {
    let summary = summary(file, report);
    let guarantees = &summary.batches[0].guarantees;
    let unexpected = || guarantees.iter().filter(|row| !row.outcome.is_success());

    let reason = if let Some(violated) = unexpected().find(|row| row.violated > 0) {
        format!("{} is violated: {}", violated.guarantee, violated.why.as_deref().unwrap_or(""))
    } else if let Some(failure) = report.failures.first() {
        failure.reason()
    } else if let Some(unknown) = unexpected().next() {
        format!("{} is unknown: {}", unknown.guarantee, unknown.why.as_deref().unwrap_or(""))
    } else {
        String::new()
    };

    reason.lines().next().unwrap_or_default().trim_end_matches([':', ' ']).to_owned()
}
