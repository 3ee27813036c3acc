//! The tables of a system file: every field with its default. `docs/testbed/systems.md` is the
//! reference.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;

use super::{OrderedTable, Probe, Scratch, Template};
use crate::name::Name;
use crate::spec::pattern::Pattern;
use crate::units::ByteSize;

/// `[command]`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CommandSection {
    /// Environment variables. The placeholders of a node stand for the first one.
    #[serde(default)]
    pub env: OrderedTable<Template>,
}

/// `[leader_log]`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaderLog {
    /// From a line that matches, the node claims to lead. The first group may capture the term.
    pub leads: Pattern,
    /// From a line that matches, it no longer does.
    pub follows: Pattern,
}

/// `[install]`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Install {
    /// A command that prints the version of the server, and fails if anything is missing.
    pub version: Template,
    /// What to do then.
    pub hint: String,
}

/// `sharding`: names of parameters.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub struct Sharding {
    /// The number of shards.
    pub shards: Spanned<String>,
    /// The number of members of a shard.
    pub members: Spanned<String>,
    /// The sizes of its quorums, which bound the default of `can_lose`.
    #[serde(default)]
    pub quorums: Vec<Spanned<String>>,
}

/// An entry of `[lists]`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub struct List {
    /// The text for one node.
    pub each: Template,
    /// The text between two nodes.
    pub join: String,
    /// Whether the list has only the shard of the node whose command or file uses it.
    #[serde(default)]
    pub of_shard: bool,
    /// The kind or the service whose hosts are listed. Default: all nodes.
    pub of: Option<Spanned<String>>,
}

/// `[[process]]` or `[[observer]]`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Process {
    /// Name of its log, if there are several processes. Default: its number.
    pub name: Option<String>,
    /// The command. It must stay in the foreground.
    pub run: Template,
}

/// `[disk]`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Disk {
    /// Size of a disk that a scenario fills. Default: 256 MiB.
    pub size: Option<ByteSize>,
    /// Whether a node must exit after a failed write or sync.
    #[serde(default)]
    pub stops_on_error: bool,
    /// Files that hold no data. Any other that a fault cannot reach makes a run inconclusive.
    #[serde(default)]
    pub scratch: Vec<Scratch>,
    /// What a power loss can undo in virtual time.
    #[serde(default)]
    pub model: DiskModel,
}

/// The states in which a power loss can leave a disk. Each model allows all states of the models
/// before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)] // From kind to strict.
#[derive(serde::Serialize, Deserialize, clap::ValueEnum, strum::Display)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum DiskModel {
    /// Unsynced pages survive in any order, and names and sizes in theirs, as on ext4 by default.
    #[default]
    Journaled,
    /// Every append can leave zeros, as on ext4 with `data=writeback`.
    Writeback,
    /// Names also need a sync of their directory, which is all that `fsync(2)` promises.
    Strict,
}

impl DiskModel {
    /// All models, from the kindest to the strictest.
    pub const ALL: [Self; 3] = [Self::Journaled, Self::Writeback, Self::Strict];
}

/// `[probe]`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Probes {
    /// Succeeds once the cluster is ready. Default: a write succeeds through each node.
    pub ready: Option<Probe>,
    /// Ends when the cluster is at rest after the last fault. It may print a `key` of each shard.
    pub settled: Option<Probe>,
    /// Runs after the final reads, and prints the final state as events.
    #[serde(rename = "final")]
    pub last: Option<Probe>,
}

/// An entry of `[triggers]`. It has `event` or `role`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TriggerRule {
    /// Kind of the event.
    pub event: Option<String>,
    /// Fields that the event must have. An object matches the name of its only field.
    #[serde(default)]
    pub with: BTreeMap<String, serde_json::Value>,
    /// Fields of which one must differ from the first such event of the shard.
    #[serde(default)]
    pub changed: Vec<String>,
    /// A role that some node has at the moment.
    pub role: Option<String>,
}

/// An entry of `[actions]`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub struct ActionRule {
    /// Description in reports, with `{target}` or `{argument}`. Default: name and value.
    pub title: Option<Template>,
    /// What a scenario passes: `nodes` (the default), one `node`, or an `argument`.
    #[serde(default)]
    pub takes: ArgumentKind,
    /// The command.
    pub run: Option<Template>,
    /// The command that undoes it at the end of the fault.
    pub heal: Option<Template>,
    /// Whether the fault has an end even without `heal`.
    #[serde(default)]
    pub lasts: bool,
    /// A service from which the target is cut off while the command runs.
    pub isolates: Option<Spanned<String>>,
    /// A service that counts as down during the fault.
    pub disables: Option<Spanned<String>>,
    /// Whether only scenarios use the action, and `random` does not draw it.
    #[serde(default)]
    pub scripted_only: bool,
    /// The variants that have the action. Default: all.
    pub variants: Option<Vec<Spanned<String>>>,
    /// The service from whose system the action comes.
    #[serde(skip)]
    pub service: Option<Name>,
}

impl ActionRule {
    /// Whether the fault lasts until it is healed.
    #[must_use]
    pub fn has_end(&self) -> bool {
        self.lasts || self.heal.is_some()
    }

    /// Whether it is a command that ends by itself and leaves the network alone.
    #[must_use]
    pub fn is_command(&self) -> bool {
        !self.has_end() && self.isolates.is_none()
    }
}

/// The value of an action in a scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ArgumentKind {
    /// A target. The command runs for each of its nodes.
    #[default]
    Nodes,
    /// A target that is one node.
    Node,
    /// Plain words or a number, which the command gets as `{argument}`.
    Argument,
}

/// `[events]`: paths in the directory of a node. `checker/FORMAT.md` describes both files.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Events {
    /// The node's events.
    pub file: String,
    /// Its messages.
    pub messages: Option<String>,
    /// The text of a heartbeat. The report hides heartbeats that arrive.
    pub heartbeat: Option<String>,
}

/// `[docker]`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Docker {
    /// Path of the compose file, from the directory of the system file.
    pub compose: String,
    /// The container of each node.
    pub node: Container,
    /// The container of each service.
    #[serde(default)]
    pub services: OrderedTable<Container>,
}

/// A service of the compose file, and what is changed in it.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Container {
    /// Name of the service. Several nodes may be copies of one.
    pub service: Template,
    /// Replaces its command.
    pub command: Option<Vec<Template>>,
    /// Replaces its user.
    pub user: Option<Template>,
    /// Further volumes, as `SOURCE:TARGET`.
    #[serde(default)]
    pub volumes: Vec<Template>,
}

/// A collection of shipped scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Suite {
    /// Scenarios for every system
    Common,
    /// Scenarios that need --upgrade, or an upgrade in the system file
    Upgrade,
    /// Scenarios that need the roles, events or disks of the store kv
    Kv,
    /// Faults between an application and its services
    Application,
}
