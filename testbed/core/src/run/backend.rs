//! Backends: where a system runs.
//!
//! A [`Backend`] starts a cluster, takes it through the phases of a [`Run`](crate::run::Run), and
//! removes it. The crate `hosts` has the backends of real programs.
//! The simulator of our store is a backend in the crate `sim`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::Error;
use crate::plan::Plan;
use crate::run::result::RunResult;
use crate::run::result::stacks::StackRequest;
use crate::spec::scenario::{Capability, Scenario};

/// Starts test clusters of one kind.
pub trait Backend: Send + Sync {
    /// Name of the backend.
    fn name(&self) -> &'static str;

    /// Whether the backend runs in real time, in which a seed does not repeat a run.
    fn is_real_time(&self) -> bool {
        false
    }

    /// Whether the servers are those of this machine, which `[install]` of a system file looks for.
    fn uses_installed_servers(&self) -> bool {
        false
    }

    /// What it can do. The table of faults says which faults that allows.
    fn capabilities(&self) -> Vec<Capability>;

    /// Reason why the backend cannot run the scenario's cluster, or `None` if it can.
    fn unsupported_cluster(&self, _scenario: &Scenario) -> Option<String> {
        None
    }

    /// Fetches the images of a scenario. Returns their digests, by their names.
    ///
    /// # Errors
    /// If one cannot be had, or cannot run here.
    fn images(&self, _scenario: &Scenario) -> Result<BTreeMap<String, String>, Error> {
        Ok(BTreeMap::new())
    }

    /// A hash of what its programs get besides their scenario and their files, such as variables
    /// and images. `None` if that is not known, so that nothing about its runs is cached.
    fn given(&self, _scenario: &Scenario) -> Option<String> {
        None
    }

    /// Bytes of memory that a run needs besides its history.
    fn memory(&self, _scenario: &Scenario) -> u64 {
        0
    }

    /// Starts the plan's cluster, runs the plan on it, and removes the cluster.
    ///
    /// Each call runs on a new thread, and must create its own runtime. Unless the backend uses
    /// real time, the same plan gives the same result.
    fn run(&self, plan: &Plan) -> RunResult;

    /// Replays a run up to a time of its workload, runs the probe of the role `leader`, and stops.
    /// The answers are among the result's claims. `None` if the backend cannot do that.
    fn ask_leaders(&self, _plan: &Plan, _at: Duration) -> Option<RunResult> {
        None
    }

    /// Repeats a run whose result has [`incidents`](RunResult::incidents), and takes its stacks.
    fn run_with_stacks(&self, plan: &Plan, _: &StackRequest) -> RunResult {
        self.run(plan)
    }

    /// Like [`run`](Self::run), for a run that the user has not asked for. Flags that look into a
    /// run do not apply.
    fn run_aside(&self, plan: &Plan) -> RunResult {
        self.run(plan)
    }
}
