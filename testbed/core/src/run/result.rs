//! Result of one run, before and after its history is checked.

pub mod crash;
mod excuse;
mod exit;
mod failure;
pub mod stacks;
mod symptom;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use checker::maelstrom::Promise;
use checker::{Event, Gap, NodeEvent, Verdict};
pub use report::{Claim, ClaimSource};
use serde::{Deserialize, Serialize};

pub use self::excuse::{Excuse, Excused, Span};
pub use self::exit::{Exit, Sequel, Status};
pub use self::failure::{Blame, Cause, Failure, Kind, Trait};
use self::stacks::{Incidents, Stacks};
pub use self::symptom::Symptom;
use crate::cluster::calls::Calls;
use crate::cluster::messages::{LogLine, Message};
use crate::cluster::wire::Wire;
use crate::cluster::{Endpoint, TestCase, Upstream};
use crate::name::Name;
use crate::problem::listed;
use crate::run::assertions::Assertions;
use crate::run::cost::CallCounts;
use crate::run::statistics::Statistics;
use crate::workload::Check;

/// What the last command of a run has shown, besides its exit code and its tests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LastCommand {
    /// The number of tests that it has skipped, named or not, if it has passed.
    pub skipped: usize,
    /// In a control run: the upstreams that have replied meanwhile.
    pub answered: BTreeSet<Upstream>,
}

/// Result of a run, before its history is checked. What is serialized is its *record*: all that its
/// verdict depends on. The rest serves to explain and to repeat the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RunResult {
    /// Invocations and completions of the clients.
    pub history: Vec<Event>,
    /// Events of the nodes, and the faults.
    pub events: Vec<NodeEvent>,
    /// Messages between the nodes; empty if the backend does not record them.
    #[serde(skip)]
    pub messages: Vec<Message>,
    /// Of servers in virtual time: the traffic between their machines.
    #[serde(skip)]
    pub wire: Wire,
    /// Of servers: the answers to the probe of the role `leader`, and the ends of processes.
    #[serde(skip)]
    pub claims: Vec<Claim>,
    /// For stdio nodes: their lines on stderr.
    pub printed: Vec<LogLine>,
    /// Of programs in virtual time: what the nodes have sent, written and logged.
    pub calls: Calls,
    /// What the programs have asserted.
    pub assertions: Assertions,
    /// For stdio nodes: the amount of their messages.
    pub traffic: Option<Traffic>,
    /// Of programs in virtual time: what the run depends on.
    #[serde(skip)]
    pub inputs: Option<Inputs>,
    /// Of programs in virtual time: a hash of all their system calls, and of the bytes they wrote.
    #[serde(skip)]
    pub digest: Option<u64>,
    /// Of a fork: that hash at the end of each millisecond before the fork in which a program ran.
    /// The keys are the ends of those milliseconds, and zero for the start-up.
    #[serde(skip)]
    pub digests: BTreeMap<Duration, u64>,
    /// Of programs in virtual time: the number of those calls.
    pub cost: CallCounts,
    /// The time at which `replay --until` has stopped the run. Such a run is not checked.
    pub stopped_at: Option<Duration>,
    /// If it has stopped at a line of a log: the time, the host and the line, after "Stopped".
    #[serde(skip)]
    pub stopped_by: Option<String>,
    /// Of programs in virtual time: their crashes and hangs.
    #[serde(skip)]
    pub incidents: Option<Incidents>,
    /// The stacks at those, once they are [added](crate::run::stacks::add).
    #[serde(skip)]
    pub stacks: Option<Stacks>,
    /// Number of reads of the workload that were `ok`.
    pub ok_reads: u64,
    /// Number of writes and deletes of the workload that were `ok`.
    pub ok_writes: u64,
    /// Reasons why the run shows nothing, or cannot be trusted.
    pub failures: Vec<Failure>,
    /// The processes that have ended by themselves without ending the run, in the order of time.
    pub exits: Vec<Exit>,
    /// If there are such exits: each host that has used another one, and that host. `None` if the
    /// backend cannot tell.
    pub uses: Option<BTreeSet<(Endpoint, Endpoint)>>,
    /// The excuses that follow from what only the run knows, such as the errors of a disk.
    pub excuses: Vec<Excuse>,
    /// The time at which the slowest host had started, in nanoseconds since the workload began.
    pub started_up: u64,
    /// What the user's machine has run out of, with the remedy.
    pub shortage: Option<String>,
    /// What happened otherwise than asked, without failing the run, such as a late fault.
    pub notes: Vec<String>,
    /// The longest time for which the end of the run has waited for the system.
    pub waited: Duration,
    /// What that wait has shown about missing data.
    pub shortfall: Option<Shortfall>,
    /// The tests that the commands of the workload have reported.
    #[serde(skip)]
    pub tests: Vec<TestCase>,
    /// What else the last command has shown.
    pub last_command: LastCommand,
    /// Whether the clients have sent anything to the servers. `None` if the backend cannot tell.
    pub has_contact: Option<bool>,
    /// The services whose leader was seen to change, once for each change.
    #[serde(skip)]
    pub failovers_of_services: Vec<Name>,
    /// Whether only a run without faults can show that the client's requests fit the server.
    pub needs_control: bool,
    /// What the backend has done to a program that no real machine would do, with the remedy.
    pub interference: Option<String>,
    /// In real time: a sentence that says that the machine has not kept up with the run.
    pub overload: Option<String>,
    /// The system calls that virtual time has denied to any program.
    pub denied: BTreeSet<String>,
    /// The other ways in which virtual time has departed from Linux, as sentences.
    pub liberties: Vec<String>,
    /// The state of the servers that were restarted. It becomes a note if the cluster is stuck.
    pub restarted: Option<String>,
    /// Other artifacts to keep, by file name in the run's directory.
    #[serde(skip)]
    pub artifacts: BTreeMap<String, Vec<u8>>,
    /// With `--keep data`: a copy of the nodes' data, which is moved into the run's directory.
    #[serde(skip)]
    pub data: Option<PathBuf>,
}

/// Why the last reads of a run lack acknowledged data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shortfall {
    /// It may only be late.
    Pending,
    /// New writes do not show either.
    Stuck,
    /// It has not come, although the system works.
    Lost,
}

/// What a run in virtual time depends on, besides its scenario and its seed.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The environment of the nodes.
    pub environment: BTreeMap<String, String>,
    /// The paths that they have tried to read or to run.
    pub files: BTreeSet<PathBuf>,
    /// The digests of the images, by their names.
    pub images: BTreeMap<String, String>,
    /// What no run can choose, such as the features of the processor, by its name in a message.
    pub platform: BTreeMap<String, String>,
}

/// The messages between programs, and between them and the services.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Traffic {
    /// Number of those that were sent since the workload began.
    pub sent: u64,
    /// Whether all are recorded, each with its whole body.
    pub is_complete: bool,
}

impl RunResult {
    /// The shard that first replied for a key.
    #[must_use]
    pub fn shard_of(&self, key: &str) -> Option<u32> {
        self.history
            .iter()
            .filter(|event| event.key.as_deref() == Some(key))
            .find_map(|event| event.shard)
    }

    /// Says where virtual time has departed from Linux, for the reader of a failure.
    pub fn notes_on_virtual_time(&self) -> impl Iterator<Item = String> {
        let calls = listed(&self.denied);
        let denied = (!self.denied.is_empty()).then(|| {
            format!("virtual time has denied {calls}; if a program needs that, use --backend real")
        });
        denied.into_iter().chain(self.liberties.iter().cloned())
    }

    /// Removes the copy of the nodes' data, if the run is not saved.
    pub fn discard_data(&self) {
        if let Some(copy) = &self.data {
            let _ = std::fs::remove_dir_all(copy); // What is left does no harm.
        }
    }

    /// Result of a run that failed without a history.
    #[must_use]
    pub fn failed(failure: Failure) -> Self {
        Self { failures: vec![failure], ..Self::default() }
    }
}

/// Result of one seed.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct SeedReport {
    /// The seed.
    pub seed: u64,
    /// Whether its plan has a fault that cuts the power.
    pub cuts_power: bool,
    /// Whether its plan upgrades a host.
    pub upgrades: bool,
    /// Number of reads of the workload that were `ok`.
    pub ok_reads: u64,
    /// Number of writes of the workload that were `ok`.
    pub ok_writes: u64,
    /// Reasons why the run shows nothing, or cannot be trusted.
    pub failures: Vec<Failure>,
    /// What happened otherwise than asked, without failing the run, such as a late fault.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Verdict of every check.
    pub verdicts: Vec<(Check, Verdict)>,
    /// The symptoms that do not count, by their excuses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excused: Vec<Excused>,
    /// What the programs have asserted.
    #[serde(skip)]
    pub assertions: Assertions,
    /// What the run has cost.
    #[serde(skip)]
    pub cost: CallCounts,
    /// Longest time that clients waited for a write while enough members were healthy.
    pub longest_gap: Option<Gap>,
    /// If the system has recovered only long after the workload: the time since the last fault.
    #[serde(skip)]
    pub late: Option<Duration>,
    /// The statistics. `None` if the history was not checked, or if the workload is a command.
    pub statistics: Option<Statistics>,
    /// Where a second run of the seed has differed.
    pub divergence: Option<String>,
    /// Lines that say where the stacks and the cores of the run are.
    #[serde(skip)]
    pub stacks: Vec<String>,
}

impl SeedReport {
    /// Whether the run is worth keeping: something failed or was violated, or a verdict is unknown.
    #[must_use]
    pub fn is_worth_keeping(&self) -> bool {
        !self.failures.is_empty() || self.verdicts.iter().any(|(_, verdict)| !verdict.holds())
    }

    /// The verdict of a check, if the run has one.
    #[must_use]
    pub fn verdict(&self, check: impl Into<Check>) -> Option<&Verdict> {
        let check = check.into();
        self.verdicts.iter().find(|(checked, _)| *checked == check).map(|(_, verdict)| verdict)
    }

    /// Whether it has a failure of this kind.
    #[must_use]
    pub fn has(&self, kind: Kind) -> bool {
        self.failures.iter().any(|failure| failure.kind == kind)
    }

    /// Whether some part of the cluster does not serve at the end of the run.
    pub(crate) fn is_stuck(&self) -> bool {
        // One that has only missed its deadline has a kind.
        let never_answers = matches!(
            self.verdict(Promise::AnswersAgain),
            Some(Verdict::Violated(evidence)) if evidence.kind.is_none()
        );
        never_answers || self.failures.iter().any(|failure| failure.kind.has(Trait::Stuck))
    }

    /// Number of reads and writes that were `ok`.
    #[must_use]
    pub fn ok(&self) -> u64 {
        self.ok_reads + self.ok_writes
    }
}
