//! The hosts and roles at which drawn faults aim.

use testbed::name::Name;
use testbed::spec::scenario::{Scenario, Target};

/// Whether the system keeps its data in services. One with moving shards is a store itself.
pub(crate) fn is_application(scenario: &Scenario) -> bool {
    services(scenario).next().is_some() && !scenario.variant().has_moving_shards()
}

/// Whether a target is a service that runs one of the shipped systems, or a part of one.
pub(crate) fn is_shipped_service(scenario: &Scenario, target: Target) -> bool {
    let mut hosts = scenario.topology().services().filter(|host| host.with_peers() == target);
    hosts.any(|host| scenario.topology().scope_of(host).system.dir.is_none())
}

/// The services that drawn faults may hit.
pub(crate) fn services(scenario: &Scenario) -> impl Iterator<Item = Target> + use<> {
    let has_machines = !scenario.sut.hooks.models_services();
    let names = scenario.variant().service_names().into_iter().filter(move |_| has_machines);
    names.map(|name| Target::whole_service(Name::new(&name)))
}

/// The roles of the system file at which drawn faults aim, besides the leader.
pub(crate) fn roles(scenario: &Scenario) -> Vec<Name> {
    let has_own = scenario.profile().has_system_file && scenario.topology().members() > 1;
    let roles = scenario.variant().roles.names();
    roles.filter(|role| has_own && *role != "leader").map(Name::new).collect()
}

/// All nodes as one target, and then each of those services.
pub(crate) fn all(scenario: &Scenario) -> impl Iterator<Item = Target> + use<> {
    [Target::ALL].into_iter().chain(services(scenario))
}

/// Whether an action is one of the nodes, or of the service, that a target names.
pub(crate) fn has_action_at(scenario: &Scenario, action: &str, target: Target) -> bool {
    let rule = scenario.system().base().actions.get(action);
    rule.is_some_and(|rule| rule.service == target.service())
}
