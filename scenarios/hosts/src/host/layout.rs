//! Layout of a cluster: the address and the directory of each host, and so the values of the
//! placeholders. A host is a node or a service.
//!
//! ```text
//! SUBNET.i          node i           SANDBOX/ni/      its files, its logs, and data/
//! SUBNET.(201 + k)  service k        SANDBOX/NAME/
//! SUBNET.254        the clients      SANDBOX/clients/ {shared}; logs of clients and observers
//! ```

use std::fs::{self, DirBuilder};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use nix::unistd::{getgid, getuid};

use super::sandbox::{Sandbox, unusable};
use super::user::User;
use testbed::cluster::Endpoint;
use testbed::spec::scenario::Scenario;
use testbed::spec::system::{Template, Variant, text};

/// Maximum number of nodes: each needs an address.
pub(crate) const NODES_MAX: u16 = 200;

/// Name of the directory that the faults of a disk affect.
const DATA: &str = "data";

/// Environment variable by which the program knows that it has started itself again.
pub(crate) const STAGE: &str = "SPLITBRAIN_STAGE";

/// Addresses and directories of a cluster.
pub struct Layout {
    scenario: Arc<Scenario>,
    subnet: [u8; 3],
    seed: u64,
    sandbox: Sandbox,
    /// The user of the servers, if that is not the one of this program.
    user: Option<User>,
}

impl Layout {
    /// Creates the directories of all hosts.
    pub(crate) fn create(
        scenario: Arc<Scenario>,
        sandbox: Sandbox,
        subnet: [u8; 3],
        seed: u64,
    ) -> Result<Self, String> {
        let mut layout = Self { scenario, subnet, seed, sandbox, user: None };
        for dir in layout.hosts().map(|it| layout.data(it)).chain([layout.dir(Endpoint::Clients)]) {
            DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(unusable(&dir))?;
        }

        if let Some(name) = layout.system().user.as_ref().filter(|_| getuid().is_root()) {
            let shared = layout.dir(Endpoint::Clients);
            layout.user = Some(User::admit(name, layout.sandbox.dir(), &shared)?);
        }
        Ok(layout)
    }

    pub(crate) fn scenario(&self) -> &Arc<Scenario> {
        &self.scenario
    }

    pub(crate) fn system(&self) -> &'static Variant {
        self.scenario.description()
    }

    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    pub fn sandbox(&self) -> &Sandbox {
        &self.sandbox
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Endpoint> + Clone + use<> {
        (1..=u64::from(self.scenario.cluster.nodes)).map(Endpoint::Node)
    }

    /// The group of a node. Groups have consecutive nodes, and are numbered from 0.
    fn group_of(&self, host: Endpoint) -> Option<u16> {
        let size = self.scenario.cluster.nodes / self.system().group_count();
        Some(u16::try_from(host.node()? - 1).ok()? / size)
    }

    /// The nodes of a group.
    pub(crate) fn members(&self, group: u16) -> impl Iterator<Item = Endpoint> {
        self.nodes().filter(move |node| self.group_of(*node) == Some(group))
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = Endpoint> + use<> {
        self.system().services.names().map(Endpoint::Service)
    }

    pub fn hosts(&self) -> impl Iterator<Item = Endpoint> + use<> {
        self.services().chain(self.nodes())
    }

    pub fn ip(&self, host: Endpoint) -> Ipv4Addr {
        let last = match host {
            Endpoint::Node(id) => id as usize,
            Endpoint::Service(_) => 201 + self.services().take_while(|it| *it != host).count(),
            Endpoint::Clients => 254,
        };
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, u8::try_from(last).unwrap_or(u8::MAX))
    }

    pub fn dir(&self, host: Endpoint) -> PathBuf {
        self.sandbox.dir().join(host.to_string())
    }

    pub(crate) fn data(&self, host: Endpoint) -> PathBuf {
        self.dir(host).join(DATA)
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
        template.render(|name| match more.iter().find(|(it, _)| *it == name) {
            Some((_, value)) => Some(value.clone()),
            None => self.value(name, host),
        })
    }

    fn value(&self, name: &str, host: Endpoint) -> Option<String> {
        let service =
            || self.services().find(|it| name.strip_suffix("_ip") == Some(&it.to_string()));
        let has_groups = self.system().groups.is_some();
        Some(match name {
            "id" => host.node().unwrap_or(0).to_string(),
            "name" => host.to_string(),
            "ip" => self.ip(host).to_string(),
            "dir" => self.dir(host).display().to_string(),
            "nodes" => self.scenario.cluster.nodes.to_string(),
            "first_ip" => self.ip(Endpoint::Node(1)).to_string(),
            "shared" => self.dir(Endpoint::Clients).display().to_string(),
            "variant" => self.scenario.variant.to_owned(),
            "seed" => self.seed.to_string(),
            "user" => format!("{}:{}", getuid(), getgid()),
            "timeout_ms" => self.scenario.workload.deadline.as_millis().to_string(),
            "group" if has_groups => self.group_of(host)?.to_string(),
            "group_first_ip" if has_groups => {
                self.ip(self.members(self.group_of(host)?).next()?).to_string()
            }
            _ if let Some(service) = service() => self.ip(service).to_string(),
            _ if let Some(list) = self.system().lists.get(name) => {
                let is_listed =
                    |node: &Endpoint| !list.of_group || self.group_of(*node) == self.group_of(host);
                let each =
                    self.nodes().filter(is_listed).map(|node| self.render(&list.each, node, &[]));
                each.collect::<Vec<_>>().join(&list.join)
            }
            _ => text(self.scenario.parameter(name)?),
        })
    }

    /// The hosts for which a probe runs: each node if it has a placeholder of one, and else the
    /// machine of the clients.
    pub(crate) fn hosts_of(&self, probe: &Template) -> Vec<Endpoint> {
        let is_of_nodes = self.system().node_placeholders().iter().any(|name| probe.uses(name));
        if is_of_nodes { self.nodes().collect() } else { vec![Endpoint::Clients] }
    }

    /// The directory in which commands run.
    pub(crate) fn working_dir(&self) -> &Path {
        self.scenario.system().dir.as_deref().unwrap_or(Path::new("."))
    }

    /// A command of the system file. It also finds programs in the directory of this one.
    pub(crate) fn command(
        &self,
        template: &Template,
        host: Endpoint,
        more: &[(&str, String)],
    ) -> Command {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(self.render(template, host, more)).current_dir(self.working_dir());
        Self::with_environment(shell)
    }

    /// A command of a host's server, or its `setup`. With `user`, that user runs it and gets the
    /// directory of the host.
    pub(crate) fn server_command(
        &self,
        template: &Template,
        host: Endpoint,
    ) -> io::Result<Command> {
        let Some(user) = &self.user else { return Ok(self.command(template, host, &[])) };
        let script = self.render(template, host, &[]);
        user.shell(&script, self.working_dir(), &self.dir(host)).map(Self::with_environment)
    }

    fn with_environment(mut command: Command) -> Command {
        let beside = std::env::current_exe().ok().and_then(|it| Some(it.parent()?.to_owned()));
        let path = std::env::var_os("PATH").unwrap_or_default();
        // Debian installs some servers there, and leaves it out of an ordinary user's PATH.
        let dirs =
            beside.into_iter().chain(std::env::split_paths(&path)).chain(["/usr/sbin".into()]);
        command.env("PATH", std::env::join_paths(dirs).unwrap_or(path.clone())).env_remove(STAGE);
        // A proxy of this machine cannot reach the cluster.
        for proxy in ["http_proxy", "https_proxy", "all_proxy"] {
            command.env_remove(proxy).env_remove(proxy.to_uppercase());
        }
        command
    }

    /// Writes those files of a host that it lacks.
    pub(crate) fn write_files(&self, host: Endpoint) -> Result<(), String> {
        let files = match host {
            Endpoint::Service(name) => &self.system().services.get(name).expect("it exists").files,
            _ => &self.system().files,
        };
        for (name, template) in files.entries() {
            let path = self.dir(host).join(name);
            if !path.exists() {
                let dir = fs::create_dir_all(path.parent().unwrap_or(&path));
                let written = dir.and_then(|()| fs::write(&path, self.render(template, host, &[])));
                written.map_err(unusable(&path))?;
            }
        }
        Ok(())
    }
}
