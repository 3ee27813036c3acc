//! The backend `stdio`: each node is a program that reads and writes lines of JSON, as in
//! Maelstrom.
//!
//! ```text
//!  sessions ── requests ──►┌───────────┐── stdin ──►┌──────┐
//!  nemesis ─── faults ────►│ scheduler │◄─ stdout ──│ node │   a process in real time,
//!  services ◄─────────────►│ one queue │◄─ stderr ──└──────┘   or a tracee in virtual time
//!                          └───────────┘
//! ```
//!
//! A run has one thread. The scheduler is a state machine with a queue of events, and knows the
//! time only as an argument. In virtual time the clock of the runtime is paused, so it jumps to the
//! next timer whenever all tasks wait.
//!
//! | file | content |
//! |---|---|
//! | `cluster.rs` | the scheduler as a [`Cluster`](testbed::cluster::Cluster), with clients |
//! | `scheduler.rs` | the events of a run, the lifecycle of the nodes, and their messages |
//! | `node.rs` | the state of a node, and whether it hangs |
//! | `fatal.rs` | why a node cannot continue, with advice for its author |
//! | `groups.rs` | the groups of nodes, their leaders, and the retired nodes |
//! | `routing.rs` | what a line on stdout means, and what is wrong with it |
//! | `json.rs` | values, with integers of any size |
//! | `network.rs`, `services.rs` | addresses and links; `lin-kv`, `seq-kv`, `lww-kv`, `lin-tso` |
//! | `process.rs`, `tracee.rs` | a node in real time; in virtual time |
//! | `transcript.rs` | the record of messages and stderr, within a limit of memory |
//! | `course.rs` | the action `move` of the course, on top of the cluster |
//!
//! The queue, the links and the clocks are those of the crate [`world`].

mod cluster;
mod course;
mod fatal;
mod groups;
mod json;
mod network;
mod node;
mod process;
mod routing;
mod scheduler;
mod services;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod tracee;
mod transcript;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use testbed::interrupt;
use testbed::run::Run;
use testbed::run::backend::Backend;
use testbed::run::repeat::Inputs;
use testbed::run::result::{Failure, RunResult};
use testbed::spec::scenario::{Fault, FaultKind, Scenario};
use testbed::spec::system::NodeCommand;
use tokio::runtime::{Builder, Runtime};
use world::Clock;

use self::cluster::StdioCluster;
use self::fatal::Fatal;
use crate::error::{Error, NoVirtualTime};
use crate::host::data::{self, unsupported_in_virtual_time};
use crate::host::disks::Disks;
use crate::host::points::Points;
use crate::host::sandbox::Sandbox;

/// Maximum number of nodes.
const NODES_MAX: u16 = 200;

/// The environment variable with the path of a node's directory. `init` has only the fields that
/// Maelstrom sends, since a node may refuse others.
const DATA_DIR: &str = "SPLITBRAIN_DATA_DIR";

/// Runs programs as nodes.
#[derive(Clone, Debug, Default)]
pub struct Stdio {
    /// Whether time is virtual, so that a seed repeats a run.
    pub is_virtual: bool,
    /// What is printed on stderr during a run.
    pub log: Log,
    /// The time since the start of the workload at which the run stops.
    pub until: Option<Duration>,
    /// In virtual time, the file that gets a line for each system call.
    pub call_log: Option<PathBuf>,
}

/// What is printed during a run.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Log {
    /// Print what the nodes write to stderr
    #[arg(long = "log-stderr")]
    pub stderr: bool,
    /// Print each message when it is sent
    #[arg(long = "log-net-send")]
    pub sent: bool,
    /// Print each message when it arrives
    #[arg(long = "log-net-recv")]
    pub received: bool,
}

impl Stdio {
    /// Checks whether this machine supports virtual time. If it does so only in part, returns what
    /// a seed does not reproduce here.
    ///
    /// # Errors
    /// The reason why virtual time is unavailable.
    pub fn probe_virtual_time() -> Result<Option<&'static str>, NoVirtualTime> {
        #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
        return tracee::probe();
        #[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
        Err(NoVirtualTime::Platform)
    }

    /// Creates the runtime and the directory of a run, and empties the log of calls.
    fn prepare(&self) -> io::Result<Runtime> {
        if let Some(path) = &self.call_log {
            std::fs::File::create(path)?; // Each start of a node appends to it.
        }

        let mut runtime = Builder::new_current_thread();
        if self.is_virtual {
            runtime.enable_time().start_paused(true)
        } else {
            runtime.enable_all()
        };
        runtime.build()
    }

    /// Starts a node.
    fn start(&self, start: &Start<'_>) -> Result<Box<dyn Instance>, Fatal> {
        #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
        if self.is_virtual {
            return Ok(Box::new(tracee::Virtual::start(start, self.call_log.as_deref())?));
        }
        Ok(Box::new(process::Real::start(start).map_err(Fatal::Start)?))
    }
}

/// What one start of a node needs.
struct Start<'a> {
    program: &'a NodeCommand,
    id: u64,
    name: &'a str,
    dir: &'a Path,
    /// Only virtual time has them.
    disks: Option<&'a Disks>,
    points: &'a Arc<Points>,
    /// Environment variables besides those of the program and [`DATA_DIR`].
    variables: Vec<(String, String)>,
    seed: u64,
    /// Number of earlier starts of any node in this run.
    number: u32,
}

/// The bytes that go to a node and come from it.
#[derive(Default)]
struct Streams {
    stdin: VecDeque<u8>,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

/// State of a node after its turn.
enum State {
    /// It needs its next turn at this time of the run, or when it has input.
    Waiting(Option<Duration>),
    Ended(ExitStatus),
}

/// A running node. Dropping it kills all its processes.
trait Instance: Send {
    /// Passes input on, lets the node work at this time of the run, and collects its output. In
    /// real time, the task is woken when there is more to do.
    fn run(
        &mut self,
        now: Duration,
        clock: Clock,
        streams: &mut Streams,
        task: &mut Context<'_>,
    ) -> Result<State, Fatal>;

    /// Number of bytes in its stdin that it has not read.
    fn unread(&self) -> u64;

    /// Sends `SIGTERM`.
    fn terminate(&mut self);

    /// Pauses or resumes the node, as far as leaving out its turns does not.
    fn set_paused(&mut self, _is_paused: bool) {}

    /// Adds what it has depended on, if a seed repeats it.
    fn add_inputs(&self, _inputs: &mut Option<Inputs>) {}
}

impl Backend for Stdio {
    fn name(&self) -> &'static str {
        "stdio"
    }

    fn is_real_time(&self) -> bool {
        !self.is_virtual
    }

    fn sees_calls(&self) -> bool {
        self.is_virtual
    }

    fn run_aside(&self, scenario: &Scenario, seed: u64) -> RunResult {
        Self { is_virtual: self.is_virtual, ..Self::default() }.run(scenario, seed)
    }

    fn unsupported(&self, kind: FaultKind) -> Option<String> {
        let why = match kind {
            FaultKind::Clock | FaultKind::Suspend if !self.is_virtual => {
                "nodes have their own clocks only in virtual time"
            }
            FaultKind::PowerLoss if !self.is_virtual => {
                "a killed process's writes survive in its directory; use `kill`, or virtual time"
            }
            FaultKind::SlowThreads if !self.is_virtual => {
                "threads can be held back only in virtual time"
            }
            FaultKind::Clone => "two processes cannot share a node's name; use `pause`",
            FaultKind::SlowDisk | FaultKind::Disk if !self.is_virtual => {
                "nodes have their own disks only in virtual time"
            }
            _ => return None,
        };
        Some(why.to_owned())
    }

    fn unsupported_fault(&self, fault: &Fault) -> Option<String> {
        match fault {
            Fault::Disk { fault, .. } => unsupported_in_virtual_time(*fault),
            Fault::Network { conditions, .. } => crate::host::unsupported_conditions(conditions),
            _ => None,
        }
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        let nodes = scenario.cluster.nodes;
        if nodes > NODES_MAX {
            return Some(format!("it has more than {NODES_MAX} nodes"));
        }

        let groups = groups::count(scenario);
        if !usize::from(nodes).is_multiple_of(groups) {
            return Some(format!("{nodes} nodes do not make {groups} groups of equal size"));
        }
        course::unsupported(scenario).map(str::to_owned)
    }

    fn run(&self, scenario: &Scenario, seed: u64) -> RunResult {
        interrupt::listen();
        let run = || self.run_here(scenario, seed);
        if self.is_virtual { crate::traced::on_tracing_thread(run) } else { run() }
    }
}

impl Stdio {
    fn run_here(&self, scenario: &Scenario, seed: u64) -> RunResult {
        let prepared =
            Sandbox::private().and_then(|dir| Ok((self.prepare().map_err(Error::Sandbox)?, dir)));
        let (runtime, dir) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => return RunResult::failed(error.into()),
        };
        let mut result =
            runtime.block_on(run(self.clone(), Arc::new(scenario.clone()), dir.dir(), seed));
        drop(runtime);

        if let Some(parent) = &scenario.system().keep_data_in {
            result.data = data::keep(parent, |copy| data::copy(dir.dir(), copy));
        }
        result
    }
}

/// Starts the nodes, and takes them through the phases of a run.
async fn run(backend: Stdio, scenario: Arc<Scenario>, dir: &Path, seed: u64) -> RunResult {
    let until = backend.until;
    let cluster = Arc::new(StdioCluster::new(backend, scenario.clone(), course::ROLES, dir, seed));

    // The driver is no task of its own, so each phase must poll it.
    let mut driver = std::pin::pin!(cluster.drive());
    tokio::select! {
        biased;
        failure = &mut driver => {
            let failure = match failure {
                Failure::Misbehaved { what, .. } => Failure::NotReady { why: what },
                other => other,
            };
            return cluster.finish(RunResult::failed(failure));
        }
        () = cluster.start() => {}
    }

    let mut run = Run::begin(scenario, cluster.clone(), seed);
    let phases = async {
        run.workload(Arc::new(course::Operator(cluster.clone()))).await;
        run.final_checks(&*cluster).await;
    };
    let failure = tokio::select! {
        biased;
        failure = driver => Some(failure),
        () = tokio::time::sleep(until.unwrap_or_default()), if until.is_some() => {
            // A node that is busy at this moment is not one that hangs at the end of a run.
            return RunResult { failures: Vec::new(), ..cluster.finish(run.stop(Vec::new())) };
        }
        () = phases => None,
    };

    // All else would follow from a node that does not work.
    if let Some(failure) = failure {
        run.failures = vec![failure];
    }
    cluster.finish(run.finish(Default::default(), Vec::new()))
}
