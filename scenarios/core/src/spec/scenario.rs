//! A scenario: a cluster, the operations of its clients, the injected faults, and the guarantees
//! that must hold.
//!
//! Scenarios are written as TOML (`suite/*.toml` are examples with comments) and run unchanged on
//! every backend. A [`Scenario`] value is always valid: all its targets exist, and its times are
//! in order. An error in a file is reported in one line that names the
//! file, the line, and the allowed values.
//!
//! A file is read for one [`Subject`], which supplies parameters, roles, triggers and actions.
//! `file.rs` defines the file format with the default of each field. `validate.rs` converts a file
//! into a scenario. `write.rs` writes a scenario back as a file, so that the directory of a run can
//! be run again by itself.

mod error;
mod expect;
mod fault;
mod file;
mod periodic;
mod random;
mod schedule;
mod script;
mod subject;
pub mod suite;
mod target;
mod validate;
mod write;

use std::collections::BTreeMap;
use std::time::Duration;

use checker::maelstrom::Promise;
use checker::{Consistency, Guarantee, ModelName};
use clap::ValueEnum;
use serde::Deserialize;

pub use self::error::ScenarioError;
pub use self::expect::{Expectations, Expected, SEEDS_TO_SHOW_VIOLATION};
pub use self::fault::disk::{BitFlipTarget, DiskFault, UnknownDiskFault};
pub use self::fault::{Action, Fault, FaultKind, LinkConditions};
pub use self::periodic::{Periodic, Recurring};
pub use self::random::{Drawn, Random};
pub use self::schedule::{Count, Counted, End, ScheduledFault, Start, Trigger};
pub use self::script::{Step, level, level_name};
pub use self::subject::{Rules, Subject};
pub use self::target::{Group, Target};
use crate::run::statistics::Limits;
use crate::spec::check::Check;
pub use crate::spec::system::{Function, Levels};
use crate::spec::system::{System, UNNAMED, Variant};

/// A valid scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// What the scenario was read for.
    pub subject: Subject,
    /// Name of the system's variant.
    pub variant: &'static str,
    /// Name in summaries and directories: the file's stem.
    pub id: String,
    /// Name on the command line: the name in the suite, or the path of the file.
    pub address: String,
    /// One-line description.
    pub title: String,
    /// Default seed.
    pub seed: Option<u64>,
    /// Limits for what each seed draws. If set, `faults` is still empty, and cluster and workload
    /// are not final.
    pub random: Option<Random>,
    /// Faults that each seed adds to `faults`.
    pub nemesis: Option<Periodic>,
    /// The faults that a seed has added.
    pub drawn: Drawn,
    /// Cluster to start.
    pub cluster: Cluster,
    /// Operations of the clients.
    pub workload: Workload,
    /// Faults to inject.
    pub faults: Vec<ScheduledFault>,
    /// Text of the sections that only the subject's [`Rules`] read.
    pub sections: String,
    /// Limits on the statistics of programs.
    pub limits: Limits,
    /// Expected verdicts.
    pub expect: Expectations,
}

/// Cluster that a scenario starts.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Number of nodes. Those that no shard needs are idle.
    pub nodes: u16,
    /// The parameters that the scenario or `--set` states. The others have their defaults.
    pub parameters: BTreeMap<String, toml::Value>,
}

/// The operations of a workload, and the checks that fit its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadKind {
    /// Read, write, delete, compare-and-set and scan a few keys
    Register,
    /// Add elements to one set, and read it
    Set,
    /// Increment one key by compare-and-set, and read it
    Counter,
    /// Run transactions that append to lists and read them
    TxnListAppend,
    /// Run transactions that write registers and read them
    TxnRwRegister,
    /// Send a payload, and expect it back (--bin)
    Echo,
    /// Request unique ids (--bin)
    UniqueIds,
    /// Send each value to one node, and read it from every node (--bin)
    Broadcast,
    /// Add elements to a set that converges on all nodes (--bin)
    GSet,
    /// Add to a counter that converges on all nodes (--bin)
    GCounter,
    /// Add to such a counter, and subtract from it (--bin)
    PnCounter,
    /// Read, write and compare-and-set numbered keys (--bin)
    LinKv,
    /// Send messages to logs, poll them, and commit offsets (--bin)
    Kafka,
}

impl WorkloadKind {
    /// The model of its history. That of `register` follows from its operations.
    #[must_use]
    pub fn model(self) -> Option<ModelName> {
        Some(match self {
            Self::Register => return None,
            Self::Set => ModelName::Set,
            Self::Counter => ModelName::Counter,
            Self::TxnListAppend => ModelName::ListAppend,
            Self::TxnRwRegister => ModelName::RwRegister,
            Self::Echo => ModelName::Echo,
            Self::UniqueIds => ModelName::UniqueIds,
            Self::Broadcast | Self::GSet => ModelName::Broadcast,
            Self::GCounter | Self::PnCounter => ModelName::PnCounter,
            Self::LinKv => ModelName::LinKv,
            Self::Kafka => ModelName::Kafka,
        })
    }

    /// The guarantees of this workload for stdio nodes, besides linearizability and isolation.
    #[must_use]
    pub fn promises(self) -> &'static [Promise] {
        match self {
            Self::TxnListAppend | Self::TxnRwRegister => &[Promise::ReadsOwnWrites],
            _ => self.model().map_or(&[], ModelName::promises),
        }
    }

    /// The Maelstrom workload that stdio nodes run instead of this one.
    #[must_use]
    pub fn for_programs(self) -> Self {
        match self {
            Self::Register => Self::LinKv,
            Self::Set => Self::GSet,
            Self::Counter => Self::GCounter,
            other => other,
        }
    }

    /// Whether the workload expects all nodes to converge eventually.
    #[must_use]
    pub fn is_eventual(self) -> bool {
        matches!(self.model(), Some(ModelName::Broadcast | ModelName::PnCounter | ModelName::Kafka))
    }
}

impl std::fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().expect("none is hidden").get_name())
    }
}

/// Operations of the clients: random operations in closed loops, or a script.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    /// Kind of the operations.
    pub kind: WorkloadKind,
    /// Number of sessions.
    pub clients: u32,
    /// The first sessions only read registers: this many, but never all. Writes wait at a node that
    /// is cut off, so only such a session keeps asking it.
    pub readers: u32,
    /// Number of keys.
    pub keys: u32,
    /// Scripted operations in time order. Empty if the operations are random.
    pub script: Vec<Step>,
    /// Minimum size of each value in bytes.
    pub value_bytes: u64,
    /// Relative frequencies of the operations.
    pub mix: Mix,
    /// Relative frequencies of the read levels. All are 0 if the system has no levels.
    pub levels: Levels,
    /// Time for which the clients send requests.
    pub duration: Duration,
    /// Time before which the clients leave out their random operations. The later ones stay the
    /// same.
    pub skip: Duration,
    /// Maximum rate of each client.
    pub ops_per_second: f64,
    /// Time for which a client waits for a reply.
    pub deadline: Duration,
    /// Minimum number of acknowledged operations. A run with fewer fails.
    pub min_ok: u64,
    /// Time after the last fault within which a write to each shard must succeed.
    pub recovery_timeout: Duration,
    /// Maximum time that clients may wait for a write to a shard while enough of its members are
    /// healthy. It also applies during faults.
    pub availability_timeout: Duration,
}

impl Workload {
    /// Whether a session only reads.
    pub(crate) fn is_reader(&self, session: u64) -> bool {
        session < self.readers.min(self.clients - 1).into()
    }

    /// The number of operations that the clients perform if every operation completes immediately.
    #[must_use]
    pub fn operations(&self) -> f64 {
        match self.script.len() {
            0 => f64::from(self.clients) * self.ops_per_second * self.duration.as_secs_f64(),
            steps => steps as f64,
        }
    }
}

/// Relative frequencies of the operations. They need not add up to 100.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Mix {
    /// Reads.
    pub get: u32,
    /// Writes.
    pub set: u32,
    /// Deletes.
    pub delete: u32,
    /// Compare-and-sets.
    pub cas: u32,
    /// Scans of all keys, or of those with a prefix.
    pub scan: u32,
}

/// A key of random operations. Most are short. The others are what clients also use: capitals,
/// spaces, other alphabets, long names.
fn odd_key(number: u32) -> String {
    match number % 8 {
        2 => format!("K{number}"),
        4 => format!("k {number}/%2F"),
        5 => format!("ключ-{number}"),
        7 => format!("k{number}-{}", "long".repeat(20)),
        _ => format!("k{number}"),
    }
}

/// The number in a key.
pub(crate) fn key_number(key: &str) -> u32 {
    let digits = key.split(|letter: char| !letter.is_ascii_digit());
    let mut numbers = digits.filter_map(|digits| digits.parse().ok());
    numbers.next().unwrap_or(0)
}

impl Scenario {
    /// Converts the scenario to the text of a file. Reading that text gives an equal scenario.
    #[must_use]
    pub fn to_toml(&self) -> String {
        write::write(self)
    }

    /// The system under test.
    #[must_use]
    pub fn system(&self) -> &'static System {
        self.subject.system
    }

    /// The system under the scenario's variant.
    #[must_use]
    pub fn description(&self) -> &'static Variant {
        self.system().variant(self.variant).expect("a scenario names a variant of its system")
    }

    /// The same scenario under another variant.
    ///
    /// # Panics
    /// If the system has no such variant.
    #[must_use]
    pub fn under(&self, variant: &str) -> Self {
        let variant = self.system().variant(variant).expect("the variant exists");
        Self { variant: &variant.name, ..self.clone() }
    }

    /// System and variant, for reports. A program that has one system names only the variant.
    #[must_use]
    pub fn label(&self) -> String {
        match self.system().variants() {
            _ if self.subject.rules.program().is_some() => self.variant.to_owned(),
            [only] if only.name == UNNAMED => self.system().name.clone(),
            _ => format!("{}:{}", self.system().name, self.variant),
        }
    }

    /// The variants that have all actions of the scenario.
    #[must_use]
    pub fn variants(&self) -> Vec<&'static str> {
        let names = self.system().variants().iter().map(|it| it.name.as_str());
        names.filter(|name| self.actions().all(|action| action.exists_in(name))).collect()
    }

    /// The variant that the file names, and any other for which it states expectations.
    #[must_use]
    pub fn stated_variants(&self) -> Vec<&'static str> {
        let others = self.expect.keys().copied().filter(|name| *name != self.variant);
        std::iter::once(self.variant).chain(others).collect()
    }

    /// The faults that are actions of the system.
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.faults.iter().filter_map(|scheduled| match &scheduled.fault {
            Fault::Action(action) => Some(action),
            _ => None,
        })
    }

    /// Value of a parameter of the system, if it has one.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&toml::Value> {
        let default = || self.description().parameters.get(name)?.default_value();
        self.cluster.parameters.get(name).or_else(default)
    }

    /// Whether the nodes are programs that communicate over stdin and stdout.
    #[must_use]
    pub fn is_of_programs(&self) -> bool {
        self.system().program.is_some()
    }

    /// A number in `systems/stdio.toml`, if the nodes are programs.
    pub fn number(&self, parameter: &str) -> Option<i64> {
        self.parameter(parameter).filter(|_| self.is_of_programs())?.as_integer()
    }

    /// Whether the nodes are programs in two groups.
    pub fn has_groups(&self) -> bool {
        self.number("groups") == Some(2)
    }

    /// The ids of the nodes.
    #[must_use]
    pub fn nodes(&self) -> std::ops::RangeInclusive<u64> {
        let first = self.number("first_node").unwrap_or(1).unsigned_abs();
        first..=first + u64::from(self.cluster.nodes) - 1
    }

    /// Number of sessions: the clients, and those of the final checks. Programs have one of those
    /// for each node.
    #[must_use]
    pub fn sessions(&self) -> u64 {
        u64::from(self.workload.clients)
            + if self.is_of_programs() { self.cluster.nodes.into() } else { 1 }
    }

    fn count(&self, parameter: &str) -> u16 {
        let count = self.parameter(parameter).and_then(toml::Value::as_integer).unwrap_or(1);
        u16::try_from(count.max(1)).unwrap_or(u16::MAX)
    }

    /// Number of shards at the start. Without `sharding`, each group counts as one.
    #[must_use]
    pub fn shards(&self) -> u16 {
        let system = self.description();
        system
            .sharding
            .as_ref()
            .map_or(system.group_count(), |sharding| self.count(sharding.shards.get_ref()))
    }

    /// Number of members of a shard at the start.
    #[must_use]
    pub fn members(&self) -> u16 {
        let sharding = self.description().sharding.as_ref();
        let of_group = self.cluster.nodes / self.description().group_count();
        sharding.map_or(of_group, |sharding| self.count(sharding.members.get_ref()))
    }

    /// Number of shards if every idle node is used. Only an action adds shards.
    #[must_use]
    pub fn shards_max(&self) -> u16 {
        self.shards().max(self.cluster.nodes / self.members())
    }

    /// Keys that the clients use.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        let has_odd_keys = self.description().client().odd_keys;
        let key = |number: u32| {
            let plain = format!("k{number}");
            let is_plain = !has_odd_keys || self.workload.script.iter().any(|it| it.key == plain);
            if is_plain { plain } else { odd_key(number) }
        };
        (0..self.workload.keys).map(key).collect()
    }

    /// The checks of a run, in the order in which they are reported.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        let system = self.description();
        let mut checks = match self.workload.kind {
            WorkloadKind::Register if system.events.is_some() => {
                Guarantee::ALL.map(Check::from).into()
            }
            WorkloadKind::Register => Check::WITHOUT_EVENTS.map(Check::from).into(),
            WorkloadKind::Set => vec![Check::Set],
            WorkloadKind::Counter => vec![Check::Counter],
            WorkloadKind::TxnListAppend | WorkloadKind::TxnRwRegister => {
                let stated = self.expect.get(self.variant).into_iter().flat_map(|it| it.keys());
                let promised = system.promises.iter().flatten().map(|it| it.get_ref());
                let level = stated.chain(promised).find(|it| matches!(it, Check::Isolation(_)));
                vec![level.copied().unwrap_or(Check::Isolation(Consistency::default()))]
            }
            WorkloadKind::LinKv => vec![Guarantee::Linearizable.into()],
            _ => Vec::new(),
        };
        if self.is_of_programs() {
            checks.extend(self.workload.kind.promises().iter().copied().map(Check::Promise));
            checks.extend(self.limits.checks().map(Check::Limit));
        }
        checks
    }
}
