//! A system: what is tested. A TOML file says how its nodes start, how clients reach them, and
//! which parameters, roles, triggers and further faults its scenarios can use.
//!
//! [`Description`] is the format, with most of its tables in `system/file.rs`, and
//! `system/variants.rs` reads it. The files in `systems/` are compiled in, so that their names work
//! in any directory.

mod absent;
mod client;
mod container;
mod file;
pub mod http;
mod include;
mod node_command;
mod parameter;
mod part;
mod probe;
#[cfg(test)]
pub(super) mod schema;
mod scratch;
mod template;
mod validate;
mod variants;
mod workloads;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use toml::Spanned;

pub use self::client::{Builtin, Client, Isolation, Serves};
pub use self::container::{
    ContainerSection, ExtraHost, Mount, MountSource, PublishedPort, Restart,
};
pub use self::file::*;
pub use self::node_command::{LEADER_OR_ANY, NEW_LEADER, NodeCommand, NotRunnable};
pub(crate) use self::parameter::flattened;
pub use self::parameter::{Parameter, text};
pub use self::part::{Included, PartSection};
pub(crate) use self::part::{NESTING, SERVICE_HOSTS_MAX, nested_name, split_member};
pub use self::probe::{Probe, Request, Role};
pub use self::scratch::{InvalidScratch, Scratch};
pub use self::template::Template;
pub(crate) use self::validate::{FaultNames, is_reserved};
pub use self::workloads::{PromiseLists, Workloads};
use crate::name::Name;
pub use crate::ordered_table::OrderedTable;
use crate::problem::{LineError, Problem, choices, did_you_mean, listed};
use crate::schema::Format;
use crate::spec::known_failure::KnownFailure;
use crate::spec::pattern::Pattern;
use crate::units::HumanDuration;
use crate::workload::Check;

/// Name and text of the system files that come with the program.
pub const SHIPPED: [(&str, &str); 10] = [
    ("etcd", include_str!("../../systems/etcd.toml")),
    ("redis", include_str!("../../systems/redis.toml")),
    ("redis-single", include_str!("../../systems/redis-single.toml")),
    ("zookeeper", include_str!("../../systems/zookeeper.toml")),
    ("postgres", include_str!("../../systems/postgres.toml")),
    ("postgres-standby", include_str!("../../systems/postgres-standby.toml")),
    ("mariadb", include_str!("../../systems/mariadb.toml")),
    ("mysql", include_str!("../../systems/mysql.toml")),
    ("nats", include_str!("../../systems/nats.toml")),
    ("kv", include_str!("../../systems/kv.toml")),
];

/// Name and text of the other files to which those refer.
const SHIPPED_FILES: [(&str, &str); 1] =
    [("kv.compose.yml", include_str!("../../systems/kv.compose.yml"))];

/// Name of the only variant of a file without `[variant.NAME]`.
pub(crate) const UNNAMED: Name = Name::new("default");

/// The setting of every system that overrides `can_lose` of its file.
pub const CAN_LOSE: &str = "can_lose";

/// A valid system file.
pub struct System {
    /// The name of a shipped system, or the stem of the file.
    pub name: String,
    /// How the command line names it.
    pub source: Source,
    /// Directory of the file, in which its commands run. `None` for a shipped system.
    pub dir: Option<PathBuf>,
    /// Values of `--set`. They override the defaults and the scenario.
    pub settings: BTreeMap<String, toml::Value>,
    /// Values of `--upgrade`. They override `[upgrade]`.
    pub upgrade: BTreeMap<String, toml::Value>,

    /// The text of its file, which the directory of a run keeps.
    pub text: Option<String>,
    /// The user's values that were filled into that text, if it was made of a Compose file.
    pub variables: BTreeMap<String, String>,
    /// At least one. The first is the default.
    pub(super) variants: Vec<Variant>,
}

/// Where a system comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// `--system`: the name of a shipped system, or the path of a file.
    File(String),
    /// `--bin`: nodes that communicate over stdin and stdout.
    Program {
        /// The program, as the user has written it.
        written: String,
        /// What each node runs.
        command: NodeCommand,
    },
    /// Neither flag: a command runs alone, and there are no nodes.
    Absent,
}

/// A variant of a system.
#[derive(Debug)]
pub struct Variant {
    /// Its name.
    pub name: Name,
    description: Description,
}

impl std::ops::Deref for Variant {
    type Target = Description;

    fn deref(&self) -> &Description {
        &self.description
    }
}

/// A system under one of its variants.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub struct Description {
    /// Default number of nodes: 3, or the members of all shards.
    pub nodes: Option<Spanned<u16>>,
    /// The numbers of nodes from which `random` draws. Default: only `nodes`.
    #[serde(default)]
    pub sizes: Vec<Spanned<u16>>,
    /// The number of processors of each machine in virtual time. Default: the seed draws 1 or 2.
    pub cpus: Option<Spanned<u16>>,
    /// The workloads of the scenarios that name none. Default: all that the HTTP client maps, or
    /// the first that another client can run.
    pub workload: Option<Spanned<Workloads>>,
    /// The shipped scenarios that are written for this system, besides the common ones.
    pub suite: Option<Suite>,
    /// For `doctor`: the command `version`, and a `hint` in case it fails.
    pub install: Option<Install>,
    /// A line of a server's log that matches one of these violates the check `assertions`.
    #[serde(default)]
    pub log_failures: Vec<Pattern>,
    /// The checks that must hold unless a scenario says otherwise. Default: all.
    pub promises: Option<PromiseLists>,
    /// Failures that are counted, but fail no run: their names, or words of a crash.
    #[serde(default)]
    pub known_failures: Vec<KnownFailure>,
    /// The faults that the suite and `random` use. Default: those of networks and processes, and
    /// power losses.
    pub tolerates: Option<Vec<Spanned<String>>>,
    /// Number of nodes of the cluster, or of each shard, that may be lost. Default: a minority.
    pub can_lose: Option<Spanned<u16>>,
    /// Whether a process that exits is started again: `no` (the default), `always` or `on-failure`.
    pub restart: Option<Restart>,
    /// Time that the nodes get to catch up: after the faults, and again before the final reads.
    #[serde(default)]
    pub settle: HumanDuration,
    /// Time after the last fault within which the system must serve, and have all its data.
    /// Default: 10 minutes, or one in real time.
    pub recovery_timeout: Option<Spanned<HumanDuration>>,
    /// Time within which a new cluster must be ready. Default: 3 minutes, or 30 s in real time.
    pub start_timeout: Option<HumanDuration>,
    /// Time that the system takes to notice a failure, for the default of `availability_timeout`.
    pub failure_detection: Option<Template>,
    /// Another name of `variant` in a scenario's `[cluster]` table.
    pub variant_parameter: Option<String>,
    /// A command that runs once for each node, before its first start.
    pub setup: Option<Template>,
    /// A command that runs once, after the nodes have started. It is repeated until it succeeds.
    pub bootstrap: Option<Template>,
    /// The user of the servers and of `setup`, if you are root on the backend `plain`.
    pub user: Option<String>,
    /// The parameters that give the number of shards and of their members.
    pub sharding: Option<Sharding>,
    /// Values that a scenario or `--set` can change.
    #[serde(default)]
    pub parameters: OrderedTable<Parameter>,
    /// The values that parameters have after an upgrade. `--upgrade` overrides them.
    #[serde(default)]
    pub upgrade: OrderedTable<toml::Value>,
    /// Placeholders that stand for all nodes.
    #[serde(default)]
    pub lists: OrderedTable<List>,
    /// The processes of each node, with their `run` command and an optional `name`.
    #[serde(default)]
    pub process: Vec<Process>,
    /// Files of each node, by their paths in its directory.
    #[serde(default)]
    pub files: OrderedTable<Template>,
    /// Machines that are not nodes, by their names as targets.
    #[serde(default)]
    pub services: OrderedTable<PartSection>,
    /// Kinds of node, each with its own number and commands, in place of `nodes` and `process`.
    #[serde(default)]
    pub kinds: OrderedTable<PartSection>,
    /// Helper processes, which no fault affects. They print events.
    #[serde(default)]
    pub observer: Vec<Process>,
    /// The disk of a node: its `model`, its `size`, and its `scratch` files.
    #[serde(default)]
    pub disk: Disk,
    /// Commands or requests that inspect the cluster.
    #[serde(default)]
    pub probe: Probes,
    /// Targets of faults.
    #[serde(default)]
    pub roles: OrderedTable<Role>,
    /// The lines in which a node logs that it leads, for the report of a run.
    pub leader_log: Option<LeaderLog>,
    /// Events at which a fault can start, by their text in `when`.
    #[serde(default)]
    pub triggers: OrderedTable<TriggerRule>,
    /// Further kinds of faults.
    #[serde(default)]
    pub actions: OrderedTable<ActionRule>,
    /// Files in which the nodes record what they do.
    pub events: Option<Events>,
    /// The client of a session. A system that only commands test needs none.
    #[serde(default = "no_client")]
    pub client: Spanned<Client>,
    /// What a command gets if it is the workload.
    #[serde(default)]
    pub command: CommandSection,
    /// Containers instead of the processes.
    pub docker: Option<Docker>,
}

fn no_client() -> Spanned<Client> {
    Spanned::new(0..0, Client::default())
}

/// Error that prevents the use of a system.
#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    /// The file cannot be read.
    #[error(
        "cannot read the system file {}: {source}; name a file, or a shipped system: {}",
        path.display(), choices(&path.to_string_lossy(), SHIPPED.map(|(name, _)| name))
    )]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        source: std::io::Error,
    },
    /// A line of the file is invalid.
    #[error(transparent)]
    Line(#[from] LineError),
    /// The system has no such variant.
    #[error("{system} has no variant \"{variant}\"; its variants are: {known}")]
    NoVariant {
        /// The system.
        system: String,
        /// The name as given.
        variant: String,
        /// Names of its variants.
        known: String,
    },
    /// The program of `--bin` cannot be run.
    #[error("cannot run {name}: {why}")]
    Program {
        /// The program.
        name: String,
        /// Reason, and what to do.
        why: NotRunnable,
    },
    /// A value of `--upgrade` is invalid.
    #[error("--upgrade for {system}: {problem}")]
    Upgrade {
        /// The system.
        system: String,
        /// The error.
        problem: Problem,
    },
    /// A value of `--set` is invalid.
    #[error("--set for {system}: {problem}")]
    Setting {
        /// The system.
        system: String,
        /// The error.
        problem: Problem,
    },
}

impl System {
    /// Implements [`System::parse`] for these faults.
    pub(super) fn parse_for(
        faults: &FaultNames,
        name: &str,
        source: &str,
        texts: &[&str],
    ) -> Result<Self, SystemError> {
        // Positions decide the order of entries, so each text begins where the last one has ended.
        let mut all = String::new();
        let mut shifted = Vec::new();
        for text in texts {
            shifted.push(" ".repeat(all.len()) + text);
            all += text;
        }

        let variants = variants::read(&shifted, faults)
            .map_err(|error| LineError::new(Format::System, source, &all, error))?;
        Ok(Self::new(name, Source::File(source.to_owned()), variants))
    }

    fn new(name: &str, source: Source, variants: Vec<Variant>) -> Self {
        Self {
            name: name.to_owned(),
            source,
            dir: None,
            settings: BTreeMap::new(),
            upgrade: BTreeMap::new(),

            text: None,
            variables: BTreeMap::new(),
            variants,
        }
    }

    /// Sets a parameter, `nodes` or `can_lose` for all scenarios.
    ///
    /// # Errors
    /// If the system has no such parameter, or the value is not allowed.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), SystemError> {
        let value = self
            .parse_setting(name, value)
            .map_err(|problem| SystemError::Setting { system: self.name.clone(), problem })?;
        self.settings.insert(name.to_owned(), value);
        Ok(())
    }

    /// Sets the value that a parameter has after an upgrade.
    ///
    /// # Errors
    /// If the system has no such parameter, or the value is not allowed.
    pub fn set_upgrade(&mut self, name: &str, value: &str) -> Result<(), SystemError> {
        let invalid = |problem| SystemError::Upgrade { system: self.name.clone(), problem };
        if self.node_command().is_some() {
            let why = "only the servers of a system file can be upgraded; use --system";
            return Err(invalid(Problem::invalid(why)));
        }

        let parameter = self.base().changeable(name).map_err(invalid)?;
        let value = parameter.parse(value);
        parameter.check(name, &value).map_err(invalid)?;
        self.upgrade.insert(name.to_owned(), value);
        Ok(())
    }

    /// Declares more files that hold no data.
    pub fn add_scratch(&mut self, patterns: &[Scratch]) {
        for variant in &mut self.variants {
            variant.description.disk.scratch.extend_from_slice(patterns);
        }
    }

    pub(crate) fn parse_setting(&self, name: &str, text: &str) -> Result<toml::Value, Problem> {
        if name == "nodes" {
            return match text.parse::<u16>() {
                Ok(nodes @ 1..=1000) => Ok(i64::from(nodes).into()),
                _ => Err(Problem::range(name, text, "1 to 1000")),
            };
        }
        if name == CAN_LOSE {
            let count = text.parse::<u16>().map_err(|_| Problem::range(name, text, "0 or more"))?;
            return Ok(i64::from(count).into());
        }

        let parameter = self.base().parameters.get(name).ok_or_else(|| self.no_parameter(name))?;
        let value = parameter.parse(text);
        parameter.check(name, &value)?;
        Ok(value)
    }

    /// The error for an unknown parameter. It lists the known ones.
    pub(crate) fn no_parameter(&self, name: &str) -> Problem {
        let base = self.base();
        let names = || base.parameters.names().chain(["nodes", self.variant_field(), CAN_LOSE]);
        let known = listed(names().map(|name| format!("`{name}`"))) + &did_you_mean(name, names());
        Problem::Invalid(format!("{} has no parameter `{name}`; allowed: {known}", self.name))
    }

    /// The system as the user has named it, for messages.
    #[must_use]
    pub fn as_written(&self) -> &str {
        match &self.source {
            Source::File(written) | Source::Program { written, .. } => written,
            Source::Absent => &self.name,
        }
    }

    /// The program of the nodes, if they communicate over stdin and stdout.
    #[must_use]
    pub fn node_command(&self) -> Option<&NodeCommand> {
        match &self.source {
            Source::Program { command, .. } => Some(command),
            Source::File(_) | Source::Absent => None,
        }
    }

    /// The default variant. All variants have its parameters, roles, triggers and actions.
    #[must_use]
    pub fn base(&self) -> &Variant {
        &self.variants[0]
    }

    /// All variants, the default first.
    #[must_use]
    pub fn variants(&self) -> &[Variant] {
        &self.variants
    }

    /// The variant of a name.
    ///
    /// # Errors
    /// If there is none.
    pub fn variant(&self, name: &str) -> Result<&Variant, SystemError> {
        self.variants.iter().find(|variant| variant.name == name).ok_or_else(|| {
            SystemError::NoVariant {
                system: self.name.clone(),
                variant: name.to_owned(),
                known: choices(name, self.variants.iter().map(|variant| &variant.name)),
            }
        })
    }

    /// The field of `[cluster]` that names a variant.
    #[must_use]
    pub fn variant_field(&self) -> &str {
        self.base().variant_parameter.as_deref().unwrap_or("variant")
    }

    /// The existing files that the command of the nodes, the system file or `--set` may refer to.
    #[must_use]
    pub fn named_files(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        if let Some(program) = self.node_command() {
            // The program may be an interpreter, and an argument its script. A path may also be
            // only a part of an argument, as in `--conf=x`.
            paths.push(program.path.clone());
            paths.extend(program.arguments.iter().flat_map(|argument| possible_paths(argument)));
        } else {
            // Any word of a command or of a setting may be a script or a program.
            let dir = self.dir.clone().unwrap_or_default();
            let own_text = self.text.clone().filter(|_| self.dir.is_some());
            for text in
                self.settings.values().chain(self.upgrade.values()).map(text).chain(own_text)
            {
                paths.extend(possible_paths(&text).map(|word| dir.join(word)));
            }
        }

        for included in self.variants.iter().flat_map(|variant| variant.included()) {
            paths.extend(included.system.file());
            paths.extend(included.system.named_files());
        }

        paths.retain(|path| path.is_file());
        paths
    }

    /// The path of its file. A shipped system has none.
    #[must_use]
    pub fn file(&self) -> Option<PathBuf> {
        let Source::File(path) = &self.source else { return None };
        Some(self.dir.as_ref()?.join(Path::new(path).file_name()?))
    }

    /// The text of a file to which a shipped system refers.
    #[must_use]
    pub fn shipped_file(&self, name: &str) -> Option<&'static str> {
        if self.dir.is_some() {
            return None;
        }
        SHIPPED_FILES.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
    }
}

impl fmt::Debug for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_written())
    }
}

impl Description {
    /// The client.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.client.get_ref()
    }

    /// The parameter that an upgrade or a fault names.
    pub(crate) fn changeable(&self, name: &str) -> Result<&Parameter, Problem> {
        self.parameters.get(name).ok_or_else(|| {
            let known = choices(name, self.parameters.names());
            Problem::Invalid(format!("`{name}` is not in [parameters], which has: {known}"))
        })
    }

    /// Whether the file has `[client]`.
    #[must_use]
    pub fn has_client(&self) -> bool {
        !self.client.span().is_empty()
    }

    /// Time within which a new cluster, or a service that starts again, must be ready.
    #[must_use]
    pub fn start_timeout(&self) -> Duration {
        let of_services = self.included().map(|included| included.variant().start_timeout());
        let default = of_services.fold(Duration::from_secs(30), Duration::max);
        self.start_timeout.map_or(default, |timeout| timeout.0)
    }

    /// The deadline for a recovery, if the file promises one.
    pub(crate) fn recovery_timeout(&self) -> Option<Duration> {
        self.recovery_timeout.as_ref().map(|time| time.get_ref().0)
    }

    /// Time that the nodes and the services get to catch up after the faults.
    #[must_use]
    pub fn settle_time(&self) -> Duration {
        let of_services = self.included().map(|included| included.variant().settle_time());
        of_services.fold(self.settle.0, Duration::max)
    }

    /// The nodes that must answer the final reads.
    #[must_use]
    pub fn serves(&self) -> Serves {
        // The events show what the other members have.
        let default = if self.events.is_some() { Serves::Leader } else { Serves::All };
        self.client().serves.unwrap_or(default)
    }

    /// Whether the nodes are divided into shards by their order, for the whole run.
    #[must_use]
    pub fn has_fixed_shards(&self) -> bool {
        self.sharding.is_some() && self.events.is_none()
    }

    /// Whether its events name the members of the shards, which may change and leave nodes idle.
    #[must_use]
    pub fn has_moving_shards(&self) -> bool {
        self.sharding.is_some() && self.events.is_some()
    }

    /// The placeholders whose values differ between nodes.
    #[must_use]
    pub fn node_placeholders(&self) -> Vec<String> {
        let mut names = validate::OF_HOST.to_vec();
        if self.has_fixed_shards() {
            names.extend(validate::OF_SHARD);
        }
        names.extend(self.lists.entries().filter(|(_, list)| list.of_shard).map(|(name, _)| name));

        names.into_iter().map(str::to_owned).collect()
    }

    /// Whether the runner can find the leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.events.is_some() || self.roles.get("leader").is_some()
    }

    /// Whether a leader need not report itself, so that faults aim at [`LEADER_OR_ANY`].
    pub fn may_hide_leader(&self) -> bool {
        self.roles.get(&LEADER_OR_ANY).is_some()
    }

    /// Whether a fault can rely on finding the leader.
    pub fn always_shows_leader(&self) -> bool {
        self.has_leader() && !self.may_hide_leader()
    }

    /// Why a check does not apply to a system without `[events]`.
    pub(crate) fn needs_events(&self, check: Check) -> String {
        format!(
            "{check} needs the events of the nodes, and the system has no [events]; without them, \
             registers are checked for {}",
            listed(Check::WITHOUT_EVENTS)
        )
    }
}

/// The parts of a system file, a command or a script that may be paths.
pub fn path_words(text: &[u8]) -> impl Iterator<Item = &str> {
    let is_separator =
        |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"/._-+@".contains(byte);
    text.split(is_separator)
        .filter_map(|word| str::from_utf8(word).ok())
        .filter(|word| !word.is_empty())
}

/// The words of a text, and the text as a whole, which may be a path with spaces.
fn possible_paths(text: &str) -> impl Iterator<Item = PathBuf> {
    path_words(text.as_bytes()).filter(move |word| *word != text).chain([text]).map(PathBuf::from)
}
