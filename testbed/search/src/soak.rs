//! The search: runs new scenarios until stopped, and keeps their failures.
//!
//! ```text
//!  trials ─► run ─► tally ─► a new failure? ─► second run ─► shrink ─► DIR/found/
//! ```
//!
//! | file | content |
//! |---|---|
//! | `trials.rs`, `crash_points.rs` | which run comes next |
//! | `ruts.rs` | which seeds are skipped, since they would only fail as others have |
//! | `findings.rs` | which runs have failed alike, and their files |
//! | `stricter.rs` | what fails only under a stricter disk model |
//! | `tally.rs`, `coverage.rs` | what has been tested |
//! | `summary.rs` | the same in words |
//! | `report.rs`, `page.rs` | the report of a soak, and its page |
//! | `dir.rs`, `merge.rs` | the directory of a soak; those of several machines |
//!
//! Every file appears only when it is complete, so a soak may be killed at any time.

mod coverage;
mod crash_points;
mod dir;
mod findings;
mod merge;
mod page;
mod report;
mod ruts;
mod stricter;
mod summary;
mod tally;
mod trials;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use testbed::error::Error;
use testbed::judge::{Judge, Outcome};
use testbed::plan::Plan;
use testbed::problem::listed;
use testbed::run::backend::Backend;
use testbed::run::result::{self, RunResult, SeedReport};
use testbed::run::runner::{check_not_aborted, check_started, run_plan};
use testbed::spec::scenario::ScenarioFile;

pub use self::dir::{lock, open, resume, tallies};
pub use self::findings::Keep;
use self::findings::Triage;
pub use self::merge::{Kind, merge, table, write_joined};
pub use self::page::write_page;
pub use self::report::{interim_report, merged_report, report};
pub use self::tally::{FailureGroup, StricterFailure, Tally};
use self::trials::Trials;
pub use super::finding::Finding;
use crate::aborted;
use crate::draw::Intent;
use crate::{pool, shrink};

/// Time between two saves of the tally.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// Number of runs with a broken set-up that end a soak, if they are most of its runs.
const ERRORS_MAX: u64 = 10;

/// Scenarios, seeds and limits of a soak.
#[derive(Clone, Debug)]
pub struct Config {
    /// Scenarios, each with its variant. They take turns.
    pub scenarios: Vec<ScenarioFile>,
    /// For each workload, a scenario whose crash points are tried in between the others.
    pub crash_points: Vec<ScenarioFile>,
    /// Index of this slice of the seeds, and number of slices.
    pub slice: (u64, u64),
    /// Maximum number of further runs. `None` means no limit.
    pub runs_max: Option<u64>,
    /// Number of runs at the same time.
    pub jobs: usize,
    /// Maximum number of runs that shrink one failure. The default depends on their cost.
    pub shrink_runs: Option<u64>,
    /// Selection of the runs to keep.
    pub keep: Keep,
    /// The failure of each scenario that belongs to a finding, by the scenario's source.
    pub recorded: BTreeMap<String, String>,
    /// Directory for findings.
    pub out: PathBuf,
    /// Commit of the program.
    pub commit: String,
}

impl Config {
    /// What the soak tests, such as "etcd, register". Soaks of the same name share a page.
    #[must_use]
    pub fn name(&self) -> String {
        let scenarios =
            || self.scenarios.iter().chain(&self.crash_points).map(|file| &file.scenario);
        let systems: BTreeSet<_> = scenarios().map(|scenario| scenario.label()).collect();
        let workloads: BTreeSet<_> =
            scenarios().map(|scenario| scenario.workload.kind.to_string()).collect();

        let (index, count) = self.slice;
        let slice = (count > 1).then(|| format!("slice {index}/{count}"));
        listed(systems.into_iter().chain(workloads).chain(slice))
    }
}

/// One run of a soak.
#[derive(Clone)]
struct Trial {
    /// Its number in this slice, from 0.
    number: u64,
    plan: Plan,
    /// If that has a stricter disk model than the chosen one: the plan that decides.
    under_own_model: Option<Plan>,
    /// What its faults were drawn for.
    intents: Vec<Intent>,
    /// Its crash point, if it has one. All of these share a seed.
    crash_point: Option<CrashPoint>,
}

/// The crash point of a trial.
#[derive(Clone, Copy)]
struct CrashPoint {
    /// Its number among those of all slices.
    number: u64,
    is_first_of_kind: bool,
}

impl Trial {
    /// The number of one that repeats the tour of a survey, besides those that were asked for.
    const OF_SURVEY: u64 = u64::MAX;

    fn new(number: u64, plan: Plan) -> Self {
        Self { number, plan, under_own_model: None, intents: Vec::new(), crash_point: None }
    }
}

/// The user's side of a soak. By default, only its number of runs ends it.
pub trait Control: Sync {
    /// The time since this command began.
    fn elapsed(&self) -> Duration;

    /// Whether no further trial should begin.
    fn is_over(&self) -> bool {
        false
    }

    /// Whether a failure should be kept as small as it is by now.
    fn stops_shrinking(&self) -> bool {
        false
    }

    /// A run has ended.
    fn progress(&self, _tally: &Tally) {}

    /// The tally has been saved. The soak goes on, or ends with an error.
    fn saved(&self, _tally: &Tally) {}

    /// A failure seems to be new, and has a first report. It is confirmed and shrunk next.
    fn found(&self, _finding: &Finding, _report: &Path) {}

    /// A run has ended that shrinks a failure, which had `faults_before` faults.
    fn shrinking(&self, _faults_before: usize, _progress: &shrink::Progress) {}

    /// The runs that confirm and shrink such a failure have ended.
    fn examined(&self) {}
}

/// A soak that nobody watches, and that has begun at this instant.
pub struct Unattended(Instant);

impl Unattended {
    /// A soak that begins now.
    #[must_use]
    pub fn begin() -> Self {
        Self(Instant::now())
    }
}

impl Control for Unattended {
    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Runs trials until `control` ends the soak or no trial is left, and adds them to a tally.
///
/// # Errors
/// If the directory has another version or cannot be written, or the system does not start. After
/// the first run, such an error is in the tally instead.
pub fn soak(
    backend: &dyn Backend,
    config: &Config,
    mut tally: Tally,
    control: &dyn Control,
) -> Result<Tally, Error> {
    open(&config.out)?;
    tally.name = config.name();
    tally.is_real_time = backend.is_real_time();

    // If it is killed early, the result of an earlier soak must not pass for its own.
    dir::save(config, &tally)?;
    control.saved(&tally);

    let mut trials = match Trials::new(backend, config, &mut tally) {
        Ok(trials) => trials,
        Err(error) => {
            tally.elapsed += control.elapsed();
            return finish(config, control, tally, Some(error));
        }
    };

    let soak = Soak {
        backend,
        config,
        control,
        earlier: tally.elapsed,
        tally: Mutex::new(tally),
        saved_at: Mutex::default(),
    };
    let next = || {
        if control.is_over() {
            None
        } else {
            trials.next(&mut soak.tally.lock(), control).transpose()
        }
    };
    let errors = pool::for_each(config.jobs, std::iter::from_fn(next), |trial| soak.run(&trial?));

    let mut tally = soak.tally.into_inner();
    tally.elapsed = soak.earlier + control.elapsed();
    finish(config, control, tally, errors)
}

/// Saves the tally with the error that has ended the soak, if there is one. So `merge` notices a
/// soak that has broken down, or that has never got to a run.
fn finish(
    config: &Config,
    control: &dyn Control,
    mut tally: Tally,
    errors: impl IntoIterator<Item = Error>,
) -> Result<Tally, Error> {
    // Ctrl-C and `--for` are ordinary ways to end a soak. Its open trials are left for `resume`.
    let error = errors.into_iter().find(|error| !matches!(error, Error::Interrupted));
    if let Some(error) = &error {
        tally.error = Some(error.to_string());
    }

    let unsaved = dir::save(config, &tally).err();
    tally.error = tally.error.or(unsaved.as_ref().map(ToString::to_string));
    match error.or(unsaved) {
        Some(error) if tally.runs == 0 && !tally.counts().judge().outcome.outweighs_error() => {
            control.saved(&tally);
            Err(error)
        }
        _ => Ok(tally),
    }
}

/// The state that the workers of a soak share.
struct Soak<'a> {
    backend: &'a dyn Backend,
    config: &'a Config,
    control: &'a dyn Control,
    /// The time that the soak had run before it was resumed.
    earlier: Duration,
    tally: Mutex<Tally>,
    saved_at: Mutex<Duration>,
}

impl Soak<'_> {
    fn triage<'a>(&'a self, trial: &'a Trial) -> Triage<'a> {
        let Self { backend, config, control, ref tally, .. } = *self;
        Triage { backend, config, control, tally, trial }
    }

    /// Runs a trial, and again under the chosen disk model if it does not pass a stricter one.
    fn run(&self, trial: &Trial) -> Result<(), Error> {
        let (report, result) = run_to_end(self.backend, &trial.plan)?;
        let outcome = Judge::of(&trial.plan.scenario).run(&report).outcome;
        self.tally.lock().stricter_runs += u64::from(trial.under_own_model.is_some());

        let Some(plan) = trial.under_own_model.clone().filter(|_| outcome != Outcome::Pass) else {
            self.tally.lock().ruts.add_trial(trial, outcome, outcome);
            return self.record(trial, report, result);
        };

        let (own_report, result) = run_to_end(self.backend, &plan)?;
        let own_outcome = Judge::of(&plan.scenario).run(&own_report).outcome;
        self.tally.lock().ruts.add_trial(trial, outcome, own_outcome);
        if outcome == Outcome::Fail && own_outcome != Outcome::Fail {
            self.triage(trial).note_stricter(&report, plan.scenario.disk_model())?;
        }
        self.record(&Trial { plan, ..trial.clone() }, own_report, result)
    }

    /// Keeps what a trial has shown, and adds it to the tally.
    fn record(&self, trial: &Trial, report: SeedReport, result: RunResult) -> Result<(), Error> {
        // A set-up that does not work ends the soak only in the first run, and later just
        // one trial. With crash points, the first run was the one that listed them.
        let has_points = self.tally.lock().crash_points > 0;
        if !has_points && self.tally.lock().runs_like(&trial.plan.scenario) == 0 {
            check_works(self.backend, self.config, &trial.plan, &report, &result)?;
        }

        let Self { backend, config, control, tally, .. } = self;
        let triage = self.triage(trial);
        let judge = config.judge(&trial.plan.scenario, &report);
        match judge.run(&report).outcome {
            Outcome::Pass | Outcome::KnownFailure => {}
            Outcome::Inconclusive | Outcome::Error => triage.note_inconclusive(&report, &result)?,
            Outcome::Fail => triage.keep(&report, &result)?,
        }

        let mut tally = tally.lock();
        tally.elapsed = self.earlier + control.elapsed();
        tally.add(trial, &result);
        tally.add_verdicts(trial, judge, &report);
        if !backend.is_real_time() && !trial.plan.scenario.profile().is_built_in {
            tally.disk_models.insert(
                trial.under_own_model.as_ref().unwrap_or(&trial.plan).scenario.disk_model(),
            );
        }
        control.progress(&tally);

        // A set-up that breaks for good would otherwise fill the disk with its logs.
        let errors = tally.inconclusive.values().filter(|runs| runs.is_error);
        let errors: u64 = errors.map(|runs| runs.count).sum();
        if errors >= ERRORS_MAX && 2 * errors > tally.runs {
            check_not_aborted(&report)?;
            check_started(&trial.plan.scenario, &report)?;
        }

        let mut saved_at = self.saved_at.lock();
        if control.elapsed() >= *saved_at + SAVE_INTERVAL {
            *saved_at = control.elapsed();
            dir::save(config, &tally)?;
            control.saved(&tally);
        }
        Ok(())
    }
}

/// Runs a plan. Fails if it is interrupted.
fn run_to_end(backend: &dyn Backend, plan: &Plan) -> Result<(SeedReport, RunResult), Error> {
    let (report, result) = run_plan(backend, plan);
    if report.has(result::Kind::Interrupted) {
        return Err(Error::Interrupted);
    }
    Ok((report, result))
}

/// Fails if a first run shows that the system is not set up right.
fn check_works(
    backend: &dyn Backend,
    config: &Config,
    plan: &Plan,
    report: &SeedReport,
    result: &RunResult,
) -> Result<(), Error> {
    let keep_logs = || aborted::keep(backend, &config.out, plan, report, result);
    let works = check_not_aborted(report).and_then(|()| check_started(&plan.scenario, report));
    works.map_err(|error| aborted::with_logs(error, keep_logs))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: `merge` passed a soak that a broken workload had ended after some good runs.
    #[test]
    fn saved_tally_passes_after_ctrl_c_but_not_after_an_error() {
        let out = tempfile::tempdir().unwrap();
        let config = Config {
            scenarios: Vec::new(),
            crash_points: Vec::new(),
            slice: (0, 1),
            runs_max: None,
            jobs: 1,
            shrink_runs: None,
            keep: Keep::Unexpected,
            recorded: BTreeMap::new(),
            out: out.path().to_owned(),
            commit: "abc".to_owned(),
        };
        let control = &Unattended::begin();
        let good_runs = Tally { runs: 3, ..Tally::default() };
        let saved_outcome = || tallies(out.path()).unwrap()[0].counts().judge().outcome;

        assert!(finish(&config, control, good_runs.clone(), Some(Error::Interrupted)).is_ok());
        assert_eq!(saved_outcome(), Outcome::Pass);

        let broken = Error::BadWorkload { seed: 1, why: "the generator has failed".to_owned() };
        assert!(finish(&config, control, good_runs, Some(broken)).is_ok());
        assert_eq!(saved_outcome(), Outcome::Error);
    }
}
