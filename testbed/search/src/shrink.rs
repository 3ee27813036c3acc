//! Shrinks a failing run: removes faults, operations, clients and keys as long as it still fails
//! the same way.
//!
//! ```text
//! failing run ─► fewer faults, at roles and points ─┬─► fewer operations ─► the smallest scenario
//!                                                   └─► many new seeds ───► one that lasts
//! ```
//!
//! Every smaller scenario is written, read back and run, so each result can be reproduced from its
//! file alone. Removing an element changes the timing of everything after it. Therefore a few
//! neighbouring seeds are tried as well, and the one that failed is written to the file. Times are
//! rounded before a scenario is tried, never after, so that the written file is the one that
//! failed. This file runs the attempts within a budget.
//!
//! | file | content |
//! |---|---|
//! | `passes.rs`, `aim.rs` | the reductions |
//! | `candidates.rs`, `fresh.rs` | their scenarios: for the same seed, and for any |
//! | `lasting.rs` | the search for a scenario that fails in many seeds |

mod aim;
mod candidates;
mod ddmin;
mod fresh;
mod lasting;
mod passes;
mod shrunk;
mod symptom;

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::ControlFlow;
use std::sync::Arc;

use checker::EventKind;
use checker::maelstrom::Promise;
use rand::RngExt as _;
use testbed::cluster::patience::BRIEF_WAIT;
use testbed::error::Error;
use testbed::output::run_dir::command;
use testbed::plan::{Goal, Plan};
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, Kind, RunResult, SeedReport, Symptom};
use testbed::run::runner::{check_not_aborted, check_started, run_plan};
use testbed::seed::stream;
use testbed::spec::scenario::{Cost, Expectation, Origin, Scenario};
use testbed::workload::Check;
use testbed::workload::settings::Setting;

pub use self::ddmin::minimise;
pub use self::shrunk::{Lasting, ShrinkResult, Size, is_shrunk};
pub use self::symptom::main_symptom;
use crate::rate::Rate;
use crate::second_run;

/// The effort that shrinking can afford.
#[derive(Clone, Copy)]
struct Budget {
    /// Maximum number of runs, unless the user states one.
    runs: u64,
    /// Whether attempts are made that rarely gain anything.
    is_thorough: bool,
    /// Number of seeds that are tried for a smaller scenario, from the one that failed last.
    seeds: u64,
    /// Maximum number of faults that are minimised before the run is made shorter.
    early_faults: usize,
    /// Number of seeds from which the rate of the smallest scenario is taken.
    rate_seeds: u64,
    /// Maximum number of times that a lasting scenario repeats its faults.
    rounds: usize,
    /// Number of seeds among which a user is advised to look for a failure.
    advised_seeds: u64,
}

impl Budget {
    fn of(scenario: &Scenario) -> Self {
        let medium = Self {
            runs: 200,
            is_thorough: false,
            seeds: 1,
            early_faults: 3,
            rate_seeds: 4,
            rounds: 8,
            advised_seeds: 1000,
        };
        match scenario.profile().cost {
            Cost::Low => Self {
                runs: 2000,
                is_thorough: true,
                seeds: 4,
                early_faults: 100,
                rate_seeds: 20,
                ..medium
            },
            Cost::Medium => medium,
            Cost::High => Self { runs: 150, rounds: 4, advised_seeds: 100, ..medium },
        }
    }
}

/// Unless shrinking is thorough, a pass gives up after this many runs in a row without a gain.
const MISSES_MAX: u64 = 8;

/// New seeds are below this, so that they are easy to type.
const SEED_LIMIT: u64 = 1_000_000_000;

/// Options for shrinking.
#[derive(Clone, Debug)]
pub struct Options {
    /// Symptom that must stay. Default: the most informative one of the run.
    pub symptom: Option<Symptom>,
    /// Maximum number of runs. The default depends on their cost.
    pub runs_max: Option<u64>,
    /// Whether to measure rates, and to look for a [`Lasting`] scenario.
    pub makes_test: bool,
}

/// Progress of shrinking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Number of runs so far.
    pub runs: u64,
    /// Size of the smallest scenario so far.
    pub size: Size,
}

/// Shrinks the run of a seed. `progress` is called after each run. If it returns `Break`, shrinking
/// stops, and the smallest scenario so far is returned.
///
/// # Errors
/// If the run does not show the symptom or is not deterministic, or if the system or the workload
/// does not work.
pub fn shrink(
    backend: &dyn Backend,
    plan: &Plan,
    options: Options,
    progress: &dyn Fn(Progress) -> ControlFlow<()>,
) -> Result<ShrinkResult, Error> {
    let scenario = &*plan.scenario;
    let seed = plan.seed;
    let (report, result) = run_plan(backend, plan);
    check_not_aborted(&report)?;
    check_started(scenario, &report)?;

    let shown = match options.symptom.clone() {
        Some(symptom) => symptom.why(&report).is_some().then_some(symptom),
        None => main_symptom(scenario, &report),
    };
    let symptom = shown.ok_or_else(|| nothing_to_shrink(scenario, seed, &options))?;
    confirm(backend, scenario, seed, &result)?;

    // The file of a user's programs keeps its expectations: it fails until their bug is fixed.
    let mut best = scenario.clone();
    if scenario.profile().is_built_in {
        best.expect = symptom::expectations(&symptom, scenario.variant);
    }
    best.workload.stated_min_ok = Some(0); // Fewer operations are the goal.

    // Who allows more runs than usual wants the very smallest scenario.
    let mut budget = Budget::of(scenario);
    let runs_max = options.runs_max.unwrap_or(budget.runs);
    budget.is_thorough |= runs_max > budget.runs;

    // The last runs are kept for the rate.
    let rate_seeds = if options.makes_test { budget.rate_seeds.min(runs_max / 10) } else { 0 };

    let mut shrinker = Shrinker {
        backend,
        symptom,
        runs_max: runs_max - rate_seeds,
        progress,
        known: report.failures.iter().map(Failure::name).collect(),
        best,
        seed,
        runs: 1,
        budget,
        goal: Goal::Verdict,
        misses: 0,
        with_needed_faults: None,
        tried: BTreeSet::new(),
        report,
        result,
        is_stopped: false,
        error: None,
    };
    let before = shrinker.size();
    let original = shrinker.best.clone();

    // If time runs out, a regression test is worth more than the last few operations.
    shrinker.with_brief_waits(Shrinker::reduce_faults);
    let reduced = shrinker.best.clone();
    let lasting =
        if options.makes_test { shrinker.find_lasting(&original, &reduced) } else { None };
    shrinker.with_brief_waits(Shrinker::reduce);

    shrinker.runs_max = runs_max;
    let rate = shrinker.measure(rate_seeds);

    if let Some(error) = shrinker.error {
        return Err(error);
    }
    if !shrinker.is_stopped {
        confirm(backend, &shrinker.best, shrinker.seed, &shrinker.result)?;
    }
    Ok(ShrinkResult { rate, lasting, ..shrinker.finish(scenario, seed, before) })
}

/// The error for a run without the symptom. It says how to find a better seed.
fn nothing_to_shrink(scenario: &Scenario, seed: u64, options: &Options) -> Error {
    let seeds = format!("--runs {}", Budget::of(scenario).advised_seeds);
    let wanted = options.symptom.as_ref();

    Error::NothingToShrink {
        wanted: wanted.map_or("fail".to_owned(), |symptom| format!("violate {}", symptom.name())),
        command: command("run", scenario, seed).replacen(&format!("--seed {seed}"), &seeds, 1),
    }
}

/// Fails if a second run of programs differs. A file could not reproduce their failure then.
fn confirm(
    backend: &dyn Backend,
    scenario: &Scenario,
    seed: u64,
    first: &RunResult,
) -> Result<(), Error> {
    match second_run::divergence(backend, scenario, seed, first)? {
        None => Ok(()),
        Some(divergence) => {
            Err(Error::NotRepeatable { why: format!("a second run of seed {seed} {divergence}") })
        }
    }
}

/// Writes a proposal as a file, and reads it. That refuses an invalid one, and gives what the user
/// will get.
fn read_back(proposal: &Scenario) -> Option<Scenario> {
    let Scenario { sut, id, source, .. } = proposal;
    let read = sut.parse(id, source, &proposal.to_toml()).ok()?;
    Some(Scenario { id: id.clone(), ..read.scenario })
}

/// The search for a smaller scenario with the same symptom.
struct Shrinker<'a> {
    backend: &'a dyn Backend,
    symptom: Symptom,
    runs_max: u64,
    progress: &'a dyn Fn(Progress) -> ControlFlow<()>,
    /// Names of the failures in the first run. A smaller run may have no others.
    known: BTreeSet<String>,
    /// Smallest scenario so far, its seed, and its run.
    best: Scenario,
    seed: u64,
    report: SeedReport,
    result: RunResult,
    /// Number of runs so far.
    runs: u64,
    budget: Budget,
    /// The goal of the next run.
    goal: Goal,
    /// Number of attempts of the current pass since its last gain.
    misses: u64,
    /// The size at which no more faults could be removed. A thorough search tries again anyway.
    with_needed_faults: Option<Size>,
    /// The hash of the file and the seed of each attempt. Later rounds propose many of them again.
    tried: BTreeSet<(u64, u64)>,
    is_stopped: bool,
    /// Why it has stopped, if a program of the workload does not work.
    error: Option<Error>,
}

impl Shrinker<'_> {
    /// Makes some reductions without the long wait that is most of the cost of a failing run. If
    /// their result was only late, makes them again with it.
    fn with_brief_waits(&mut self, reductions: fn(&mut Self)) {
        if self.result.waited < 2 * BRIEF_WAIT {
            return reductions(self);
        }

        let mut hasty = Self {
            goal: Goal::Estimate,
            symptom: self.symptom.clone(),
            known: self.known.clone(),
            best: self.best.clone(),
            report: self.report.clone(),
            result: self.result.clone(),
            tried: self.tried.clone(),
            error: None,
            ..*self
        };
        reductions(&mut hasty);
        self.is_stopped = hasty.is_stopped;
        self.error = self.error.take().or(hasty.error);
        if hasty.best == self.best && hasty.seed == self.seed {
            self.runs = hasty.runs;
            return;
        }

        let (report, result) = run_plan(self.backend, &Plan::new(hasty.best.clone(), hasty.seed));
        if self.still_fails(&report) {
            *self = Self { report, result, goal: Goal::Verdict, error: self.error.take(), ..hasty };
        } else {
            reductions(self);
        }
    }

    /// Runs a smaller scenario with a few seeds, and keeps it if it still shows the symptom.
    fn attempt(&mut self, candidate: &Scenario) -> bool {
        self.attempt_with(candidate, self.budget.seeds)
    }

    /// Like [`attempt`](Self::attempt), with this number of seeds.
    fn attempt_with(&mut self, candidate: &Scenario, seeds: u64) -> bool {
        if self.is_over() {
            return false;
        }
        let Some(candidate) = read_back(candidate) else { return false };

        // Without any step, the clients would draw their operations again.
        let loses_script =
            candidate.workload.script.is_empty() && !self.best.workload.script.is_empty();
        if candidate == self.best || loses_script {
            return false;
        }

        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(candidate.to_toml());
        let candidate = Arc::new(candidate);
        for neighbour in 0..seeds {
            if self.misses >= MISSES_MAX && !self.budget.is_thorough {
                return false;
            }

            // An attempt that was made before counts, too, or each round would go on where the
            // last one gave up.
            self.misses += 1;
            let seed = self.seed.wrapping_add(neighbour);
            if self.tried.insert((hash, seed)) && self.try_seed(&candidate, seed) {
                self.misses = 0;
                return true;
            }
        }
        false
    }

    /// Whether the symptom is a bug in scenarios with other faults, too. The simulator's faults
    /// belong together, enough faults make any system miss a limit, and a command has its own pace.
    fn may_start_afresh(&self) -> bool {
        let is_limit = matches!(self.symptom, Symptom::Violated(check, _) if check.is_limit());
        !self.best.profile().is_built_in && !is_limit && self.best.command().is_none()
    }

    /// Runs a candidate once. Returns whether it is the new best.
    fn try_seed(&mut self, candidate: &Arc<Scenario>, seed: u64) -> bool {
        let Some((report, result)) = self.run(candidate, seed) else { return false };

        let still_fails = self.still_fails(&report);
        if still_fails {
            self.best = Scenario::clone(candidate);
            self.seed = seed;
            self.report = report;
            self.result = result;
        }
        still_fails
    }

    /// Runs a seed, and reports the progress. Returns `None` if shrinking has to end instead.
    fn run(&mut self, scenario: &Arc<Scenario>, seed: u64) -> Option<(SeedReport, RunResult)> {
        if self.is_over() {
            return None;
        }

        let (report, result) =
            run_plan(self.backend, &Plan { goal: self.goal, ..Plan::new(scenario.clone(), seed) });
        self.runs += 1;

        if report.has(Kind::BadWorkload) {
            self.error = check_not_aborted(&report).err();
        }
        let is_interrupted = self.error.is_some() || report.has(Kind::Interrupted);

        let progress = Progress { runs: self.runs, size: self.size() };
        self.is_stopped |= is_interrupted || (self.progress)(progress).is_break();
        (!is_interrupted).then_some((report, result))
    }

    /// Whether no more runs are allowed.
    fn is_over(&self) -> bool {
        self.runs >= self.runs_max || self.is_stopped
    }

    /// A seed for the next run that no earlier one has had, except by chance.
    fn new_seed(&self) -> u64 {
        stream(self.seed, "shrink", self.runs).random_range(0..SEED_LIMIT)
    }

    /// Whether the run shows the symptom, and has no failure that the first run did not have.
    fn still_fails(&self, report: &SeedReport) -> bool {
        // The other tests of a command pass or fail on their own.
        let is_allowed =
            |failure: &Failure| failure.is_of_command() || self.known.contains(&failure.name());
        report.failures.iter().all(is_allowed) && self.symptom.why(report).is_some()
    }

    fn size(&self) -> Size {
        let workload = &self.best.workload;
        let has_keys = workload.kind.obeys(Setting::Keys, &self.best.client_capabilities());
        Size {
            faults: self.best.faults.len(),
            operations: self.operations(),
            nodes: self.best.cluster.nodes,
            clients: workload.clients,
            keys: has_keys.then_some(workload.keys),
        }
    }

    /// Number of operations of the best scenario: those of its script, or else those of its run.
    fn operations(&self) -> usize {
        if self.has_script() {
            return self.best.workload.script.len();
        }

        self.result
            .history
            .iter()
            .filter(|event| event.kind == EventKind::Invoke)
            .filter(|event| self.best.sessions().is_of_workload(event.process))
            .count()
    }

    fn has_script(&self) -> bool {
        !self.best.workload.script.is_empty()
    }

    fn finish(self, from: &Scenario, from_seed: u64, before: Size) -> ShrinkResult {
        let after = self.size();
        let why = self.symptom.why(&self.report).expect("the best run shows the symptom");

        let mut scenario = self.best;
        scenario.seed = Some(self.seed);
        scenario.origin = Some(Origin::Shrunk);

        // A file of the simulator expects its symptom, and so allows whatever else its run
        // violates. That of a user becomes a regression test, in which every promise must count.
        let expects_symptom = from.profile().is_built_in;
        for (check, verdict) in &self.report.verdicts {
            if expects_symptom && !verdict.holds() && is_side_effect(*check, &self.symptom) {
                let expected = scenario.expect.entry(from.variant).or_default();
                expected.entry(*check).or_insert(Expectation::Any);
            }
        }

        ShrinkResult {
            scenario,
            seed: self.seed,
            symptom: self.symptom,
            why,
            rate: Rate::default(),
            lasting: None,
            report: self.report,
            result: self.result,
            before,
            after,
            runs: self.runs,
            is_finished: !self.is_stopped,
            origin: format!(
                "{}, seed {from_seed}, {} {}",
                from.source,
                from.system().variant_field(),
                from.variant
            ),
        }
    }
}

/// Whether a file that shows a symptom may ignore the verdict of this check.
fn is_side_effect(check: Check, symptom: &Symptom) -> bool {
    if check == Check::ASSERTIONS || check == Check::from(Promise::TruthfulErrors) {
        return false;
    }

    match symptom {
        // If one check excuses the other, one fix ends both violations.
        Symptom::Violated(violated, _) => *violated != check && !violated.excuses(check),
        Symptom::Unknown(unknown) => *unknown != check,
        Symptom::Asserted(..) | Symptom::Failed(_) => true,
    }
}
