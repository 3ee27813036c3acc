//! Checks that the parts of a system file fit together, and that all its placeholders are known.

mod parts;

use std::time::Duration;

use toml::Spanned;

use super::{
    ArgumentKind, Builtin, Client, Description, OrderedTable, Probe, PromiseLists, Role, Serves,
    Template, http,
};
use crate::name::Name;
use crate::problem::{Located, Problem, Span, choices, out_of_range};
use crate::workload;

/// Placeholders that every text has.
const OF_CLUSTER: [&str; 8] =
    ["nodes", "first_ip", "shared", "variant", "seed", "user", "timeout_ms", "nodes_minus_one"];
/// The placeholders that are specific to one node or service.
pub(super) const OF_HOST: [&str; 4] = ["id", "name", "ip", "dir"];
/// The placeholders that a node has if the system has fixed shards.
pub(super) const OF_SHARD: [&str; 2] = ["shard", "shard_first_ip"];

/// Words that scenario files use as targets and as fields of a fault, besides its kinds.
const RESERVED: &str = "follower writer replica shard majority minority any node idle all clients \
    at when after start_by until for point caller parameters";

/// Further words that would be ambiguous as the name of a kind or a service.
const NO_PARTS: [&str; 4] = ["first", "shard_first", "leader", "localhost"];

/// What a system file must know of the faults that every system has.
pub(crate) struct FaultNames {
    /// The fields of a scenario. No role, service or action may have such a name.
    pub(crate) kinds: Vec<String>,
    /// What `tolerates` may list besides actions.
    pub(crate) tolerable: Vec<String>,
}

pub(crate) fn is_reserved(word: &str, faults: &FaultNames) -> bool {
    let of_faults = faults.kinds.iter().map(String::as_str);
    RESERVED.split_whitespace().chain(NO_PARTS).chain(of_faults).any(|reserved| reserved == word)
}

/// Whether a name is that of a node, and also of the kind that has just this node.
fn is_only_node(system: &Description, name: &str) -> bool {
    let mut kinds = Vec::from_iter(system.kinds.entries());
    kinds.sort_by_key(|(kind, _)| Some(*kind) != system.client().kind.as_deref());

    let single = kinds.into_iter().take_while(|(_, kind)| kind.nodes.is_none());
    (1..).zip(single).any(|(id, (kind, _))| kind == name && name == format!("n{id}"))
}

fn invalid<T>(span: Span, message: impl Into<String>) -> Located<T> {
    Err((span, Problem::Invalid(message.into())))
}

/// Checks one variant of a system, and returns its first error. `variants` has the names of all.
pub(super) fn check(system: &Description, variants: &[String], faults: &FaultNames) -> Located<()> {
    if let Some(nodes) = &system.nodes
        && !(1..=1000).contains(nodes.get_ref())
    {
        return Err(out_of_range(nodes, "nodes", "1 to 1000"));
    }
    if !system.has_processes() && system.docker.is_none() {
        return invalid(0..0, "nothing starts a node; add [[process]] with `run`, or [docker]");
    }

    fixed_shards(system)?;
    client(system)?;
    names(system, faults)?;
    parts::check(system)?;
    paths(system)?;
    isolation(system)?;
    scenario_defaults(system, faults)?;
    promises(system)?;
    sharding(system)?;
    actions(system, variants)?;
    triggers(system)?;
    containers(system)?;
    placeholders(system)?;
    probes(system)
}

fn fixed_shards(system: &Description) -> Located<()> {
    if system.has_fixed_shards() {
        if let Some(nodes) = &system.nodes {
            return invalid(nodes.span(), "the shards decide the number of nodes; remove nodes");
        }
    } else if let Some((name, _)) = system.lists.iter().find(|(_, list)| list.of_shard) {
        return invalid(name.span(), "of_shard needs `sharding` without [events]");
    }
    Ok(())
}

fn client(system: &Description) -> Located<()> {
    if !system.has_client() {
        return without_client(system);
    }

    let span = system.client.span();
    let client = system.client();

    if client.builtin.is_some() == client.run.is_some() {
        let fields = [("builtin", client.builtin.is_some()), ("run", client.run.is_some())];
        return Err((span, Problem::exactly_one("[client]", &fields, "builtin, run")));
    }
    if let Some(field) = misplaced_field(client) {
        return invalid(span, format!("{field} does not apply to this client; remove it"));
    }

    let has_workload = workload::ALL.iter().any(|kind| client.lacking(kind).is_empty());
    if !has_workload && !client.is_http() {
        let why = "operations fit no workload; list all requests of one, such as read and write, \
                   read and add, or txn";
        return invalid(span, why);
    }
    Ok(())
}

/// Refuses a probe that would ask the client of a system that has none.
fn without_client(system: &Description) -> Located<()> {
    let probe = &system.probe;
    let of_roles = system
        .roles
        .entries()
        .filter_map(|(_, role)| if let Role::Probe(probe) = role { Some(probe) } else { None });
    let mut probes =
        [&probe.ready, &probe.settled, &probe.last].into_iter().flatten().chain(of_roles);

    match probes.find(|probe| probe.asks_client()) {
        Some(probe) => invalid(probe.span(), "there is no [client]; use tcp, http or a command"),
        None => Ok(()),
    }
}

/// The first field or operation of `[client]` that belongs to another kind of client.
fn misplaced_field(client: &Client) -> Option<&'static str> {
    let is = |builtin| client.builtin == Some(builtin);
    let is_sql = is(Builtin::Postgres) || is(Builtin::Mysql);
    let known = client.builtin.map(Builtin::requests).unwrap_or_default();
    let foreign =
        client.operations.iter().flatten().copied().find(|request| !known.contains(request));

    let fields = [
        ("address", client.address.is_some() && client.run.is_some()),
        ("operations", client.operations.is_some() && client.is_http()),
        ("requests", !client.requests.is_empty() && !client.is_http()),
        ("setup", !client.setup.is_empty() && !client.is_http()),
        ("login", !client.login.is_empty() && !client.is_http()),
        ("headers", !client.headers.is_empty() && !client.is_http()),
        ("statuses", !client.statuses.is_empty() && !client.is_http()),
        ("levels", client.levels.is_some() && client.builtin.is_some()),
        (foreign.unwrap_or_default(), foreign.is_some() && client.builtin.is_some()),
        ("serializable", client.serializable && !is(Builtin::Etcd)),
        ("sync", client.sync && !is(Builtin::Zookeeper)),
        ("sentinel", client.sentinel.is_some() && !is(Builtin::Redis)),
        ("wait", client.wait > 0 && !is(Builtin::Redis)),
        ("wait_aof", client.wait_aof && !is(Builtin::Redis)),
        ("unfenced", client.unfenced && !known.contains(&"lock")),
        ("direct", client.direct && !is(Builtin::Nats)),
        ("isolation", client.isolation.is_some() && !is_sql),
        ("user", client.user.is_some() && !is_sql),
        ("password", client.password.is_some() && !is_sql && !is(Builtin::Redis)),
        ("database", client.database.is_some() && !is_sql),
        ("primaries", client.primaries.is_some() && !is_sql),
    ];
    fields.into_iter().find(|(_, is_misplaced)| *is_misplaced).map(|(field, _)| field)
}

/// The names in a table, with their positions.
fn keys<T>(table: &OrderedTable<T>) -> impl Iterator<Item = &Spanned<String>> {
    table.iter().map(|(name, _)| name)
}

/// Refuses names that would be ambiguous: in a scenario, or as placeholders.
fn names(system: &Description, faults: &FaultNames) -> Located<()> {
    let mut words: Vec<&str> = RESERVED.split_whitespace().collect();
    words.extend(faults.kinds.iter().map(String::as_str));
    let parts = || keys(&system.services).chain(keys(&system.kinds));
    for name in keys(&system.roles).chain(parts()).chain(keys(&system.actions)) {
        Name::read(name.get_ref(), name.span())?;
        claim(name, &mut words)?;
    }

    // A service has a directory of its name beside those of the nodes, and `{NAME_ip}`.
    for name in parts() {
        let text = name.get_ref().as_str();
        let is_node = text.strip_prefix('n').is_some_and(|id| id.parse::<u64>().is_ok());
        if (is_node && !is_only_node(system, text)) || NO_PARTS.contains(&text) {
            return invalid(name.span(), format!("the name {text} is in use; choose another"));
        }
    }

    let mut placeholders = [&OF_CLUSTER[..], &OF_HOST, &["argument", super::CAN_LOSE]].concat();
    if system.has_fixed_shards() {
        placeholders.extend(OF_SHARD);
    }
    for name in keys(&system.parameters).chain(keys(&system.lists)) {
        claim(name, &mut placeholders)?;
    }
    Ok(())
}

/// Adds a name to those that are taken. It must be a word, and still free.
fn claim<'a>(name: &'a Spanned<String>, taken: &mut Vec<&'a str>) -> Located<()> {
    let text = name.get_ref().as_str();
    let is_word = text.starts_with(|letter: char| letter.is_ascii_lowercase())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if !is_word {
        return Err(out_of_range(name, "the name", "a word of letters, digits and _"));
    }

    if taken.contains(&text) {
        return invalid(name.span(), format!("the name {text} is in use; choose another"));
    }
    taken.push(text);
    Ok(())
}

/// Refuses paths that could leave the directory of a node or a service.
fn paths(system: &Description) -> Located<()> {
    let parts = system.services.entries().chain(system.kinds.entries());
    for path in keys(&system.files).chain(parts.flat_map(|(_, part)| keys(&part.files))) {
        if path.get_ref().split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(out_of_range(path, "the file", "a path in {dir}, such as \"data/myid\""));
        }
    }
    Ok(())
}

/// Refuses commands that reach another machine through its files.
fn isolation(system: &Description) -> Located<()> {
    let is_socket = |word: &&str| word.starts_with("/tmp/") && word.contains(".sock");
    let client = system.client().run.as_ref().map_or("", Template::text);

    let of_kinds = system.kinds.entries().flat_map(|(_, kind)| kind.commands().chain(&kind.setup));
    let of_all = system.process.iter().map(|process| &process.run).chain(&system.setup);
    for command in of_all.chain(of_kinds) {
        if command.text().contains("{dir}/../") {
            let why = "a node sees only its own {dir}, and nothing in {dir}/..; pass files between \
                       nodes through {shared}";
            return invalid(command.span(), why);
        }

        let words = command.text().split([' ', '\n', '=', ':', '"', '\'']);
        if let Some(socket) = words.filter(is_socket).find(|socket| client.contains(socket)) {
            let why = format!(
                "the client cannot reach {socket}, because each machine has its own /tmp; put the \
                 socket in {{dir}} or {{shared}}"
            );
            return invalid(command.span(), why);
        }
    }
    Ok(())
}

/// Refuses a name that is not among the known ones.
pub(super) fn among(name: &Spanned<String>, field: &str, known: Vec<&str>) -> Located<()> {
    if known.contains(&name.get_ref().as_str()) {
        return Ok(());
    }
    Err(out_of_range(name, field, choices(name.get_ref(), known)))
}

/// Checks what a scenario may leave to the system: its faults, its workload and its size.
fn scenario_defaults(system: &Description, faults: &FaultNames) -> Located<()> {
    let common = faults.tolerable.iter().map(String::as_str);
    for fault in system.tolerates.iter().flatten() {
        among(fault, "the fault", common.clone().chain(system.actions.names()).collect())?;
    }
    // The actions of an included system are known only once that has been read.
    for (_, service) in system.services.entries().filter(|(_, service)| service.system.is_none()) {
        for fault in service.tolerates.iter().flatten() {
            among(fault, "the fault", common.clone().collect())?;
        }
    }

    system.check_workloads()?;

    let members = system.nodes.as_ref().map_or(3, |nodes| *nodes.get_ref());
    if let Some(can_lose) = &system.can_lose
        && system.sharding.is_none()
        && system.kinds.is_empty()
        && *can_lose.get_ref() >= members
    {
        return Err(out_of_range(can_lose, "can_lose", format!("0 to {}", members - 1)));
    }

    if let Some(cpus) = &system.cpus
        && !(1..=32).contains(cpus.get_ref())
    {
        return Err(out_of_range(cpus, "cpus", "1 to 32"));
    }

    for size in &system.sizes {
        let nodes = *size.get_ref();
        if !(1..=100).contains(&nodes) {
            return Err(out_of_range(size, "sizes", "1 to 100"));
        }
        if system.sharding.is_some() {
            return invalid(size.span(), "the shards decide the number of nodes; remove sizes");
        }
    }
    Ok(())
}

/// Checks that the runner can observe what the promises and the final reads need.
fn promises(system: &Description) -> Located<()> {
    for promise in system.promises.iter().flat_map(PromiseLists::all) {
        if promise.get_ref().needs_events() && system.events.is_none() {
            return invalid(promise.span(), system.needs_events(*promise.get_ref()));
        }
    }

    if let Some(timeout) = &system.recovery_timeout
        && !(Duration::from_secs(1)..=Duration::from_hours(24)).contains(&timeout.get_ref().0)
    {
        return invalid(timeout.span(), "recovery_timeout must be between 1s and 24h");
    }
    if system.client().serves == Some(Serves::Leader) && !system.has_leader() {
        let why =
            "serves = \"leader\" needs the role `leader`; add it to [roles], or remove serves";
        return invalid(system.client.span(), why);
    }
    Ok(())
}

fn sharding(system: &Description) -> Located<()> {
    let Some(sharding) = &system.sharding else { return Ok(()) };

    let mut counts = Vec::new();
    for (name, parameter) in system.parameters.entries() {
        if let Some(toml::Value::Integer(1..)) = parameter.default_value() {
            counts.push(name);
        }
    }

    for name in &sharding.quorums {
        among(name, "the parameter", system.parameters.names().collect())?;
    }
    for name in [&sharding.shards, &sharding.members] {
        among(name, "the parameter", counts.clone())?;
    }
    Ok(())
}

fn actions(system: &Description, variants: &[String]) -> Located<()> {
    for (name, action) in system.actions.iter() {
        for service in [&action.isolates, &action.disables].into_iter().flatten() {
            among(service, "the service", system.services.names().collect())?;
        }
        for variant in action.variants.iter().flatten() {
            among(variant, "the variant", variants.iter().map(String::as_str).collect())?;
        }
        if action.isolates.is_some() && action.takes == ArgumentKind::Argument {
            return invalid(name.span(), "isolates needs a target; remove `takes`");
        }
    }
    Ok(())
}

fn triggers(system: &Description) -> Located<()> {
    for (name, trigger) in system.triggers.iter() {
        let role = trigger.role.as_ref().map(|role| Spanned::new(name.span(), role.clone()));
        match (&trigger.event, role) {
            (Some(_), None) => {}
            (None, Some(role)) => among(&role, "the role", system.roles.names().collect())?,
            _ => return invalid(name.span(), "a trigger needs exactly one of event, role"),
        }
    }
    Ok(())
}

fn probes(system: &Description) -> Located<()> {
    for ready in system.services.entries().filter_map(|(_, service)| service.ready.as_ref()) {
        if ready.asks_client() {
            return invalid(ready.span(), "a service has no client; use tcp, http or a command");
        }
    }

    for (_, role) in system.roles.entries() {
        if let Role::Probe(probe) = role
            && !probe.is_of_nodes(&system.node_placeholders())
            && !probe.can_name_nodes()
        {
            let why = "this request cannot tell which node has the role; send it to {ip}, or put \
                       the part of `expect` that names the node in parentheses";
            return invalid(probe.span(), why);
        }
    }
    Ok(())
}

fn containers(system: &Description) -> Located<()> {
    for name in system.docker.iter().flat_map(|docker| keys(&docker.services)) {
        among(name, "the service", system.services.names().collect())?;
    }
    Ok(())
}

/// Checks that each template uses only the placeholders that have a value where it is rendered.
fn placeholders(system: &Description) -> Located<()> {
    // These are rendered before a cluster exists.
    let parameters: Vec<String> = system.parameters.names().map(str::to_owned).collect();
    if let Some(detection) = &system.failure_detection {
        detection.check(&parameters)?;
    }
    if let Some(install) = &system.install {
        install.version.check(&parameters)?;
    }
    for (_, part) in system.services.entries().chain(system.kinds.entries()) {
        part.image.iter().try_for_each(|image| image.check(&parameters))?;
    }

    let of_node = system.node_placeholders();
    let mut of_cluster = parameters;
    of_cluster.extend(OF_CLUSTER.map(str::to_owned));
    for part in system.services.names().chain(system.kinds.names()) {
        of_cluster.extend([format!("{part}_ip"), format!("{part}_ips")]);
    }

    // Lists cannot be nested.
    let mut in_lists = [&of_node[..], &of_cluster].concat();
    in_lists.retain(|name| system.lists.get(name).is_none());
    let mut lists = Vec::new();
    for (name, list) in system.lists.entries() {
        list.each.check(&in_lists)?;
        if !list.of_shard {
            lists.push(name.to_owned());
        }
    }

    let everywhere = [lists, of_cluster].concat();
    for observer in &system.observer {
        observer.run.check(&everywhere)?;
    }

    let at_node = [&of_node[..], &everywhere].concat();
    let with_argument = [&["argument".to_owned()], &everywhere[..]].concat();
    for (_, action) in system.actions.entries() {
        let takes_argument = action.takes == ArgumentKind::Argument;
        for command in action.run.iter().chain(&action.heal) {
            command.check(if takes_argument { &with_argument } else { &at_node })?;
        }
        if let Some(title) = &action.title {
            let value = if takes_argument { "argument" } else { "target" };
            title.check(&[value.to_owned()])?;
        }
    }

    // A service belongs to no shard, and a system with kinds has none.
    let at_host = [&OF_HOST.map(str::to_owned), &everywhere[..]].concat();
    for (_, part) in system.services.entries().chain(system.kinds.entries()) {
        part.templates().iter().try_for_each(|template| template.check(&at_host))?;
    }

    if system.client().is_http() {
        http::validate::check(system, &at_node)?;
    }
    node_templates(system).into_iter().try_for_each(|template| template.check(&at_node))
}

/// The templates that may use the placeholders of a node, apart from those of actions.
fn node_templates(system: &Description) -> Vec<&Template> {
    let client = system.client();
    let probe = &system.probe;
    let commands = [&system.setup, &system.bootstrap, &client.run];
    let of_builtin =
        [&client.address, &client.user, &client.password, &client.database, &client.primaries];

    let mut templates: Vec<&Template> = commands.into_iter().chain(of_builtin).flatten().collect();
    let probes = [&probe.ready, &probe.settled, &probe.last];
    templates.extend(probes.into_iter().flatten().flat_map(Probe::templates));
    templates.extend(system.process.iter().map(|process| &process.run));
    templates.extend(system.files.entries().map(|(_, file)| file));
    templates.extend(system.command.env.entries().map(|(_, value)| value));
    for (_, role) in system.roles.entries() {
        if let Role::Probe(probe) = role {
            templates.extend(probe.templates());
        }
    }

    if let Some(docker) = &system.docker {
        let of_services = docker.services.entries().map(|(_, container)| container);
        for container in of_services.chain([&docker.node]) {
            templates.extend(container.command.iter().flatten());
            templates.extend(&container.user);
            templates.extend(&container.volumes);
            templates.push(&container.service);
        }
    }
    templates
}
