//! The hosts of a scenario, and which file describes each of them.
//!
//! ```text
//! scope shop.toml ─┬─ kind web ......... n1, n2
//!                  ├─ kind worker ...... n3
//!                  ├─ service mail ..... mail
//!                  └─ service store .... store-1, store-2, store-3: the nodes of
//!                       scope kv ── service coordination .... store-coordination
//! ```
//!
//! A [`Part`] is a named set of hosts. A [`Scope`] is one use of a system file, in which its
//! placeholders have their values. Both are views of a [`Topology`], and keep no state.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use super::endpoint::Endpoint;
use super::pick::PartId;
use crate::name::Name;
use crate::spec::system::{
    CAN_LOSE, NESTING, OrderedTable, PartSection, SERVICE_HOSTS_MAX, System, Template, Variant,
    nested_name, text,
};

/// Cluster that a scenario starts.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Number of nodes. Those that no shard needs are idle.
    pub nodes: u16,
    /// The parameters that the scenario or `--set` states. The others have their defaults.
    pub parameters: BTreeMap<String, toml::Value>,
}

/// The machines of a cluster, and the parameters with which they start.
#[derive(Clone, Copy, Debug)]
pub struct Topology<'a> {
    /// The system under test.
    pub system: &'a System,
    /// The variant that runs.
    pub variant: &'a Variant,
    /// Its size and its parameters.
    pub cluster: &'a Cluster,
}

/// One use of a system file: as the system under test, or as a service.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    topology: Topology<'a>,
    /// The service that it is. `None` for the system under test.
    pub service: Option<Name>,
    /// Its system.
    pub system: &'a System,
    /// The variant that runs.
    pub variant: &'a Variant,
}

/// A kind of node, or a service.
#[derive(Clone)]
pub struct Part<'a> {
    /// Its name in scenarios and reports.
    pub name: Name,
    /// Its name in the file that has it.
    pub own_name: &'a str,
    /// That file.
    pub scope: Scope<'a>,
    /// Its entry there.
    pub section: &'a PartSection,
    /// At least one.
    pub hosts: Vec<Endpoint>,
}

impl<'a> Topology<'a> {
    /// The file of the system under test.
    #[must_use]
    pub fn scope(self) -> Scope<'a> {
        Scope { topology: self, service: None, system: self.system, variant: self.variant }
    }

    /// That file, and then those of all services that are systems.
    #[must_use]
    pub fn scopes(self) -> Vec<Scope<'a>> {
        let services = self.scope().all_services();
        [self.scope()].into_iter().chain(services.iter().filter_map(Part::included)).collect()
    }

    /// The file whose commands a host runs.
    #[must_use]
    pub fn scope_of(self, host: Endpoint) -> Scope<'a> {
        let Some(service) = host.service() else { return self.scope() };
        self.included(&service).unwrap_or_else(|| self.scope_with(&service))
    }

    /// The system that a service is, if it is one.
    #[must_use]
    pub fn included(self, service: &str) -> Option<Scope<'a>> {
        let included = self.variant.service_named(service)?.included.as_ref()?;
        let service = Some(Name::new(service));
        Some(Scope {
            topology: self,
            service,
            system: &included.system,
            variant: included.variant(),
        })
    }

    /// The file that has the entry of a service.
    fn scope_with(self, service: &str) -> Scope<'a> {
        let outer = service.rsplit_once(NESTING).and_then(|(outer, _)| self.included(outer));
        outer.unwrap_or_else(|| self.scope())
    }

    /// The kinds of node, and all services.
    #[must_use]
    pub fn parts(self) -> Vec<Part<'a>> {
        [self.scope().kinds(), self.scope().all_services()].concat()
    }

    /// Whether the first start does more than a later one, apart from `setup`.
    #[must_use]
    pub fn has_costly_start(self) -> bool {
        self.parts().iter().any(|part| part.section.image.is_some() || part.section.init.is_some())
    }

    /// The one of these that has a name.
    #[must_use]
    pub fn part(self, name: &str) -> Option<Part<'a>> {
        self.parts().into_iter().find(|part| part.name == name)
    }

    /// The kind of a node, or the service of another host.
    #[must_use]
    pub fn part_of(self, host: Endpoint) -> Option<Part<'a>> {
        self.parts().into_iter().find(|part| part.hosts.contains(&host))
    }

    /// The entry of a host's kind or service, in the file whose commands it runs.
    #[must_use]
    pub fn section_of(self, host: Endpoint) -> Option<&'a PartSection> {
        let mut parts = self.scope_of(host).parts().into_iter();
        parts.find(|part| part.hosts.contains(&host)).map(|part| part.section)
    }

    /// The `files` of a host. Those of its kind replace those of all nodes that have the same path.
    pub fn files_of(self, host: Endpoint) -> impl Iterator<Item = (&'a str, &'a Template)> {
        let scope = self.scope_of(host);
        let own = self.section_of(host).map(|section| &section.files);
        let common = scope.variant.files.entries().filter(move |(path, _)| {
            scope.service == host.service() && own.is_none_or(|own| own.get(path).is_none())
        });
        own.into_iter().flat_map(OrderedTable::entries).chain(common)
    }

    /// The hosts of a kind or a service.
    #[must_use]
    pub fn hosts_of(self, part: &str) -> Vec<Endpoint> {
        self.part(part).map(|part| part.hosts).unwrap_or_default()
    }

    /// The hosts of all services.
    pub fn services(self) -> impl Iterator<Item = Endpoint> + use<> {
        let services = self.scope().all_services();
        Vec::from_iter(services.into_iter().flat_map(|service| service.hosts)).into_iter()
    }

    /// Number of the nodes that clients use. They come first.
    #[must_use]
    pub fn serving_nodes(self) -> u16 {
        let scope = self.scope();
        match scope.kind_sections().first() {
            Some((name, section)) => scope.stated_size(name, section).unwrap_or(1),
            None => self.cluster.nodes,
        }
    }

    /// The ids of the nodes.
    #[must_use]
    pub fn nodes(self) -> RangeInclusive<u64> {
        let first = self.stdio_parameter("first_node").unwrap_or(1).unsigned_abs();
        first..=first + u64::from(self.cluster.nodes) - 1
    }

    /// All hosts, in the order in which they start: the services, and then the nodes.
    pub fn hosts(self) -> impl Iterator<Item = Endpoint> + use<> {
        self.services().chain(self.nodes().map(Endpoint::Node))
    }

    /// Number of shards at the start. Nodes on pipes have no file with `sharding`, and state it in
    /// their parameter `groups`.
    #[must_use]
    pub fn shards(self) -> u16 {
        self.stdio_parameter("groups").map_or_else(|| self.scope().shards(), |count| count as u16)
    }

    /// Number of members of a shard at the start.
    #[must_use]
    pub fn members(self) -> u16 {
        self.scope().shard_size().unwrap_or_else(|| self.cluster.nodes.div_ceil(self.shards()))
    }

    /// Number of shards if every idle node is used. Only an action adds shards.
    #[must_use]
    pub fn shards_max(self) -> u16 {
        self.shards().max(self.cluster.nodes.checked_div(self.members()).unwrap_or(0))
    }

    /// The `can_lose` of `--set`, of the scenario or of the system file.
    #[must_use]
    pub fn stated_can_lose(self) -> Option<u16> {
        let of_file = self.variant.can_lose.as_ref().map(|count| *count.get_ref());
        self.count(CAN_LOSE).or(of_file)
    }

    /// Value of a parameter of the system, if it has one.
    #[must_use]
    pub fn parameter(self, name: &str) -> Option<&'a toml::Value> {
        let default = || self.variant.parameters.get(name)?.default_value();
        self.cluster.parameters.get(name).or_else(default)
    }

    /// Value of a parameter that counts nodes.
    pub(super) fn count(self, parameter: &str) -> Option<u16> {
        self.parameter(parameter)?.as_integer()?.try_into().ok()
    }

    /// A number in `systems/stdio.toml`, if the nodes are programs.
    pub(super) fn stdio_parameter(self, parameter: &str) -> Option<i64> {
        self.system.node_command().and(self.parameter(parameter)?.as_integer())
    }

    /// Whether the nodes are programs that can share and keep state only through messages and their
    /// data directories.
    #[must_use]
    pub fn is_hermetic(self) -> bool {
        self.system.node_command().is_some() && self.parameter("hermetic") == Some(&true.into())
    }

    /// Whether the nodes are programs whose run ends once it has become too costly.
    #[must_use]
    pub fn has_budget(self) -> bool {
        self.system.node_command().is_some() && self.parameter("budget") == Some(&true.into())
    }
}

impl<'a> Scope<'a> {
    /// The file that includes this one, and the entry with which it does.
    fn inclusion(self) -> Option<(Self, &'a PartSection)> {
        let service = self.service?;
        Some((self.topology.scope_with(&service), self.topology.variant.service_named(&service)?))
    }

    /// The directory in which its commands run. A shipped system has that of the including file.
    #[must_use]
    pub fn dir(self) -> &'a Path {
        let inherited = || self.inclusion().map_or(Path::new("."), |(outer, _)| outer.dir());
        self.system.dir.as_deref().unwrap_or_else(inherited)
    }

    /// The `user` of its servers, which is by default that of the including file.
    #[must_use]
    pub fn user(self) -> Option<&'a str> {
        self.variant.user.as_deref().or_else(|| self.inclusion()?.0.user())
    }

    /// The name of the copy of its file in the directory of a run.
    pub(crate) fn saved_name(self) -> String {
        self.service.map_or("system.toml".to_owned(), |service| format!("system-{service}.toml"))
    }

    /// The name that one of its parameters has in `--set`.
    #[must_use]
    pub fn setting(self, parameter: &str) -> String {
        match self.service {
            Some(service) => format!("{}.{parameter}", service.replace(NESTING, ".")),
            None => parameter.to_owned(),
        }
    }

    /// The value of a parameter, if it has one that needs no running cluster.
    #[must_use]
    pub fn parameter(self, name: &str) -> Option<String> {
        self.parameter_with(name, |outer, placeholder| outer.parameter(placeholder))
    }

    /// The value of a parameter: that of the scenario, or else of the outermost file that gives
    /// one. `value` has those of the placeholders in such a file.
    pub fn parameter_with(
        self,
        name: &str,
        value: impl Fn(Self, &str) -> Option<String>,
    ) -> Option<String> {
        let setting = self.setting(name);
        if let Some(stated) = self.topology.cluster.parameters.get(&setting) {
            return Some(text(stated));
        }

        let mut scope = self.topology.scope();
        let mut rest = setting.as_str();
        while let Some((service, inner)) = rest.split_once('.')
            && let Some(section) = scope.variant.services.get(service)
            && let Some(included) = self.topology.included(&scope.full_name(service))
        {
            // An unset placeholder leaves the parameter to the next file.
            if let Some(argument) = section.argument(inner)
                && let Ok(text) = argument.try_render(|name| value(scope, name).ok_or(()))
            {
                return Some(text);
            }
            scope = included;
            rest = inner;
        }
        self.variant.parameters.get(name)?.default_value().map(text)
    }

    /// The name in scenarios of one of its services.
    fn full_name(self, service: &str) -> Name {
        match self.service {
            Some(outer) => Name::new(&nested_name(&outer, service)),
            None => Name::new(service),
        }
    }

    fn number(self, parameter: &str) -> Option<u16> {
        self.parameter(parameter)?.parse().ok().filter(|number| *number > 0)
    }

    /// The number of hosts that the scenario or a file states for one of its parts.
    fn stated_size(self, name: &str, section: &PartSection) -> Option<u16> {
        let of_file = section.nodes.as_ref().map(|nodes| *nodes.get_ref());
        self.number(&format!("{name}.nodes")).or(of_file)
    }

    /// Number of its shards at the start. A system without `sharding` is one shard.
    #[must_use]
    pub fn shards(self) -> u16 {
        let sharding = self.variant.sharding.as_ref();
        sharding.and_then(|sharding| self.number(sharding.shards.get_ref())).unwrap_or(1)
    }

    /// The members of each shard, as far as they are known before the run. Unless the shards are
    /// fixed, all nodes count as one.
    #[must_use]
    pub fn fixed_shards(self) -> Vec<Vec<Endpoint>> {
        let nodes = self.nodes();
        let size = nodes.len().div_ceil(self.fixed_shard_count().into());
        nodes.chunks(size.max(1)).map(<[Endpoint]>::to_vec).collect()
    }

    /// Number of its [`fixed_shards`](Self::fixed_shards).
    #[must_use]
    pub fn fixed_shard_count(self) -> u16 {
        if self.variant.has_fixed_shards() { self.shards() } else { 1 }
    }

    /// Number of the nodes that its shards need.
    pub(super) fn nodes_of_shards(self) -> Option<u16> {
        Some(self.shards().saturating_mul(self.shard_size()?))
    }

    /// Number of members of a shard, if it has `sharding`.
    fn shard_size(self) -> Option<u16> {
        let sharding = self.variant.sharding.as_ref()?;
        Some(self.number(sharding.members.get_ref()).unwrap_or(1))
    }

    /// Number of its nodes unless another is stated.
    pub(super) fn default_size(self) -> u16 {
        let kinds = self.variant.kinds.entries();
        let sizes = kinds.map(|(name, kind)| self.stated_size(name, kind).unwrap_or(1));
        let of_file = self.variant.nodes.as_ref().map(|nodes| *nodes.get_ref());

        let known = sizes.reduce(u16::saturating_add).or(self.nodes_of_shards().max(of_file));
        known.unwrap_or(3)
    }

    /// Number of the hosts of one of its services.
    fn size_of(self, name: &str, section: &PartSection) -> u16 {
        let of_system = || Some(self.topology.included(&self.full_name(name))?.default_size());
        self.stated_size(name, section).or_else(of_system).unwrap_or(1)
    }

    /// What the file calls its nodes. Those of an included system are the members of a service.
    #[must_use]
    pub fn nodes(self) -> Vec<Endpoint> {
        match self.service {
            Some(service) => self.topology.hosts_of(&service),
            None => self.topology.nodes().map(Endpoint::Node).collect(),
        }
    }

    /// Those that clients use.
    #[must_use]
    pub fn serving(self) -> Vec<Endpoint> {
        self.kinds().into_iter().next().map_or_else(|| self.nodes(), |kind| kind.hosts)
    }

    fn kind_sections(self) -> Vec<(&'a str, &'a PartSection)> {
        let mut kinds: Vec<_> = self.variant.kinds.entries().collect();
        kinds.sort_by_key(|(name, _)| Some(*name) != self.variant.client().kind.as_deref());
        kinds
    }

    /// Its kinds of node. The one that clients use comes first.
    #[must_use]
    pub fn kinds(self) -> Vec<Part<'a>> {
        let mut taken = 0;
        let part = |(own_name, section): (&'a str, &'a PartSection)| {
            let size = usize::from(self.stated_size(own_name, section).unwrap_or(1));
            let hosts = self.nodes().into_iter().skip(taken).take(size).collect();
            taken += size;
            Part { name: Name::new(own_name), own_name, scope: self, section, hosts }
        };
        self.kind_sections().into_iter().map(part).collect()
    }

    /// Its services, in the order of the file.
    #[must_use]
    pub fn services(self) -> Vec<Part<'a>> {
        let part = |(own_name, section): (&'a str, &'a PartSection)| {
            // A scenario with more hosts is refused, and their names might be too long.
            let name = self.full_name(own_name);
            let hosts = match self.size_of(own_name, section).min(SERVICE_HOSTS_MAX + 1) {
                1 => vec![Endpoint::Service(name)],
                size => (1..=size).map(|number| Endpoint::member(name, number)).collect(),
            };
            Part { name, own_name, scope: self, section, hosts }
        };
        self.variant.services.entries().map(part).collect()
    }

    /// The same, each after the services of its own system.
    #[must_use]
    pub fn all_services(self) -> Vec<Part<'a>> {
        let mut all = Vec::new();
        for service in self.services() {
            all.extend(service.included().into_iter().flat_map(Self::all_services));
            all.push(service);
        }
        all
    }

    /// The kinds and the services that its file has.
    #[must_use]
    pub fn parts(self) -> Vec<Part<'a>> {
        [self.kinds(), self.services()].concat()
    }
}

impl<'a> Part<'a> {
    /// The system that it is, if it is one.
    #[must_use]
    pub fn included(&self) -> Option<Scope<'a>> {
        self.section.included.as_ref().and(self.scope.topology.included(&self.name))
    }

    /// Whether other parts start before it is ready, unless they depend on it.
    #[must_use]
    pub fn starts_in_background(&self) -> bool {
        self.section.image.is_some() && self.section.init.is_none()
    }

    /// The path of its `schema`.
    #[must_use]
    pub fn schema(&self) -> Option<PathBuf> {
        Some(self.scope.dir().join(self.section.schema.as_ref()?.get_ref()))
    }

    /// Its name in targets.
    #[must_use]
    pub fn id(&self) -> PartId {
        self.hosts[0].service().map_or(PartId::Kind(self.name), PartId::Service)
    }

    /// Whether it is a service whose members choose a leader.
    #[must_use]
    pub fn elects_leader(&self) -> bool {
        self.included().is_some_and(|inner| {
            inner.variant.has_leader() && self.hosts.len() > inner.shards().into()
        })
    }

    /// The services that must be ready before this service starts.
    #[must_use]
    pub fn dependencies(&self) -> Vec<Name> {
        let own = self.included().into_iter().flat_map(Scope::services);
        own.map(|service| service.name).chain(self.outer_dependencies()).collect()
    }

    /// What it needs of its file, and what that file needs as a service.
    fn outer_dependencies(&self) -> Vec<Name> {
        let stated = self.scope.variant.dependencies(self.own_name);
        let outer = self.scope.service.and_then(|service| self.scope.topology.part(&service));

        let inherited = outer.iter().flat_map(Self::outer_dependencies);
        stated.into_iter().map(|name| self.scope.full_name(name)).chain(inherited).collect()
    }
}
