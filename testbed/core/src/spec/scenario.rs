//! A scenario: a cluster, the operations of its clients, the injected faults, and the guarantees
//! that must hold.
//!
//! Scenarios are written as TOML (`suite/*.toml` are examples with comments) and run unchanged on
//! every backend. A [`Scenario`] value is always valid: all its targets exist, and its times are
//! in order. An error in a file is reported in one line that names the file, the line, and the
//! allowed values.
//!
//! A file is read for one [`SystemUnderTest`], with its parameters, roles, triggers and actions.
//! `file.rs` defines the file format with the default of each field. `validate.rs` converts a file
//! into a scenario. `write.rs` writes a scenario back as a file, so that the directory of a run can
//! be run again by itself.

mod change;
mod checks;
mod crash_state;
mod endpoint;
mod error;
mod expect;
mod fault;
mod file;
mod fork;
mod installed;
mod periodic;
mod pick;
mod point;
mod profile;
mod random;
mod redundancy;
mod schedule;
#[cfg(test)]
mod schema;
mod subject;
pub mod suite;
mod sut;
mod target;
mod topology;
mod upgrade;
mod validate;
mod wording;
mod write;

use std::collections::BTreeMap;

pub use self::change::{Change, Parameters};
pub use self::crash_state::CrashState;
pub use self::endpoint::Endpoint;
pub use self::error::ScenarioError;
pub use self::expect::{Expectation, Expectations, SEEDS_TO_SHOW_VIOLATION};
pub use self::fault::capability::{Capability, Need};
pub use self::fault::connection::ConnectionFault;
pub use self::fault::disk::{
    BitFlipTarget, DiskFault, FilePattern, InvalidFilePattern, UnknownDiskFault,
};
pub use self::fault::lookup::DEFAULT_FAULTS;
pub(crate) use self::fault::lookup::fault_names;
pub use self::fault::machine::{Holds, MachineFault};
pub use self::fault::table::FaultKind;
pub use self::fault::{Action, Fault, LinkConditions};
pub use self::fork::{Fork, Omitted};
pub use self::installed::{NotInstalled, search_path};
pub use self::periodic::{Periodic, PeriodicFault};
pub use self::pick::Pick;
pub use self::point::{Call, CallKind, Point, Side};
pub use self::profile::{Cost, Profile, Transport};
pub use self::random::{
    Baseline, Dimension, GeneratedFaults, Generator, Random, Rhythm, Step, StepFault, Survey,
};
pub use self::schedule::{Count, CountUnit, End, ScheduledFault, Start, Trigger, UnknownCount};
pub use self::sut::{SystemHooks, SystemUnderTest};
pub use self::target::{Group, ShortTarget, Target};
pub use self::topology::{Part, Scope};
pub use self::wording::Wording;
use crate::name::Name;
use crate::spec::system::{DiskModel, Serves, System, UNNAMED, Variant};
use crate::workload::limits::Limits;
use crate::workload::settings::{ClientCapabilities, WorkloadSettings};
use crate::workload::templates::Templates;
use crate::workload::{CommandLine, Function};

/// A valid scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// What the scenario was read for.
    pub sut: SystemUnderTest,
    /// Name of the system's variant.
    pub variant: Name,
    /// Name in summaries and directories: the file's stem.
    pub id: String,
    /// Name on the command line: the name in the suite, or the path of the file.
    pub source: String,
    /// One-line description.
    pub title: String,
    /// Default seed.
    pub seed: Option<u64>,
    /// Where the run departs from that of its seed. Only programs in virtual time follow it.
    pub fork: Option<Fork>,
    /// Limits for what each seed draws. If set, `faults` is still empty, and cluster and workload
    /// are not final.
    pub random: Option<Random>,
    /// Faults that each seed adds to `faults`.
    pub nemesis: Option<Periodic>,
    /// The faults that a seed has added.
    pub generated: GeneratedFaults,
    /// The model of the disks, in place of the system's.
    pub disk_model: Option<DiskModel>,
    /// What each power loss leaves. By default that is nothing, and a torn write draws a state.
    pub crash_state: Option<CrashState>,
    /// Cluster to start.
    pub cluster: Cluster,
    /// Operations of the clients.
    pub workload: WorkloadSettings,
    /// Faults to inject.
    pub faults: Vec<ScheduledFault>,
    /// Text of the sections that only the system's [`SystemHooks`] read.
    pub sections: String,
    /// Limits on the statistics of a run.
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

impl Scenario {
    /// Converts the scenario to the text of a file. Reading that text gives an equal scenario.
    #[must_use]
    pub fn to_toml(&self) -> String {
        write::write(self)
    }

    /// The system under test.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.sut.system
    }

    /// The system under the scenario's variant.
    #[must_use]
    pub fn variant(&self) -> &Variant {
        self.system().variant(&self.variant).expect("a scenario names a variant of its system")
    }

    /// The command that is the workload, if there is one.
    #[must_use]
    pub fn command(&self) -> Option<&CommandLine> {
        self.workload.kind.command()
    }

    /// Whether an operation of the system's client can show that a new cluster is ready. For a
    /// command, that is one on a register.
    #[must_use]
    pub fn client_shows_readiness(&self) -> bool {
        let system = self.variant();
        let client = system.client();
        let requests = self.client_capabilities();
        let has_registers = requests.has(Function::READ)
            && requests.has(Function::WRITE)
            && (client.builtin.is_some() || system.workload.is_none());
        system.has_client() && (self.command().is_none() || has_registers)
    }

    /// The test templates, if that command is a directory.
    #[must_use]
    pub fn templates(&self) -> Option<&Templates> {
        self.command()?.templates.as_ref()
    }

    /// The model that the disks have.
    #[must_use]
    pub fn disk_model(&self) -> DiskModel {
        self.disk_model.unwrap_or(self.variant().disk.model)
    }

    /// The same scenario under another variant.
    ///
    /// # Panics
    /// If the system has no such variant.
    #[must_use]
    pub fn under(&self, variant: &str) -> Self {
        let variant = self.system().variant(variant).expect("the variant exists");
        Self { variant: variant.name, ..self.clone() }
    }

    /// System and variant, for reports. A program that has one system names only the variant.
    #[must_use]
    pub fn label(&self) -> String {
        if self.profile().is_built_in {
            return self.variant.to_string();
        }

        match self.system().variants() {
            [only] if only.name == UNNAMED => self.system().name.clone(),
            _ => format!("{}:{}", self.system().name, self.variant),
        }
    }

    /// The variants that have all actions of the scenario.
    #[must_use]
    pub fn variants(&self) -> Vec<Name> {
        self.system()
            .variants()
            .iter()
            .map(|variant| variant.name)
            .filter(|name| self.actions().all(|action| action.exists_in(name)))
            .collect()
    }

    /// The variant that the file names, and any other for which it states expectations.
    #[must_use]
    pub fn stated_variants(&self) -> Vec<Name> {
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
        let default = || self.variant().parameters.get(name)?.default_value();
        self.cluster.parameters.get(name).or_else(default)
    }

    /// A fault of the scenario that its system does not claim to survive.
    #[must_use]
    pub fn untolerated(&self) -> Option<String> {
        // A lost node need not recover. Whether the others can do without it is up to `can_lose`.
        let mut healed = self.faults.iter().filter(|scheduled| !scheduled.is_loss());
        healed.find_map(|ScheduledFault { fault, change, point, .. }| {
            let name = match change {
                Some(rollback @ Change::Rollback) => rollback.name().to_owned(),
                // To give an upgrade is to claim that a host can be stopped for it.
                Some(_) if fault.kind() == FaultKind::Stop => return None,
                _ => fault.name(),
            };

            // A link between a node and a service counts as the service's.
            let mut targets: Vec<_> =
                fault.targets().into_iter().flat_map(|group| group.0).collect();
            if let Some(point) = point.as_ref().filter(|_| fault.hits_one_connection()) {
                targets.extend(point.targets());
            }
            if matches!(
                fault.kind(),
                FaultKind::Partition | FaultKind::Network | FaultKind::Reset | FaultKind::Hold
            ) {
                targets.retain(|target| target.service().is_some());
            }
            if targets.is_empty() {
                targets.push(Target::All);
            }

            targets.retain(|target| !self.variant().tolerates(&name, *target));
            Some(match targets.first()?.service() {
                Some(service) => format!("{name} of {service}"),
                None => name,
            })
        })
    }

    /// The scenario as it is read from its own file at `source`. That has the multiplied rate,
    /// and the disk model.
    pub fn saved_as(&self, source: &str) -> Self {
        let sut = SystemUnderTest { rate_factor: None, disk_model: None, ..self.sut.clone() };
        Self { sut, source: source.to_owned(), ..self.clone() }
    }

    /// Whether it looks like the result of shrinking a failure of programs, and `seed` is the one
    /// that has failed. Such a file has a seed, and requires no operation to succeed.
    #[must_use]
    pub fn is_shrunk_for(&self, seed: u64) -> bool {
        self.seed == Some(seed) && self.workload.min_ok() == 0 && !self.profile().is_built_in
    }

    /// A number in `systems/stdio.toml`, if the nodes are programs.
    pub fn stdio_parameter(&self, parameter: &str) -> Option<i64> {
        if self.profile().has_system_file {
            return None;
        }
        self.parameter(parameter)?.as_integer()
    }

    /// Whether the nodes are programs that can share and keep state only through messages and their
    /// data directories.
    #[must_use]
    pub fn is_hermetic(&self) -> bool {
        !self.profile().has_system_file && self.parameter("hermetic") == Some(&true.into())
    }

    /// Whether the nodes are programs in two groups.
    pub fn has_groups(&self) -> bool {
        self.stdio_parameter("groups") == Some(2)
    }

    /// The ids of the nodes.
    #[must_use]
    pub fn nodes(&self) -> std::ops::RangeInclusive<u64> {
        let first = self.stdio_parameter("first_node").unwrap_or(1).unsigned_abs();
        first..=first + u64::from(self.cluster.nodes) - 1
    }

    /// Number of sessions: the clients, and one for the final reads at each node that should serve.
    #[must_use]
    pub fn sessions(&self) -> u64 {
        let system = self.variant();
        let serving = match system.serves() {
            Serves::All => self.serving_nodes(),
            Serves::Leader => 1,
        };
        u64::from(self.workload.clients) + u64::from(serving)
    }

    /// The id of the node that a session asks. Sessions are bound to the nodes in turn, except for
    /// final ones that ask a leader.
    pub(crate) fn node_of(&self, session: u64) -> u64 {
        self.nodes().start() + session % u64::from(self.serving_nodes())
    }

    /// Whether a process of the history is a client of the workload, and not of the final checks.
    pub fn is_of_workload(&self, process: u64) -> bool {
        process % self.sessions() < u64::from(self.workload.clients)
    }

    /// What the system's client can do.
    #[must_use]
    pub fn client_capabilities(&self) -> ClientCapabilities {
        self.variant().client().capabilities(&self.workload.kind)
    }

    /// Value of a parameter that counts shards or members: at least 1.
    fn count(&self, parameter: &str) -> u16 {
        let count = self.parameter(parameter).and_then(toml::Value::as_integer).unwrap_or(1);
        u16::try_from(count.max(1)).unwrap_or(u16::MAX)
    }

    /// Number of shards at the start. Without `sharding`, each group counts as one.
    #[must_use]
    pub fn shards(&self) -> u16 {
        let system = self.variant();
        match &system.sharding {
            Some(sharding) => self.count(sharding.shards.get_ref()),
            None => 1,
        }
    }

    /// Number of members of a shard at the start.
    #[must_use]
    pub fn members(&self) -> u16 {
        let system = self.variant();
        match &system.sharding {
            Some(sharding) => self.count(sharding.members.get_ref()),
            None => self.cluster.nodes,
        }
    }

    /// Number of shards if every idle node is used. Only an action adds shards.
    #[must_use]
    pub fn shards_max(&self) -> u16 {
        self.shards().max(self.cluster.nodes / self.members())
    }
}
