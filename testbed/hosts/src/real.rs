//! The backends that run a system file with real processes.
//!
//! ```text
//!   nodes ──► events of each node ────┐
//!   observers ──► their events ───────┼──► one order: the machine's monotonic clock
//!   clients, nemesis ──► stamps ──────┘
//! ```
//!
//! A run of real processes cannot be repeated, so everything that was observed is kept.
//!
//! | file | content |
//! |---|---|
//! | `processes.rs` | hosts as processes |
//! | `namespaces.rs`, `router.rs` | a network for these, without root |
//! | `isolation.rs` | the root, the user, the name and the IPC of each of them |
//! | `docker.rs` | hosts as containers |
//! | `overload.rs` | whether the machine keeps up with the run |

mod docker;
#[cfg(target_os = "linux")]
mod isolation;
#[cfg(target_os = "linux")]
pub mod namespaces;
mod overload;
pub(crate) mod processes;
#[cfg(target_os = "linux")]
pub mod router;

use std::sync::Arc;

use clap::ValueEnum;
use strum::IntoStaticStr;
use testbed::interrupt;
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, RunResult};
use testbed::spec::scenario::{Capability, Scenario, Target};
use testbed::spec::system::PartSection;
use testbed::units::HumanDuration;
use tokio::runtime::{Builder, Runtime};

pub use self::docker::Docker;
use self::layout::{Layout, NODES_MAX, OWN_SUBNET};
use self::processes::Processes;
use self::sandbox::Sandbox;
use crate::cluster::ServerCluster;
use crate::cluster::phases::Phases;
use crate::cluster::probe::Setup;
use crate::error::{Error, cannot_start};
use crate::host::clock::{MachineClock, RunClock};
use crate::host::named::Named;
use crate::host::progress::Progress;
use crate::host::{Hosts, small_disk};
pub use crate::host::{layout, sandbox};

/// Where the processes of a system run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum RealBackend {
    /// Processes, each node in its own network namespace
    Local,
    /// Processes on loopback addresses, without network faults or any protection of your files
    Plain,
    /// Containers of a compose file
    Docker,
}

/// Number of threads that the clients and the nemesis of one run share.
const THREADS: usize = 2;

impl RealBackend {
    /// Why it could not run the cluster of a scenario, apart from any images.
    pub(crate) fn unsupported_processes(self, scenario: &Scenario) -> Option<String> {
        if scenario.cluster.nodes > NODES_MAX {
            return Some(format!("it has more than {NODES_MAX} nodes"));
        }

        let system = scenario.variant();
        let parts = scenario.topology().parts();
        let lacks_commands =
            scenario.topology().scopes().iter().any(|scope| scope.variant.has_only_containers())
                || parts.iter().any(|part| {
                    let PartSection { system, image, .. } = part.section;
                    system.is_none() && image.is_none() && part.section.commands().next().is_none()
                });
        let is_composed = !system.kinds.is_empty()
            || parts.iter().any(|part| part.section.system.is_some() || part.hosts.len() > 1);

        let why = match self {
            Self::Docker if is_composed => {
                "it has no containers for kinds, or for services with `system` or `nodes`; use \
                 the backend local"
            }
            Self::Docker if system.docker.is_none() => {
                "the system file has no [docker]; add it, or use the backend local"
            }
            Self::Local | Self::Plain if lacks_commands => {
                "the system file starts only containers; use the backend docker"
            }
            _ => return None,
        };
        Some(why.to_owned())
    }
}

impl Backend for RealBackend {
    /// Its programs get the whole environment, which stays the same in this process.
    fn given(&self, _scenario: &Scenario) -> Option<String> {
        Some(String::new())
    }

    fn name(&self) -> &'static str {
        self.into()
    }

    fn is_real_time(&self) -> bool {
        true
    }

    fn uses_installed_servers(&self) -> bool {
        !matches!(self, Self::Docker)
    }

    fn capabilities(&self) -> Vec<Capability> {
        match self {
            Self::Local => vec![
                Capability::Cuts,
                Capability::LinkConditions,
                Capability::ReorderDelay,
                Capability::ClientProcesses,
                Capability::FullDisks,
                Capability::DataDirectories,
                Capability::Upgrades,
            ],
            Self::Plain => {
                vec![Capability::ClientProcesses, Capability::DataDirectories, Capability::Upgrades]
            }
            Self::Docker if docker::can_cut() => {
                vec![Capability::Cuts, Capability::ClientProcesses]
            }
            Self::Docker => vec![Capability::ClientProcesses],
        }
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        if scenario.topology().parts().iter().any(|part| part.section.image.is_some()) {
            return Some("images run only in virtual time; use the backend virtual".to_owned());
        }
        self.unsupported_processes(scenario)
    }

    fn memory(&self, scenario: &Scenario) -> u64 {
        // A disk that can be filled is a file system in memory.
        let may_fill = |host: &Target| small_disk::is_filled(scenario, *host);
        let hosts = scenario.topology().hosts();
        small_disk::size(scenario)
            .saturating_mul(hosts.map(Target::from).filter(may_fill).count() as u64)
    }

    fn run(&self, plan: &Plan) -> RunResult {
        self.run_cluster(plan, ServerCluster::new)
    }
}

impl RealBackend {
    /// Creates the hosts of a scenario and removes them again, without starting a server.
    ///
    /// # Errors
    /// If this machine does not allow that.
    pub fn probe(self, scenario: &Scenario) -> Result<(), Error> {
        self.create(&Plan::new(scenario.clone(), 0), ServerCluster::new).map(drop)
    }

    /// Runs a scenario on the cluster that `new_cluster` makes of this backend's hosts.
    pub(crate) fn run_cluster<C: Phases>(
        self,
        plan: &Plan,
        new_cluster: impl FnOnce(Arc<dyn Hosts>, Arc<dyn RunClock>) -> C,
    ) -> RunResult {
        let (cluster, runtime) = match self.create(plan, new_cluster) {
            Ok(created) => created,
            Err(error) => return RunResult::failed(error.into()),
        };

        let mut monitor = overload::Monitor::default();
        let mut result = Progress::show(plan, |progress| {
            let workload = async {
                let length = HumanDuration(plan.scenario.workload.duration);
                progress
                    .update(format!("the cluster has started, and the workload takes {length}"));
                monitor.watch().await;
            };
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = interrupt::wait() => RunResult::failed(Failure::interrupted()),
                    result = cluster.run(Setup::Due, workload) => result,
                }
            })
        });
        result.overload = monitor.finish();

        drop(runtime); // This drops the last tasks, so that the cluster can be removed.
        cluster.complete(&mut result);
        result
    }

    /// Creates a cluster whose processes do not run yet. With `local`, the calling thread and the
    /// threads of the runtime are in the network of the clients afterwards.
    fn create<C>(
        self,
        plan: &Plan,
        new_cluster: impl FnOnce(Arc<dyn Hosts>, Arc<dyn RunClock>) -> C,
    ) -> Result<(Arc<C>, Runtime), Error> {
        interrupt::listen();

        // Only servers listen on addresses, which the number of a sandbox keeps apart.
        let listens = self != Self::Plain || plan.scenario.variant().has_processes();
        let sandbox = if listens { Sandbox::claim(None)? } else { Sandbox::private()? };
        let subnet = match self {
            Self::Plain if listens => sandbox.loopback(),
            Self::Plain | Self::Local => OWN_SUBNET,
            Self::Docker => [10, 77, sandbox.number()],
        };
        let layout = Arc::new(match self {
            Self::Local => Layout::isolated(plan.clone(), sandbox, &Named::by(&plan.scenario))?,
            Self::Plain | Self::Docker => Layout::create(plan.clone(), sandbox, subnet)?,
        });

        let hosts: Arc<dyn Hosts> = match self {
            Self::Local => Arc::new(Processes::in_namespaces(layout.clone(), plan.seed)?),
            Self::Plain => Arc::new(Processes::on_loopback(layout.clone())?),
            Self::Docker => Arc::new(docker::Containers::create(layout.clone())?),
        };

        // New threads inherit the network namespace, so the runtime comes after the hosts.
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .enable_all()
            .build()
            .map_err(cannot_start("threads"))?;
        Ok((Arc::new(new_cluster(hosts, Arc::new(MachineClock::start()))), runtime))
    }

    /// Starts the scenario's cluster, calls `is_up` once it is ready, and keeps it running until
    /// Ctrl-C or SIGTERM.
    ///
    /// # Errors
    /// If the cluster does not become ready, or `is_up` fails.
    pub fn keep(
        self,
        scenario: &Scenario,
        is_up: impl FnOnce(&Layout) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (cluster, runtime) =
            self.create(&Plan::new(scenario.clone(), 0), ServerCluster::new)?;
        let keep = async {
            cluster.start(Setup::Due).await?;
            is_up(cluster.layout())?;
            std::future::pending().await
        };

        runtime.block_on(async {
            tokio::select! {
                biased;
                () = interrupt::wait() => Ok(()),
                ended = keep => ended,
            }
        })
    }
}
