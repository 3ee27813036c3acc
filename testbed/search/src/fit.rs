//! Whether a backend can run a scenario as it is written. What it cannot obey is refused before the
//! run.

mod scripts;

use std::time::Duration;

use testbed::error::Error;
use testbed::installed;
use testbed::name::Name;
use testbed::problem::listed;
use testbed::run::backend::Backend;
use testbed::run::variables;
use testbed::secrets;
use testbed::spec::scenario::{
    Capability, Change, DiskFault, Draws, Fault, Need, Point, Scenario, ScenarioFile,
    ScheduledFault,
};
use testbed::spec::system::Source;
use testbed::units::ByteSize;

use crate::draw::{periodic, steps};
use crate::repertoire::Repertoire;
use crate::victims;

/// Default memory limit of one run.
pub const MEMORY_LIMIT: ByteSize = ByteSize(4 << 30);
/// Bytes of one operation in the history and in the checker.
const OPERATION_BYTES: f64 = 1500.0;
/// Bytes of the events that one operation causes at one member.
const EVENT_BYTES: f64 = 1000.0;
/// Bytes of one element in the result of a read.
const ELEMENT_BYTES: f64 = 32.0;

/// Checks that the backend supports everything that a scenario needs, within a memory limit.
///
/// # Errors
/// Names the first unsupported fault, feature or image, or the memory that a run would need.
pub fn check(backend: &dyn Backend, file: &ScenarioFile, limit: ByteSize) -> Result<(), Error> {
    let scenario = &file.scenario;
    variables::admit(scenario)?;
    if backend.is_real_time() {
        secrets::note_environment(); // There, programs get all of it.
    }
    let repertoire = Repertoire::new(backend, file);

    if let Some(reason) = backend.unsupported_cluster(scenario) {
        return Err(refused_cluster(backend, scenario, reason));
    }
    check_client(scenario)?;
    scripts::check(scenario)?;
    check_actions(file)?;
    check_faults(backend, file)?;
    check_targets(backend, file)?;

    if file.random().is_some() {
        check_random(backend, scenario, &repertoire)?;
    }
    check_changes(backend, file)?;
    check_promises(scenario)?;
    backend.images(scenario)?;

    let needed = memory(scenario).saturating_add(backend.memory(&with_full_disks(file)));
    if needed > limit.0 {
        let needed = ByteSize(needed.next_multiple_of(1 << 20));
        return Err(Error::TooLarge { scenario: scenario.id.clone(), needed, limit });
    }
    Ok(())
}

/// Checks that something can send requests to the system.
fn check_client(scenario: &Scenario) -> Result<(), Error> {
    if scenario.variant().has_client() || scenario.command().is_some() {
        return Ok(());
    }
    Err(Error::NoClient { system: scenario.system().as_written().to_string() })
}

/// Checks that the variant of the system has every action that the scenario needs.
fn check_actions(file: &ScenarioFile) -> Result<(), Error> {
    let scenario = &file.scenario;
    let recurring = match &file.draws {
        Draws::Periodic(nemesis) => nemesis.actions(scenario),
        Draws::Nothing | Draws::Random(_) => Vec::new(),
    };
    let lacking =
        scenario.actions().chain(&recurring).find(|action| !action.exists_in(&scenario.variant));
    let Some(action) = lacking else { return Ok(()) };

    let system = scenario.system();
    let field = system.variant_field();
    let flag = if scenario.sut.hooks.program().is_some() { field } else { "variant" };
    Err(Error::NeedsVariant {
        system: format!("{} with {field} {}", system.name, scenario.variant),
        action: action.name,
        flag: format!("--{flag} {}", scenario.variants().first().map_or("VARIANT", Name::as_str)),
        scenario: scenario.id.clone(),
    })
}

/// Checks that the backend supports the scripted faults, and those of a periodic nemesis.
fn check_faults(backend: &dyn Backend, file: &ScenarioFile) -> Result<(), Error> {
    let scenario = &file.scenario;
    let capabilities = backend.capabilities();
    let refused = |kind, need: Need| Error::Refused {
        backend: backend.name(),
        kind,
        scenario: scenario.id.clone(),
        reason: need.to_string(),
    };

    let mut recurring = Vec::new();
    if let Draws::Periodic(nemesis) = &file.draws {
        for action in nemesis.actions(scenario) {
            recurring.push(Fault::Action(action));
        }
        for fault in &nemesis.faults {
            let unmet = match fault.disk_fault() {
                Some(of_disk) => of_disk.unmet_need(&capabilities),
                None => fault.kind().unmet_need(&capabilities),
            };
            if let Some(need) = unmet {
                return Err(refused(fault.kind(), need));
            }
        }
    }

    for fault in scenario.faults.iter().map(|scheduled| &scheduled.fault).chain(&recurring) {
        if let Some(need) = fault.unmet_need(&capabilities) {
            return Err(refused(fault.kind(), need));
        }
    }

    let has_points = scenario.faults.iter().any(|fault| fault.point.is_some());
    if has_points && !capabilities.contains(&Capability::SystemCalls) {
        let reason = "a fault has a `point`, which needs real programs in virtual time; start it \
                      with `at` or `when` alone";
        return Err(refused_cluster(backend, scenario, reason.to_owned()));
    }

    let mut points = scenario.faults.iter().flat_map(|scheduled| &scheduled.point);
    let aims_at_steps = file.random().is_some_and(|random| random.at_steps.is_some());
    if (aims_at_steps || points.any(Point::needs_connection))
        && !capabilities.contains(&Capability::Connections)
    {
        let reason = "its faults wait for messages on TCP connections (`to`, `reply_to` or \
                      `at_steps`); use servers on the backend virtual";
        return Err(refused_cluster(backend, scenario, reason.to_owned()));
    }
    Ok(())
}

/// Checks that the faults without named targets have something to hit in this cluster.
fn check_targets(backend: &dyn Backend, file: &ScenarioFile) -> Result<(), Error> {
    let scenario = &file.scenario;
    // A fault with `start_by` may be skipped.
    let needs_links = scenario.faults.iter().any(|scheduled| {
        matches!(scheduled.fault, Fault::Network { from: None, to: None, .. })
            && scheduled.start_by.is_none()
    });
    if needs_links && scenario.cluster.nodes == 1 {
        let reason = "its fault `network` hits the links between nodes, and there is only one \
                      node; name other ends with `from` and `to`";
        return Err(refused_cluster(backend, scenario, reason.to_owned()));
    }

    if let Draws::Periodic(nemesis) = &file.draws
        && !nemesis.faults.iter().any(|fault| periodic::affects(*fault, scenario))
    {
        let reason = format!(
            "its nemesis ({}) has nothing to hit in this cluster; add nodes, or choose other faults",
            listed(nemesis.faults.iter().map(|fault| fault.name()))
        );
        return Err(refused_cluster(backend, scenario, reason));
    }
    Ok(())
}

/// Checks that hosts can start with their new parameters, and that `--upgrade` is obeyed.
fn check_changes(backend: &dyn Backend, file: &ScenarioFile) -> Result<(), Error> {
    let scenario = &file.scenario;
    let changes: Vec<_> = scenario.faults.iter().flat_map(|scheduled| &scheduled.change).collect();
    if (scenario.upgrade().is_required() || !changes.is_empty())
        && let Some(need) = Need::of_upgrades(&backend.capabilities())
    {
        return Err(refused_cluster(backend, scenario, need.to_string()));
    }

    if scenario.upgrade().is_required() && !may_upgrade(backend, file) {
        scenario.upgrade().check().map_err(Error::BadUpgrade)?;

        // Shrinking may have shown that a failure needs no upgrade.
        if scenario.origin.is_none() {
            return Err(Error::NoUpgrade { scenario: scenario.id.clone() });
        }
    }

    if may_upgrade(backend, file) {
        scenario.upgrade().check().map_err(Error::BadUpgrade)?;
        installed::check_change(scenario.topology(), &scenario.upgrade().values())
            .map_err(Error::BadUpgrade)?;
    }
    for change in changes {
        if let Change::Set(values) = change {
            installed::check_change(scenario.topology(), values).map_err(Error::BadUpgrade)?;
        }
    }
    Ok(())
}

/// Whether a fault upgrades a host, or a seed may draw one that does.
fn may_upgrade(backend: &dyn Backend, file: &ScenarioFile) -> bool {
    let scenario = &file.scenario;
    scenario.upgrades()
        || (file.random().is_some() && !Repertoire::new(backend, file).changes(scenario).is_empty())
}

/// The scenario of a seed that fills every disk that it may. A backend may keep those in memory.
fn with_full_disks(file: &ScenarioFile) -> Scenario {
    let mut scenario = file.scenario.clone();
    for victim in victims::all(&scenario) {
        if file.random().is_some() && scenario.variant().tolerates("disk-full", victim) {
            let fault = Fault::Disk { node: victim.into(), fault: DiskFault::Full };
            scenario.faults.push(ScheduledFault::within(fault, Duration::ZERO, Duration::ZERO));
        }
    }
    scenario
}

/// Checks that `random` has faults to draw, and all those that it names.
fn check_random(
    backend: &dyn Backend,
    scenario: &Scenario,
    repertoire: &Repertoire,
) -> Result<(), Error> {
    if let Some(reason) = steps::why_impossible(scenario, repertoire) {
        return Err(refused_cluster(backend, scenario, reason));
    }

    let possible = repertoire.names(scenario);
    if possible.is_empty() {
        let reason = match &repertoire.limits.kinds {
            Some(kinds) => format!("none of these faults is possible in it: {}", listed(kinds)),
            None if scenario.system().source == Source::Absent => {
                "only virtual time can vary the schedule of threads; run no-faults".to_owned()
            }
            None => "it supports none of the faults that the system tolerates".to_owned(),
        };
        return Err(refused_cluster(backend, scenario, reason));
    }

    // A fault that the user has asked for by name must not be left out silently.
    if let Some(kind) =
        repertoire.limits.kinds.iter().flatten().find(|kind| !possible.contains(kind))
    {
        let is_alone = scenario.topology().hosts().count() == 1;
        let cluster = if is_alone { "a cluster of one node" } else { "this cluster" };
        let reason = format!("the fault {kind} is not possible in {cluster}; remove it");
        return Err(refused_cluster(backend, scenario, reason));
    }
    Ok(())
}

/// Checks that the workload gives a verdict on at least one promise of the system.
fn check_promises(scenario: &Scenario) -> Result<(), Error> {
    let Some(promises) = scenario.checks().uncheckable_promises() else { return Ok(()) };

    Err(Error::NothingToCheck {
        workload: scenario.workload.kind.to_string(),
        scenario: scenario.id.clone(),
        system: scenario.label(),
        promises: promises.into_iter().collect(),
        checks: scenario.checks().checkers().iter().map(|checker| checker.check).collect(),
    })
}

fn refused_cluster(backend: &dyn Backend, scenario: &Scenario, reason: String) -> Error {
    Error::RefusedCluster { backend: backend.name(), scenario: scenario.id.clone(), reason }
}

/// Estimates the bytes of a run's history and events.
fn memory(scenario: &Scenario) -> u64 {
    let workload = &scenario.workload;
    let operations = workload.operations();
    let members =
        if scenario.variant().events.is_some() { scenario.topology().members() } else { 0 };
    let each = OPERATION_BYTES + EVENT_BYTES * f64::from(members);
    let elements = workload.kind.elements_read(workload, &scenario.client_capabilities());
    (operations * each + elements * ELEMENT_BYTES) as u64
}
