//! A finding as a regression test.
//!
//! Nearly any change of a program gives a seed another run, so a recorded seed that passes proves
//! little. The test therefore runs new seeds until, by the recorded rate, the bug would have shown.
//! The result depends on the seeds alone, and not on the speed of threads.

use std::collections::BTreeMap;
use std::sync::Arc;

use testbed::cluster::{TestCase, TestStatus};
use testbed::error::Error;
use testbed::judge::{Judge, Judgement, Outcome, Sought};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::effect::fired;
use testbed::run::redaction::masked;
use testbed::run::result::{Inputs, Kind, RunResult, SeedReport, Symptom};
use testbed::run::runner::{check_not_aborted, check_started, run_plan};
use testbed::spec::scenario::{Scenario, ScheduledFault};
use testbed::workload::Check;

use crate::finding::Manifest;
use crate::pool;
use crate::second_run;

/// A test runs at most this many seeds for each one that has to count.
const ATTEMPTS_PER_SEED: usize = 4;

/// If none of this many seeds counts, the test no longer fits the program, and it ends.
const FIRST_ROUND_MAX: usize = 20;

/// The runs that test whether the bug of a finding is gone.
pub struct Regression<'a> {
    /// Where they run.
    pub backend: &'a dyn Backend,
    /// The finding.
    pub manifest: &'a Manifest,
    /// The scenarios that run first, each with the seed with which it has failed.
    pub recorded: Vec<Arc<Scenario>>,
    /// The scenario of [`Manifest::test`].
    pub scenario: Arc<Scenario>,
    /// Its seeds, if the user has chosen them.
    pub seeds: Option<Vec<u64>>,
    /// Number of runs at the same time.
    pub jobs: usize,
    /// Called after each run.
    pub progress: &'a (dyn Fn() + Sync),
}

/// The result of a regression test.
#[derive(Default)]
pub struct TestResult {
    /// The judgement on each run.
    pub runs: Vec<Judgement>,
    /// Number of new seeds that have passed, and could have shown the bug.
    pub passes: u32,
    /// The numbers of those that could not, by the reason.
    pub uncounted: BTreeMap<String, usize>,
    /// What the programs have read in the last recorded run that passed, in virtual time.
    pub inputs: Option<Inputs>,
    /// Whether nothing shows that the failed test of a command has run again.
    pub is_blind: bool,
    /// The first run that has failed.
    pub failure: Option<Box<FailedRun>>,
}

/// A run that has shown the recorded failure, or any other.
pub struct FailedRun {
    /// Its scenario.
    pub scenario: Arc<Scenario>,
    /// What has failed.
    pub symptom: Symptom,
    /// Its outcome.
    pub judgement: Judgement,
    /// Its verdicts.
    pub report: SeedReport,
    /// Its records.
    pub result: RunResult,
}

enum SeedResult {
    Passed {
        inputs: Option<Inputs>,
        is_blind: bool,
    },
    /// It has tested too little, for this reason.
    Uncounted(String),
    Failed(Box<FailedRun>),
}

impl Regression<'_> {
    /// Runs the test up to its first failure.
    ///
    /// # Errors
    /// If the system or the workload does not work, or the program is interrupted.
    pub fn run(&self) -> Result<TestResult, Error> {
        let mut test = self.run_until_failure()?;
        if let Some(failure) = &mut test.failure {
            let FailedRun { scenario, report, result, .. } = &mut **failure;
            report.divergence =
                second_run::divergence(self.backend, scenario, report.seed, result)?;
        }
        Ok(test)
    }

    fn run_until_failure(&self) -> Result<TestResult, Error> {
        let mut test = TestResult::default();
        for scenario in &self.recorded {
            let (judgement, result) = self.run_one(scenario, scenario.seed.unwrap_or(0))?;
            test.runs.push(judgement);
            match result {
                SeedResult::Passed { inputs, .. } => test.inputs = inputs,
                SeedResult::Uncounted(_) => {}
                SeedResult::Failed(run) => return Ok(TestResult { failure: Some(run), ..test }),
            }
        }

        if let Some(seeds) = &self.seeds {
            self.run_all(seeds, &mut test)?;
            return Ok(test);
        }

        // Each round makes up for the seeds that have not counted, unless none has.
        let needed = self.manifest.test.rate.seeds_needed() as usize;
        let mut seeds =
            (1..).filter(|seed| Some(*seed) != self.scenario.seed).take(needed * ATTEMPTS_PER_SEED);
        loop {
            let size = match test.passes {
                0 => needed.min(FIRST_ROUND_MAX),
                passes => needed - passes as usize,
            };
            let round: Vec<u64> = seeds.by_ref().take(size).collect();
            self.run_all(&round, &mut test)?;
            if round.is_empty() || test.failure.is_some() || test.passes == 0 {
                return Ok(test);
            }
        }
    }

    /// Runs new seeds side by side, and adds their results up to the first failure.
    fn run_all(&self, seeds: &[u64], test: &mut TestResult) -> Result<(), Error> {
        let run = |seed: &u64| self.run_one(&self.scenario, *seed);
        let is_last = |result: &_| matches!(result, Err(_) | Ok((_, SeedResult::Failed(_))));

        for result in pool::map_until(self.jobs, seeds.iter(), run, is_last) {
            let (judgement, result) = result?;
            test.runs.push(judgement);
            match result {
                SeedResult::Passed { is_blind, .. } => {
                    test.passes += 1;
                    test.is_blind |= is_blind;
                }
                SeedResult::Uncounted(why) => *test.uncounted.entry(why).or_default() += 1,
                SeedResult::Failed(run) => {
                    test.failure = Some(run);
                    break;
                }
            }
        }
        Ok(())
    }

    fn run_one(
        &self,
        scenario: &Arc<Scenario>,
        seed: u64,
    ) -> Result<(Judgement, SeedResult), Error> {
        let (report, result) = run_plan(self.backend, &Plan::new(scenario.clone(), seed));
        check_not_aborted(&report)?;
        (self.progress)();

        let recorded = &self.manifest.finding.what;
        let judge = Judge::of(scenario).seeking(Sought::Recorded(recorded));
        let judgement = judge.run(&report);
        let first_cause = || judge.causes(&report).remove(0);

        let seed_result = match judgement.outcome {
            Outcome::Pass | Outcome::KnownFailure => match self.gap(scenario, &report, &result) {
                Some(why) => SeedResult::Uncounted(why),
                None => {
                    let is_blind = scenario.command().is_some()
                        && self.has_test_passed(&result.tests).is_none();
                    SeedResult::Passed { inputs: result.inputs, is_blind }
                }
            },
            Outcome::Inconclusive | Outcome::Error => {
                check_set_up(scenario, &report)?;
                SeedResult::Uncounted(first_cause().name())
            }
            Outcome::Fail => {
                let symptom = Symptom::named(recorded, &report).unwrap_or_else(first_cause);
                let scenario = scenario.clone();
                let judgement = judgement.clone();
                let run = FailedRun { scenario, symptom, judgement, report, result };
                SeedResult::Failed(Box::new(run))
            }
        };
        Ok((judgement, seed_result))
    }

    /// Whether the failed test of the finding is among those that have passed. `None` if the runner
    /// does not list them, or if no single test has failed.
    fn has_test_passed(&self, reported: &[TestCase]) -> Option<bool> {
        let Manifest { finding, test, .. } = self.manifest;
        let name = finding.test_name()?;
        let own = Vec::from_iter(reported.iter().filter(|case| masked(&case.name) == masked(name)));
        let has_passed = |case: &&TestCase| case.status == TestStatus::Passed;

        if test.failed_cases.is_empty() {
            return (!own.is_empty()).then(|| own.iter().any(has_passed));
        }

        let is_listed =
            test.has_report || reported.iter().any(|case| case.status != TestStatus::Failed);
        let is_mended = |id: &String| {
            reported.iter().any(|case| masked(&case.id) == masked(id) && has_passed(&case))
        };
        is_listed.then(|| test.failed_cases.iter().all(is_mended))
    }

    /// Why a run that has passed could not have shown the bug, if that is so.
    fn gap(&self, scenario: &Scenario, report: &SeedReport, result: &RunResult) -> Option<String> {
        let Manifest { finding, test, .. } = self.manifest;
        if let Some(why) = test.weakening(scenario) {
            return Some(why);
        }
        if test.needs_ok && report.ok() == 0 {
            return Some("no operation succeeded".to_owned());
        }

        if self.has_test_passed(&result.tests) == Some(false) {
            return Some(format!("the test {} has not run", finding.test_name()?));
        }
        if let Some(known) = report.failures.iter().find(|failure| failure.crash().is_some()) {
            return Some(format!("a known failure has ended the run: {}", known.name()));
        }

        // A flag or the system file may have replaced the check. A fixed program need not reach any
        // assertion, though.
        if let Ok(check) = scenario.workload.kind.check(finding.check())
            && check != Check::ASSERTIONS
            && !report.verdict(check).is_some_and(checker::Verdict::holds)
        {
            return Some(format!("{check} got no verdict"));
        }

        let fired = fired(scenario, &result.events);
        let is_missed = |fault: &&ScheduledFault| !fired.iter().any(|other| other.is_like(fault));
        let mut needed = test.needed_faults.iter().filter_map(|index| scenario.faults.get(*index));
        let missed =
            needed.find(is_missed).or(scenario.faults.first().filter(|_| fired.is_empty()))?;

        let point = missed.point.as_ref().map(|point| format!(" at the point {}", point.to_toml()));
        Some(format!("no {} fired{}", missed.fault.name(), point.unwrap_or_default()))
    }
}

/// Fails if the servers or the clients do not work at all, as when a program is missing.
fn check_set_up(scenario: &Scenario, report: &SeedReport) -> Result<(), Error> {
    match report.failures.first() {
        Some(failure) if failure.kind == Kind::Broken && report.ok() == 0 => {
            Err(Error::NotWorking { seed: report.seed, why: failure.reason() })
        }
        _ => check_started(scenario, report),
    }
}
