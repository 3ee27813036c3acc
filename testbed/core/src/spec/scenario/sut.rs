//! The system under test (SUT): a system with its hooks, and with overrides for its scenarios.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use checker::Event;

use super::{Draws, Fault, Random, Scenario, ScheduledFault};
use crate::date::Date;
use crate::problem::{Located, Problem, listed};
use crate::spec::system::{DiskModel, System};
use crate::workload::{WorkloadError, WorkloadKind};

/// The system for which a scenario is parsed, with the settings of the command that tests it.
#[derive(Clone)]
pub struct SystemUnderTest {
    /// The system.
    pub system: Arc<System>,
    /// What no system file can state.
    pub hooks: &'static dyn SystemHooks,
    /// A workload that replaces the one of the scenario.
    pub workload: Option<WorkloadKind>,
    /// Factor by which [`SystemUnderTest::find`] multiplies the rate of the clients.
    pub rate_factor: Option<f64>,
    /// A disk model that [`SystemUnderTest::find`] puts in place of that of the scenario.
    pub disk_model: Option<DiskModel>,
    /// A date that replaces the one of the scenario.
    pub date: Option<Date>,
    /// The date of a new run whose scenario states none. `None` is the fixed one.
    pub today: Option<Date>,
    /// The paths of `--output`. That of a directory ends with a slash.
    pub outputs: Vec<String>,
    /// The directories in which runs are saved. They change from run to run, so programs must not
    /// see them.
    pub hidden: Vec<PathBuf>,
    /// The directory of the runs, if it is not the default. A replay finds its recorded run there.
    pub runs: Option<PathBuf>,
    /// With `--keep data`: the directory of the runs, into which a backend copies the nodes' data.
    pub keep_data_in: Option<PathBuf>,
}

/// The part of a system that is written in Rust. The defaults are those of a system file.
pub trait SystemHooks: Sync {
    /// The program that has this system built in, for printed commands. These then omit `--system`.
    fn program(&self) -> Option<&'static str> {
        None
    }

    /// Checks that the parameters fit together.
    ///
    /// # Errors
    /// The parameter that is to blame, and the problem.
    fn check_cluster(&self, _scenario: &Scenario) -> Result<(), (&'static str, Problem)> {
        Ok(())
    }

    /// Checks a fault against the cluster and the workload of a scenario.
    ///
    /// # Errors
    /// If the fault cannot happen there.
    fn check_fault(&self, _scenario: &Scenario, _fault: &ScheduledFault) -> Result<(), Problem> {
        Ok(())
    }

    /// Whether the services are models, and not machines. They can then only be killed, paused and
    /// cut off, and only its own [`generator`](Self::generator) aims at them.
    fn models_services(&self) -> bool {
        false
    }

    /// Names of further top-level sections of a scenario file.
    fn sections(&self) -> &'static [&'static str] {
        &[]
    }

    /// Reads those sections from the text of a file that has some, into [`Scenario::sections`].
    ///
    /// # Errors
    /// The first invalid value.
    fn read_sections(&self, _text: &str, _draws: &Draws, _scenario: &mut Scenario) -> Located<()> {
        Ok(())
    }

    /// The system's own generator for `random`, which needs no survey. It adds the faults of a seed
    /// to a scenario that has none.
    fn generator(&self) -> Option<fn(Scenario, &Random, u64) -> Scenario> {
        None
    }

    /// Describes the cluster in a sentence, for the head of a timeline.
    fn describe(&self, scenario: &Scenario) -> String {
        let nodes = checker::text::counted(scenario.cluster.nodes.into(), "node");
        let kinds = scenario.topology().scope().kinds();
        if kinds.is_empty() {
            return format!("{nodes} of {}", scenario.system().name);
        }

        let kinds = kinds.iter().map(|kind| format!("{}: {}", kind.name, listed(&kind.hosts)));
        format!("{nodes} of {} ({})", scenario.system().name, Vec::from_iter(kinds).join("; "))
    }

    /// Whether a run is valid although this fault has found no opportunity, or no link.
    fn may_miss(&self, _scenario: &Scenario, _fault: &Fault) -> bool {
        false
    }

    /// The bound of `availability` while no election is needed. Real machines have none: a busy one
    /// causes elections without any fault.
    fn steady_timeout(&self, _scenario: &Scenario) -> Option<Duration> {
        None
    }

    /// The longest wait for a write that these faults explain, if there are no others. `None`
    /// leaves the wait to `availability`, whose one bound has to cover the worst fault.
    fn outage_max(&self, _scenario: &Scenario, _faults: &[&Fault]) -> Option<Duration> {
        None
    }

    /// Whether operations like this completion must succeed while the fault is the only one.
    fn is_promised(&self, scenario: &Scenario, fault: &Fault, _completion: &Event) -> bool {
        fault.kills_optional_service(scenario)
    }
}

/// The hooks of a system that is nothing but its file.
struct NoHooks;

impl SystemHooks for NoHooks {}

impl SystemUnderTest {
    /// A system without hooks.
    #[must_use]
    pub fn new(system: impl Into<Arc<System>>) -> Self {
        Self {
            system: system.into(),
            hooks: &NoHooks,
            workload: None,
            rate_factor: None,
            disk_model: None,
            date: None,
            today: None,
            outputs: Vec::new(),
            hidden: Vec::new(),
            runs: None,
            keep_data_in: None,
        }
    }

    /// The id of a scenario with this name. It includes a workload that has been selected.
    #[must_use]
    pub fn scenario_id(&self, name: &str) -> String {
        self.workload.as_ref().map_or_else(|| name.to_owned(), |kind| format!("{name}.{kind}"))
    }

    /// The workloads that take turns. There are none if the system file has only one, or if one has
    /// been selected.
    ///
    /// # Errors
    /// If the file of a workload is invalid.
    pub fn workloads(&self) -> Result<Vec<WorkloadKind>, WorkloadError> {
        let sources = self.system.base().workloads();
        if self.workload.is_some() || sources.len() < 2 {
            return Ok(Vec::new());
        }

        let dir = self.system.dir.clone().unwrap_or_default();
        sources.iter().map(|source| WorkloadKind::load(source, &dir)).collect()
    }

    /// Applies the factor of the rate, and the disk model.
    pub fn overridden(&self, mut scenario: Scenario) -> Scenario {
        scenario.workload.ops_per_second *= self.rate_factor.unwrap_or(1.0);
        scenario.disk_model = self.disk_model.or(scenario.disk_model);
        scenario
    }
}

impl PartialEq for SystemUnderTest {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.system, &other.system)
    }
}

impl fmt::Debug for SystemUnderTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.system.fmt(f)
    }
}
