//! `[kinds]` and `[services]`: the parts of a system, each a set of hosts that run the same.

use std::sync::{Arc, LazyLock};

use serde::Deserialize;
use toml::Spanned;

use super::{
    ContainerSection, Description, OrderedTable, Probe, Process, Restart, System, Template,
    Variant, text,
};
use crate::name::Name;

/// Joins the name of a service to that of a service of its own, or to the number of a member:
/// `store-coordination`, `db-2`. No name in a file has it, and it is valid in a host name.
pub(crate) const NESTING: char = '-';

/// Maximum number of the hosts of all services: each needs an address.
pub(crate) const SERVICE_HOSTS_MAX: u16 = 50;

/// Maximum number of the nodes of one kind.
pub(super) const KIND_NODES_MAX: u16 = 100;

/// The name of a service or a member within the service `outer`.
pub(crate) fn nested_name(outer: &str, inner: impl std::fmt::Display) -> String {
    format!("{outer}{NESTING}{inner}")
}

/// Splits the name of a member into that of its service, and its number.
pub(crate) fn split_member(host: &str) -> Option<(&str, u16)> {
    let (service, number) = host.rsplit_once(NESTING)?;
    Some((service, number.parse().ok()?))
}

/// An entry of `[kinds]` or `[services]`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub struct PartSection {
    /// Number of its hosts. Default: 1, or what `system` says.
    pub nodes: Option<Spanned<u16>>,
    /// The command. It must stay in the foreground.
    pub run: Option<Template>,
    /// Several commands, in place of `run`.
    #[serde(default)]
    pub process: Vec<Process>,
    /// The OCI image that its hosts run: a name, or the path of an archive.
    pub image: Option<Template>,
    /// What they change in that image.
    pub(super) container: Option<ContainerSection>,
    /// Whether a process that exits is started again. Default: the top-level `restart`.
    pub restart: Option<Restart>,
    /// Whether it does some work and exits, as a migration does. It is ready once it has succeeded.
    #[serde(default)]
    pub job: bool,
    /// A command that runs once for each host, before its first start.
    pub setup: Option<Template>,
    /// Succeeds once a host answers.
    pub ready: Option<Probe>,
    /// Commands by name, which must succeed on each host after the faults, and print nothing.
    #[serde(default)]
    pub invariants: OrderedTable<String>,
    /// Files of each host, by their paths in its directory.
    #[serde(default)]
    pub files: OrderedTable<Template>,
    /// Further host names of its first host, such as `order-db`.
    #[serde(default)]
    pub aliases: Vec<Spanned<String>>,
    /// What must be ready before it starts. Default: the services whose placeholders it uses.
    pub depends_on: Option<Vec<Spanned<String>>>,
    /// The parts with images that must have started before it, but need not be ready.
    #[serde(default)]
    pub after: Vec<Spanned<String>>,

    /// Services: a shipped system or the path of a system file, with an optional `:VARIANT`.
    pub system: Option<Spanned<String>>,
    /// Services: values for the parameters of `system`. They may have placeholders of this file.
    #[serde(default)]
    pub parameters: OrderedTable<toml::Value>,
    /// Services: a file of SQL statements, which run once the database is ready.
    pub schema: Option<Spanned<String>>,
    /// Services: a command that runs once the service is ready, such as a migration.
    pub init: Option<Template>,
    /// Services: the faults that the system survives. Default: those of `system`, or of the nodes.
    pub tolerates: Option<Vec<Spanned<String>>>,
    /// Services: whether every kind of operation must succeed while the service is down.
    #[serde(default)]
    pub optional: bool,

    /// What `system` names.
    #[serde(skip)]
    pub included: Option<Included>,
}

/// A system that is a service of another one.
#[derive(Debug)]
pub struct Included {
    /// The system.
    pub system: Arc<System>,
    pub(super) variant: Name,
}

impl Included {
    /// The variant that runs.
    #[must_use]
    pub fn variant(&self) -> &Variant {
        self.system.variant(&self.variant).expect("it was checked when the file was read")
    }
}

impl PartSection {
    /// The commands of its processes.
    pub fn commands(&self) -> impl Iterator<Item = &Template> {
        self.run.iter().chain(self.process.iter().map(|process| &process.run))
    }

    /// What it changes in its image.
    #[must_use]
    pub fn container(&self) -> &ContainerSection {
        static NOTHING: LazyLock<ContainerSection> = LazyLock::new(ContainerSection::default);
        self.container.as_ref().unwrap_or(&NOTHING)
    }

    /// The value that it gives to a parameter of its system.
    #[must_use]
    pub fn argument(&self, parameter: &str) -> Option<Template> {
        let (name, value) = self.parameters.iter().find(|(name, _)| name.get_ref() == parameter)?;
        Some(Template::new(name.span(), &text(value)))
    }

    /// All its texts with placeholders.
    #[must_use]
    pub fn templates(&self) -> Vec<Template> {
        let files = self.files.entries().map(|(_, file)| file);
        let ready = self.ready.iter().flat_map(Probe::templates);
        let arguments = self.parameters.names().filter_map(|name| self.argument(name));

        let own = self.commands().chain(&self.setup).chain(&self.init).chain(ready).chain(files);
        own.chain(self.container().templates()).cloned().chain(arguments).collect()
    }
}

impl Description {
    /// The systems of its services.
    pub fn included(&self) -> impl Iterator<Item = &Included> {
        self.services.entries().filter_map(|(_, service)| service.included.as_ref())
    }

    /// The service of a name, which may be one within an included system.
    #[must_use]
    pub fn service_named(&self, name: &str) -> Option<&PartSection> {
        let Some((outer, inner)) = name.split_once(NESTING) else { return self.services.get(name) };
        self.services.get(outer)?.included.as_ref()?.variant().service_named(inner)
    }

    /// The names of all services, with those within included systems.
    pub fn service_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (name, service) in self.services.entries() {
            let inner = service.included.iter().flat_map(|inner| inner.variant().service_names());
            names.extend(inner.map(|inner| nested_name(name, inner)));
            names.push(name.to_owned());
        }
        names
    }

    /// Whether a text has a placeholder with an address of a kind or a service.
    #[must_use]
    pub fn refers_to(&self, template: &Template, part: &str) -> bool {
        let has_address =
            |text: &Template| text.uses(&format!("{part}_ip")) || text.uses(&format!("{part}_ips"));
        let mut lists = self.lists.entries().filter(|(name, _)| template.uses(name));

        has_address(template)
            || lists.any(|(_, list)| {
                has_address(&list.each) || list.of.as_ref().is_some_and(|of| of.get_ref() == part)
            })
    }

    /// The same for a service, or whether a word of the text may be one of its host names.
    pub fn may_name(&self, template: &Template, service: &str) -> bool {
        let aliases = self.services.get(service).map_or(&[][..], |section| &section.aliases);
        let is_host = |word: &str| {
            word.split(NESTING).next() == Some(service)
                || aliases.iter().any(|alias| alias.get_ref() == word)
        };

        let is_separator = |sign: char| !sign.is_alphanumeric() && !"-_.".contains(sign);
        self.refers_to(template, service) || template.text().split(is_separator).any(is_host)
    }

    /// The parts of this file that start before one of them.
    #[must_use]
    pub fn dependencies(&self, name: &str) -> Vec<&str> {
        let Some(part) = self.services.get(name).or(self.kinds.get(name)) else {
            return Vec::new();
        };
        let earlier = part.depends_on.iter().flatten().chain(&part.after);
        let stated = earlier.map(|name| name.get_ref().as_str());
        if part.depends_on.is_some() {
            return stated.collect();
        }

        let templates = part.templates();
        let is_used = |other: &&str| templates.iter().any(|text| self.refers_to(text, other));
        self.services.names().filter(|other| *other != name).filter(is_used).chain(stated).collect()
    }

    /// Whether the file has commands for its nodes, and not only containers.
    #[must_use]
    pub fn has_processes(&self) -> bool {
        !self.process.is_empty() || !self.kinds.is_empty()
    }

    /// Whether its nodes can run only on the backend `docker`.
    #[must_use]
    pub fn has_only_containers(&self) -> bool {
        self.docker.is_some() && !self.has_processes()
    }
}
