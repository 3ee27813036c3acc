//! Reasons why a run fails regardless of the guarantees: it tested nothing, or something else
//! broke.

use std::fmt;

use checker::text::{printable, seconds};
use serde::Serialize;
use strum::IntoStaticStr;

use super::crash::Crash;
use crate::cluster::Endpoint;
use crate::spec::scenario::Scenario;
use crate::workload::Breakdown;

/// Why a cluster has not started, or a node cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A program of the system is missing.
    NotInstalled,
    /// This host has exited.
    Exited(Endpoint),
    /// A node neither reads nor answers.
    Hangs,
    /// A node loops, floods the network, or exceeds the budget of the run.
    RunsAway,
    /// Any other.
    Other,
}

/// Reason why a run fails, regardless of the guarantees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr)]
#[cfg_attr(test, derive(strum::VariantNames))]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// Ctrl-C or SIGTERM interrupted the program.
    Interrupted,
    /// The cluster never became ready.
    NotReady {
        /// Missing condition, or the error.
        why: String,
        /// What the text says, as far as the test bed acts on it.
        #[serde(skip)]
        cause: Cause,
    },
    /// After a crash in the start-up, a command that sets the cluster up has not succeeded.
    StartInterrupted {
        /// The command and its error.
        why: String,
    },
    /// Too few operations were acknowledged.
    TooFewOk {
        /// Number of acknowledged operations.
        ok: u64,
        /// Minimum that the scenario requires.
        min_ok: u64,
    },
    /// No read was answered.
    NoOkRead,
    /// No write was acknowledged.
    NoOkWrite,
    /// Every operation failed for some time, although there had been no fault yet.
    Stalled {
        /// Completion of the first of them, in nanoseconds.
        from: u64,
        /// Completion of the last.
        to: u64,
        /// Their number.
        failed: usize,
        /// The error of the last.
        error: String,
    },
    /// A fault never fired.
    NeverFired {
        /// Number of the fault in the scenario, from 1.
        fault: usize,
        /// Description of the fault.
        what: String,
    },
    /// A fault was due, but no node had the role that it targets.
    NoTarget {
        /// Number of the fault in the scenario, from 1.
        fault: usize,
        /// Description of the fault.
        what: String,
        /// What is known about its targets.
        why: String,
    },
    /// A fault was injected, but no operation met it.
    NoEffect {
        /// Number of the fault in the scenario, from 1.
        fault: usize,
        /// Description of the fault.
        what: String,
        /// What was missing, and the remedy.
        why: String,
    },
    /// A fault has hit a disk, but its machine may keep data elsewhere.
    OutOfReach {
        /// The files, and the remedy.
        what: String,
    },
    /// After a fault, a successful HTTP reply has not fitted the mapping. It may be an error
    /// message, or damaged data.
    UnclearReply {
        /// The request, its reply, and the remedy.
        what: String,
    },
    /// A fault has asked a server to stop, and whether it then crashed is not known.
    UnclearShutdown {
        /// The host, the reason, and the remedy.
        what: String,
    },
    /// A command has not passed after the faults as it does without them, and either the system or
    /// its tests may be to blame.
    UnclearRecovery {
        /// The tests, both explanations, and the remedy.
        what: String,
    },
    /// Every fault that the seed has drawn was skipped.
    NoDrawnFault {
        /// Their number.
        drawn: usize,
    },
    /// A client, a probe or an observer does not work.
    Broken {
        /// The process, what it did, and the end of its log.
        what: String,
    },
    /// The generator or a check of the user's workload does not work.
    BadWorkload {
        /// The program, what it did, and the end of its stderr.
        what: String,
    },
    /// The command of the workload has failed. Each failed test is a failure of its own.
    CommandFailed {
        /// The test, or else the program.
        test: String,
        /// How the command has ended, and the test's part of its output.
        what: String,
    },
    /// The command of the workload does not end.
    CommandHangs {
        /// The command, the limit, and the end of its output.
        what: String,
    },
    /// The command of the workload has passed without meeting a fault.
    CommandMissedFaults {
        /// The reason, and the remedy.
        why: String,
    },
    /// The exit code of the command says nothing, by the report of its test runner.
    NothingTested {
        /// The reason, and the remedy.
        what: String,
    },
    /// A program has broken the protocol of stdin and stdout, or cannot continue.
    Misbehaved {
        /// Short name of what it did.
        kind: &'static str,
        /// The node, the time, what it did, and the likely cause.
        what: String,
        /// What the text says, as far as the test bed acts on it.
        #[serde(skip)]
        cause: Cause,
    },
    /// A program does something that virtual time does not support.
    NeedsRealTime {
        /// The node, the time, and what it did.
        what: String,
    },
    /// The system was too slow, but so was the machine that ran it in real time.
    Overloaded {
        /// The load, what the system has missed, and the remedy.
        what: String,
    },
    /// A fault could not be injected or healed.
    FaultFailed {
        /// The fault, and the error.
        why: String,
    },
    /// A step of a directed run was not possible: the run took another course.
    StepMissed {
        /// Number of the step, from 1.
        step: usize,
        /// Description of the step.
        what: String,
        /// Reason.
        why: String,
    },
    /// The system took no write in time after the last fault.
    NotRecovered {
        /// The shard, if the system has shards.
        shard: Option<u64>,
        /// The error of the last attempt.
        error: String,
    },
    /// A key or a slot cannot be read after the last fault.
    Unreadable {
        /// The key or the slot.
        what: String,
    },
    /// A command of an operator did not end, reported something false, or left another state than
    /// the requested one.
    Operator {
        /// Description of the difference.
        what: String,
    },
    /// Operations failed during a fault although the documentation promises that they work.
    BrokenPromise {
        /// The operations and the fault.
        what: String,
    },
    /// A node or a service stopped by itself.
    NodeStopped {
        /// The host.
        node: Endpoint,
        /// Reason.
        why: String,
    },
    /// A node kept running after its disk had failed.
    NodeKeptRunning {
        /// The host.
        node: Endpoint,
        /// Description of the disk fault.
        what: String,
    },
    /// The cluster has not settled after the last fault.
    Unfinished {
        /// Description of the unfinished work.
        what: String,
    },
    /// A kind of operation is refused ever since the faults, but that may be right.
    MayBeStuck {
        /// The operation, its error, and the remedy.
        what: String,
    },
    /// An invariant of the protocol is broken: two events exclude each other.
    Invariant {
        /// Description of the two events.
        what: String,
    },
    /// A thread panicked: an invariant of the scenario code or of the store is broken.
    Panicked {
        /// Message and source location.
        message: String,
    },
    /// The history contradicts itself.
    BadHistory {
        /// Reason.
        why: String,
    },
}

impl From<&Breakdown> for Failure {
    fn from(breakdown: &Breakdown) -> Self {
        match breakdown {
            Breakdown::Broken { .. } => Self::BadWorkload { what: breakdown.to_string() },
            Breakdown::Interrupted => Self::Interrupted,
        }
    }
}

impl Failure {
    /// The cluster never became ready, for a reason that has no [`Cause`] of its own.
    pub fn not_ready(why: impl Into<String>) -> Self {
        Self::NotReady { why: why.into(), cause: Cause::Other }
    }

    /// The name of the failure of a node that has exited, be it a server or a node on pipes.
    pub const NODE_STOPPED: &str = "a node stopped";

    /// Whether the run failed only because it tested nothing. Shrinking such a run is pointless.
    #[must_use]
    pub fn is_vacuous(&self) -> bool {
        match self {
            Self::TooFewOk { .. }
            | Self::StartInterrupted { .. }
            | Self::NoOkRead
            | Self::NoOkWrite
            | Self::Stalled { .. }
            | Self::NeverFired { .. }
            | Self::NoTarget { .. }
            | Self::NoEffect { .. }
            | Self::OutOfReach { .. }
            | Self::NoDrawnFault { .. }
            | Self::Broken { .. }
            | Self::BadWorkload { .. }
            | Self::NeedsRealTime { .. }
            | Self::Overloaded { .. }
            | Self::FaultFailed { .. }
            | Self::MayBeStuck { .. }
            | Self::UnclearReply { .. }
            | Self::UnclearShutdown { .. }
            | Self::UnclearRecovery { .. }
            | Self::CommandMissedFaults { .. }
            | Self::NothingTested { .. }
            | Self::StepMissed { .. } => true,
            Self::Interrupted
            | Self::NotReady { .. }
            | Self::Misbehaved { .. }
            | Self::NotRecovered { .. }
            | Self::Unreadable { .. }
            | Self::Operator { .. }
            | Self::BrokenPromise { .. }
            | Self::NodeStopped { .. }
            | Self::NodeKeptRunning { .. }
            | Self::Unfinished { .. }
            | Self::Invariant { .. }
            | Self::Panicked { .. }
            | Self::CommandFailed { .. }
            | Self::CommandHangs { .. }
            | Self::BadHistory { .. } => false,
        }
    }

    /// Whether the command of the workload has failed or hangs.
    #[must_use]
    pub fn is_of_command(&self) -> bool {
        matches!(self, Self::CommandFailed { .. } | Self::CommandHangs { .. })
    }

    /// Whether a correct system can cause it by being slow in real time. There, a command of the
    /// workload or of an operator fails only by its exit code, and it may have its own timeouts.
    pub(crate) fn depends_on_speed(&self) -> bool {
        use Failure::{BrokenPromise, Misbehaved, Operator};
        self.is_of_command()
            || self.is_of_stuck_cluster()
            || matches!(
                self,
                BrokenPromise { .. } | Operator { .. } | Misbehaved { cause: Cause::Hangs, .. }
            )
    }

    /// Whether it is about a cluster that has stayed stuck, and is reported as the verdict on
    /// `answers_again`.
    pub(crate) fn decides_answers_again(&self, scenario: &Scenario) -> bool {
        self.is_of_stuck_cluster() && scenario.checks().has_answers_again()
    }

    pub(crate) fn is_of_stuck_cluster(&self) -> bool {
        use Failure::{MayBeStuck, NotRecovered, Unfinished, Unreadable};
        matches!(
            self,
            NotRecovered { .. } | Unreadable { .. } | Unfinished { .. } | MayBeStuck { .. }
        )
    }

    /// If a process has exited: what tells this crash from others. That may be nothing.
    #[must_use]
    pub fn crash(&self) -> Option<Crash<'_>> {
        match self {
            Self::NodeStopped { why, .. }
            | Self::Misbehaved { what: why, cause: Cause::Exited(_), .. } => Some(Crash::of(why)),
            _ => None,
        }
    }

    /// Its message, if that says that this host has exited.
    pub fn exit_message(&mut self, host: &str) -> Option<&mut String> {
        match self {
            Self::NodeStopped { node, why }
            | Self::NotReady { why, cause: Cause::Exited(node) }
            | Self::Misbehaved { what: why, cause: Cause::Exited(node), .. } => {
                (node.to_string() == host).then_some(why)
            }
            _ => None,
        }
    }

    /// Short name of the failure. Two failures with the same name are probably the same bug.
    #[must_use]
    pub fn name(&self) -> String {
        match self.crash().map(|crash| crash.signature()).filter(|signature| !signature.is_empty())
        {
            Some(signature) => format!("{}: {signature}", self.title()),
            None => self.title(),
        }
    }

    /// The name without the signature of a crash. That of a panic includes its source location.
    fn title(&self) -> String {
        let name = match self {
            Self::Interrupted => "interrupted",
            Self::NotReady { .. } => "never ready",
            Self::StartInterrupted { .. } => "a crash interrupted the setup",
            Self::TooFewOk { .. } => "too few operations succeeded",
            Self::NoOkRead => "no read succeeded",
            Self::NoOkWrite => "no write succeeded",
            Self::Stalled { .. } => "stalled without a fault",
            Self::NeverFired { .. } | Self::NoTarget { .. } => "a fault never fired",
            Self::NoEffect { .. } => "a fault had no effect",
            Self::OutOfReach { .. } => "data out of reach",
            Self::NoDrawnFault { .. } => "no fault fired",
            Self::Broken { .. } => "a process does not work",
            Self::BadWorkload { .. } => "the workload does not work",
            Self::Misbehaved { kind, .. } => kind,
            Self::CommandFailed { test, .. } => return format!("{test} fails"),
            Self::CommandHangs { .. } => "the command hangs",
            Self::CommandMissedFaults { .. } => "the command met no fault",
            Self::NothingTested { .. } => "the tests decided nothing",
            Self::NeedsRealTime { .. } => "needs real time",
            Self::Overloaded { .. } => "the machine was overloaded",
            Self::FaultFailed { .. } => "a fault failed",
            Self::StepMissed { .. } => "a step was missed",
            Self::NotRecovered { .. } => "not recovered",
            Self::Unreadable { .. } => "not readable",
            Self::Operator { .. } => "a command failed",
            Self::BrokenPromise { .. } => "not available during a fault",
            Self::NodeStopped { node, .. } if let Some(name) = node.service() => {
                return format!("{name} stopped");
            }
            Self::NodeStopped { .. } => Self::NODE_STOPPED,
            Self::NodeKeptRunning { .. } => "a node kept running after its disk failed",
            Self::BadHistory { .. } => "bad history",
            Self::Unfinished { .. } => "not finished",
            Self::MayBeStuck { .. } => "may be stuck",
            Self::UnclearReply { .. } => "unclear reply",
            Self::UnclearShutdown { .. } => "unclear shutdown",
            Self::UnclearRecovery { .. } => "unclear recovery",
            Self::Invariant { .. } => "an invariant is broken",
            Self::Panicked { message } => {
                let place = message.rsplit_once(" (").map(|(_, place)| place);
                let place = place.unwrap_or("somewhere").trim_end_matches(')');
                return format!("panic at {place}");
            }
        };
        name.to_owned()
    }

    /// What went wrong, without the label that `Display` adds to some failures.
    pub fn reason(&self) -> String {
        match self {
            Self::Interrupted => "interrupted".to_owned(),
            Self::NotReady { why, .. } => format!("the cluster never became ready: {why}"),
            Self::StartInterrupted { why } => format!(
                "the cluster was not set up after a crash in its start-up; check that `bootstrap` \
                 and the client can start over: {why}"
            ),
            Self::TooFewOk { ok, min_ok } => {
                let verb = if *ok == 1 { "operation was" } else { "operations were" };
                format!("{ok} {verb} acknowledged, but min_ok requires at least {min_ok}")
            }
            Self::NoOkRead => "no read succeeded".to_owned(),
            Self::NoOkWrite => "no write was acknowledged".to_owned(),
            Self::Stalled { from, to, failed, error } => format!(
                "all {failed} operations from {} to {} failed, before any fault; the last error \
                 is: {}",
                seconds(*from),
                seconds(*to),
                printable(error)
            ),
            Self::NeverFired { fault, what } => format!("fault {fault} never fired ({what})"),
            Self::NoTarget { fault, what, why } => {
                format!("fault {fault} never fired ({what}): {why}")
            }
            Self::NoEffect { fault, what, why } => {
                format!("fault {fault} had no effect ({what}): {why}")
            }
            Self::NoDrawnFault { drawn } => format!(
                "no drawn fault found its target in time ({drawn} drawn); let the faults last \
                 longer, or check the roles if the system has any"
            ),
            Self::FaultFailed { why } => format!("a fault could not be injected or healed: {why}"),
            Self::StepMissed { step, what, why } => {
                format!("step {step} was not possible ({what}): {why}")
            }
            Self::NotRecovered { shard, error } => format!(
                "{} accepted no write within recovery_timeout after the last fault; the last error \
                 is: {}",
                shard.map_or("the cluster".to_owned(), |shard| format!("shard {shard}")),
                printable(error)
            ),
            Self::Unreadable { what } => format!("{what} cannot be read after the last fault"),
            Self::Operator { what }
            | Self::BrokenPromise { what }
            | Self::Broken { what }
            | Self::OutOfReach { what }
            | Self::BadWorkload { what }
            | Self::Misbehaved { what, .. }
            | Self::CommandFailed { what, .. }
            | Self::CommandHangs { what }
            | Self::NothingTested { what }
            | Self::CommandMissedFaults { why: what }
            | Self::NeedsRealTime { what }
            | Self::Overloaded { what }
            | Self::MayBeStuck { what }
            | Self::UnclearReply { what }
            | Self::UnclearShutdown { what }
            | Self::UnclearRecovery { what }
            | Self::Unfinished { what } => what.clone(),
            Self::NodeStopped { node, why } => format!("{node} stopped by itself: {why}"),
            Self::NodeKeptRunning { node, what } => {
                format!("{node} kept running after its disk had failed ({what})")
            }
            Self::Invariant { what } => format!("an invariant of the protocol is broken: {what}"),
            Self::Panicked { message } => format!("panicked: {message}"),
            Self::BadHistory { why } => format!("the history contradicts itself: {why}"),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self {
            Self::TooFewOk { .. }
            | Self::NoOkRead
            | Self::NoOkWrite
            | Self::Stalled { .. }
            | Self::NeverFired { .. }
            | Self::NoTarget { .. }
            | Self::NoEffect { .. }
            | Self::OutOfReach { .. }
            | Self::NoDrawnFault { .. }
            | Self::CommandMissedFaults { .. }
            | Self::NothingTested { .. }
            | Self::StepMissed { .. } => "too little was tested: ",
            _ => "",
        };
        write!(f, "{label}{}", self.reason())
    }
}

#[cfg(test)]
mod tests {
    use strum::VariantNames as _;

    use super::*;

    /// `explain` reads the glossary. The failures of a command are those of the check `exit_code`.
    #[test]
    fn glossary_has_each_kind() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/testbed/glossary.md");
        let glossary = std::fs::read_to_string(path).unwrap();

        for kind in Failure::VARIANTS {
            let is_of_command = ["command_failed", "command_hangs"].contains(kind);
            assert!(is_of_command || glossary.contains(&format!("- **{kind}**")), "{kind}");
        }
    }
}
