//! Errors of the program. Each message is one line that says what failed, why, and what to do.

use std::io;
use std::path::PathBuf;

use crate::name::Name;
use crate::problem::{Problem, listed};
use crate::script::WindowsScript;
use crate::spec::scenario::{FaultKind, ScenarioError};
use crate::spec::system::SystemError;
use crate::units::ByteSize;
use crate::workload::Check;

/// Error that prevents a run, or that prevents writing its results.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A scenario is unknown or invalid.
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    /// A system is unknown or invalid.
    #[error(transparent)]
    System(#[from] SystemError),
    /// A script cannot run.
    #[error(transparent)]
    Script(#[from] WindowsScript),
    /// The arguments are wrong, and the text says what to write. Only the command line creates
    /// this error.
    #[error("{0}")]
    Usage(String),
    /// The run to shrink does not violate the guarantee.
    #[error("nothing to shrink: the run does not {wanted}; find a seed that does with `{command}`")]
    NothingToShrink {
        /// What the run should do, such as "violate linearizable".
        wanted: String,
        /// The command that runs many seeds.
        command: String,
    },
    /// The history of a run, from which its page is made, cannot be read.
    #[error("cannot write the page of a run: {error}")]
    NoPage {
        /// The error.
        error: checker::Error,
    },
    /// The run to bisect has no moment at which it could fork.
    #[error(
        "nothing to bisect: the run fails before its workload begins; replay it without --bisect"
    )]
    NothingToBisect,
    /// Two runs of one seed differ, so there is nothing to shrink or to bisect.
    #[error("the run is not deterministic, so it cannot be shrunk or bisected: {why}")]
    NotRepeatable {
        /// The difference.
        why: String,
    },
    /// The crash points of a scenario cannot be listed.
    #[error("cannot try the crash points of {scenario}: {why}")]
    NoCrashPoints {
        /// The scenario.
        scenario: String,
        /// Reason, and what to do.
        why: String,
    },
    /// The directory does not belong to a soak, or was written by another version.
    #[error(transparent)]
    Soak(#[from] SoakDirError),
    /// A finding cannot be used.
    #[error("{}: {problem}", dir.display())]
    Finding {
        /// Its directory.
        dir: PathBuf,
        /// What is wrong, and what to do.
        problem: FindingError,
    },
    /// Signal handlers for Ctrl-C and SIGTERM cannot be installed.
    #[error("cannot handle Ctrl-C and SIGTERM: {0}; run it where signal handlers are allowed")]
    NoSignals(#[source] io::Error),
    /// The backend does not support a fault of the scenario.
    #[error("the backend \"{backend}\" does not support the fault {kind} of {scenario}: {reason}")]
    Refused {
        /// Backend.
        backend: &'static str,
        /// The fault.
        kind: FaultKind,
        /// The scenario.
        scenario: String,
        /// Reason, and what to do.
        reason: String,
    },
    /// The variant lacks an action.
    #[error("{system} cannot do {action}, which {scenario} needs; run it with {flag}")]
    NeedsVariant {
        /// System and variant.
        system: String,
        /// The action.
        action: Name,
        /// The scenario.
        scenario: String,
        /// The flag that selects a variant with the action.
        flag: String,
    },
    /// Neither a client nor a command would test the system.
    #[error(
        "{system} has no [client], so nothing would send requests; add one, or name a command that \
         tests the system, as in `-- pytest tests/`"
    )]
    NoClient {
        /// The system, as the user has named it.
        system: String,
    },
    /// The workload gives a verdict on no promise of the system.
    #[error(
        "the workload {workload} of {scenario} can check none of the promises of {system}: \
         {promises}; choose another with --workload, or promise one of its checks: {checks}",
        promises = listed(promises),
        checks = listed(checks)
    )]
    NothingToCheck {
        /// The workload.
        workload: String,
        /// The scenario.
        scenario: String,
        /// System and variant.
        system: String,
        /// What the system promises.
        promises: Box<[Check]>,
        /// What the workload checks.
        checks: Box<[Check]>,
    },
    /// The system cannot be upgraded as requested.
    #[error("{0}")]
    BadUpgrade(Problem),
    /// An upgrade was requested, but the scenario has none.
    #[error(
        "{scenario} upgrades nothing; run rolling-upgrade, add parameters = \"new\" to a restart, \
         or remove --upgrade"
    )]
    NoUpgrade {
        /// The scenario.
        scenario: String,
    },
    /// A run would need too much memory.
    #[error(
        "a run of {scenario} needs about {needed} of memory, and the limit is {limit}; use fewer \
         clients or nodes, a lower rate or a shorter duration, or raise --memory-limit"
    )]
    TooLarge {
        /// The scenario.
        scenario: String,
        /// The estimate.
        needed: ByteSize,
        /// The limit.
        limit: ByteSize,
    },
    /// The backend cannot run the scenario's cluster.
    #[error("the backend \"{backend}\" cannot run the cluster of {scenario}: {reason}")]
    RefusedCluster {
        /// Backend.
        backend: &'static str,
        /// The scenario.
        scenario: String,
        /// Reason, and what to do.
        reason: String,
    },
    /// This machine cannot provide something, such as a namespace, a container or a process.
    #[error(transparent)]
    Machine(Box<dyn std::error::Error + Send + Sync>),
    /// A program of the system is missing.
    #[error("{why}")]
    NotInstalled {
        /// The system, and how to install it.
        why: String,
    },
    /// The cluster did not start.
    #[error("the cluster never became ready: {why}")]
    NotStarted {
        /// The missing condition, or the error.
        why: String,
    },
    /// No operation of a run has succeeded, as when its client does not work.
    #[error("seed {seed}: {why}")]
    NotWorking {
        /// The seed of the run.
        seed: u64,
        /// Its first failure.
        why: String,
    },
    /// The user's generator, check or command does not work.
    #[error("seed {seed}: {why}")]
    BadWorkload {
        /// The seed of the run.
        seed: u64,
        /// The program, and what it did.
        why: String,
    },
    /// This machine or a program does not allow virtual time.
    #[error("{why}\nTo do without virtual time, pass --backend real to `run`, `test` or `soak`")]
    NeedsRealTime {
        /// What is missing, or what the program did.
        why: String,
    },
    /// This machine has run out of disk space or memory, so a run says nothing about its system.
    #[error("{why}")]
    OutOfResources {
        /// What was missing, and the remedy.
        why: String,
    },
    /// Ctrl-C or SIGTERM interrupted the program.
    #[error("interrupted: all started processes were stopped")]
    Interrupted,
    /// Another command has locked the directory of the runs.
    #[error(
        "another command is writing to {}; wait for it, or name another directory with --out",
        dir.display()
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// A result cannot be written.
    #[error(
        "cannot write {}: {source}; use --out to name a writable directory with free space",
        path.display()
    )]
    Unwritable {
        /// File or directory.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
}

/// Reason why the directory of a soak cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SoakDirError {
    /// It is not the directory of a soak.
    #[error("{} is not a soak directory: it has no version.json; name a directory that `soak \
             --out` wrote", dir.display())]
    NoVersion {
        /// The directory.
        dir: PathBuf,
    },
    /// Another version of the program wrote it.
    #[error("{} was written by version {found}, and this is version {known}; use the program that \
             wrote it, or another directory", dir.display())]
    OtherVersion {
        /// The directory.
        dir: PathBuf,
        /// Version that wrote it.
        found: String,
        /// Version of this program.
        known: String,
    },
    /// It has no soak that these arguments could resume.
    #[error("{} has no soak of this program with these scenarios and flags; repeat the earlier \
             command, or remove --resume", dir.display())]
    NothingToResume {
        /// The directory.
        dir: PathBuf,
    },
    /// Its `version.json` is damaged, or belongs to the user.
    #[error("{} is not a file of this program; move it, or give --out another directory", file.display())]
    Foreign {
        /// The file.
        file: PathBuf,
    },
    /// A file in it is damaged.
    #[error("{}: {why}; remove the damaged file and try again", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// Reason.
        why: String,
    },
    /// The output directory of a merge exists already.
    #[error("{} already exists, and the merged findings would mix with its contents; name a new \
             directory with --out", dir.display())]
    Taken {
        /// The directory.
        dir: PathBuf,
    },
}

/// Reason why a finding cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FindingError {
    /// The directory has nothing of a finding.
    #[error("there is no finding in this directory; name one that `soak` or `shrink` has written")]
    Absent,
    /// Its directory would replace something else.
    #[error("this exists and is not a finding; name a new directory with --out")]
    Taken,
    /// This scenario of it has no fixed faults.
    #[error("{0} draws its faults, but a finding states them; remove `random` or `nemesis`")]
    Draws(String),
    /// A scenario file lies among the findings.
    #[error("a scenario alone is not a finding; make one of it with `shrink`, or move it away")]
    LoneScenario,
    /// The command that was writing it has not ended.
    #[error(
        "this finding is incomplete, since its command was killed or still runs; remove it, and \
         repeat that command"
    )]
    Unfinished,
    /// It has the files of a run, but no manifest.
    #[error(
        "this finding is incomplete, since finding.json is missing; restore that file, or make a \
         finding of a saved run with `shrink`"
    )]
    NoManifest,
    /// This file is missing.
    #[error(
        "this finding is incomplete, since {0} is missing; copy the whole directory again, and \
         commit it with `git add --force`"
    )]
    Missing(String),
    /// A file is not as it was written.
    #[error("this finding is damaged, since {file} {how}; restore that file, and edit only copies")]
    Damaged {
        /// The file.
        file: String,
        /// The rest of the sentence.
        how: String,
    },
    /// It has an older format.
    #[error(
        "this finding is from an older version of splitbrain; to make a new one, copy its \
         scenario.toml elsewhere, and `shrink` that with the program that has the bug"
    )]
    Older,
    /// It has this newer format.
    #[error("this finding is from a newer version of splitbrain (format {0}); upgrade to use it")]
    Newer(u64),
    /// It was recorded with these variables, which are not set.
    #[error(
        "this finding needs {0}, whose value it does not record; set it in the same place, or \
         if it no longer matters, change its fingerprint in finding.json to \"any\""
    )]
    Variable(String),
    /// It was recorded with these `--env` flags, whose values nothing supplies.
    #[error("this finding does not record the values of its variables; pass {0}")]
    Env(String),
    /// These flags of it refer to a variable that does not have the recorded value.
    #[error(
        "this finding does not record the value of {name} in `{flags}`; export {name} with the \
         recorded value, or pass those flags yourself"
    )]
    Reference {
        /// The variable.
        name: String,
        /// The flags.
        flags: String,
    },
    /// These flags of it had a secret.
    #[error("this finding does not record the secret in `{0}`; pass that flag with its value")]
    Withheld(String),
    /// It is not the user's own, and these flags of it choose commands or variables.
    #[error(
        "this finding was not written here, and asks to run with `{0}`; pass these flags yourself, \
         or add --trust if you trust its sender"
    )]
    Untrusted(String),
    /// This file of the system under test does not exist.
    #[error(
        "this finding tests your current {0}, which is not here; build it, change to the \
         directory of your project, or pass its path as in the command that made the finding"
    )]
    NoSubject(String),
}

impl FindingError {
    /// The error for the finding in a directory.
    #[must_use]
    pub fn of(self, dir: &std::path::Path) -> Error {
        Error::Finding { dir: dir.to_owned(), problem: self }
    }
}
