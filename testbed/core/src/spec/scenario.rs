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
mod find;
mod origin;
mod periodic;
mod pick;
mod point;
mod profile;
mod promises;
mod random;
mod redundancy;
mod schedule;
#[cfg(test)]
mod schema;
mod sessions;
pub mod suite;
mod sut;
mod target;
mod topology;
mod upgrade;
mod validate;
mod write;

pub(crate) use self::change::assignments;
pub use self::change::{Change, Parameters, ROLLBACK, UPGRADE};
pub use self::checks::Checks;
pub use self::crash_state::CrashState;
pub use self::endpoint::Endpoint;
pub use self::error::ScenarioError;
pub use self::expect::{Expectation, Expectations, SEEDS_TO_SHOW_VIOLATION};
pub use self::fault::capability::{Capability, Need};
pub use self::fault::connection::ConnectionFault;
pub use self::fault::disk::{
    BitFlipTarget, DiskFault, FilePattern, InvalidFilePattern, UnknownDiskFault,
};
pub use self::fault::kind::FaultKind;
pub use self::fault::lookup::DEFAULT_FAULTS;
pub(crate) use self::fault::lookup::fault_names;
pub use self::fault::machine::{Holds, MachineFault};
pub use self::fault::{Action, Fault, LinkConditions};
pub use self::file::{Dimension, StepFault};
pub use self::origin::Origin;
pub use self::periodic::{Periodic, PeriodicFault};
pub use self::pick::{PartId, Pick};
pub use self::point::{Call, CallKind, Point, Side};
pub use self::profile::{Cost, Profile, Transport};
pub use self::promises::Promises;
pub use self::random::{GeneratedFaults, Random};
pub use self::schedule::{Count, CountUnit, End, ScheduledFault, Start, Trigger, UnknownCount};
pub use self::sessions::Sessions;
pub use self::sut::{SystemHooks, SystemUnderTest};
pub use self::target::{Group, Target};
pub use self::topology::{Cluster, Part, Scope, Topology};
pub use self::upgrade::Upgrade;
pub use self::validate::{FAULTS_MAX, default_availability_timeout, is_harmless_setting};
use crate::date::Date;
use crate::name::Name;
use crate::spec::known_failure::KnownFailure;
use crate::spec::system::{DiskModel, Source, System, UNNAMED, Variant};
use crate::workload::limits::Limits;
use crate::workload::settings::{ClientCapabilities, WorkloadSettings};
use crate::workload::templates::Templates;
use crate::workload::{CommandLine, Judged};

/// A valid scenario file: what it settles, and what it leaves to each seed.
#[derive(Clone, Debug, PartialEq)]
pub struct ScenarioFile {
    /// What the file settles. To run only this would leave out the drawn faults.
    pub scenario: Scenario,
    /// What each seed adds to that.
    pub draws: Draws,
}

/// What a file leaves to each seed.
#[derive(Clone, Debug, PartialEq)]
pub enum Draws {
    /// The file states all its faults.
    Nothing,
    /// All faults, and some settings of the cluster and the workload.
    Random(Random),
    /// Faults that recur, beside the stated ones.
    Periodic(Periodic),
}

impl ScenarioFile {
    /// The text of the file. Reading it gives an equal value.
    #[must_use]
    pub fn to_toml(&self) -> String {
        write::write(&self.scenario, &self.draws)
    }

    /// The same file [under another variant](Scenario::under).
    #[must_use]
    pub fn under(&self, variant: &str) -> Self {
        Self { scenario: self.scenario.under(variant), draws: self.draws.clone() }
    }

    /// The limits of `random`, if the file has that field.
    #[must_use]
    pub fn random(&self) -> Option<&Random> {
        match &self.draws {
            Draws::Random(limits) => Some(limits),
            Draws::Nothing | Draws::Periodic(_) => None,
        }
    }
}

impl From<Scenario> for ScenarioFile {
    fn from(scenario: Scenario) -> Self {
        Self { scenario, draws: Draws::Nothing }
    }
}

/// A valid scenario, with all its faults. With a seed, it is a [`Plan`](crate::plan::Plan).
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
    /// When a run begins. `None` is [`Date::FIXED`].
    pub date: Option<Date>,
    /// What has written the file, if that was because its seed has failed.
    pub origin: Option<Origin>,
    /// The faults that a seed has added.
    pub generated: GeneratedFaults,
    /// The model of the disks, in place of the system's.
    pub disk_model: Option<DiskModel>,
    /// What each power loss leaves. By default that is nothing, and a torn write draws a state.
    pub crash_state: Option<CrashState>,
    /// Whether all that the first start has written is durable when the workload begins.
    pub old_disks: bool,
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
    /// The failures that are known, besides those of the system.
    pub known_failures: Vec<KnownFailure>,
}

impl Scenario {
    /// Converts the scenario to the text of a file. Reading that text gives an equal scenario.
    #[must_use]
    pub fn to_toml(&self) -> String {
        write::write(self, &Draws::Nothing)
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

    /// The test templates, if that command is a directory.
    #[must_use]
    pub fn templates(&self) -> Option<&Templates> {
        self.command()?.templates.as_ref()
    }

    /// When that command must pass. Templates and a command without a system have no such choice.
    #[must_use]
    pub fn judged(&self) -> Option<Judged> {
        let has_choice = self.templates().is_none() && self.system().source != Source::Absent;
        self.workload.judge.filter(|_| has_choice)
    }

    /// The model that the disks have.
    #[must_use]
    pub fn disk_model(&self) -> DiskModel {
        self.disk_model.unwrap_or(self.variant().disk.model)
    }

    /// Whether one of its faults cuts the power of a host.
    #[must_use]
    pub fn cuts_power(&self) -> bool {
        self.faults.iter().any(|scheduled| scheduled.fault.cuts_power())
    }

    /// The same scenario under another variant.
    ///
    /// # Panics
    /// If the system has no such variant.
    #[must_use]
    pub fn under(&self, variant: &str) -> Self {
        let variant = self.system().variant(variant).expect("the variant exists");
        let mut scenario = Self { variant: variant.name, ..self.clone() };
        if self.workload.recovery_timeout == self.variant().recovery_timeout() {
            scenario.workload.recovery_timeout = variant.recovery_timeout();
        }
        scenario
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
                targets.push(Target::ALL);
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

    /// The machines, and their parameters.
    #[must_use]
    pub fn topology(&self) -> Topology<'_> {
        Topology { system: self.system(), variant: self.variant(), cluster: &self.cluster }
    }

    /// The sessions of the clients and of the final reads.
    #[must_use]
    pub fn sessions(&self) -> Sessions {
        Sessions::new(self.topology(), self.workload.clients)
    }

    /// What must hold.
    #[must_use]
    pub fn promises(&self) -> Promises<'_> {
        Promises {
            variant: self.variant(),
            workload: &self.workload.kind,
            stated: self.expect.get(&self.variant),
        }
    }

    /// What is checked.
    #[must_use]
    pub fn checks(&self) -> Checks<'_> {
        Checks {
            promises: self.promises(),
            workload: &self.workload,
            faults: &self.faults,
            limits: self.limits,
            sessions: self.sessions(),
            profile: self.profile(),
            topology: self.topology(),
        }
    }

    /// What restarts can change.
    #[must_use]
    pub fn upgrade(&self) -> Upgrade<'_> {
        Upgrade { topology: self.topology() }
    }

    /// Whether a fault upgrades a host.
    #[must_use]
    pub fn upgrades(&self) -> bool {
        self.faults.iter().any(|scheduled| scheduled.change == Some(Change::Upgrade))
    }

    /// What the system's client can do.
    #[must_use]
    pub fn client_capabilities(&self) -> ClientCapabilities {
        self.variant().client().capabilities(&self.workload.kind)
    }
}
