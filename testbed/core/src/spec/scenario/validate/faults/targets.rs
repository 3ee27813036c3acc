//! Validates the targets of a fault: they can exist, and the fault can affect them.

use crate::problem::{Problem, listed};
use crate::spec::scenario::fault::written::Names;
use crate::spec::scenario::{Action, Fault, FaultKind, Group, PartId, Scenario, Target, target};
use crate::spec::system::{ArgumentKind, Source};

/// Minimum size of a ring. In a smaller one, each node still reaches all others.
const RING_NODES_MIN: usize = 4;

/// Replaces the names in a fault by targets, and checks these.
pub(super) fn read(scenario: &Scenario, fault: Fault<Names>) -> Result<Fault, Problem> {
    let fault = fault.map(|names| group(scenario, &names));
    if let Some(problem) = fault.targets().into_iter().find_map(Result::err) {
        return Err(problem);
    }
    let fault = fault.map(|group| group.expect("no target is invalid"));

    check_with_command(scenario, &fault)?;
    check_types(scenario, &fault)?;
    check_effect(scenario, &fault)?;
    for target in fault.targets().into_iter().flat_map(|group| group.0) {
        target.check(scenario.topology())?;
    }
    Ok(fault)
}

/// Refuses a fault that would do nothing if the workload is a command.
fn check_with_command(scenario: &Scenario, fault: &Fault) -> Result<(), Problem> {
    let hits_clients = fault.targets().iter().any(|group| group.0.contains(&Target::Clients));
    let why = match fault.kind() {
        FaultKind::SlowThreads if hits_clients => return Ok(()),
        _ if scenario.system().source == Source::Absent => {
            "needs a system; add --system, or use only slow_threads of \"clients\""
        }
        FaultKind::Kill | FaultKind::Pause if hits_clients && scenario.command().is_some() => {
            "cannot hit the command, whose exit code is the verdict; name another target"
        }
        _ => return Ok(()),
    };
    Err(Problem::contradiction("this fault", why))
}

/// Finds the targets of these names.
pub(super) fn group(scenario: &Scenario, names: &Names) -> Result<Group, Problem> {
    let mut targets = Vec::new();
    for name in names.all() {
        targets.push(Target::parse(scenario.system(), name)?);
    }
    Ok(Group(targets))
}

/// Refuses empty groups, and services or clients in a fault that cannot hit them.
pub(super) fn check_types(scenario: &Scenario, fault: &Fault) -> Result<(), Problem> {
    let has_machines = !scenario.sut.hooks.models_services();
    let slows_command = scenario.command().is_some() && fault.kind() == FaultKind::SlowThreads;
    let can_hit = |target: &Target| slows_command || fault.can_hit(*target, has_machines);

    for Group(targets) in fault.targets() {
        if targets.is_empty() {
            let allowed = target::allowed(scenario.system());
            return Err(Problem::Invalid(format!("no target is named; allowed: {allowed}")));
        }
        if let Some(target) = targets.iter().find(|target| !can_hit(target)) {
            if let Fault::Action(action) = fault
                && let Some(service) = action.rule.service
            {
                let why = format!("cannot hit {target}; name a member, such as {service}.any");
                return Err(Problem::contradiction(&action.name, why));
            }

            let hits_services =
                scenario.topology().services().any(|service| can_hit(&service.into()));
            let hosts = if hits_services { "nodes and services" } else { "nodes" };
            let message = format!("{target} is not a node, and this fault hits {hosts} only");
            return Err(Problem::Invalid(message));
        }
    }
    Ok(())
}

/// Refuses a fault that is impossible, or has no effect, for any assignment of its roles.
fn check_effect(scenario: &Scenario, fault: &Fault) -> Result<(), Problem> {
    let is_single = |group: &Group| {
        group
            .0
            .iter()
            .all(|target| *target == group.0[0] && target.is_single_in(scenario.topology()))
    };

    match fault {
        Fault::Isolate { group, from: Some(from) }
            if from.0.iter().all(|target| group.0.contains(target)) =>
        {
            let why = format!("cuts {group} off from itself; name another target in from");
            Err(Problem::contradiction("isolate", why))
        }
        Fault::OneWay { from, to: Some(to) } if from == to && is_single(from) => {
            let why = format!("cuts {from} off from itself; name another target in to");
            Err(Problem::contradiction("one_way", why))
        }
        Fault::Network { from: Some(from), to: Some(to), .. } if from == to && is_single(from) => {
            let why = format!("changes the link from {from} to itself; name another target in to");
            Err(Problem::contradiction("network", why))
        }
        Fault::Split(groups) => check_split(groups),
        Fault::Ring(group) => check_ring(scenario, group),
        Fault::Action(action) => check_action(scenario, action),
        _ => Ok(()),
    }
}

/// Refuses a split that separates a target from itself.
fn check_split(groups: &[Group]) -> Result<(), Problem> {
    let mut seen: Vec<Target> = Vec::new();
    for Group(targets) in groups {
        if let Some(target) = targets.iter().find(|target| seen.contains(target)) {
            let why = format!("has {target} on two sides; leave it on one");
            return Err(Problem::contradiction("split", why));
        }
        seen.extend(targets);
    }
    Ok(())
}

/// Refuses a ring that cuts no link.
fn check_ring(scenario: &Scenario, group: &Group) -> Result<(), Problem> {
    let members = usize::from(scenario.topology().members());

    let count = |target: &Target| match target.in_full() {
        Target::ALL => usize::from(scenario.cluster.nodes),
        Target::Of(PartId::Kind(kind), pick) => {
            pick.count(scenario.topology().hosts_of(&kind).len())
        }
        Target::Of(PartId::Shard(_), pick) => pick.count(members),
        _ => 1,
    };

    let nodes: usize = group.0.iter().map(count).sum();
    if nodes < RING_NODES_MIN {
        let why = format!(
            "needs at least {RING_NODES_MIN} nodes, or it cuts nothing; {group} is {nodes} here"
        );
        return Err(Problem::contradiction("ring", why));
    }
    Ok(())
}

/// Refuses an action that the variant lacks, or that gets more nodes than it takes.
fn check_action(scenario: &Scenario, action: &Action) -> Result<(), Problem> {
    if !action.exists_in(&scenario.variant) {
        let variants = action.rule.variants.iter().flatten().map(|name| format!("\"{name}\""));
        let why = format!("needs {} = {}", scenario.system().variant_field(), listed(variants));
        return Err(Problem::contradiction(&action.name, why));
    }

    let is_one =
        |group: &Group| matches!(group.0[..], [one] if one.is_single_in(scenario.topology()));
    if action.rule.takes == ArgumentKind::Node && !action.target.as_ref().is_some_and(is_one) {
        return Err(Problem::contradiction(&action.name, "takes one member at a time; name one"));
    }
    Ok(())
}
