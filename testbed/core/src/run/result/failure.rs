//! A reason why a run fails regardless of the guarantees: it has tested nothing, or something has
//! broken.

mod kind;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::kind::{Blame, Kind, Trait};
use super::crash::Crash;
use crate::cluster::Endpoint;
use crate::spec::scenario::Scenario;
use crate::workload::Breakdown;

/// Why a cluster has not started, or a node cannot continue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// A program of the system is missing.
    NotInstalled,
    /// The host has exited.
    Exited,
    /// A node neither reads nor answers.
    Hangs,
    /// A node loops, floods the network, or exceeds the budget of the run.
    RunsAway,
    /// Any other.
    #[default]
    Other,
}

/// Reason why a run fails, regardless of the guarantees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// Its row in the table.
    pub kind: Kind,
    /// The machine that has failed, if it is a single one.
    pub host: Option<Endpoint>,
    /// Its time in nanoseconds since the workload began. `None` if it is about the whole run.
    pub time: Option<u64>,
    /// What tells it from others of its kind: the test, the fault, the shard, or what a node did.
    pub label: Option<String>,
    /// What `detail` says, as far as the test bed acts on it.
    #[serde(default)]
    pub cause: Cause,
    /// What has happened, and the remedy.
    #[serde(default)]
    pub detail: String,
}

impl From<&Breakdown> for Failure {
    fn from(breakdown: &Breakdown) -> Self {
        match breakdown {
            Breakdown::Broken { .. } => Self::new(Kind::BadWorkload, breakdown.to_string()),
            Breakdown::Interrupted => Self::interrupted(),
        }
    }
}

impl Failure {
    /// The name of the failure of a node that has exited, be it a server or a node on pipes.
    pub const NODE_STOPPED: &str = Kind::NodeStopped.row().title;

    /// A failure of the run as a whole.
    pub fn new(kind: Kind, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { kind, host: None, time: None, label: None, cause: Cause::Other, detail }
    }

    /// The same with a label.
    #[must_use]
    pub fn labelled(self, label: impl Into<String>) -> Self {
        Self { label: Some(label.into()), ..self }
    }

    /// The same of one machine.
    #[must_use]
    pub fn on(self, host: Endpoint) -> Self {
        Self { host: Some(host), ..self }
    }

    /// A host has stopped by itself. `how` has its status, and quotes the end of its log.
    pub fn stopped(host: Endpoint, how: impl Into<String>) -> Self {
        Self { cause: Cause::Exited, ..Self::new(Kind::NodeStopped, how).on(host) }
    }

    /// The user has ended the run.
    #[must_use]
    pub fn interrupted() -> Self {
        Self::new(Kind::Interrupted, "interrupted")
    }

    /// Whether it says nothing about the system. Shrinking such a run is pointless.
    #[must_use]
    pub fn is_vacuous(&self) -> bool {
        !matches!(self.kind.blame(), Blame::System | Blame::Start)
    }

    /// Whether the command of the workload has failed or hangs.
    #[must_use]
    pub fn is_of_command(&self) -> bool {
        self.kind.has(Trait::OfCommand)
    }

    /// Whether a correct system can cause it by being slow in real time. There, a command of the
    /// workload or of an operator fails only by its exit code, and it may have its own timeouts.
    pub(crate) fn depends_on_speed(&self) -> bool {
        self.kind.has(Trait::Slow) || (self.kind, self.cause) == (Kind::Misbehaved, Cause::Hangs)
    }

    /// Whether it is about a cluster that has stayed stuck, and is reported as the verdict on
    /// `answers_again`.
    pub(crate) fn decides_answers_again(&self, scenario: &Scenario) -> bool {
        self.kind.has(Trait::Stuck) && scenario.checks().has_answers_again()
    }

    /// If a process has exited after the start: what tells this crash from others. That may be
    /// nothing.
    #[must_use]
    pub fn crash(&self) -> Option<Crash<'_>> {
        let is_crash = self.cause == Cause::Exited && self.kind != Kind::NotReady;
        is_crash.then(|| Crash::of(&self.detail))
    }

    /// Its message, if that says that this host has exited.
    pub fn exit_message(&mut self, host: &str) -> Option<&mut String> {
        let is_of_host = self.host.is_some_and(|own| own.to_string() == host);
        (self.cause == Cause::Exited && is_of_host).then_some(&mut self.detail)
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

    /// The name without the signature of a crash.
    fn title(&self) -> String {
        match (self.kind, &self.label, self.host.and_then(Endpoint::service)) {
            (Kind::Misbehaved, Some(deed), _) => deed.clone(),
            (Kind::CommandFailed, Some(test), _) => format!("{test} fails"),
            (Kind::Invariant, Some(name), _) => format!("the invariant {name} is broken"),
            (Kind::Panicked, Some(place), _) => format!("panic at {place}"),
            (Kind::NodeStopped, _, Some(service)) => format!("{service} stopped"),
            (kind, ..) => kind.row().title.to_owned(),
        }
    }

    /// What has gone wrong, in a sentence.
    #[must_use]
    pub fn reason(&self) -> String {
        let detail = &self.detail;
        match (self.kind, &self.label, self.host) {
            (Kind::NodeStopped, _, Some(host)) => format!("{host} stopped by itself: {detail}"),
            (Kind::NoTarget, Some(fault), _) => format!("{fault}: {detail}"),
            (Kind::NotReady, ..) => format!("the cluster never became ready: {detail}"),
            (Kind::FaultFailed, ..) => format!("a fault could not be injected or healed: {detail}"),
            (Kind::Unreadable, ..) => format!("{detail} cannot be read after the last fault"),
            (Kind::Invariant, Some(_), _) => format!("{}: {detail}", self.title()),
            (Kind::Invariant, ..) => format!("an invariant of the protocol is broken: {detail}"),
            (Kind::Panicked, ..) => format!("panicked: {detail}"),
            (Kind::BadHistory, ..) => format!("the history contradicts itself: {detail}"),
            _ => detail.clone(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind.blame() == Blame::TooLittle {
            f.write_str("too little was tested: ")?;
        }
        f.write_str(&self.reason())
    }
}
