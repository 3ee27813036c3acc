//! The backend `virtual`: the servers of a system file in virtual time.

use std::path::PathBuf;
use std::time::Duration;

use testbed::run::backend::Backend;
use testbed::run::result::{Failure, RunResult};
use testbed::spec::scenario::{FaultKind, Scenario};

/// Runs the servers of a system file in virtual time, so that a seed repeats a run.
#[derive(Clone, Debug, Default)]
pub struct Virtual {
    /// The time since the start of the workload at which the run stops.
    pub until: Option<Duration>,
    /// The file that gets the traffic of the run, for Wireshark.
    pub pcap: Option<PathBuf>,
    /// The file that gets a line for each system call.
    pub call_log: Option<PathBuf>,
}

const UNAVAILABLE: &str = "virtual time needs Linux on x86-64";

impl Virtual {
    /// Checks whether servers can run in virtual time on this machine.
    ///
    /// # Errors
    /// The reason why they cannot.
    pub fn probe() -> Result<(), String> {
        Err(UNAVAILABLE.to_owned())
    }
}

impl Backend for Virtual {
    fn name(&self) -> &'static str {
        "virtual"
    }

    fn unsupported(&self, _kind: FaultKind) -> Option<String> {
        None
    }

    fn run(&self, _scenario: &Scenario, _seed: u64) -> RunResult {
        RunResult::failed(Failure::NeedsRealTime { what: UNAVAILABLE.to_owned() })
    }
}
