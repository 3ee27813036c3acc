//! Trials under a disk model that is stricter than the chosen one.
//!
//! What fails only there breaks no promise of the system, but would lose data on another file
//! system. So it is listed apart, and does not change the outcome of the soak. Such a trial is
//! repeated under the chosen model only if it does not pass.

use std::sync::Arc;

use rand::RngExt as _;
use testbed::error::Error;
use testbed::judge::{Judge, Outcome};
use testbed::plan::Plan;
use testbed::run::redaction::Redaction;
use testbed::run::result::SeedReport;
use testbed::seed::stream;
use testbed::spec::scenario::{CrashState, Scenario};
use testbed::spec::system::DiskModel;

use super::findings::Triage;
use super::tally::StricterFailure;
use super::{Trial, dir, run_to_end};

/// One in this many seeds with a power loss gets the strictest model.
const STRICT_ONE_IN: u32 = 2;

/// Whether a scenario can be given a stricter model. Simulated disks have one of their own, and the
/// file of a failure is meant to show that failure.
pub(super) fn is_possible(scenario: &Scenario) -> bool {
    scenario.disk_model() < DiskModel::Strict
        && !scenario.profile().is_built_in
        && scenario.origin.is_none()
}

impl Trial {
    /// Gives some seeds the strictest model.
    pub(super) fn with_drawn_model(self) -> Self {
        let scenario = &self.plan.scenario;
        let rng = &mut stream(self.plan.seed, "disk model", 0);

        // The first run of a scenario is the one that its file describes.
        if self.number == 0
            || !scenario.cuts_power()
            || !is_possible(scenario)
            || !rng.random_ratio(1, STRICT_ONE_IN)
        {
            return self;
        }
        self.under_strictest_model(rng.random_ratio(1, 3).then_some(CrashState::Sizes))
    }

    /// The same trial under that model, and with a state that is left to the stricter ones.
    pub(super) fn under_strictest_model(self, state: Option<CrashState>) -> Self {
        let mut own = Arc::unwrap_or_clone(self.plan.scenario);
        let crash_state = state.or(own.crash_state);
        let strict = Scenario { disk_model: Some(DiskModel::Strict), crash_state, ..own.clone() };

        // Its own state may spare data that the chosen model can lose, too.
        if state.is_some() {
            own.crash_state = Some(CrashState::Nothing);
        }
        let seed = self.plan.seed;
        Self { plan: Plan::new(strict, seed), under_own_model: Some(Plan::new(own, seed)), ..self }
    }
}

impl Triage<'_> {
    /// Counts a trial that fails with this report, but not under the chosen model. The first one
    /// with each symptom is saved.
    pub(super) fn note_stricter(
        &self,
        report: &SeedReport,
        chosen: DiskModel,
    ) -> Result<(), Error> {
        let Plan { scenario, seed, .. } = &self.trial.plan;
        let symptom = &Judge::of(scenario).causes(report)[0];
        let what = Redaction::of(scenario).text(&symptom.name());
        let count = |failures: &mut Vec<StricterFailure>| {
            failures
                .iter_mut()
                .find(|known| known.what == what)
                .map(|known| known.count += 1)
                .is_some()
        };
        if count(&mut self.tally.lock().stricter) {
            return Ok(());
        }

        // The mildest model that fails says most about the cause.
        let mut trial = self.trial.clone();
        let mut report = report.clone();
        if chosen < DiskModel::Writeback {
            let milder =
                Scenario { disk_model: Some(DiskModel::Writeback), ..Scenario::clone(scenario) };
            let plan = Plan::new(milder, *seed);
            let (again, _) = run_to_end(self.backend, &plan)?;
            if Judge::of(scenario).run(&again).outcome == Outcome::Fail
                && symptom.why(&again).is_some()
            {
                trial.plan = plan;
                report = again;
            }
        }

        // Another worker may have met it meanwhile.
        let failures = &mut self.tally.lock().stricter;
        if !count(failures) {
            let lines =
                Triage { trial: &trial, ..*self }.save_example(dir::STRICTER, symptom, &report)?;
            failures.push(StricterFailure {
                model: trial.plan.scenario.disk_model(),
                what,
                count: 1,
                lines,
            });
        }
        Ok(())
    }
}
