//! Decides what each service of a Compose file becomes: a shipped system, a kind of node, a step of
//! the start-up, or a mark.

mod container;
mod program;
mod shell;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use testbed::problem::listed;
use testbed::spec::system::System;

use self::container::Container;
use self::program::Program;
use self::store::Store;
use super::compose::{Project, Service};
use super::draft::{Draft, Section};

/// The fields without an equivalent that change what runs, or what it reaches.
const ESSENTIAL: &str = "extends network_mode extra_hosts external_links volumes_from post_start \
    pre_stop devices provider";

/// Images that only run the user's code.
const RUNTIMES: &str = "python pypy uv node bun deno golang ruby rust php elixir openjdk \
    eclipse-temurin amazoncorretto maven gradle alpine busybox debian ubuntu";

/// The names of the tables, by those of the services.
type Names<'a> = BTreeMap<&'a str, String>;

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Store(Store),
    /// One of the user's programs that keeps running.
    Application,
    /// One that must exit before the others start, such as a migration.
    Job,
    /// An image that we do not ship.
    Unknown,
}

/// A service of the Compose file, with its table.
struct Part<'a> {
    container: Container<'a>,
    role: Role,
    section: Section,
    /// The lines of its `init`.
    init: Vec<String>,
}

/// The system file for a project. It is to be in `dir`.
pub(super) fn draft(project: &Project, dir: &Path) -> Draft {
    let mut draft = Draft { top: top_level(project), ..Draft::default() };
    let services = started(project, &mut draft.top);
    let names = table_names(&services);

    let mut parts = Vec::new();
    for service in &services {
        let mut section = Section::new(&names[service.name.as_str()]);
        let container = Container::new(project, service, dir, &mut section);
        let role = role(&container, &services, &parts);
        parts.push(Part { container, role, section, init: Vec::new() });
    }

    let mut kinds = Names::new();
    for part in &mut parts {
        part.describe(&services, &mut kinds);
    }
    attach_jobs(&mut parts);

    // Requests go to the first kind.
    parts.sort_by_key(|part| (part.role != Role::Application, part.container.port.is_none()));
    for Part { container, mut section, init, .. } in parts {
        if !init.is_empty() {
            section.set("init", format!("set -e\n{}", init.join("\n")));
        }
        if kinds.contains_key(container.service.name.as_str()) {
            draft.port = draft.port.or(container.port);
            draft.kinds.push(section);
        } else {
            draft.services.push(section);
        }
    }

    if draft.kinds.is_empty() {
        let mut section = Section::new(&free_name("app", &names));
        section.mark("put your application's command in `run`, unless your tests start it");
        section.set("run", "exec sleep infinity");
        section.set("ready", "true");
        draft.kinds.push(section);
    }
    draft
}

impl<'a> Part<'a> {
    /// Fills the table. If the part is a kind of node, it is added to `kinds`.
    fn describe(&mut self, services: &[&Service], kinds: &mut Names<'a>) {
        let Self { container, section, .. } = self;
        let service = container.service;

        match self.role {
            Role::Store(store) => self.init = store.describe(container, section),
            Role::Job => self.init = vec![format!("({})", Program::new(container).run(section))],
            Role::Application => Program::new(container).describe(section),
            Role::Unknown => Program::new(container).describe_unknown(section),
        }

        // All services start before the nodes, so a kind need not name them.
        let is_dependent = self.role == Role::Unknown && !service.depends_on.is_empty();
        if self.role == Role::Application || is_dependent {
            let awaited = service.depends_on.keys().filter_map(|name| kinds.get(name.as_str()));
            section.set_list("depends_on", awaited.cloned());
            kinds.insert(&service.name, section.name.clone());
        }

        let mut aliases = host_names(service, services);
        aliases.remove(section.name.as_str());
        section.set_list("aliases", aliases.into_iter().map(str::to_owned));
        report_other_fields(service, section);
    }
}

fn top_level(project: &Project) -> Section {
    let mut top = Section::default();
    for name in &project.variables.missing {
        top.mark(format!("the variable {name} is not set; replace ${{{name}}} by its value"));
    }
    if project.has_includes {
        top.mark("`include` was not read; convert the output of `docker compose config`");
    }
    if let Some(file) = &project.unread_override {
        top.mark(format!("{} was not read; if it applies, give init both files", file.display()));
    }
    top
}

/// The services that `docker compose up` starts.
fn started<'a>(project: &'a Project, top: &mut Section) -> Vec<&'a Service> {
    let profiles = project.variables.values.get("COMPOSE_PROFILES").map_or("", String::as_str);
    let is_active =
        |profile: &String| profiles.split(',').any(|name| name == profile || name == "*");

    let mut started = Vec::new();
    for service in &project.services {
        if service.replicas() == Some("0") {
            top.note(format!("Left out: {}, which has no replicas.", service.name));
        } else if service.profiles.is_empty() || service.profiles.iter().any(is_active) {
            started.push(service);
        } else {
            top.note(format!(
                "Left out: {}, since COMPOSE_PROFILES lacks its profile.",
                service.name
            ));
        }
    }
    started
}

/// `earlier` has all parts that the container depends on.
fn role(container: &Container<'_>, services: &[&Service], earlier: &[Part<'_>]) -> Role {
    let service = container.service;
    let is_store = |part: &Part<'_>| matches!(part.role, Role::Store(_));
    let mut awaited =
        earlier.iter().filter(|part| service.depends_on.contains_key(&part.container.service.name));
    let can_run_early = earlier.iter().any(is_store)
        && awaited.all(|part| is_store(part) || part.role == Role::Job);

    if can_run_early && services.iter().any(|other| other.awaits_exit_of(service)) {
        Role::Job
    } else if let Some(store) = Store::of(container) {
        Role::Store(store)
    } else if container.context.is_some() || is_among(container.image_name(), RUNTIMES) {
        Role::Application
    } else {
        Role::Unknown
    }
}

/// Moves the jobs into the `init` of the last store, which then waits for the other stores.
fn attach_jobs(parts: &mut Vec<Part<'_>>) {
    let jobs: Vec<_> = parts.extract_if(.., |part| part.role == Role::Job).collect();
    let mut stores = parts.iter_mut().filter(|part| matches!(part.role, Role::Store(_)));
    let Some(last) = stores.next_back().filter(|_| !jobs.is_empty()) else { return };

    last.section.set_list("depends_on", stores.map(|store| store.section.name.clone()));
    for job in jobs {
        last.section
            .note(format!("`init` runs {} once, before the nodes start.", job.section.name));
        last.section.adopt_comments(job.section);
        last.init.extend(job.init);
    }
}

fn table_names<'a>(services: &[&'a Service]) -> Names<'a> {
    // A name that is valid must not be taken by the replacement of another one.
    let mut written: Vec<&str> = services.iter().map(|service| service.name.as_str()).collect();
    written.sort_by_key(|name| !is_valid_name(name));

    let mut names = Names::new();
    for name in written {
        names.insert(name, free_name(name, &names));
    }
    names
}

fn free_name(wanted: &str, taken: &Names<'_>) -> String {
    let word = wanted.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    let similar = [word.clone(), word.to_lowercase(), format!("the_{word}")];
    let numbered = (1..=taken.len() + 1).map(|number| format!("service{number}"));

    let mut candidates = similar.into_iter().chain(numbered);
    candidates
        .find(|name| is_valid_name(name) && taken.values().all(|other| other != name))
        .expect("there are more numbers than names")
}

/// Asks the reader of system files, which knows the reserved words.
fn is_valid_name(name: &str) -> bool {
    let text = format!(
        "process = [{{ run = 'true' }}]\nservices.{name:?} = {{ run = 'true', nodes = 1 }}"
    );
    System::parse("", "", &[&text]).is_ok()
}

/// All names by which the other containers reach a service.
fn host_names<'a>(service: &'a Service, services: &[&'a Service]) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::from([service.name.as_str()]);
    names.extend(service.hostname.as_deref());
    names.extend(service.container_name.as_deref());

    let lists = service.networks.values().filter_map(|network| network["aliases"].as_sequence());
    names.extend(lists.flatten().filter_map(|alias| alias.as_str()));

    let links = services.iter().flat_map(|other| &other.links);
    names.extend(links.filter_map(|link| link.strip_prefix(&service.name)?.strip_prefix(':')));
    names
}

fn report_other_fields(service: &Service, section: &mut Section) {
    let fields = service.others.keys().filter(|field| !field.starts_with("x-"));
    let (essential, minor): (Vec<_>, Vec<_>) = fields.partition(|field| is_among(field, ESSENTIAL));

    for field in essential {
        section.mark(format!("`{field}` was not carried over; add what the program needs of it"));
    }
    if !minor.is_empty() {
        section.note(format!("Not carried over: {}.", listed(minor)));
    }
}

/// Whether a list with spaces has a word.
fn is_among(word: &str, list: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}
