//! Crash points, one after the other, as in ALICE (Pillai et al., "All file systems are not created
//! equal", OSDI 2014).
//!
//! A few runs list the sends, writes, syncs, renames and removals of all hosts. Each trial is the
//! same as one of these runs up to a call, and has a crash right before or right after it.
//!
//! A soak seldom has time for all points. So it first tries one of each kind, the rare kinds first,
//! and makes the runs that list further points in between.
//!
//! | file | content |
//! |---|---|
//! | `runs.rs` | the scenarios of the runs that list calls |
//! | `steps.rs` | which of their calls are worth a crash |
//! | `crashes.rs` | the crashes at one call |

mod crashes;
mod runs;
mod steps;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use testbed::error::Error;
use testbed::fault_event::FaultEvent;
use testbed::judge::{Judge, Outcome};
use testbed::plan::{Goal, Plan};
use testbed::run::observer::Observer;
use testbed::run::result::{Failure, Kind, RunResult, SeedReport};
use testbed::run::runner::{check_not_aborted, run_plan};
use testbed::spec::scenario::{Call, Scenario, Target};

use self::crashes::{Crash, Stage};
use self::runs::Listing;
use self::steps::{Signature, Step};
use super::{Config, Control, CrashPoint, Trial, check_works};
use crate::draw::points::PointGenerator;
use crate::planner::Planner;
use crate::survey::Survey;
use crate::victims;

/// Number of points between two runs that list further ones.
const POINTS_PER_LISTING: usize = 4;

/// The crash points of a scenario.
pub(super) struct CrashPoints<'a> {
    planner: Arc<Planner<'a>>,
    config: &'a Config,
    seed: u64,
    generator: PointGenerator,
    /// The runs that have yet to list their points.
    listings: VecDeque<(Listing, Scenario)>,
    /// The signatures of the short run.
    usual: BTreeSet<Signature>,
    /// The points of all slices that have their numbers.
    numbered: Vec<Entry>,
    /// The other points that have been listed, the next one last.
    waiting: Vec<Entry>,
    /// Number of the steps so far of each kind. Several recoveries may be alike.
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
    /// The position of the signature in its stage, the rarest first, so that the stages take turns.
    turn: usize,
}

impl<'a> CrashPoints<'a> {
    /// Runs a scenario without a crash, and lists its crash points.
    pub(super) fn find(
        planner: Arc<Planner<'a>>,
        start: u64,
        config: &'a Config,
    ) -> Result<Self, Error> {
        let Planner { backend, file, .. } = *planner;
        let scenario = &file.scenario;
        let seed = scenario.seed.unwrap_or(start);
        let generator = PointGenerator::new(scenario, &planner.repertoire);
        let mut points = Self {
            planner: planner.clone(),
            config,
            seed,
            generator,
            listings: VecDeque::new(),
            usual: BTreeSet::new(),
            numbered: Vec::new(),
            waiting: Vec::new(),
            repetitions: BTreeMap::new(),
        };
        if planner.survey().is_some_and(|survey| !points.may_have_any(survey)) {
            return Ok(points);
        }

        let short = Arc::new(runs::short(&planner, &points.generator, seed));
        let plan = Plan::new(short.clone(), seed);
        let (report, result) = run_plan(backend, &plan);
        check_works(backend, config, &plan, &report, &result)?;

        let mut steps = steps::of_workload(&short, &result.calls);
        steps.retain(|step| points.is_wanted(step.made.host.with_peers(), step.made.kind.call));
        points.add_if_failed(&short, &report);
        points.add(&short, Stage::Workload, &steps);

        // That run may have begun with the disks of an earlier start.
        let first_start = Plan { goal: Goal::FirstStart, ..plan };
        let is_cached = short.topology().has_costly_start();
        let first = is_cached.then(|| Observer::new(backend).run(&first_start));
        let calls = &first.as_ref().unwrap_or(&result).calls;
        points.add(&short, Stage::StartUp, &steps::of_start_up(calls));
        if !points.waiting.is_empty() {
            points.listings =
                runs::further(&planner, &short, &steps, &points.generator, seed).into();
        }
        points.usual = steps.into_iter().map(|step| step.signature).collect();

        // Beside other scenarios, crash points are only a part of the search.
        if !config.scenarios.is_empty() {
            return Ok(points);
        }

        let refuse = |why: &str| {
            Err(Error::NoCrashPoints { scenario: scenario.id.clone(), why: why.to_owned() })
        };
        if let Some(failure @ Failure { kind: Kind::NotReady, .. }) = report.failures.first() {
            return refuse(&failure.reason());
        }
        if !result.calls.is_complete() {
            return refuse("it has too many; lower its `duration` or its `ops_per_second`");
        }
        if points.waiting.is_empty() {
            return refuse(
                "it has none; the nodes must do something, and tolerate `kill` or `power_loss`",
            );
        }
        Ok(points)
    }

    /// Whether other trials crash an application at its messages, many times in each run.
    fn is_beside_steps(&self) -> bool {
        victims::is_application(&self.planner.file.scenario) && !self.config.scenarios.is_empty()
    }

    /// Whether such calls are worth a run each. The files of a shipped database say little about
    /// the application on top of it.
    fn is_wanted(&self, hosts: Target, call: Call) -> bool {
        let is_on_file = !matches!(call, Call::Send | Call::Log);
        !self.is_beside_steps()
            || (is_on_file && !victims::is_shipped_service(&self.planner.file.scenario, hosts))
    }

    /// Whether the runs that list points are worth their time.
    fn may_have_any(&self, survey: &Survey) -> bool {
        !self.is_beside_steps()
            || victims::all(&self.planner.file.scenario).any(|hosts| {
                survey.of(hosts).calls.iter().any(|kind| self.is_wanted(hosts, kind.call))
            })
    }

    /// Number of the points of the config's slice that have been listed so far.
    pub(super) fn count(&self) -> u64 {
        let (slice, slices) = self.config.slice;
        ((self.numbered.len() + self.waiting.len()) as u64).saturating_sub(slice).div_ceil(slices)
    }

    /// Number of the kinds of points that have been listed so far, in all slices.
    pub(super) fn kinds(&self) -> u64 {
        self.repetitions.values().filter(|count| **count > 0).count() as u64
    }

    /// Gives the points of this slice their numbers, up to an index.
    pub(super) fn list_up_to(&mut self, index: u64, control: &dyn Control) -> Result<(), Error> {
        while self.numbered.len() as u64 <= self.number(index) {
            let is_due = self.numbered.len() % POINTS_PER_LISTING == 1;
            if is_due {
                self.list_more(control)?;
            }
            while self.waiting.is_empty() && !self.listings.is_empty() {
                self.list_more(control)?;
            }

            let Some(next) = self.waiting.pop() else { break };
            self.numbered.push(next);
        }
        Ok(())
    }

    /// The trial of the crash point at an index of this slice. The crash is its last fault.
    pub(super) fn trial(&self, index: u64) -> Option<Trial> {
        let number = self.number(index);
        let Entry { rank, base, crash } = self.numbered.get(number as usize)?;
        let is_first_of_kind = crash.is_some() && rank.repetition == 0 && rank.crash == 0;

        let scenario = crash.as_ref().map_or(base.clone(), |crash| Arc::new(crash.added_to(base)));
        let crash_point = Some(CrashPoint { number, is_first_of_kind });
        let trial = Trial { crash_point, ..Trial::new(index, Plan::new(scenario, self.seed)) };
        Some(match crash {
            Some(crash) if crash.is_strict => trial.under_strictest_model(crash.state),
            _ => trial,
        })
    }

    /// The number of a point of this slice among those of all slices.
    fn number(&self, index: u64) -> u64 {
        let (slice, slices) = self.config.slice;
        index.saturating_mul(slices).saturating_add(slice)
    }

    /// Makes the next of the further runs, if one is left, and adds its points.
    fn list_more(&mut self, control: &dyn Control) -> Result<(), Error> {
        let Some((listing, base)) = self.listings.pop_front() else { return Ok(()) };
        let base = Arc::new(base);
        let result = self.run(&base, control)?;
        let mut steps = steps::of_workload(&base, &result.calls);

        match listing {
            Listing::Recovery(host) => {
                let mut faults = result.events.iter().filter_map(FaultEvent::beginning);
                if let Some(crash) = faults.find(|fault| fault.index + 1 == base.faults.len()) {
                    let restart = Duration::from_nanos(crash.time) + runs::DOWNTIME;
                    steps.retain(|step| step.made.host == host && step.made.time >= restart);
                    self.add(&base, Stage::Recovery, &steps::of_recovery(steps, &self.usual));
                }
            }
            Listing::State(state, time) => {
                steps.retain(|step| time.contains(&step.made.time));
                self.add(&base, Stage::In(state), &steps::of_state(steps, &self.usual));
            }
            Listing::Long => self.add(&base, Stage::Rare, &steps::rare(steps, &self.usual)),
        }
        Ok(())
    }

    /// Makes a further run that lists calls, unless the soak is over.
    fn run(&mut self, base: &Arc<Scenario>, control: &dyn Control) -> Result<RunResult, Error> {
        if control.is_over() {
            return Err(Error::Interrupted);
        }

        let (report, result) = run_plan(self.planner.backend, &Plan::new(base.clone(), self.seed));
        check_not_aborted(&report)?;
        self.add_if_failed(base, &report);
        Ok(result)
    }

    fn add_if_failed(&mut self, base: &Arc<Scenario>, report: &SeedReport) {
        if Judge::of(base).run(report).outcome == Outcome::Fail {
            self.waiting.push(Entry { rank: Rank::default(), base: base.clone(), crash: None });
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

        // A seed mostly fails to hit the steps of a state, so they get most of the first turns.
        let is_of_state = matches!(stage, Stage::In(_));
        let spacing = if is_of_state { 1 } else { 3 };
        let mut alike = Vec::from_iter(alike);
        alike.sort_by_key(|(_, steps)| steps.len());

        // Files and messages take turns, since one snapshot alone has a dozen calls on files.
        let mut turns_of_files = (0..).step_by(spacing);
        let mut turns_of_messages = turns_of_files.clone();

        for (signature, mut steps) in alike {
            let count = self.repetitions.entry((stage, signature.clone())).or_default();
            let is_on_file = steps[0].is_on_file();
            let turns = if is_on_file { &mut turns_of_files } else { &mut turns_of_messages };
            let turn = turns.next().expect("they have no end");

            // The last one has most data to lose, but the first leaves an exchange half done.
            if is_on_file || !is_of_state {
                steps.reverse();
            }
            for step in steps {
                let crashes = crashes::at(step, stage, base, &self.generator);
                let repetition = *count;
                *count += usize::from(!crashes.is_empty());
                self.waiting.extend(crashes.into_iter().enumerate().map(|(index, crash)| Entry {
                    rank: Rank { repetition, crash: index, turn },
                    base: base.clone(),
                    crash: Some(crash),
                }));
            }
        }
        self.waiting.sort_by_key(|entry| (entry.crash.is_none(), Reverse(entry.rank)));
    }
}
