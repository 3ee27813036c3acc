//! The backend `virtual`: the servers of a system file in virtual time.
//!
//! ```text
//!  sessions, nemesis ─► cluster ─► machines ─► driver ─► tracer ─► servers, clients, probes
//! └──── as in real time ───────┘
//! ```
//!
//! A run has one thread, and a runtime whose clock is paused. Every command of the system file runs
//! under one tracer, which has the network, the clocks and the disks.
//!
//! | file | content |
//! |---|---|
//! | `run.rs` | a run, from its directory to its result |
//! | `machines.rs`, `clock.rs` | hosts and their faults; the order of their events |
//! | `driver.rs`, `shared.rs` | the tracer on the clock of the runtime |
//! | `fork.rs` | other random numbers from some time on |
//! | `job.rs`, `view.rs` | a program's output; its environment and its files |
//! | `search_path.rs`, `platform.rs` | a `PATH` for every host; what still tells hosts apart |
//! | `socket.rs`, `waiters.rs` | the runner's own connections, for probes |
//! | `wire.rs` | the traffic between the machines, for the page of a run |
//! | `setup.rs`, `cache.rs` | `setup` ahead of the run, and the cache of its result |
//! | `first_start.rs` | the same for migrations, and the first start of a database |
//! | `stacks.rs` | the stacks and the cores of processes |

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod cache;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod clock;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod driver;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod first_start;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod fork;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod job;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod machines;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod platform;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod run;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod search_path;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod setup;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod shared;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod socket;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod stacks;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod view;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod waiters;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod wire;

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
mod run {
    use testbed::run::result::Failure;

    use super::{NoVirtualTime, RunResult, Scenario, Virtual};

    pub(super) fn probe() -> Result<(), NoVirtualTime> {
        Err(NoVirtualTime::Platform)
    }

    pub(super) fn run(
        _: &Virtual,
        _: &Scenario,
        _seed: u64,
        _progress: impl Sized,
        _new_cluster: impl Sized,
    ) -> Result<RunResult, Failure> {
        Err(Failure::new(
            testbed::run::result::Kind::NeedsRealTime,
            NoVirtualTime::Platform.to_string(),
        ))
    }
}

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use testbed::interrupt;
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::repeat::hash;
use testbed::run::result::stacks::StackRequest;
use testbed::run::result::{Failure, RunResult};
use testbed::run::runner::on_new_thread;
use testbed::run::until::Until;
use testbed::run::variables;
use testbed::spec::scenario::{Capability, Part, Scenario};
use testbed::spec::system::text;

use crate::cluster::ServerCluster;
use crate::cluster::phases::Phases;
use crate::error::{Error, NoVirtualTime};
use crate::host::Hosts;
use crate::host::clock::RunClock;
use crate::host::progress::Progress;
use crate::image::Image;
use crate::real::RealBackend;

/// Runs the servers of a system file in virtual time, so that a seed repeats a run.
#[derive(Clone, Debug, Default)]
pub struct Virtual {
    /// Where the run stops.
    pub until: Option<Until>,
    /// The stacks that it takes.
    pub stacks: Option<StackRequest>,
    /// The time of the workload at which the run asks who leads, and then stops.
    pub asks_leaders_at: Option<Duration>,
    /// The file that gets the traffic of the run, for Wireshark.
    pub pcap: Option<PathBuf>,
    /// The file that gets a line for each system call.
    pub call_log: Option<PathBuf>,
}

/// The backend of the runs that another run asks for.
static ASIDE: Virtual =
    Virtual { until: None, stacks: None, asks_leaders_at: None, pcap: None, call_log: None };

impl Virtual {
    /// Checks whether servers can run in virtual time on this machine.
    ///
    /// # Errors
    /// The reason why they cannot.
    pub fn probe() -> Result<(), NoVirtualTime> {
        run::probe()
    }

    /// Runs a scenario on the cluster that `new_cluster` makes of the machines.
    pub(crate) fn run_cluster<C: Phases>(
        &self,
        plan: &Plan,
        new_cluster: impl FnOnce(Arc<dyn Hosts>, Arc<dyn RunClock>) -> C + Send,
    ) -> RunResult {
        if interrupt::is_requested() {
            return RunResult::failed(Failure::interrupted());
        }

        Progress::show(plan, |progress| {
            on_tracing_thread(|| {
                run::run(self, plan, progress, new_cluster).unwrap_or_else(RunResult::failed)
            })
        })
    }
}

impl Backend for Virtual {
    fn name(&self) -> &'static str {
        "virtual"
    }

    fn uses_installed_servers(&self) -> bool {
        true
    }

    fn capabilities(&self) -> Vec<Capability> {
        vec![
            Capability::Cuts,
            Capability::LinkConditions,
            Capability::ReorderDelay,
            Capability::ClientProcesses,
            Capability::Connections,
            Capability::Clocks,
            Capability::SystemCalls,
            Capability::DiskModel,
            Capability::FullDisks,
            Capability::DataDirectories,
            Capability::Upgrades,
            Capability::FilePatterns,
        ]
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        RealBackend::Local.unsupported_processes(scenario)
    }

    fn images(
        &self,
        scenario: &Scenario,
    ) -> Result<BTreeMap<String, String>, testbed::error::Error> {
        Ok(images(scenario)?)
    }

    fn given(&self, scenario: &Scenario) -> Option<String> {
        Some(hash((variables::given(scenario), images(scenario).ok()?)))
    }

    fn run(&self, plan: &Plan) -> RunResult {
        self.run_cluster(plan, ServerCluster::new)
    }

    fn ask_leaders(&self, plan: &Plan, at: Duration) -> Option<RunResult> {
        Some(Self { asks_leaders_at: Some(at), ..Self::default() }.run(plan))
    }

    fn run_with_stacks(&self, plan: &Plan, request: &StackRequest) -> RunResult {
        Self { stacks: Some(request.clone()), pcap: None, call_log: None, ..self.clone() }.run(plan)
    }

    fn run_aside(&self, plan: &Plan) -> RunResult {
        Self::default().run(plan)
    }
}

/// Fetches the images of a scenario, before and after its upgrade. Returns their digests.
fn images(scenario: &Scenario) -> Result<BTreeMap<String, String>, Error> {
    let mut digests = BTreeMap::new();
    for Part { scope, section, .. } in scenario.topology().parts() {
        let Some(written) = &section.image else { continue };

        let upgrade = scenario.upgrade().values();
        let upgraded = |name: &str| upgrade.get(&scope.setting(name)).map(text);
        let first = written.render(|name| scope.parameter(name));
        let later = written.render(|name| upgraded(name).or_else(|| scope.parameter(name)));

        for name in [first, later] {
            match Image::find(&name, scope.dir()) {
                Ok(image) => digests.insert(name, image.digest.clone()),
                Err(error) => return Err(Error::Image { name, error }),
            };
        }
    }
    Ok(digests)
}

/// Performs a run in virtual time on a thread with its own descriptors. The run must open and close
/// all its files itself.
fn on_tracing_thread(run: impl FnOnce() -> RunResult + Send) -> RunResult {
    // What listens for signals outlives the run, so it must not start there.
    interrupt::listen();

    on_new_thread(|| {
        #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
        #[expect(unsafe_code)]
        // SAFETY: The thread ends with the run. Neither a scenario nor a result has a descriptor,
        // and no run keeps one in a `static`. Only the test bed runs here: a user's `Workload` is
        // called on other threads (`workload/rust.rs`).
        unsafe {
            tracer::dedicate_thread();
        }
        run()
    })
}
