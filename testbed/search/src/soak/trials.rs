//! Which run comes next. A trial follows from its number, so slices never overlap, and a soak can
//! go on where it has stopped.
//!
//! No trial depends on the results of earlier ones, though it may be [skipped](super::ruts) for
//! them. Feedback as in Mallory (Meng et al., CCS 2023) found planted bugs later, not sooner.

use std::sync::Arc;

use rand::RngExt as _;
use testbed::error::Error;
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::seed::stream;
use testbed::spec::scenario::{ScenarioFile, ScheduledFault, Target};

use super::crash_points::CrashPoints;
use super::tally::Tally;
use super::{Config, Control, Trial, ruts};
use crate::pace;
use crate::planner::Planner;
use crate::survey::Survey;

/// One in this many trials is a crash point, as long as some are left. Most bugs of a cluster take
/// more than one crash.
const CRASH_POINT_ONE_IN: u64 = 3;
const CRASH_POINT_OF_CLUSTER_ONE_IN: u64 = 5;

/// Of the seeds that would probably meet a known failure, one in this many runs all the same.
const RUT_ONE_IN: u32 = 5;

/// Number of the trials that get the chance to show what a survey has met. They are shorter than
/// its tour, and so easier to shrink.
const BEFORE_SUSPECTS: u64 = 8;

/// The source of a soak's trials.
pub(super) struct Trials<'a> {
    config: &'a Config,
    /// They take turns.
    lanes: Vec<Lane<'a>>,
    /// The trials that an earlier command has left unfinished.
    interrupted: Vec<u64>,
    /// The tours of the surveys that have failed.
    suspects: Vec<Plan>,
    runs_left: u64,
}

/// The trials of one workload. They are the same as in a soak that has only this one.
struct Lane<'a> {
    planners: Vec<Arc<Planner<'a>>>,
    crash_points: Option<CrashPoints<'a>>,
}

impl<'a> Trials<'a> {
    /// Makes the runs that show where to aim, and notes their results in the tally.
    pub(super) fn new(
        backend: &'a dyn Backend,
        config: &'a Config,
        tally: &mut Tally,
    ) -> Result<Self, Error> {
        // A file may have seeds and crash points. It is surveyed only once.
        let mut planners: Vec<Arc<Planner<'a>>> = Vec::new();
        for file in config.scenarios.iter().chain(&config.crash_points) {
            let known = planners.iter().find(|planner| planner.file == file).cloned();
            planners.push(known.unwrap_or_else(|| Arc::new(Planner::new(backend, file))));
        }
        let (of_seeds, of_points) = planners.split_at(config.scenarios.len());

        for planner in of_seeds {
            let scenario = &planner.file.scenario;
            tally.judged = scenario.judged().map(|judged| judged.sentence().to_owned());
            if let Some(survey) = planner.survey() {
                tally.timeouts.extend(survey.timeouts.iter().map(|time| *time * planner.pace()));
                tally.assumes_timeout |= survey.timeouts.is_empty() && scenario.command().is_none();
                for hosts in expected_failovers(planner, survey) {
                    match hosts.service() {
                        Some(service) => {
                            _ = tally.failovers_of_services.entry(service).or_default()
                        }
                        None => tally.expects_failover = true,
                    }
                }
                tally.coverage.expect(planner, survey);
            }
            tally.failover = tally.failover.max(planner.failovers().values().max().copied());
            tally.pace = tally.pace.max(planner.pace());
            if scenario.profile().is_built_in {
                continue;
            }

            // So a kind that never fires is listed, too.
            let drawn = planner.drawn_names().into_iter();
            let scripted = scenario.faults.iter().flat_map(ScheduledFault::names);
            for name in drawn.chain(scripted) {
                tally.faults.entry(name).or_default();
            }
        }

        let mut workloads = Vec::new();
        for ScenarioFile { scenario, .. } in config.scenarios.iter().chain(&config.crash_points) {
            if !workloads.contains(&&scenario.sut.workload) {
                workloads.push(&scenario.sut.workload);
            }
        }
        if workloads.len() > 1 {
            for kind in workloads.iter().copied().flatten() {
                tally.workloads.entry(kind.to_string()).or_default();
            }
        }

        let mut lanes = Vec::new();
        for workload in workloads {
            let has_it =
                |planner: &&Arc<Planner<'_>>| planner.file.scenario.sut.workload == *workload;
            let find =
                |planner: &Arc<_>| CrashPoints::find(Arc::clone(planner), tally.start, config);
            lanes.push(Lane {
                planners: of_seeds.iter().filter(has_it).cloned().collect(),
                crash_points: of_points.iter().find(has_it).map(find).transpose()?,
            });
        }
        tally.crash_points = lanes.iter().map(Lane::point_count).sum();

        let mut suspects = Vec::new();
        if tally.runs == 0 || tally.suspect_surveys > 0 {
            let only_of_points =
                of_points.iter().filter(|planner| !config.scenarios.contains(planner.file));
            let surveyed = of_seeds.iter().chain(only_of_points);
            suspects.extend(surveyed.filter_map(|planner| planner.failed_tour()));
        }
        tally.suspect_surveys = suspects.len() as u64;

        Ok(Self {
            suspects,
            config,
            lanes,
            interrupted: tally.open.iter().copied().collect(),
            runs_left: config.runs_max.unwrap_or(u64::MAX),
        })
    }

    /// The next trial, which the tally then lists as open.
    ///
    /// # Errors
    /// If a run that lists crash points was aborted. No trial follows then.
    pub(super) fn next(
        &mut self,
        tally: &mut Tally,
        control: &dyn Control,
    ) -> Result<Option<Trial>, Error> {
        if tally.begun >= BEFORE_SUSPECTS
            && let Some(suspect) = self.next_suspect(tally)
        {
            return Ok(Some(suspect));
        }
        Ok(self.next_numbered(tally, control)?.or_else(|| self.next_suspect(tally)))
    }

    /// A tour that has failed, unless some finding may explain that.
    fn next_suspect(&mut self, tally: &Tally) -> Option<Trial> {
        let tour = self.suspects.pop_if(|_| tally.distinct.is_empty())?;
        Some(Trial::new(Trial::OF_SURVEY, tour))
    }

    /// The next seed or crash point.
    fn next_numbered(
        &mut self,
        tally: &mut Tally,
        control: &dyn Control,
    ) -> Result<Option<Trial>, Error> {
        let Some(runs_left) = self.runs_left.checked_sub(1) else { return Ok(None) };
        self.runs_left = runs_left;
        if let Some(number) = self.interrupted.pop() {
            return self.begin(number, tally, control);
        }

        while let Some(trial) = self.begin(tally.begun, tally, control)? {
            let rng = &mut stream(trial.plan.seed, "rut", 0);
            let is_drawn = trial.crash_point.is_none() && trial.plan.scenario.generated.contains(0);
            let may_skip = is_drawn && !rng.random_ratio(1, RUT_ONE_IN);
            let Some(feature) = tally.ruts.among(ruts::features(&trial)).filter(|_| may_skip)
            else {
                return Ok(Some(trial));
            };

            tally.open.remove(&trial.number);
            *tally.ruts.skipped.entry(feature).or_default() += 1;
        }
        Ok(None)
    }

    /// Opens the first trial from a number on.
    fn begin(
        &mut self,
        first: u64,
        tally: &mut Tally,
        control: &dyn Control,
    ) -> Result<Option<Trial>, Error> {
        // A lane that has run out of crash points passes its turn on.
        let lanes = self.lanes.len() as u64;
        for number in first..first + lanes {
            let lane = &mut self.lanes[(number % lanes) as usize];
            let due = (number / lanes + 1) / lane.crash_point_one_in();
            if let Some(points) = &mut lane.crash_points
                && let Some(index) = due.checked_sub(1)
            {
                points.list_up_to(index, control).inspect_err(|_| self.runs_left = 0)?;
            }
            let trial = lane.trial(self.config, number / lanes, tally.start);
            tally.crash_points = self.lanes.iter().map(Lane::point_count).sum();
            let points = self.lanes.iter().flat_map(|lane| &lane.crash_points);
            tally.crash_kinds = points.map(CrashPoints::kinds).sum();

            if let Some(trial) = trial {
                tally.begun = tally.begun.max(number + 1);
                tally.open.insert(number);
                return Ok(Some(Trial { number, ..trial }));
            }
        }
        Ok(None)
    }
}

/// The nodes and the services whose leaders the drawn faults should be seen to replace.
fn expected_failovers(planner: &Planner<'_>, survey: &Survey) -> Vec<Target> {
    let scenario = &planner.file.scenario;
    let shows_leader = survey.knows_leaders || scenario.variant().always_shows_leader();

    let mut expected = Vec::from_iter(planner.failovers().keys().copied());
    expected.extend((scenario.can_lose() > 0).then_some(Target::ALL));
    expected.retain(|hosts| {
        (shows_leader || !hosts.is_node())
            && pace::can_depose(scenario, &planner.repertoire, *hosts)
    });
    expected
}

impl Lane<'_> {
    fn point_count(&self) -> u64 {
        self.crash_points.as_ref().map_or(0, CrashPoints::count)
    }

    fn crash_point_one_in(&self) -> u64 {
        match self.planners.first().map(|planner| planner.file.scenario.cluster.nodes) {
            None => 1,
            Some(1) => CRASH_POINT_ONE_IN,
            Some(_) => CRASH_POINT_OF_CLUSTER_ONE_IN,
        }
    }

    /// The trial of a number in this lane. `None` if it has only crash points, and none is left.
    fn trial(&self, config: &Config, number: u64, start: u64) -> Option<Trial> {
        let planners = &self.planners;
        let (slice, slices) = &config.slice;
        let one_in = self.crash_point_one_in();
        if (number + 1).is_multiple_of(one_in)
            && let Some(points) = &self.crash_points
            && let Some(trial) = points.trial(number / one_in)
        {
            return Some(trial);
        }

        // The crash points so far have used neither a turn nor a seed.
        let turn = number - self.point_count().min(number / one_in);
        let planner = &planners[turn.checked_rem(planners.len() as u64)? as usize];
        let seed = start.wrapping_add(turn.wrapping_mul(*slices)).wrapping_add(*slice);
        let (plan, intents) = planner.plan_with_intents(seed);
        Some(Trial { intents, ..Trial::new(number, plan) }.with_drawn_model())
    }
}
