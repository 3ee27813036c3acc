//! The agenda of `run`: the scenarios, systems and seeds to run, and what is left out.

use std::path::Path;

use search::fit;
use serde_json::json;
use testbed::error::Error;
use testbed::notice;
use testbed::output::report::Case;
use testbed::output::run_dir;
use testbed::run::backend::Backend;
use testbed::run::repeat::hash;
use testbed::run::runner::Batch;
use testbed::spec::scenario::{
    Cost, Random, SEEDS_TO_SHOW_VIOLATION, Scenario, ScenarioError, ScenarioFile, suite,
};
use testbed::spec::system::{Source, Suite};

use super::Flags;
use crate::cli::selection::SelectedSystem;
use crate::cli::{Host, default_suite};

/// Number of runs of each scenario if the whole suite runs in a simulator.
const SUITE_RUNS: u64 = 3;
/// Number of runs of a scenario with programs in virtual time.
const PROGRAM_RUNS: u64 = 10;

/// Factor by which the clients' request rate is increased for servers in real time. There, a run
/// takes as long at any rate. In virtual time, each operation adds to its cost.
const REAL_RATE_FACTOR: f64 = 8.0;

/// Raises the rate of the clients for servers in real time, unless the user has set it.
pub(in crate::cli) fn adjust_rate(scenario: &mut Scenario, backend: &dyn Backend) {
    let has_final_rate = scenario.seed.is_some() || scenario.sut.rate_factor.is_some();
    if backend.is_real_time() && scenario.profile().cost == Cost::High && !has_final_rate {
        scenario.workload.ops_per_second *= REAL_RATE_FACTOR;
    }
}

/// What is run, and what is left out.
pub(super) struct Agenda<'a> {
    pub(super) flags: &'a Flags,
    pub(super) backend: &'a dyn Backend,
    pub(super) is_suite: bool,
    pub(super) batches: Vec<Batch>,
    pub(super) left_out: Vec<Case>,
}

impl<'a> Agenda<'a> {
    /// Lists the named scenarios, or else the suite.
    pub(super) fn new(
        host: Host,
        named: &[String],
        flags: &'a Flags,
        systems: &[SelectedSystem],
        backend: &'a dyn Backend,
    ) -> Result<Self, Error> {
        // The suite has its faults at fixed times, which few commands would meet.
        let fits_command =
            named.is_empty() && flags.suite.is_none() && flags.selection.has_command();
        let is_suite = named.is_empty() && !fits_command;
        let mut agenda =
            Self { flags, backend, is_suite, batches: Vec::new(), left_out: Vec::new() };
        for name in named {
            agenda.add(name, systems)?;
        }
        if fits_command {
            let is_calm = backend.is_real_time() && systems[0].sut.system.source == Source::Absent;
            agenda.add(if is_calm { "no-faults" } else { "random" }, systems)?;
        }
        if is_suite {
            let upgrades = systems.iter().any(|selected| !selected.sut.system.upgrade.is_empty());
            let default = if upgrades { Suite::Upgrade } else { default_suite(host) };
            let suite = flags.suite.unwrap_or(default);

            // An upgrade that cannot run is an error, and no reason to leave scenarios out.
            for selected in systems.iter().filter(|_| suite == Suite::Upgrade) {
                agenda.batch(selected.sut.find("rolling-upgrade")?)?;
            }
            for name in suite.names() {
                agenda.add(name, systems)?;
            }
        }

        if agenda.batches.is_empty()
            && let Some(Case { reason, .. }) = agenda.left_out.first()
        {
            return Err(Error::Usage(format!("no scenario of the suite applies: {reason}")));
        }

        for selected in systems {
            agenda.check_workloads(selected)?;
        }

        // A simulator's suite has scenarios for only one variant. They need no notice.
        if host.is_some() && is_suite {
            agenda.left_out.clear();
        }
        Ok(agenda)
    }

    /// Refuses an agenda in which one of several workloads has been left out of every scenario. If
    /// the scenarios name other workloads, a note is enough.
    fn check_workloads(&self, selected: &SelectedSystem) -> Result<(), Error> {
        let scenarios = self.batches.iter().map(|batch| &batch.file.scenario);
        let untested = selected.untested_workloads(scenarios);

        for kind in &untested {
            let suffix = format!(".{kind}");
            if let Some(case) = self.left_out.iter().find(|case| case.name.ends_with(&suffix)) {
                let why = &case.reason;
                return Err(Error::Usage(format!("cannot run the workload {kind}: {why}")));
            }
        }
        selected.note_untested(&untested);
        Ok(())
    }

    /// Prints what is left out, and which results will say little about their system.
    pub(super) fn print_notes(&self) {
        for Case { name, class, reason, .. } in &self.left_out {
            notice!("left out: {name} on {class}: {reason}");
        }

        for Batch { file, seeds } in &self.batches {
            if let Some(templates) = file.scenario.templates()
                && (seeds.len() as u64) < templates.timeline_count()
            {
                let count = templates.timeline_count();
                notice!("note: some test commands exclude each other; --runs {count} has all");
            }
        }

        let scenarios = self.batches.iter().map(|batch| &batch.file.scenario);
        for scenario in scenarios.filter(|scenario| scenario.system().text.is_some()) {
            let id = &scenario.id;
            let label = scenario.label();
            if let Some(fault) = scenario.untolerated() {
                notice!(
                    "note: {id} has the fault {fault}, which {label} does not claim to tolerate"
                );
            }

            if scenario.checks().promise_nothing() {
                notice!(
                    "note: {label} promises nothing for the workload {}, so a violation does not \
                     fail {id}",
                    scenario.workload.kind
                );
            }
        }
    }

    /// Adds a scenario on all systems. A scenario that was named must run on one.
    fn add(&mut self, name: &str, systems: &[SelectedSystem]) -> Result<(), Error> {
        let written = self.write_random(name, systems)?;
        let name = written.as_deref().unwrap_or(name);
        let batches_before = self.batches.len();
        let mut first_error = None;

        let mut with_workloads = Vec::new();
        for selected in systems {
            with_workloads.extend(selected.for_each_workload(name)?);
        }

        for selected in &with_workloads {
            let file = match selected.sut.find(name) {
                Ok(file) => file,
                // A line that is invalid for this system may be valid for another.
                Err(error @ ScenarioError::Line(_)) => {
                    let error = Error::from(error);
                    let id = Path::new(name).file_stem().unwrap_or_default().to_string_lossy();
                    let id = selected.sut.scenario_id(&id);
                    self.leave_out(&id, label_of(selected), &error);
                    first_error.get_or_insert(error);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };

            for variant in selected.variants_of(&file.scenario) {
                let under_variant = file.under(&variant);
                let label = under_variant.scenario.label();
                match self.batch(under_variant) {
                    Ok(batch) => self.add_batch(batch)?,
                    Err(error) => {
                        self.leave_out(&file.scenario.id, label, &error);
                        first_error.get_or_insert(error);
                    }
                }
            }
        }

        match first_error {
            Some(error) if !self.is_suite && self.batches.len() == batches_before => Err(error),
            _ => Ok(()),
        }
    }

    /// Writes the scenario `random` with only the chosen faults, if there is a choice, and returns
    /// its path. The commands that replay its runs then need no flag for them.
    fn write_random(
        &self,
        name: &str,
        systems: &[SelectedSystem],
    ) -> Result<Option<String>, Error> {
        let Flags { faults, selection, run, .. } = self.flags;
        let chosen = faults.as_ref().or(selection.default_faults.as_ref());
        let Some(kinds) = chosen.filter(|_| name == "random") else { return Ok(None) };

        // A mistake would otherwise be reported as one in the file.
        for file in systems.iter().flat_map(|selected| selected.sut.find(name)) {
            selection.check_faults(&file.scenario, kinds)?;
        }

        let shipped = suite::find(name).expect("it is built in").text;
        let with_kinds = format!("[random]\nkinds = {}\n", json!(kinds));
        let path = run.out_dir().join(format!("random-{}.toml", &hash(kinds)[..6]));
        run_dir::write_file(&path, &shipped.replacen("[random]\n", &with_kinds, 1))?;
        Ok(Some(path.display().to_string()))
    }

    fn leave_out(&mut self, scenario: &str, system: String, why: &Error) {
        self.left_out.push(Case {
            class: system,
            name: scenario.to_owned(),
            reason: why.to_string(),
            ..Case::default()
        });
    }

    fn add_batch(&mut self, batch: Batch) -> Result<(), Error> {
        // Two batches with one directory would overwrite each other's runs.
        let dir = run_dir::of_batch(&batch.file.scenario);
        if self.batches.iter().any(|other| run_dir::of_batch(&other.file.scenario) == dir) {
            let id = &batch.file.scenario.id;
            let label = batch.file.scenario.label();
            return Err(Error::Usage(format!(
                "{id} on {label} is named twice; remove one, or rename its file"
            )));
        }

        self.batches.push(batch);
        Ok(())
    }

    /// Fits a scenario to the backend, and chooses its seeds. An error says why it is left out.
    fn batch(&self, mut file: ScenarioFile) -> Result<Batch, Error> {
        let seeds = self.seeds(&file);
        adjust_rate(&mut file.scenario, self.backend);
        fit::check(self.backend, &file, self.flags.run.limit.bytes)?;
        let scenario = &file.scenario;

        if self.is_suite
            && !scenario.profile().is_built_in
            && let Some(fault) = match &self.flags.selection.default_faults {
                Some(kinds) => Random::excluded(kinds, scenario),
                None => scenario.untolerated(),
            }
        {
            return Err(Error::Usage(format!(
                "{} does not claim to tolerate {fault}",
                scenario.system().name
            )));
        }
        Ok(Batch { file, seeds })
    }

    /// The seeds that the flags name, or else the one in the file, or else the default.
    fn seeds(&self, file: &ScenarioFile) -> Vec<u64> {
        match (self.flags.run.seeds.chosen(), file.scenario.seed) {
            (Some(seeds), _) => seeds.iter().collect(),
            (None, Some(seed)) => vec![seed],
            (None, None) => (1..=self.default_runs(file)).collect(),
        }
    }

    fn default_runs(&self, file: &ScenarioFile) -> u64 {
        let scenario = &file.scenario;
        if let Some(templates) = scenario.templates() {
            return templates.timeline_count();
        }

        match scenario.profile().cost {
            _ if self.backend.is_real_time() => 1,
            _ if scenario.system().source == Source::Absent && file.random().is_some() => {
                PROGRAM_RUNS
            }
            _ if scenario.command().is_some() && file.random().is_some() => SUITE_RUNS,
            Cost::High => 1,
            _ if self.is_suite && !self.flags.matrix => SUITE_RUNS,
            Cost::Medium => PROGRAM_RUNS,
            Cost::Low => SEEDS_TO_SHOW_VIOLATION as u64,
        }
    }
}

/// The label of a system whose scenario is invalid. It is taken from an empty scenario.
fn label_of(selected: &SelectedSystem) -> String {
    match selected.sut.parse("", "", "name = \"x\"") {
        Ok(ScenarioFile { scenario: empty, .. }) => {
            empty.under(selected.variants.first().unwrap_or(&empty.variant)).label()
        }
        Err(_) => selected.sut.system.name.clone(),
    }
}
