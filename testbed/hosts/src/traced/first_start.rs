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

use std::sync::Arc;

use testbed::plan::{Goal, Plan};
use testbed::run::repeat::hash;
use testbed::run::result::Failure;
use testbed::spec::scenario::{Scenario, Start};
use testbed::trial::{self, SecondStart};
use tracer::{Access, Config};

use super::cache::Entry;
use super::machines::Machines;
use super::setup::{SetupResult, start_afresh};
use super::view::View;
use super::{ASIDE, images};
use crate::cluster::ServerCluster;
use crate::cluster::probe::Setup;
use crate::host::layout::Layout;
use crate::host::progress::Progress;

/// Whether a run begins with the disks of an earlier start.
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

        match trial::second_start(&ASIDE, scenario) {
            SecondStart::Works => Self::Yes,
            SecondStart::Untried => Self::NotWanted,
            SecondStart::Fails(symptom) => Self::Impossible(symptom),
        }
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
fn inputs(scenario: &Scenario) -> String {
    let topology = scenario.topology();
    let systems = Vec::from_iter(topology.scopes().iter().map(|scope| &scope.system.text));
    let schemas =
        topology.parts().into_iter().filter_map(|part| std::fs::read(part.schema()?).ok());

    let cluster = format!("{:?} {}", scenario.cluster, scenario.variant);
    hash((systems, Vec::from_iter(schemas), cluster, scenario.date, images(scenario).ok()))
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
