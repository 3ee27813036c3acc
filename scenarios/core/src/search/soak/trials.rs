//! Which run comes next. A trial follows from its number, so slices never overlap, and a soak can
//! go on where it has stopped.
//!
//! No trial depends on the results of earlier ones. Feedback as in Mallory (Meng et al., CCS 2023)
//! found planted bugs later, not sooner; `docs/measurements.md` has the figures.

use super::crash_points::CrashPoints;
use super::tally::Tally;
use super::{Plan, Trial};
use crate::error::Error;
use crate::run::backend::Backend;
use crate::run::survey::survey;

/// One in this many trials is a crash point, as long as some are left.
const CRASH_POINT_ONE_IN: u64 = 4;

/// The source of a soak's trials.
pub(super) struct Trials<'a> {
    plan: &'a Plan,
    crash_points: CrashPoints,
    /// The trials that an earlier command has left unfinished.
    interrupted: Vec<u64>,
    runs_left: u64,
}

impl<'a> Trials<'a> {
    /// Makes the runs that show where to aim, and notes their results in the tally.
    pub(super) fn new(
        backend: &dyn Backend,
        plan: &'a Plan,
        tally: &mut Tally,
    ) -> Result<Self, Error> {
        for scenario in &plan.scenarios {
            if let Some(survey) = survey(backend, scenario) {
                tally.timeouts.extend(&survey.timeouts);
            }
            if scenario.profile().is_built_in {
                continue;
            }

            // So a kind that never fires is listed, too.
            let drawn = scenario.random.iter().flat_map(|limits| scenario.drawn_names(limits));
            let scripted = scenario.faults.iter().map(|scheduled| scheduled.fault.name());
            for name in drawn.chain(scripted) {
                tally.faults.entry(name).or_default();
            }
        }

        let crash_points = match &plan.crash_points {
            Some(scenario) => CrashPoints::find(backend, scenario, tally.start, plan)?,
            None => CrashPoints::default(),
        };
        tally.crash_points = crash_points.count();

        Ok(Self {
            plan,
            crash_points,
            interrupted: tally.open.iter().copied().collect(),
            runs_left: plan.runs_max.unwrap_or(u64::MAX),
        })
    }

    /// The next trial, which the tally then lists as open.
    pub(super) fn next(&mut self, tally: &mut Tally) -> Option<Trial> {
        self.runs_left = self.runs_left.checked_sub(1)?;
        let number = self.interrupted.pop().unwrap_or(tally.begun);
        let trial = self.trial(number, tally.start)?;

        tally.begun = tally.begun.max(number + 1);
        tally.open.insert(number);
        Some(trial)
    }

    /// The trial of a number. `None` if the plan has only crash points, and none is left.
    fn trial(&self, number: u64, start: u64) -> Option<Trial> {
        let Plan { scenarios, slice: (slice, slices), .. } = self.plan;
        let one_in = if scenarios.is_empty() { 1 } else { CRASH_POINT_ONE_IN };
        if (number + 1).is_multiple_of(one_in)
            && let Some((crash_point, scenario)) = self.crash_points.get(number / one_in)
        {
            let seed = scenario.seed.unwrap_or(start);
            return Some(Trial { number, scenario, seed, crash_point: Some(crash_point) });
        }

        // The crash points so far have used neither a turn nor a seed.
        let turn = number - self.crash_points.count().min(number / one_in);
        let scenario = &scenarios[turn.checked_rem(scenarios.len() as u64)? as usize];
        let seed = start.wrapping_add(turn.wrapping_mul(*slices)).wrapping_add(*slice);
        Some(Trial { number, scenario: scenario.drawn(seed), seed, crash_point: None })
    }
}
