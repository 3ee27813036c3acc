//! The kinds of failure, as one table. All that the test bed asks about a kind is in its row.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// Whose fault a failure is. The judge derives the outcome from that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// The system under test has a defect.
    System,
    /// The cluster has not started. Unless we wrote the system, its files are the likely cause.
    Start,
    /// A part of the set-up does not work, such as a client or a probe.
    SetUp,
    /// The user's workload or machine does not work, so further runs are pointless.
    Environment,
    /// The run has tested too little.
    TooLittle,
    /// The system may have a defect, but the run cannot tell.
    Unclear,
}

/// What has gone wrong in a run, regardless of the guarantees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[cfg_attr(test, derive(strum::VariantArray))]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A node or a service has exited or crashed by itself.
    NodeStopped,
    /// A node has kept running after its disk had failed.
    NodeKeptRunning,
    /// A program has broken the protocol of stdin and stdout, or cannot continue.
    Misbehaved,
    /// The system has taken no write in time after the last fault.
    NotRecovered,
    /// A key or a slot cannot be read after the last fault.
    Unreadable,
    /// The cluster has not settled after the last fault.
    Unfinished,
    /// A command of an operator has not ended, has reported something false, or has left another
    /// state than the requested one.
    Operator,
    /// Operations have failed during a fault, although the system promises that they work.
    BrokenPromise,
    /// An invariant is broken: one of the system file, or two events exclude each other.
    Invariant,
    /// A thread of the test bed or of the simulated store has panicked.
    Panicked,
    /// The history contradicts itself.
    BadHistory,
    /// The command of the workload has failed. Each failed test is a failure of its own.
    CommandFailed,
    /// The command of the workload does not end.
    CommandHangs,

    /// The cluster has never become ready.
    NotReady,
    /// A client, a probe or an observer does not work.
    Broken,
    /// A fault could not be injected or healed.
    FaultFailed,

    /// Ctrl-C or SIGTERM has interrupted the program.
    Interrupted,
    /// The generator or a check of the user's workload does not work.
    BadWorkload,
    /// A program does something that virtual time does not support.
    NeedsRealTime,
    /// The user's machine has run out of disk space or memory.
    OutOfResources,

    /// After a crash in the start-up, a command that sets the cluster up has not succeeded.
    StartInterrupted,
    /// Too few operations were acknowledged.
    TooFewOk,
    /// No read was answered.
    NoOkRead,
    /// No write was acknowledged.
    NoOkWrite,
    /// Every operation has failed for some time, although there had been no fault yet.
    Stalled,
    /// A fault has never fired.
    NeverFired,
    /// A fault was due, but no node had the role that it targets.
    NoTarget,
    /// Every fault that the seed has drawn was skipped.
    NoDrawnFault,
    /// A fault was injected, but no operation has met it.
    NoEffect,
    /// A fault has hit a disk, but its machine may keep data elsewhere.
    OutOfReach,
    /// The command of the workload has passed without meeting a fault.
    CommandMissedFaults,
    /// The exit code of the command says nothing, by the report of its test runner.
    NothingTested,
    /// A step of a directed run was not possible, since the run has taken another course.
    StepMissed,

    /// The system does not serve as it did before the faults, but that may be right.
    MayBeStuck,
    /// After a fault, a successful HTTP reply has not fitted the mapping. It may be an error
    /// message, or damaged data.
    UnclearReply,
    /// A fault has asked a server to stop, and whether it then crashed is not known.
    UnclearShutdown,
    /// A command has not passed after the faults as it does without them, and either the system or
    /// its tests may be to blame.
    UnclearRecovery,
    /// The system was too slow, but so was the machine that ran it in real time.
    Overloaded,
}

/// A property that some kinds of failure have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trait {
    /// It is about a cluster that does not serve after the faults.
    Stuck,
    /// A correct system can cause it by being slow in real time.
    Slow,
    /// It is about the command of the workload, and so violates `exit_code`.
    OfCommand,
    /// It ends the run before its final checks, or leaves them without a history.
    CutsShort,
    /// Any verdict on the history may be only its effect.
    SaysAll,
    /// A missed limit can explain it.
    OfLimits,
    /// It shows that faults do not reach the system, which is more than bad luck.
    Systematic,
}

/// The row of a kind.
pub(super) struct Row {
    /// Its name in the output.
    pub(super) title: &'static str,
    pub(super) blame: Blame,
    traits: &'static [Trait],
}

impl Kind {
    #[rustfmt::skip]
    pub(super) const fn row(self) -> Row {
        use Blame::{Environment, SetUp, Start, System, TooLittle, Unclear};
        use Trait::{CutsShort, OfCommand, OfLimits, SaysAll, Slow, Stuck, Systematic};

        const fn row(title: &'static str, blame: Blame, traits: &'static [Trait]) -> Row {
            Row { title, blame, traits }
        }

        match self {
            Self::NodeStopped => row("a node stopped", System, &[CutsShort]),
            Self::NodeKeptRunning => row("a node kept running after its disk failed", System, &[]),
            Self::Misbehaved => row("a node misbehaved", System, &[CutsShort]),
            Self::NotRecovered => row("not recovered", System, &[Stuck, Slow, OfLimits]),
            Self::Unreadable => row("not readable", System, &[Stuck, Slow]),
            Self::Unfinished => row("not finished", System, &[Stuck, Slow]),
            Self::Operator => row("a command failed", System, &[Slow]),
            Self::BrokenPromise => row("not available during a fault", System, &[Slow]),
            Self::Invariant => row("an invariant is broken", System, &[]),
            Self::Panicked => row("panic", System, &[CutsShort]),
            Self::BadHistory => row("bad history", System, &[CutsShort]),
            Self::CommandFailed => row("the command fails", System, &[OfCommand, Slow, SaysAll]),
            Self::CommandHangs => row("the command hangs", System, &[OfCommand, Slow, SaysAll]),

            Self::NotReady => row("never ready", Start, &[]),
            Self::Broken => row("a process does not work", SetUp, &[CutsShort]),
            Self::FaultFailed => row("a fault failed", SetUp, &[]),

            Self::Interrupted => row("interrupted", Environment, &[]),
            Self::BadWorkload => row("the workload does not work", Environment, &[SaysAll]),
            Self::NeedsRealTime => row("needs real time", Environment, &[CutsShort]),
            Self::OutOfResources => row("this machine is out of resources", Environment, &[]),

            Self::StartInterrupted => row("a crash interrupted the setup", TooLittle, &[]),
            Self::TooFewOk => row("too few operations succeeded", TooLittle, &[OfLimits]),
            Self::NoOkRead => row("no read succeeded", TooLittle, &[]),
            Self::NoOkWrite => row("no write succeeded", TooLittle, &[]),
            Self::Stalled => row("stalled without a fault", TooLittle, &[OfLimits]),
            Self::NeverFired | Self::NoTarget => row("a fault never fired", TooLittle, &[]),
            Self::NoDrawnFault => row("no fault fired", TooLittle, &[]),
            Self::NoEffect => row("a fault had no effect", TooLittle, &[Systematic]),
            Self::OutOfReach => row("data out of reach", TooLittle, &[Systematic]),
            Self::CommandMissedFaults => row("the command met no fault", TooLittle, &[]),
            Self::NothingTested => row("the tests decided nothing", TooLittle, &[SaysAll]),
            Self::StepMissed => row("a step was missed", TooLittle, &[]),

            Self::MayBeStuck => row("may be stuck", Unclear, &[Stuck, Slow]),
            Self::UnclearReply => row("unclear reply", Unclear, &[]),
            Self::UnclearShutdown => row("unclear shutdown", Unclear, &[]),
            Self::UnclearRecovery => row("unclear recovery", Unclear, &[SaysAll]),
            Self::Overloaded => row("the machine was overloaded", Unclear, &[]),
        }
    }

    /// Whose fault such a failure is.
    #[must_use]
    pub const fn blame(self) -> Blame {
        self.row().blame
    }

    /// Whether its row has a trait.
    #[must_use]
    pub fn has(self, wanted: Trait) -> bool {
        self.row().traits.contains(&wanted)
    }
}

#[cfg(test)]
mod tests {
    use strum::VariantArray as _;

    use super::*;

    /// `explain` reads the glossary. The failures of a command are those of the check `exit_code`.
    #[test]
    fn glossary_has_each_kind() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/testbed/glossary.md");
        let glossary = std::fs::read_to_string(path).unwrap();

        for kind in Kind::VARIANTS.iter().filter(|kind| !kind.has(Trait::OfCommand)) {
            let name: &str = kind.into();
            assert!(glossary.contains(&format!("- **{name}**")), "{name}");
        }
    }
}
