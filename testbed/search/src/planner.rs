//! Turns a scenario file and a seed into a plan.

use std::sync::OnceLock;

use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::spec::scenario::{Capability, Draws, ScenarioFile};

use crate::draw::{self, Intent, periodic};
use crate::pace::{self, Failovers};
use crate::repertoire::Repertoire;
use crate::survey::{Survey, patient_tour};

/// Makes the plans of one file on one backend. All its seeds share one survey.
pub struct Planner<'a> {
    pub(crate) backend: &'a dyn Backend,
    pub(crate) file: &'a ScenarioFile,
    pub(crate) repertoire: Repertoire,
    failovers: OnceLock<Failovers>,
    survey: OnceLock<Survey>,
}

impl<'a> Planner<'a> {
    /// Creates a planner. It runs nothing until a plan needs the survey.
    #[must_use]
    pub fn new(backend: &'a dyn Backend, file: &'a ScenarioFile) -> Self {
        let repertoire = Repertoire::new(backend, file);
        Self { backend, file, repertoire, failovers: OnceLock::new(), survey: OnceLock::new() }
    }

    /// The plan of a seed. The first call may survey the system.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        self.plan_with_intents(seed).0
    }

    /// The same, with what its faults were drawn for.
    pub(crate) fn plan_with_intents(&self, seed: u64) -> (Plan, Vec<Intent>) {
        // Without system calls, a survey shows only times. The faults of a command need those. For
        // others they are worth a run only in a soak, which has asked for them.
        let needs_survey = self.backend.capabilities().contains(&Capability::SystemCalls)
            || self.file.scenario.command().is_some();
        let survey = if needs_survey { self.survey() } else { self.survey.get() };

        self.draw_with_intents(survey.unwrap_or(&Survey::assumed()), seed)
    }

    /// The plan of a seed, given what is known about the system. This runs nothing.
    #[must_use]
    pub fn draw(&self, survey: &Survey, seed: u64) -> Plan {
        self.draw_with_intents(survey, seed).0
    }

    fn draw_with_intents(&self, survey: &Survey, seed: u64) -> (Plan, Vec<Intent>) {
        let settled = self.file.scenario.clone();
        let (scenario, intents) = match &self.file.draws {
            Draws::Nothing => (settled, Vec::new()),
            Draws::Periodic(nemesis) => (periodic::draw(nemesis, settled, seed), Vec::new()),
            Draws::Random(limits) => match settled.sut.hooks.generator() {
                Some(own_generator) => (own_generator(settled, limits, seed), Vec::new()),
                None => draw::random(settled, &self.repertoire, survey, seed),
            },
        };
        (Plan::new(pace::adapted(self.file, scenario, self.pace()), seed), intents)
    }

    /// The time that each failover takes. The first call may measure them.
    pub(crate) fn failovers(&self) -> &Failovers {
        self.failovers.get_or_init(|| pace::measure(self.backend, self.file, &self.repertoire))
    }

    /// The factor by which its plans are stretched.
    pub(crate) fn pace(&self) -> u32 {
        self.failovers.get().map_or(1, |failovers| pace::factor(&self.file.scenario, failovers))
    }

    /// The names of the faults that `random` may draw, as `tolerates` has them.
    #[must_use]
    pub fn drawn_names(&self) -> Vec<String> {
        self.file.random().map(|_| self.repertoire.names(&self.file.scenario)).unwrap_or_default()
    }

    /// The run of the survey, if the system has failed in it.
    pub(crate) fn failed_tour(&self) -> Option<Plan> {
        let tour = || patient_tour(&self.file.scenario, &self.repertoire, self.failovers());
        self.survey()?.has_failed.then(tour)
    }

    /// Surveys the system, unless that has been done. `None` if no generator would use the result.
    pub(crate) fn survey(&self) -> Option<&Survey> {
        let scenario = &self.file.scenario;
        let failovers = self.failovers();

        let is_used = self.file.random().is_some() && scenario.sut.hooks.generator().is_none();
        let take = || Survey::take(self.backend, scenario, &self.repertoire, failovers);
        is_used.then(|| self.survey.get_or_init(take))
    }
}
