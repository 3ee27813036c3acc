//! The backend `stdio`: each node is a program that reads and writes lines of JSON, as in
//! Maelstrom.
//!
//! ```text
//!  sessions ── requests ──►┌────────┐── stdin ──►┌─────────────────────┐
//!                          │ router │◄─ stdout ──│ a node on a machine │◄── faults
//!  services ◄─────────────►└────────┘◄─ stderr ──└─────────────────────┘
//! ```
//!
//! The machines and their faults are those of the backend `virtual`, or in real time of `plain`.
//! This module has what takes the place of their network.
//!
//! | file | content |
//! |---|---|
//! | `cluster.rs`, `session.rs` | the phases of a run, the roles, and the clients |
//! | `hosts.rs` | connects the machines to the router |
//! | `router.rs`, `port.rs` | the path of a message; the router's state for one node |
//! | `watch.rs` | nodes that hang |
//! | `fatal.rs` | why a node cannot continue, with advice for its author |
//! | `groups.rs` | the groups of nodes, their leaders, and the retired nodes |
//! | `routing.rs` | what a line on stdout means, and what is wrong with it |
//! | `json.rs` | values, with integers of any size |
//! | `network.rs`, `services.rs` | addresses and links; `lin-kv`, `seq-kv`, `lww-kv`, `lin-tso` |
//! | `transcript.rs` | the record of messages and stderr, within a limit of memory |
//! | `course.rs` | the action `move` of the course, on top of the cluster |

mod cluster;
mod course;
mod fatal;
mod groups;
mod hosts;
mod json;
mod network;
mod port;
mod router;
mod routing;
mod services;
mod session;
mod transcript;
mod watch;

use std::path::PathBuf;

use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::RunResult;
use testbed::run::result::stacks::StackRequest;
use testbed::run::until::Until;
use testbed::spec::scenario::{Capability, Scenario};

use self::cluster::StdioCluster;
use crate::error::NoVirtualTime;
use crate::host::layout::NODES_MAX;
use crate::real::RealBackend;
use crate::traced::Virtual;

/// Runs programs as nodes.
#[derive(Clone, Debug, Default)]
pub struct Stdio {
    /// Whether time is virtual, so that a seed repeats a run.
    pub is_virtual: bool,
    /// What is printed on stderr during a run.
    pub log: Log,
    /// In virtual time, where the run stops.
    pub until: Option<Until>,
    /// In virtual time, the stacks that it takes.
    pub stacks: Option<StackRequest>,
    /// In virtual time, the file that gets a line for each system call.
    pub call_log: Option<PathBuf>,
}

/// What is printed during a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Log {
    /// What the nodes write to stderr.
    pub stderr: bool,
    /// Each message when it is sent.
    pub sent: bool,
    /// Each message when it arrives.
    pub received: bool,
}

impl Stdio {
    /// Checks whether this machine supports virtual time.
    ///
    /// # Errors
    /// The reason why virtual time is unavailable.
    pub fn probe_virtual_time() -> Result<(), NoVirtualTime> {
        #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
        return tracer::probe().map_err(NoVirtualTime::Programs);
        #[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
        Err(NoVirtualTime::Platform)
    }
}

impl Backend for Stdio {
    fn name(&self) -> &'static str {
        "stdio"
    }

    fn is_real_time(&self) -> bool {
        !self.is_virtual
    }

    fn run_with_stacks(&self, plan: &Plan, request: &StackRequest) -> RunResult {
        Self { stacks: Some(request.clone()), log: Log::default(), call_log: None, ..self.clone() }
            .run(plan)
    }

    fn given(&self, scenario: &Scenario) -> Option<String> {
        self.is_virtual.then(|| crate::traced::Virtual::default().given(scenario))?
    }

    fn run_aside(&self, plan: &Plan) -> RunResult {
        Self { is_virtual: self.is_virtual, ..Self::default() }.run(plan)
    }

    fn capabilities(&self) -> Vec<Capability> {
        let mut capabilities = if self.is_virtual {
            crate::traced::Virtual::default().capabilities()
        } else {
            vec![
                Capability::Cuts,
                Capability::LinkConditions,
                Capability::ReorderDelay,
                Capability::ClientProcesses,
            ]
        };
        capabilities.retain(|capability| *capability != Capability::Connections);
        capabilities.extend([Capability::LateCopies, Capability::BuiltInActions]);
        capabilities
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        let nodes = scenario.cluster.nodes;
        if nodes > NODES_MAX {
            return Some(format!("it has more than {NODES_MAX} nodes"));
        }

        let groups = scenario.topology().shards();
        if !nodes.is_multiple_of(groups) {
            return Some(format!("{nodes} nodes do not make {groups} groups of equal size"));
        }
        course::unsupported(scenario).map(str::to_owned)
    }

    fn run(&self, plan: &Plan) -> RunResult {
        let cluster = |machines, clock| StdioCluster::new(self.clone(), machines, clock);
        if !self.is_virtual {
            return RealBackend::Plain.run_cluster(plan, cluster);
        }

        let engine = Virtual {
            until: self.until.clone(),
            stacks: self.stacks.clone(),
            call_log: self.call_log.clone(),
            ..Virtual::default()
        };
        engine.run_cluster(plan, cluster)
    }
}
