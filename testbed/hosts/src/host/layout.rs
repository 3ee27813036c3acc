//! Layout of a cluster: the address and the directory of each host, and so the values of the
//! placeholders. A host is a node or a service.
//!
//! ```text
//! SUBNET.i          node i           SANDBOX/ni/      its files, its logs, and data/
//! SUBNET.(201 + k)  service host k   SANDBOX/NAME/
//! SUBNET.254        the clients      SANDBOX/clients/ {shared}; logs of clients and observers
//! ```
//!
//! A host with an image may state another address.

mod container;
mod exits;
mod network;
mod placeholders;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use checker::text::quoted;
use nix::unistd::getuid;
use parking_lot::Mutex;
use root::Root;
use testbed::cluster::Endpoint;
use testbed::installed::search_path;
use testbed::paths::real_path;
use testbed::plan::Plan;
use testbed::run::assertions::Assertions;
use testbed::run::subject::normalized;
use testbed::run::variables::{PROXIES, locates_code};
use testbed::spec::scenario::{Parameters, Scenario, Scope};
use testbed::spec::system::{NodeCommand, PartSection, Probe, Template, Variant};
use tokio::time::Instant;

pub(crate) use self::container::Container;
pub(crate) use self::exits::Exit;
use self::exits::Exits;
use super::data::Listing;
use super::files;
use super::named::Named;
use super::sandbox::Sandbox;
use super::user::User;
use super::volumes::Volumes;
use crate::error::{Error, unusable};

/// Maximum number of nodes: each needs an address.
pub(crate) const NODES_MAX: u16 = 200;

/// Name of the directory that the faults of a disk affect.
const DATA: &str = "data";

/// The end of the name of a file with the assertions of a program.
pub(crate) const ASSERTIONS_SUFFIX: &str = ".assertions";

/// The file to which the programs of a host write assertions without an SDK.
pub(crate) const ASSERTIONS_BY_HAND: &str = "sdk.jsonl";

/// Environment variable by which the program knows that it has started itself again.
pub(crate) const STAGE: &str = "SPLITBRAIN_STAGE";

/// The first three bytes of the addresses in a network that a cluster has to itself.
pub(crate) const OWN_SUBNET: [u8; 3] = [10, 77, 0];

/// A process of a node or a service.
pub(crate) struct Server<'a> {
    /// Its name, if the host has several.
    pub(crate) name: Option<String>,
    /// `None` for the entry point of an image.
    pub(crate) run: Option<&'a Template>,
}

/// Addresses and directories of a cluster.
pub struct Layout {
    /// The assertions of the programs that have ended.
    pub(super) assertions: Mutex<Assertions>,
    /// What each host had beside its data before its first start.
    given: Mutex<BTreeMap<Endpoint, Listing>>,
    /// The parameters in which each host differs from its first start.
    changed: Mutex<BTreeMap<Endpoint, Parameters>>,
    /// The hosts with an image.
    containers: Mutex<BTreeMap<Endpoint, Arc<Container>>>,
    volumes: Volumes,
    exits: Mutex<Exits>,
    /// When the servers of each host have started last.
    pub(crate) started: Mutex<BTreeMap<Endpoint, Instant>>,
    plan: Plan,
    subnet: [u8; 3],
    sandbox: Sandbox,
    /// What the roots of all hosts have in common. `None` if they use the real files.
    root: Option<Root>,
    /// The users of the servers by their names, if they are not the one of this program.
    users: BTreeMap<String, User>,
    /// The hosts of all services.
    services: Vec<Endpoint>,
}

/// The path in the sandbox of the `{shared}` of a file. Each included system has its own.
fn shared_dir(scope: Scope<'_>) -> PathBuf {
    let mut dir = PathBuf::from(Endpoint::Clients.to_string());
    dir.extend(scope.service.map(|service| format!(".{service}")));
    dir
}

impl Layout {
    /// Creates the directories of hosts that use the real files.
    pub(crate) fn create(plan: Plan, sandbox: Sandbox, subnet: [u8; 3]) -> Result<Self, Error> {
        let mut layout = Self::new(plan, sandbox, None, subnet)?;

        for scope in layout.plan.scenario.topology().scopes() {
            if let Some(name) = scope.user().filter(|_| getuid().is_root()) {
                let sandbox = layout.sandbox.dir();
                let user = User::admit(name, sandbox, &sandbox.join(shared_dir(scope)))?;
                layout.users.insert(name.to_owned(), user);
            }
        }
        Ok(layout)
    }

    /// The same for hosts with their own roots, user and network.
    pub(crate) fn isolated(plan: Plan, sandbox: Sandbox, named: &Named) -> Result<Self, Error> {
        let root = files::root_of(&plan.scenario, named, sandbox.dir())?;
        let mut layout = Self::new(plan, sandbox, Some(root), OWN_SUBNET)?;

        layout.check_addresses()?;
        layout.hosts().try_for_each(|host| layout.renew_container(host))?;
        layout.volumes = layout.place_volumes()?;
        Ok(layout)
    }

    fn new(
        plan: Plan,
        sandbox: Sandbox,
        root: Option<Root>,
        subnet: [u8; 3],
    ) -> Result<Self, Error> {
        let layout = Self {
            services: plan.scenario.topology().services().collect(),
            plan,
            subnet,
            sandbox,
            root,
            users: BTreeMap::new(),
            assertions: Mutex::default(),
            given: Mutex::default(),
            changed: Mutex::default(),
            containers: Mutex::default(),
            volumes: Volumes::default(),
            exits: Mutex::default(),
            started: Mutex::default(),
        };
        layout.create_dirs()?;
        Ok(layout)
    }

    /// Creates the directories that are missing.
    pub(crate) fn create_dirs(&self) -> Result<(), Error> {
        let data = self.hosts().map(|host| self.data(host));
        let shared = self.plan.scenario.topology().scopes().into_iter().map(shared_dir);
        for dir in data.chain(shared.map(|dir| self.sandbox.dir().join(dir))) {
            DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(unusable(&dir))?;
        }
        Ok(())
    }

    pub(crate) fn scenario(&self) -> &Arc<Scenario> {
        &self.plan.scenario
    }

    pub(crate) fn system(&self) -> &Variant {
        self.plan.scenario.variant()
    }

    /// The file whose commands a host runs.
    pub(crate) fn scope(&self, host: Endpoint) -> Scope<'_> {
        self.plan.scenario.topology().scope_of(host)
    }

    /// The entry of a host's kind or service in that file, if it has one.
    pub(crate) fn section(&self, host: Endpoint) -> Option<&PartSection> {
        self.plan.scenario.topology().section_of(host)
    }

    /// That file, if the host is one of its nodes.
    pub(crate) fn system_of_node(&self, host: Endpoint) -> Option<&Variant> {
        let scope = self.scope(host);
        (scope.service == host.service()).then_some(scope.variant)
    }

    /// The program of the nodes, if it takes the place of the processes of a system file.
    pub(crate) fn node_command(&self) -> Option<&NodeCommand> {
        self.plan.scenario.system().node_command()
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn seed(&self) -> u64 {
        self.plan.seed
    }

    /// The sandbox that has the directories of all hosts.
    pub fn sandbox(&self) -> &Sandbox {
        &self.sandbox
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Endpoint> + Clone + use<> {
        self.plan.scenario.topology().nodes().map(Endpoint::Node)
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = Endpoint> + use<> {
        self.services.clone().into_iter()
    }

    /// All hosts, in the order in which they start: the services, and then the nodes.
    pub fn hosts(&self) -> impl Iterator<Item = Endpoint> + use<> {
        self.services().chain(self.nodes())
    }

    /// The address of a host.
    pub fn ip(&self, host: Endpoint) -> Ipv4Addr {
        if let Some(address) = self.fixed_address(host) {
            return address;
        }

        let last = match host {
            Endpoint::Node(id) => id as usize,
            Endpoint::Service(_) => {
                201 + self.services().take_while(|other| *other != host).count()
            }
            Endpoint::Clients => 254,
        };

        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, u8::try_from(last).unwrap_or(u8::MAX))
    }

    /// The directory of a host, with its files, its logs and its data.
    pub fn dir(&self, host: Endpoint) -> PathBuf {
        self.sandbox.dir().join(host.to_string())
    }

    /// What the roots of all hosts have in common.
    ///
    /// # Panics
    /// If they use the real files.
    pub(crate) fn root(&self) -> &Root {
        self.root.as_ref().expect("the hosts have their own roots")
    }

    /// The directories of the sandbox that a host with its own root has. Clients and actions may
    /// use that of any node, and nodes on pipes have no `{shared}`.
    pub(crate) fn dirs_seen_by(&self, host: Endpoint) -> Vec<PathBuf> {
        if host == Endpoint::Clients {
            return vec![PathBuf::new()];
        }
        let shared = self.node_command().is_none().then_some(Endpoint::Clients);
        let own = [host].into_iter().chain(shared).map(|owner| owner.to_string().into());
        Vec::from_iter(BTreeSet::from_iter(own.chain(self.dirs_with_volumes(host))))
    }

    /// The absolute path without links at which programs see a file of the user.
    pub(crate) fn seen_path(&self, path: &Path) -> PathBuf {
        let real = real_path(path);
        self.root.as_ref().map(|root| root.seen_path(&real)).unwrap_or(real)
    }

    /// An argument as programs get it. If it is just the path of an existing file, it becomes the
    /// one that is the same in every checkout. A path of one name, such as `/app`, may be that of a
    /// URL, and stays.
    pub(crate) fn seen_text(&self, text: &str) -> String {
        let path = Path::new(text);
        let Some(root) = &self.root else { return text.to_owned() };
        let seen = root.seen_path(path);

        // Whether an output exists on the host changes from run to run.
        let is_input = || path.exists() && root.host_path(&seen).is_some();
        let is_plain = normalized(path) == text.trim_suffix('/') && path.iter().count() > 2;
        if seen == path || !is_plain || !is_input() {
            return text.to_owned();
        }
        let slash = if text.ends_with('/') { "/" } else { "" };
        format!("{}{slash}", normalized(&seen))
    }

    /// The value of a variable as programs get it. It is unchanged, unless it lists the directories
    /// of their code.
    pub(crate) fn seen_value(&self, name: &str, value: &str) -> String {
        if !locates_code(name) {
            return value.to_owned();
        }
        Vec::from_iter(value.split(':').map(|path| self.seen_text(path))).join(":")
    }

    /// The path that the user knows of what programs see.
    pub(crate) fn real_path(&self, seen: &Path) -> PathBuf {
        self.root.as_ref().and_then(|root| root.host_path(seen)).unwrap_or_else(|| seen.to_owned())
    }

    fn seen_sandbox(&self) -> &Path {
        if self.root.is_some() { root::RUN.as_ref() } else { self.sandbox.dir() }
    }

    /// The path at which programs see the directory of a host.
    pub(crate) fn seen_dir(&self, host: Endpoint) -> PathBuf {
        self.seen_sandbox().join(host.to_string())
    }

    /// The same for the `{shared}` of a file.
    pub(crate) fn seen_shared(&self, scope: Scope<'_>) -> PathBuf {
        self.seen_sandbox().join(shared_dir(scope))
    }

    /// The data directory of a host.
    pub(crate) fn data(&self, host: Endpoint) -> PathBuf {
        // Only a system file puts files and logs beside the data.
        if self.node_command().is_some() { self.dir(host) } else { self.dir(host).join(DATA) }
    }

    /// Notes what `setup` and `[files]` have put beside the data of a host that is about to start.
    pub(crate) fn note_given_files(&self, host: Endpoint) {
        self.given.lock().insert(host, self.beside_data(host));
    }

    /// The files beside the data of a host that have changed since then, as programs see them.
    pub(crate) fn changed_beside_data(&self, host: Endpoint) -> Vec<PathBuf> {
        let changed =
            self.beside_data(host).changes_since(self.given.lock().entry(host).or_default());
        changed.iter().map(|name| self.seen_dir(host).join(name)).collect()
    }

    /// Whether the data directory of a host has more than empty files, such as locks.
    pub(crate) fn has_data(&self, host: Endpoint) -> bool {
        Listing::of(&self.data(host), |_| false).has_content()
    }

    fn beside_data(&self, host: Endpoint) -> Listing {
        let dir = self.dir(host);
        let mut skipped = self.outputs(host);
        skipped.extend((host != Endpoint::Clients).then(|| self.data(host)));

        // The runner makes up these names as it starts programs.
        let is_of_runner = |path: &Path| {
            let name = path.strip_prefix(&dir).unwrap_or(path).to_string_lossy();
            let is_log = name.starts_with(&format!("{host}-")) && name.ends_with(".log");
            name.ends_with(ASSERTIONS_SUFFIX)
                || name == ASSERTIONS_BY_HAND
                || (host == Endpoint::Clients && is_log)
        };
        Listing::of(&dir, |path| skipped.iter().any(|other| other == path) || is_of_runner(path))
    }

    /// The logs and the events of a node or a service, or the events of the observers.
    pub(crate) fn outputs(&self, host: Endpoint) -> Vec<PathBuf> {
        if host == Endpoint::Clients {
            return (1..=self.system().observer.len())
                .map(|number| self.observed(number))
                .collect();
        }

        let servers = self.servers(host);
        let mut files: Vec<_> =
            servers.iter().map(|server| self.log(host, server.name.as_deref())).collect();
        if let Some(events) = &self.scope(host).variant.events {
            let names = events.messages.iter().chain([&events.file]);
            files.extend(names.map(|name| self.dir(host).join(name)));
        }
        files
    }

    /// Path of the events of an observer. They are numbered from 1.
    pub(crate) fn observed(&self, observer: usize) -> PathBuf {
        self.dir(Endpoint::Clients).join(format!("{observer}.jsonl"))
    }

    /// Path of a log of a host. Its name is that of the artifact.
    pub(crate) fn log(&self, host: Endpoint, process: Option<&str>) -> PathBuf {
        let process = process.map_or(String::new(), |name| format!("-{}", name.replace('/', "_")));
        self.dir(host).join(format!("{host}{process}.log"))
    }

    /// Replaces the placeholders of a text for a host. `more` has further or other values.
    pub(crate) fn render(
        &self,
        template: &Template,
        host: Endpoint,
        more: &[(&str, String)],
    ) -> String {
        template.render(|name| match more.iter().find(|(placeholder, _)| *placeholder == name) {
            Some((_, value)) => Some(value.clone()),
            None => self.value(name, host, more),
        })
    }

    /// The same for a text in which the values need escaping, such as a regular expression.
    pub(crate) fn render_escaped(
        &self,
        template: &Template,
        host: Endpoint,
        escape: fn(&str) -> String,
    ) -> String {
        template.render(|name| Some(escape(&self.value(name, host, &[])?)))
    }

    /// The hosts on which a probe of a file runs: these nodes if it is about each node. Else it
    /// runs on the machine of the clients, whose host names and links do not fit a service.
    pub(crate) fn hosts_of_probe(
        scope: Scope<'_>,
        probe: &Probe,
        nodes: Vec<Endpoint>,
    ) -> Vec<Endpoint> {
        let is_of_nodes = probe.is_of_nodes(&scope.variant.node_placeholders());
        if is_of_nodes || scope.service.is_some() { nodes } else { vec![Endpoint::Clients] }
    }

    /// Lets a command of a file run in the directory of that file.
    pub(crate) fn in_dir_of(&self, scope: Scope<'_>, script: String) -> String {
        if scope.dir() == self.working_dir() {
            return script;
        }

        // A `user` may be unable to enter it, as with the directory of the outermost file.
        let dir = self.seen_path(scope.dir());
        format!("cd {} 2> /dev/null; {script}", quoted(&dir.to_string_lossy()))
    }

    /// The directory in which commands run.
    pub(crate) fn working_dir(&self) -> &Path {
        self.plan.scenario.system().dir.as_deref().unwrap_or(Path::new("."))
    }

    /// The processes of a host.
    pub(crate) fn servers(&self, host: Endpoint) -> Vec<Server<'_>> {
        let processes = match self.section(host) {
            Some(PartSection { run, process, image, .. })
                if run.is_some() || (image.is_some() && process.is_empty()) =>
            {
                return vec![Server { name: None, run: run.as_ref() }];
            }
            Some(section) => &section.process,
            None => &self.scope(host).variant.process,
        };

        let servers = (1_u32..).zip(processes).map(|(number, process)| {
            let name = process.name.clone().unwrap_or_else(|| number.to_string());
            Server { name: (processes.len() > 1).then_some(name), run: Some(&process.run) }
        });
        servers.collect()
    }

    /// A shell that runs a command of the system file in real time.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(script).current_dir(self.working_dir());
        Self::with_environment(shell)
    }

    /// The same for a host's server, or its `setup`. With `user`, that user runs it and gets the
    /// directory of the host.
    pub(crate) fn server_shell(&self, script: &str, host: Endpoint) -> io::Result<Command> {
        let user = self.scope(host).user().and_then(|name| self.users.get(name));
        let Some(user) = user else { return Ok(self.shell(script)) };
        user.shell(script, self.working_dir(), &self.sandbox, &self.dir(host))
            .map(Self::with_environment)
    }

    fn with_environment(mut command: Command) -> Command {
        command.env("PATH", search_path()).env_remove(STAGE);
        for proxy in PROXIES {
            command.env_remove(proxy).env_remove(proxy.to_uppercase());
        }
        command
    }

    /// The `setup` of a host. That of a kind replaces that of all nodes.
    pub(crate) fn setup(&self, host: Endpoint) -> Option<&Template> {
        let own = self.section(host).and_then(|section| section.setup.as_ref());
        own.or_else(|| self.system_of_node(host)?.setup.as_ref())
    }

    /// Whether the `setup` of a host may rely on running services.
    pub(crate) fn is_set_up_late(&self, host: Endpoint) -> bool {
        let Some(service) =
            host.service().and_then(|name| self.plan.scenario.topology().part(&name))
        else {
            return true;
        };
        !service.dependencies().is_empty()
    }

    /// The `files` of a host by their paths. Those of its kind come before those of all nodes.
    pub(crate) fn files(&self, host: Endpoint) -> impl Iterator<Item = (&str, &Template)> {
        self.plan.scenario.topology().files_of(host)
    }

    /// Writes the missing files of all hosts.
    pub(crate) fn write_all_files(&self) -> Result<(), Error> {
        self.hosts().try_for_each(|host| self.write_files(host))
    }

    /// Writes those files and volumes of a host that it lacks.
    pub(crate) fn write_files(&self, host: Endpoint) -> Result<(), Error> {
        self.volumes.create_missing(&self.sandbox)?;
        for (name, template) in self.files(host) {
            let path = self.dir(host).join(name);
            if path.exists() {
                continue;
            }

            let mut file = self.sandbox.append(&path).map_err(unusable(&path))?;
            file.write_all(self.render_own(template, host).as_bytes()).map_err(unusable(&path))?;
        }
        Ok(())
    }
}
