//! Repeats runs that have passed under the disk models that are stricter than the chosen one.
//!
//! What fails only there breaks no promise of the system, but would lose data on another file
//! system. So it is listed apart, and does not change the outcome of the soak.

use rand::Rng as _;
use testbed::error::Error;
use testbed::judge::{Judge, Outcome};
use testbed::plan::Plan;
use testbed::run::effect::fired;
use testbed::run::redaction::Redaction;
use testbed::run::result::{Failure, RunResult, SeedReport};
use testbed::run::runner::run_plan;
use testbed::seed::stream;
use testbed::spec::scenario::{CrashState, Scenario, Start};
use testbed::spec::system::DiskModel;

use super::findings::Triage;
use super::tally::StricterFailure;
use super::{Trial, dir};

/// Of the trials of one node with a power loss, those with a lower number are all repeated. Of the
/// later ones, and of the costly ones of clusters, one in [`REPEATED_ONE_IN`] is.
const ALL_REPEATED_BELOW: u64 = 64;
const REPEATED_ONE_IN: u32 = 4;

/// A run that has failed with other disks than those of its trial.
struct Failed {
    trial: Trial,
    report: SeedReport,
    result: RunResult,
}

impl Triage<'_> {
    /// Repeats the trial, which has passed with this result, if a stricter model may make it fail.
    pub(super) fn try_stricter_models(&self, result: &RunResult) -> Result<(), Error> {
        let Trial { plan: Plan { scenario, seed, .. }, number, .. } = self.trial;
        if scenario.profile().is_built_in {
            return Ok(()); // Simulated disks have a model of their own.
        }

        let chosen = scenario.disk_model();
        let mut models = DiskModel::ALL.into_iter().filter(|model| *model > chosen);
        let Some(strictest) = models.next_back() else { return Ok(()) };

        let mut rng = stream(*seed, "stricter models", *number);
        let is_early = *number < ALL_REPEATED_BELOW && scenario.cluster.nodes == 1;
        let is_due = is_early || rng.random_ratio(1, REPEATED_ONE_IN);
        let faults = fired(scenario, &result.events);
        if !is_due || !faults.iter().any(|scheduled| scheduled.fault.cuts_power()) {
            return Ok(());
        }

        // The trial was made for the chosen model, so it aims at no state that only others have.
        // These differ from its own state only if something was unsynced.
        let mut states = vec![scenario.crash_state];
        if result.events.iter().any(|event| event.kind.has_name("disk_loss")) {
            let is_new = |state: &CrashState| !CrashState::all(chosen).contains(state);
            states.extend(CrashState::all(strictest).into_iter().filter(is_new).map(Some));

            // The crash points of the default model tear no write of a first start.
            if scenario.faults.iter().any(|scheduled| scheduled.start == Start::StartUp) {
                states.push(Some(CrashState::Torn));
            }
        }

        for state in states {
            let failed = self.run_under(strictest, state)?;
            self.tally.lock().stricter_runs += 1;
            let Some(mut failed) = failed else { continue };

            // The trial's own state may have spared data that the chosen model can lose, too.
            if state != scenario.crash_state
                && let Some(real) = self.run_under(chosen, Some(CrashState::Nothing))?
            {
                let triage = Triage { trial: &real.trial, ..*self };
                return triage.keep(&real.report, &real.result);
            }

            // The mildest model that fails says most about the cause.
            let has_state = |model: &DiskModel| {
                state.is_none_or(|state| CrashState::all(*model).contains(&state))
            };
            for model in models.clone().filter(has_state) {
                if let Some(milder) = self.run_under(model, state)? {
                    failed = milder;
                    break;
                }
            }
            return self.note_stricter(&failed);
        }
        Ok(())
    }

    /// Runs the trial with other disks. Returns its failure, if it has one.
    fn run_under(
        &self,
        model: DiskModel,
        crash_state: Option<CrashState>,
    ) -> Result<Option<Failed>, Error> {
        let scenario = Scenario::clone(&self.trial.plan.scenario);
        let stricter = Scenario { disk_model: Some(model), crash_state, ..scenario };
        let plan = Plan::new(stricter, self.trial.plan.seed);
        let (report, result) = run_plan(self.backend, &plan);
        if report.failures.contains(&Failure::Interrupted) {
            return Err(Error::Interrupted);
        }

        if Judge::of(&plan.scenario).run(&report).outcome != Outcome::Fail {
            return Ok(None);
        }
        let trial = Trial { plan, ..*self.trial };
        Ok(Some(Failed { trial, report, result }))
    }

    /// Counts the run. The first one of each model and symptom is saved.
    fn note_stricter(&self, Failed { trial, report, .. }: &Failed) -> Result<(), Error> {
        let symptom = &Judge::of(&trial.plan.scenario).causes(report)[0];
        let model = trial.plan.scenario.disk_model();
        let what = Redaction::of(&trial.plan.scenario).text(&symptom.name());

        let failures = &mut self.tally.lock().stricter;
        match failures.iter_mut().find(|known| known.model == model && known.what == what) {
            Some(known) => known.count += 1,
            None => {
                let lines =
                    Triage { trial, ..*self }.save_example(dir::STRICTER, symptom, report)?;
                failures.push(StricterFailure { model, what, count: 1, lines });
            }
        }
        Ok(())
    }
}
