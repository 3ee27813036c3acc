//! Validates `[cluster]`: the variant, the parameters of the system, and the number of nodes.

use toml::{Spanned, Value};

use super::trust;
use crate::problem::{Located, Problem};
use crate::spec::scenario::{Scenario, Scope};
use crate::spec::system::{CAN_LOSE, OrderedTable, SERVICE_HOSTS_MAX, text};

/// Sets the variant and the cluster of a scenario.
pub(super) fn read(
    scenario: &mut Scenario,
    written: Option<Spanned<OrderedTable<Spanned<Value>>>>,
) -> Located<()> {
    let table_at = written.as_ref().map_or(0..0, Spanned::span);
    let written = written.map(Spanned::into_inner).unwrap_or_default();
    let settings = scenario.system().settings.clone();
    let locate = |name: &str, problem: Problem| {
        let span = written.get(name).map_or(table_at.clone(), Spanned::span);
        (span, if settings.contains_key(name) { Problem::Setting(problem.into()) } else { problem })
    };

    for (name, value) in written.iter() {
        set(scenario, name.get_ref(), value.get_ref()).map_err(|problem| (name.span(), problem))?;
    }
    // `--set` overrides the file.
    scenario.cluster.parameters.extend(settings.clone());

    // The number of nodes comes last, since it depends on the parameters of the shards.
    let stated = scenario.cluster.parameters.remove("nodes");
    scenario.cluster.nodes = nodes(scenario, stated).map_err(|problem| locate("nodes", problem))?;

    for scope in scenario.topology().scopes() {
        check_service(scope).map_err(|(name, problem)| locate(&name, problem))?;
    }
    if scenario.topology().services().count() > SERVICE_HOSTS_MAX.into() {
        let why = format!("the services have more than {SERVICE_HOSTS_MAX} nodes; use fewer");
        return Err((table_at, Problem::Invalid(why)));
    }

    let most = i64::from(scenario.topology().members().saturating_sub(1));
    if let Some(stated) = scenario.topology().parameter(CAN_LOSE)
        && !stated.as_integer().is_some_and(|count| (0..=most).contains(&count))
    {
        return Err(locate(CAN_LOSE, Problem::range(CAN_LOSE, stated, format!("0 to {most}"))));
    }

    let hooks = scenario.sut.hooks;
    hooks.check_cluster(scenario).map_err(|(field, problem)| locate(field, problem))
}

/// Applies one field of the table.
fn set(scenario: &mut Scenario, name: &str, value: &Value) -> Result<(), Problem> {
    // TOML reads `db.nodes = 3` as a table.
    if let Some(table) = value.as_table()
        && scenario.variant().parameters.names().any(|known| known.starts_with(&format!("{name}.")))
    {
        return table
            .iter()
            .try_for_each(|(key, value)| set(scenario, &format!("{name}.{key}"), value));
    }

    let system = scenario.system();
    if name == "variant" || name == system.variant_field() {
        scenario.variant = system.variant(&text(value)).map_err(Problem::invalid)?.name;
        return Ok(());
    }

    match system.base().parameters.get(name) {
        Some(parameter) => {
            parameter.check(name, value)?;
            trust::check_parameter(system, name, value)?;
        }
        None if name == "nodes" || name == CAN_LOSE => {}
        None => return Err(system.no_parameter(name)),
    }
    scenario.cluster.parameters.insert(name.to_owned(), value.clone());
    Ok(())
}

/// The number of nodes. It must be enough for all shards.
fn nodes(scenario: &Scenario, stated: Option<Value>) -> Result<u16, Problem> {
    let system = scenario.system().base();
    let of_shards = scenario.topology().scope().nodes_of_shards();
    let mut nodes = scenario.topology().scope().default_size();

    if let Some(kind) = system.kinds.names().next()
        && stated.as_ref().is_some_and(|stated| stated.as_integer() != Some(nodes.into()))
    {
        let why = format!("is ambiguous in a system with kinds; name one, as in {kind}.nodes");
        return Err(Problem::contradiction("nodes", why));
    }

    // Without a system, no node can be added. The saved runs of version 0.4 have `nodes = 1`.
    if let Some(stated) = stated.filter(|_| nodes > 0) {
        check_fixed_size(scenario.topology().scope(), &stated)?;

        let least = of_shards.unwrap_or(1);
        let most = nodes.max(1000);
        nodes = match stated.as_integer().map(u16::try_from) {
            Some(Ok(count)) if (least..=most).contains(&count) => count,
            _ => return Err(Problem::range("nodes", stated, format!("{least} to {most}"))),
        };
    }

    Ok(nodes)
}

/// Refuses a number of nodes that is not that of the members of all fixed shards.
fn check_fixed_size(scope: Scope<'_>, nodes: &Value) -> Result<(), Problem> {
    if let Some(sharding) = &scope.variant.sharding
        && scope.variant.has_fixed_shards()
        && nodes.as_integer() != Some(scope.default_size().into())
    {
        let shards = scope.setting(sharding.shards.get_ref());
        let members = scope.setting(sharding.members.get_ref());
        let allowed = format!("{}; set {shards} or {members} instead", scope.default_size());
        return Err(Problem::range(&scope.setting("nodes"), nodes, allowed));
    }
    Ok(())
}

/// Checks the values that the system of a service gets. The error names the setting.
fn check_service(scope: Scope<'_>) -> Result<(), (String, Problem)> {
    if scope.service.is_none() {
        return Ok(());
    }

    for (name, parameter) in scope.variant.parameters.entries() {
        let Some(text) = scope.parameter(name) else { continue };
        let name = scope.setting(name);

        // A text has lost its type, and a parameter without a default does not show it.
        if parameter.check(&name, &text.as_str().into()).is_err() {
            parameter.check(&name, &parameter.parse(&text)).map_err(|problem| (name, problem))?;
        }
    }

    let name = scope.setting("nodes");
    let nodes = scope.nodes().len();
    check_fixed_size(scope, &(nodes as u32).into()).map_err(|problem| (name.clone(), problem))?;

    let least = scope.nodes_of_shards().unwrap_or(1);
    if nodes >= least.into() {
        return Ok(());
    }

    let allowed = format!("at least the {least} that its shards need");
    Err((name.clone(), Problem::range(&name, nodes, allowed)))
}
