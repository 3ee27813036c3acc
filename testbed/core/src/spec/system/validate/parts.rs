//! Checks `[kinds]` and `[services]`, as far as that needs no other file.

use toml::Spanned;

use super::{among, invalid};
use crate::problem::{Located, Problem, contradiction, out_of_range};
use crate::spec::system::part::{KIND_NODES_MAX, SERVICE_HOSTS_MAX};
use crate::spec::system::{Description, OrderedTable, PartSection};

pub(super) fn check(system: &Description) -> Located<()> {
    for (name, section) in system.kinds.iter() {
        kind(system, name, section)?;
    }
    for (name, section) in system.services.iter() {
        service(system, name, section)?;
    }

    for (name, section) in system.kinds.iter().chain(system.services.iter()) {
        image(system, name, section)?;
    }

    if let Some(kind) = &system.client().kind {
        let kind = Spanned::new(system.client.span(), kind.clone());
        among(&kind, "kind", system.kinds.names().collect())?;
    }
    for (_, list) in system.lists.entries() {
        let Some(of) = &list.of else { continue };
        among(of, "of", system.kinds.names().chain(system.services.names()).collect())?;
        if list.of_shard {
            return Err(contradiction(of, "of", "and of_shard both select hosts; remove one"));
        }
    }
    aliases(system)?;
    order(&system.services, "services", system)?;
    order(&system.kinds, "kinds", system)
}

/// Refuses an alias that is no host name, or that would stand for two hosts.
fn aliases(system: &Description) -> Located<()> {
    let parts = || system.services.entries().chain(system.kinds.entries());
    let mut taken: Vec<&str> =
        parts().map(|(name, _)| name).chain(["localhost", "clients"]).collect();

    for alias in parts().flat_map(|(_, part)| &part.aliases) {
        let text = alias.get_ref().as_str();
        let is_allowed = |sign: char| sign.is_ascii_alphanumeric() || "-_.".contains(sign);
        if text.is_empty() || !text.chars().all(is_allowed) {
            return Err(out_of_range(alias, "the alias", "letters, digits and -_."));
        }
        if taken.contains(&text) {
            let why = format!("the host name {text} would lead to two parts; choose another alias");
            return invalid(alias.span(), why);
        }
        taken.push(text);
    }
    Ok(())
}

/// The first of some fields that is given.
fn first_given(fields: &[(&'static str, bool)]) -> Option<&'static str> {
    fields.iter().find(|(_, is_given)| *is_given).map(|(field, _)| *field)
}

fn size(section: &PartSection, max: u16) -> Located<()> {
    match &section.nodes {
        Some(nodes) if !(1..=max).contains(nodes.get_ref()) => {
            Err(out_of_range(nodes, "nodes", format!("1 to {max}")))
        }
        _ => Ok(()),
    }
}

/// The fields that say what a part runs. An image is only the place for a command that is stated.
fn own_sources(section: &PartSection) -> [(&'static str, bool); 3] {
    [
        ("run", section.run.is_some()),
        ("process", !section.process.is_empty()),
        ("image", section.image.is_some() && section.commands().next().is_none()),
    ]
}

/// Checks the fields that need an image.
fn image(system: &Description, name: &Spanned<String>, section: &PartSection) -> Located<()> {
    let given = first_given(&[("container", section.container.is_some()), ("job", section.job)]);
    if let Some(field) = given.filter(|_| section.image.is_none()) {
        return Err(contradiction(name, field, "needs `image`; add that, or remove it"));
    }
    if section.job && !section.invariants.is_empty() {
        let why = "need a machine that runs, and a job has ended; move them to another service";
        return Err(contradiction(name, "invariants", why));
    }
    if let Some((name, _)) = section.invariants.iter().find(|(_, script)| script.trim().is_empty())
    {
        return Err(contradiction(name, name.get_ref(), "is an invariant without a command"));
    }
    if section.container().tmpfs.iter().any(|dir| dir.is_relative() || dir.parent().is_none()) {
        return Err(contradiction(name, "tmpfs", "needs absolute paths below /"));
    }

    // Services start before all nodes.
    let is_kind = system.kinds.get(name.get_ref()).is_some();
    let earlier = system.services.entries().chain(system.kinds.entries().filter(|_| is_kind));
    let images =
        Vec::from_iter(earlier.filter(|(_, other)| other.image.is_some()).map(|(name, _)| name));
    section.after.iter().try_for_each(|other| among(other, "after", images.clone()))
}

fn kind(system: &Description, name: &Spanned<String>, kind: &PartSection) -> Located<()> {
    if let Some(field) = first_given(&[
        ("nodes", system.nodes.is_some()),
        ("sizes", !system.sizes.is_empty()),
        ("sharding", system.sharding.is_some()),
        ("[[process]]", !system.process.is_empty()),
        ("[docker]", system.docker.is_some()),
    ]) {
        let why = "is for a system whose nodes are all alike, and this one has [kinds]; remove it";
        return Err(contradiction(name, field, why));
    }

    if let Some(field) = first_given(&[
        ("system", kind.system.is_some()),
        ("parameters", !kind.parameters.is_empty()),
        ("schema", kind.schema.is_some()),
        ("init", kind.init.is_some()),
        ("tolerates", kind.tolerates.is_some()),
        ("optional", kind.optional),
    ]) {
        let why = format!("applies only to services; remove it, or move {name} to [services]");
        return Err(contradiction(name, field, why));
    }

    let sources = own_sources(kind);
    if sources.iter().filter(|(_, is_given)| *is_given).count() != 1 {
        return Err((name.span(), Problem::exactly_one("a kind", &sources, "run, process, image")));
    }
    for other in kind.depends_on.iter().flatten() {
        among(other, "depends_on", system.services.names().chain(system.kinds.names()).collect())?;
    }
    size(kind, KIND_NODES_MAX)
}

fn service(system: &Description, name: &Spanned<String>, service: &PartSection) -> Located<()> {
    let sources = [&[("system", service.system.is_some())], &own_sources(service)[..]].concat();
    let count = sources.iter().filter(|(_, is_given)| *is_given).count();
    if count > 1 || (count == 0 && system.docker.is_none()) {
        let problem = Problem::exactly_one("a service", &sources, "system, run, process, image");
        return Err((name.span(), problem));
    }

    if service.system.is_some() {
        if let Some(field) = first_given(&[
            ("restart", service.restart.is_some()),
            ("setup", service.setup.is_some()),
            ("ready", service.ready.is_some()),
            ("files", !service.files.is_empty()),
        ]) {
            let why = format!("comes from the system of {name}; use `parameters` or `init`");
            return Err(contradiction(name, field, why));
        }
    } else if let Some(field) = first_given(&[
        ("parameters", !service.parameters.is_empty()),
        ("schema", service.schema.is_some()),
    ]) {
        return Err(contradiction(name, field, "needs a service with `system`; remove it"));
    } else if service.init.is_some() && service.ready.is_none() && service.image.is_none() {
        return Err(contradiction(name, "init", "runs once the service answers; add `ready`"));
    }

    for other in service.depends_on.iter().flatten() {
        among(other, "the service", system.services.names().collect())?;
    }
    size(service, SERVICE_HOSTS_MAX)
}

/// Refuses services, or kinds, that wait for each other.
fn order(parts: &OrderedTable<PartSection>, noun: &str, system: &Description) -> Located<()> {
    let mut waiting: Vec<&str> = parts.names().collect();
    let awaited = |name, waiting: &[&str]| {
        system.dependencies(name).into_iter().find(|other| waiting.contains(other))
    };
    while let Some(free) = waiting.iter().position(|name| awaited(*name, &waiting).is_none()) {
        waiting.remove(free);
    }

    // Each of the rest waits for another one, so any path among them ends in a cycle.
    let mut path = Vec::new();
    let mut next = waiting.first().copied();
    while let Some(name) = next.filter(|name| !path.contains(name)) {
        path.push(name);
        next = awaited(name, &waiting);
    }
    let is_repeated = |name: &&Spanned<String>| Some(name.get_ref().as_str()) == next;
    let Some(first) = super::keys(parts).find(is_repeated) else { return Ok(()) };

    let cycle: Vec<_> = path.into_iter().skip_while(|name| name != first.get_ref()).collect();
    let why = format!(
        "the {noun} form a cycle, in which each waits for the next: {} -> {first}; give \
         `depends_on = []` to one that can start without the others",
        cycle.join(" -> ")
    );
    invalid(first.span(), why)
}
