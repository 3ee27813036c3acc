//! Performs the first start of a system ahead of its runs, so that they need not repeat migrations
//! and the creation of a database.
//!
//! ```text
//! once      start, init and jobs, stop ──► the disks ──► a run without faults must pass
//! each run                                 the disks ──► start ──► workload
//! ```
//!
//! Only the disks last. A system may have kept the result of a job in memory, or may not bear a
//! second start. Or it may work only from its second start on, which would hide a bug. So its disks
//! are used only if trial runs pass both without and with them. All of this depends only on the
//! inputs, and never on what the cache has.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use testbed::judge::Judge;
use testbed::plan::{Goal, Plan};
use testbed::run::backend::Backend;
use testbed::run::repeat::hash;
use testbed::run::repeat::suspects::is_of_kernel;
use testbed::run::result::Failure;
use testbed::run::runner::run_checked;
use testbed::run::subject::Subject;
use testbed::spec::scenario::{Scenario, Start};
use tracer::{Access, Config};

use super::cache::{self, Entry};
use super::machines::Machines;
use super::setup::{SetupResult, start_afresh};
use super::view::View;
use super::{Virtual, images};
use crate::cluster::ServerCluster;
use crate::cluster::probe::Setup;
use crate::host::layout::Layout;
use crate::host::named::Named;
use crate::host::progress::Progress;

/// Whether a run begins with the disks of an earlier start.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(super) enum Reuse {
    Yes,
    /// The run is about the first start, or that is cheap, or fails.
    NotWanted,
    /// The trial run has ended with this symptom.
    Impossible(String),
}

impl Reuse {
    /// Decides for a plan. That takes a trial run, unless its result is known.
    pub(super) fn of(plan: &Plan) -> Self {
        static KNOWN: Mutex<BTreeMap<String, Reuse>> = Mutex::new(BTreeMap::new());

        let scenario = &plan.scenario;
        let tests_first_start = plan.goal == Goal::FirstStart
            || scenario.faults.iter().any(|fault| fault.start == Start::StartUp)
            || (scenario.cuts_power() && !scenario.old_disks);
        if tests_first_start || !scenario.topology().has_costly_start() || uses_seed(scenario) {
            return Self::NotWanted;
        }
        if plan.goal == Goal::SecondStart {
            return Self::Yes;
        }

        let Some(trial) = scenario.without_faults() else { return Self::NotWanted };
        let flags = serde_json::to_string(&Subject::of(&trial)).unwrap_or_default();
        let key = hash((
            inputs(&trial),
            trial.to_toml(),
            flags,
            Named::by(&trial).variables,
            std::env::current_dir().ok(),
        ));

        // Other runs wait for the lock, and so for the one trial.
        let mut known = KNOWN.lock();
        known.entry(key).or_insert_with_key(|key| cache::remembered(key, || try_out(trial))).clone()
    }

    /// A sentence for a run that has passed without the disks.
    pub(super) fn note(&self) -> Option<String> {
        let Self::Impossible(symptom) = self else { return None };
        Some(format!(
            "each run repeats the first start, since a second start with the same disks has \
             failed: {symptom}"
        ))
    }
}

/// Whether the first start may depend on the seed. The actions and the client come after it.
fn uses_seed(scenario: &Scenario) -> bool {
    let mut texts = scenario.topology().scopes().into_iter().flat_map(|scope| &scope.system.text);
    texts.any(|text| {
        let mut file = text.parse::<toml::Table>().unwrap_or_default();
        file.retain(|key, _| !["actions", "client"].contains(&key));
        file.to_string().contains("{seed}")
    })
}

/// All that a first start depends on, besides its variables and the files that its programs use.
pub(super) fn inputs(scenario: &Scenario) -> String {
    let topology = scenario.topology();
    let systems = Vec::from_iter(topology.scopes().iter().map(|scope| &scope.system.text));
    let schemas =
        topology.parts().into_iter().filter_map(|part| std::fs::read(part.schema()?).ok());

    let cluster = format!("{:?} {}", scenario.cluster, scenario.variant);
    hash((systems, Vec::from_iter(schemas), cluster, scenario.date, images(scenario).ok()))
}

/// Makes the trial runs. Also returns the paths on which their result depends, if it will repeat.
fn try_out(trial: Scenario) -> (Reuse, Option<BTreeMap<PathBuf, Access>>) {
    let backend = Virtual::default();
    let run = |goal| {
        let plan = Plan { goal, ..Plan::new(trial.clone(), 0) };
        let (report, result) = run_checked(&backend, &plan, || backend.run(&plan));

        let judge = Judge::of(&plan.scenario);
        match judge.causes(&report).first().filter(|_| !judge.run(&report).outcome.is_success()) {
            Some(symptom) => Err(symptom.name()),
            None => Ok(result.inputs.map(|inputs| inputs.files).unwrap_or_default()),
        }
    };

    // The inputs of a failure are not all known, so the next command tries again.
    let Ok(mut files) = run(Goal::FirstStart) else { return (Reuse::NotWanted, None) };
    match run(Goal::SecondStart) {
        Ok(further) => files.extend(further),
        Err(symptom) => return (Reuse::Impossible(symptom), None),
    }

    // A new test or migration appears beside those that were read.
    let here = std::env::current_dir().unwrap_or_default();
    let own = files.iter().filter(|file| file.starts_with(&here) && file.is_file());
    let dirs = BTreeSet::from_iter(own.filter_map(|file| file.parent()).map(Path::to_owned));

    let named =
        files.iter().filter(|file| !is_of_kernel(file)).map(|file| (file.clone(), Access::Named));
    (Reuse::Yes, Some(named.chain(dirs.into_iter().map(|dir| (dir, Access::Listed))).collect()))
}

/// Fills the sandbox with the disks of a first start. `None` if a run has to do that itself.
pub(super) async fn ahead(
    layout: &Arc<Layout>,
    view: &View,
    progress: &Arc<Progress>,
) -> Result<Option<SetupResult>, Failure> {
    let copied = Vec::from_iter(layout.copied_files());
    let dir = layout.seen_path(layout.working_dir());
    let key = hash((inputs(layout.scenario()), view.identity(), dir, &copied));

    let entry = Entry::open(&key, layout.sandbox().dir());
    if let Some(entry) = &entry
        && let Some(done) = entry.restore()?
    {
        return Ok(Some(done));
    }

    let recording = Config { records_footprint: true, ..Config::default() };
    let machines = Machines::create(layout, view, 0, recording, progress)?;
    let cluster = ServerCluster::new(machines.clone(), machines.clone());
    machines.driver.drive(cluster.start_and_stop()).await??;

    let driver = machines.driver.get();
    let mut footprint = driver.tracer.footprint();
    let jobs = layout.hosts().filter(|host| layout.is_done(*host)).map(|host| host.to_string());
    let done = SetupResult {
        rest: Setup::Started,
        took: driver.now,
        opened: driver.tracer.opened(),
        owners: driver.tracer.owners().clone(),
        finished: jobs.collect(),
    };
    layout.forget_exits();

    // What a `setup` of the user leaves on a machine may be needed only after a fault.
    let has_own_setup =
        |host| layout.setup(host).is_some() && layout.scope(host).system.dir.is_some();
    if footprint.leaves_private_files && layout.hosts().any(has_own_setup) {
        start_afresh(layout)?;
        return Ok(None);
    }

    for file in copied.into_iter().filter(|file| !file.is_dir()) {
        footprint.seen.insert(file, Access::Named);
    }
    if let Some(entry) = entry {
        let _ = entry.store(&footprint.seen, &done); // Without a cache, runs are only slower.
    }
    Ok(Some(done))
}
