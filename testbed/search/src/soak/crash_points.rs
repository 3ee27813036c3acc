//! Crash points, one after the other, as in ALICE (Pillai et al., "All file systems are not created
//! equal", OSDI 2014).
//!
//! A few runs list the sends, writes, syncs, renames and removals of all hosts. Each trial is the
//! same as one of these runs up to a call, and has a crash right before or right after it.
//!
//! | file | content |
//! |---|---|
//! | `runs.rs` | the scenarios of the runs that list calls |
//! | `steps.rs` | which of their calls are worth a crash |
//! | `crashes.rs` | the crashes at one call |

mod crashes;
mod runs;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use testbed::error::Error;
use testbed::fault_event::FaultEvent;
use testbed::judge::{Judge, Outcome};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, RunResult, SeedReport};
use testbed::run::runner::{check_not_aborted, run_plan};
use testbed::spec::scenario::{Call, Scenario, ScenarioFile, Target};

use self::crashes::{Crash, Stage};
use self::steps::{Signature, Step};
use super::{Config, Control, check_works};
use crate::draw::points::PointGenerator;
use crate::planner::Planner;
use crate::survey::Survey;
use crate::victims;

/// A soak tries this many points before it makes the runs that list those of recoveries and of rare
/// steps. A brief soak would spend most of its time on these runs.
const EARLY_POINTS: usize = 8;

/// The crash points of a scenario.
pub(super) struct CrashPoints<'a> {
    backend: &'a dyn Backend,
    config: &'a Config,
    file: &'a ScenarioFile,
    seed: u64,
    generator: PointGenerator,
    /// The short run with its steps, until the further runs have been derived from it.
    short: Option<(Arc<Scenario>, Vec<Step>)>,
    /// The points of all slices, in their order.
    entries: Vec<Entry>,
    /// Number of the steps so far with each signature. Several recoveries may be alike.
    repetitions: BTreeMap<(Stage, Signature), usize>,
}

/// One crash point.
struct Entry {
    rank: Rank,
    /// The run that has listed it.
    base: Arc<Scenario>,
    /// `None` if that run fails as it is. The soak then reports it like any other failure.
    crash: Option<Crash>,
}

/// The order of the points, by these fields. A soak that ends early has seen each distinct step.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Number of the steps with the same signature that are tried earlier.
    repetition: usize,
    /// Number of the more telling crashes at the same step.
    crash: usize,
    /// The position of the signature in its stage, so that the stages take turns.
    turn: usize,
}

impl<'a> CrashPoints<'a> {
    /// Runs a scenario without a crash, and lists its crash points.
    pub(super) fn find(
        planner: &Planner<'a>,
        start: u64,
        config: &'a Config,
    ) -> Result<Self, Error> {
        let Planner { backend, file, .. } = *planner;
        let scenario = &file.scenario;
        let seed = scenario.seed.unwrap_or(start);
        let generator = PointGenerator::new(scenario, &planner.repertoire);
        let mut points = Self {
            backend,
            config,
            file,
            seed,
            generator,
            short: None,
            entries: Vec::new(),
            repetitions: BTreeMap::new(),
        };
        if planner.survey().is_some_and(|survey| !points.may_have_any(survey)) {
            return Ok(points);
        }

        let short = Arc::new(runs::short(planner, &points.generator, seed));
        let plan = Plan::new(short.clone(), seed);
        let (report, result) = run_plan(backend, &plan);
        check_works(backend, config, &plan, &report, &result)?;

        let mut steps = steps::of_workload(&short, &result.calls);
        steps.retain(|step| points.is_wanted(step.made.host.with_peers(), step.made.kind.call));
        points.add_if_failed(&short, &report);
        points.add(&short, Stage::Workload, &steps);
        points.add(&short, Stage::StartUp, &steps::of_start_up(&result.calls));
        points.entries.sort_by_key(|entry| entry.rank);
        points.short = Some((short, steps));

        // Beside other scenarios, crash points are only a part of the search.
        if !config.scenarios.is_empty() {
            return Ok(points);
        }

        let refuse = |why: &str| {
            Err(Error::NoCrashPoints { scenario: scenario.id.clone(), why: why.to_owned() })
        };
        if let Some(failure @ Failure::NotReady { .. }) = report.failures.first() {
            return refuse(&failure.reason());
        }
        if !result.calls.is_complete() {
            return refuse("it has too many; lower its `duration` or its `ops_per_second`");
        }
        if points.entries.is_empty() {
            return refuse(
                "it has none; the nodes must do something, and tolerate `kill` or `power_loss`",
            );
        }
        Ok(points)
    }

    /// Whether other trials crash an application at its messages, many times in each run.
    fn is_beside_steps(&self) -> bool {
        victims::is_application(&self.file.scenario) && !self.config.scenarios.is_empty()
    }

    /// Whether such calls are worth a run each. The files of a shipped database say little about
    /// the application on top of it.
    fn is_wanted(&self, hosts: Target, call: Call) -> bool {
        let is_on_file = !matches!(call, Call::Send | Call::Log);
        !self.is_beside_steps()
            || (is_on_file && !victims::is_shipped_service(&self.file.scenario, hosts))
    }

    /// Whether the runs that list points are worth their time.
    fn may_have_any(&self, survey: &Survey) -> bool {
        !self.is_beside_steps()
            || victims::all(&self.file.scenario).any(|hosts| {
                survey.of(hosts).calls.iter().any(|kind| self.is_wanted(hosts, kind.call))
            })
    }

    /// Number of the points of the config's slice that have been listed so far.
    pub(super) fn count(&self) -> u64 {
        let (slice, slices) = self.config.slice;
        (self.entries.len() as u64).saturating_sub(slice).div_ceil(slices)
    }

    /// Lists what is needed to know the points of this slice up to an index.
    pub(super) fn list_up_to(&mut self, index: u64, control: &dyn Control) -> Result<(), Error> {
        let early = EARLY_POINTS.min(self.entries.len());
        if early > 0 && self.number(index) >= early as u64 {
            self.list_the_rest(early, control)?;
        }
        Ok(())
    }

    /// The number and the scenario of the crash point at an index of this slice. The crash is the
    /// last fault.
    pub(super) fn get(&self, index: u64) -> Option<(u64, Arc<Scenario>)> {
        let number = self.number(index);
        let Entry { base, crash, .. } = self.entries.get(number as usize)?;
        let with_crash = crash.as_ref().map(|crash| Arc::new(crash.added_to(base)));
        Some((number, with_crash.unwrap_or_else(|| base.clone())))
    }

    /// The number of a point of this slice among those of all slices.
    fn number(&self, index: u64) -> u64 {
        let (slice, slices) = self.config.slice;
        index.saturating_mul(slices).saturating_add(slice)
    }

    /// Adds the points of recoveries and of rare steps, unless that has been done. The first `kept`
    /// points keep their numbers.
    fn list_the_rest(&mut self, kept: usize, control: &dyn Control) -> Result<(), Error> {
        let Some((short, steps)) = self.short.take() else { return Ok(()) };
        let known: BTreeSet<&Signature> = steps.iter().map(|step| &step.signature).collect();

        for (host, base) in runs::recoveries(&short, &steps, &self.generator) {
            let base = Arc::new(base);
            let result = self.run(&base, control)?;
            let mut faults = result.events.iter().filter_map(FaultEvent::beginning);
            if let Some(crash) = faults.find(|fault| fault.index + 1 == base.faults.len()) {
                let restart = Duration::from_nanos(crash.time) + runs::DOWNTIME;
                let mut steps = steps::of_workload(&base, &result.calls);
                steps.retain(|step| step.made.host == host && step.made.time >= restart);
                self.add(&base, Stage::Recovery, &steps::of_recovery(steps, &known));
            }
        }

        // A scenario with faults and operations of its own says itself how far to go.
        if self.file.random().is_some() {
            let base = Arc::new(runs::long(&short));
            let steps = steps::of_workload(&base, &self.run(&base, control)?.calls);
            self.add(&base, Stage::Rare, &steps::rare(steps, &known));
        }

        self.entries[kept..].sort_by_key(|entry| entry.rank);
        Ok(())
    }

    /// Makes a further run that lists calls, unless the soak is over.
    fn run(&mut self, base: &Arc<Scenario>, control: &dyn Control) -> Result<RunResult, Error> {
        if control.is_over() {
            return Err(Error::Interrupted);
        }

        let (report, result) = run_plan(self.backend, &Plan::new(base.clone(), self.seed));
        check_not_aborted(&report)?;
        self.add_if_failed(base, &report);
        Ok(result)
    }

    fn add_if_failed(&mut self, base: &Arc<Scenario>, report: &SeedReport) {
        if Judge::of(base).run(report).outcome == Outcome::Fail {
            self.entries.push(Entry { rank: Rank::default(), base: base.clone(), crash: None });
        }
    }

    /// Adds the crashes at some steps of a run.
    fn add(&mut self, base: &Arc<Scenario>, stage: Stage, steps: &[Step]) {
        let mut alike: BTreeMap<&Signature, Vec<&Step>> = BTreeMap::new();
        for step in steps {
            if self.is_wanted(step.made.host.with_peers(), step.made.kind.call) {
                alike.entry(&step.signature).or_default().push(step);
            }
        }

        for (turn, (signature, steps)) in alike.into_iter().enumerate() {
            let count = self.repetitions.entry((stage, signature.clone())).or_default();
            let earlier = *count;
            *count += steps.len();

            // The last one comes first, since it has most data to lose.
            for (repetition, step) in (earlier..).zip(steps.into_iter().rev()) {
                let crashes = crashes::at(step, stage, base, &self.generator);
                self.entries.extend(crashes.into_iter().enumerate().map(|(index, crash)| Entry {
                    rank: Rank { repetition, crash: index, turn },
                    base: base.clone(),
                    crash: Some(crash),
                }));
            }
        }
    }
}
