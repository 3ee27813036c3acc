//! Runs new random seeds until stopped, and keeps their failures.
//!
//! ```text
//! DIR/version.json                                version of the program that wrote the directory; others refuse it
//! DIR/found/NAME-VARIANT-SEED-COMMIT/finding.json the failure
//!                                   /scenario.toml the scenario with its seed
//!                                   /shrunk.toml   a small scenario with the same failure (the first few of each type)
//! ```
//!
//! A finding appears only when it is complete, so a soak may be killed at any time. Memory does not
//! grow with the number of runs: only a count for each type of failure is kept, and each type of
//! behaviour. `soak/behaviour.rs` chooses scenarios that show new behaviour. `soak/dir.rs` reads
//! and writes such a directory. `soak/merge.rs` merges those of several machines.

mod behaviour;
mod dir;
mod merge;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use checker::Verdict;

use super::second_run;
use crate::error::Error;
use crate::output::run_dir::replay_command;
use crate::run::backend::Backend;
use crate::run::result::{RunResult, SeedReport};
use crate::run::runner::{check_not_aborted, check_started, run_seed};
use crate::search::shrink::{self, Symptom, shrink};
use crate::spec::scenario::{Expected, Scenario};

use behaviour::Behaviour;
pub use dir::{Finding, open};
pub use merge::{Kind, merge, table, write_joined};

/// Number of failures of one type that are shrunk. More of them give no new information.
const SHRUNK_MAX: u64 = 3;
/// Maximum number of runs for shrinking one failure.
const SHRINK_RUNS_MAX: u64 = 1000;
/// The same for servers, whose runs take seconds.
const SHRINK_RUNS_OF_SERVERS_MAX: u64 = 100;

/// Scenarios, seeds and limits of a soak.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Scenarios, each with its variant.
    pub scenarios: Vec<Arc<Scenario>>,
    /// First seed. The others count up from it.
    pub start: u64,
    /// Index of this slice of the seeds, and number of slices.
    pub slice: (u64, u64),
    /// Maximum number of runs. `None` means no limit.
    pub runs_max: Option<u64>,
    /// Number of runs at the same time.
    pub jobs: usize,
    /// Selection of the runs to keep.
    pub keep: Keep,
    /// Directory for findings.
    pub out: PathBuf,
    /// Commit of the program.
    pub commit: String,
}

/// Which runs to keep. A run that fails regardless of the guarantees is always kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Runs in which a guarantee is violated, or cannot be checked, that the scenario expects to
    /// hold.
    Unexpected,
    /// Also runs with an expected violation.
    Violated,
}

/// Error: unknown selection.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("allowed: unexpected, violated")]
pub struct ParseKeepError;

impl FromStr for Keep {
    type Err = ParseKeepError;

    fn from_str(word: &str) -> Result<Self, ParseKeepError> {
        match word {
            "unexpected" => Ok(Self::Unexpected),
            "violated" => Ok(Self::Violated),
            _ => Err(ParseKeepError),
        }
    }
}

/// Results so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Number of runs.
    pub runs: u64,
    /// Number of different pairs of events that followed each other.
    pub behaviours: usize,
    /// Number of kept runs.
    pub found: u64,
    /// Lowest and highest seed so far.
    pub seeds: Option<(u64, u64)>,
    /// Number of kept runs for each scenario and type of failure.
    pub kinds: BTreeMap<(String, String), u64>,
}

/// Runs seeds until `stop` returns true or the plan's runs are done. Runs in progress are finished.
/// A failure that is being shrunk is kept as small as it is by then.
///
/// # Errors
/// If the directory has another version or cannot be written.
pub fn soak(
    backend: &dyn Backend,
    plan: &Plan,
    stop: &(dyn Fn() -> bool + Sync),
    progress: &(dyn Fn(&Tally) + Sync),
) -> Result<Tally, Error> {
    open(&plan.out)?;
    let (next, broken) = (AtomicU64::new(0), AtomicBool::new(false));
    let stop = || broken.load(Ordering::Relaxed) || stop();
    let soak = Soak {
        backend,
        plan,
        stop: &stop,
        schedule: Mutex::new(Schedule {
            runs: vec![0; plan.scenarios.len()],
            turn: plan.scenarios.len() - 1,
            behaviour: Behaviour::default(),
        }),
        kinds: Mutex::default(),
        tally: Mutex::default(),
    };
    let first_error: Mutex<Option<Error>> = Mutex::new(None);
    let worker = || {
        while !stop() {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if plan.runs_max.is_some_and(|most| number >= most) {
                return;
            }
            match soak.run(number) {
                Ok(()) => progress(&locked(&soak.tally)),
                Err(error) => {
                    broken.store(true, Ordering::Relaxed);
                    locked(&first_error).get_or_insert(error);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..plan.jobs.max(1) {
            scope.spawn(worker);
        }
    });
    let tally = locked(&soak.tally).clone();
    let first_error = locked(&first_error).take();
    first_error.map_or(Ok(tally), Err)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Soak<'a> {
    backend: &'a dyn Backend,
    plan: &'a Plan,
    stop: &'a (dyn Fn() -> bool + Sync),
    schedule: Mutex<Schedule>,
    /// Number of failures of each type for which shrinking was requested.
    kinds: Mutex<BTreeMap<(String, String), u64>>,
    tally: Mutex<Tally>,
}

/// Choice of the next scenario.
struct Schedule {
    /// Number of runs of each scenario.
    runs: Vec<u64>,
    /// The scenario that had the last turn.
    turn: usize,
    behaviour: Behaviour,
}

impl Schedule {
    /// Returns the index of the next scenario, and the number of its earlier runs. Every other run
    /// is of a scenario that has shown new behaviour, if there is one. The others take turns.
    fn next(&mut self, number: u64) -> (usize, u64) {
        let promising = match number % 2 {
            0 => None,
            _ => self.behaviour.next(),
        };
        let index = promising.unwrap_or_else(|| {
            self.turn = (self.turn + 1) % self.runs.len();
            self.turn
        });
        self.runs[index] += 1;
        (index, self.runs[index] - 1)
    }
}

impl Soak<'_> {
    fn run(&self, number: u64) -> Result<(), Error> {
        let (index, earlier) = locked(&self.schedule).next(number);
        let scenario = &self.plan.scenarios[index];
        let (slice, slices) = self.plan.slice;
        let place = earlier.wrapping_mul(slices).wrapping_add(slice);
        let seed = self.plan.start.wrapping_add(place);
        let (report, result) = run_seed(self.backend, scenario, seed);
        match check_not_aborted(&report) {
            Err(Error::Interrupted) => return Ok(()), // The same signal stops the soak.
            other => other?,
        }
        // Once the servers have started with one seed, a failure to start is a finding.
        if locked(&self.tally).runs == 0 {
            check_started(self.backend, &report)?;
        }

        let behaviours = {
            let behaviour = &mut locked(&self.schedule).behaviour;
            behaviour.add(index, &result.events);
            behaviour.count()
        };
        let symptom = worth_keeping(self.plan.keep, scenario, &report);
        if let Some(symptom) = &symptom {
            self.keep(scenario, &report, &result, symptom)?;
        }
        let mut tally = locked(&self.tally);
        tally.runs += 1;
        tally.behaviours = behaviours.max(tally.behaviours);
        let (low, high) = tally.seeds.unwrap_or((seed, seed));
        tally.seeds = Some((low.min(seed), high.max(seed)));
        if let Some(symptom) = symptom {
            tally.found += 1;
            let kind = (scenario.id.clone(), symptom.name());
            *tally.kinds.entry(kind).or_default() += 1;
        }
        Ok(())
    }

    fn keep(
        &self,
        scenario: &Scenario,
        report: &SeedReport,
        result: &RunResult,
        symptom: &Symptom,
    ) -> Result<(), Error> {
        let seed = report.seed;
        let itself = Scenario { seed: Some(seed), ..scenario.saved_as("scenario.toml") };
        let (remark, shrunk) = match second_run::divergence(self.backend, scenario, seed, result) {
            Ok(None) => (replay_command(&itself, seed), self.shrink(scenario, seed, symptom)),
            Ok(Some(divergence)) => (format!("No replay: a second run {divergence}"), None),
            Err(error) => (format!("The seed has run only once: {error}"), None),
        };
        let remark: String = remark.lines().map(|line| format!("# {line}\n")).collect();

        let finished = shrunk.as_ref().filter(|shrunk| shrunk.is_finished);
        let finding = Finding {
            scenario: scenario.id.clone(),
            variant: if self.backend.starts_servers() {
                scenario.label()
            } else {
                scenario.variant.to_owned()
            },
            seed,
            commit: self.plan.commit.clone(),
            what: symptom.name(),
            why: symptom.why(report).unwrap_or_default(),
            form: finished.map(shrink::Shrunk::form),
        };
        let dir = dir::found(&self.plan.out).join(finding.dir_name());
        let mut files = vec![
            ("scenario.toml", remark + &itself.to_toml()),
            ("finding.json", format!("{:#}\n", serde_json::json!(finding))),
        ];
        if let Some(shrunk) = &shrunk {
            // The name alone, since the directory may be moved or merged.
            files.push(("shrunk.toml", shrunk.file("shrunk.toml")));
        }
        dir::write(&dir, &files).map_err(|source| Error::Unwritable { path: dir.clone(), source })
    }

    /// Shrinks a failure, if it is among the first few of its type, until the soak is stopped.
    fn shrink(&self, scenario: &Scenario, seed: u64, symptom: &Symptom) -> Option<shrink::Shrunk> {
        if !symptom.can_shrink() || (self.stop)() {
            return None;
        }
        let kind = (scenario.id.clone(), symptom.name());
        let before = {
            let mut kinds = locked(&self.kinds);
            let count = kinds.entry(kind).or_default();
            *count += 1;
            *count - 1
        };
        let runs_max = if self.backend.starts_servers() {
            SHRINK_RUNS_OF_SERVERS_MAX
        } else {
            SHRINK_RUNS_MAX
        };
        let options = shrink::Options { symptom: Some(symptom.clone()), runs_max };
        let go_on =
            |_| if (self.stop)() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        let shrunk = || shrink(self.backend, scenario, seed, options, &go_on).ok();
        (before < SHRUNK_MAX).then(shrunk).flatten()
    }
}

/// Reason to keep a run, if there is one: a violated guarantee, else a failure of the run, else a
/// guarantee that could not be checked.
fn worth_keeping(keep: Keep, scenario: &Scenario, report: &SeedReport) -> Option<Symptom> {
    let must_hold = |guarantee| scenario.expected(guarantee) == Expected::Holds;
    let first = |counts: &dyn Fn(&Verdict, bool) -> bool| {
        let found = report
            .verdicts
            .iter()
            .find(|(guarantee, verdict)| counts(verdict, must_hold(*guarantee)));
        found.map(|(guarantee, _)| *guarantee)
    };
    let unexpected = first(&|verdict, must_hold| verdict.is_violated() && must_hold);
    let violated = || first(&|verdict, _| verdict.is_violated() && keep == Keep::Violated);
    let unknown = || first(&|verdict, must_hold| verdict.is_unknown() && must_hold);
    let broken = unexpected.or_else(violated).map(Symptom::Violated);
    broken
        .or_else(|| report.failures.first().cloned().map(Symptom::Failed))
        .or_else(|| unknown().map(Symptom::Unknown))
}
