//! One thing that is wrong with a run. The judge weighs it, and shrinking must keep it.

use std::fmt;

use checker::{Event, Guarantee, Verdict, Witness};

use super::{Excuse, Failure, Kind, SeedReport, Span};
use crate::cluster::Endpoint;
use crate::spec::known_failure::KnownFailure;
use crate::spec::scenario::{Scenario, Scope};
use crate::workload::Check;

/// Symptom of a failing run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// A guarantee is violated, in the way that [`checker::Evidence::kind`] names.
    Violated(Check, Option<String>),
    /// The assertion with this message fails, on the machines of these names.
    Asserted(String, Vec<String>),
    /// A guarantee cannot be checked.
    Unknown(Check),
    /// The run itself fails. A smaller run must have a failure of the same name.
    Failed(Failure),
}

impl Symptom {
    /// The symptoms of a run: its violations, then its failures, then its unknown verdicts.
    pub fn all(report: &SeedReport) -> impl Iterator<Item = Self> {
        let checks = |has_verdict: fn(&Verdict) -> bool| {
            let verdicts = report.verdicts.iter();
            verdicts.filter(move |(_, verdict)| has_verdict(verdict)).map(|(check, _)| *check)
        };

        // A run that was stopped has assertions, but is not checked.
        let asserted = (report.assertions.failed())
            .filter(|_| report.verdict(Check::ASSERTIONS).is_some())
            .map(|(message, _)| {
                Self::Asserted(message.into(), report.assertions.culprits(message))
            });

        // Its assertions stand for that check, since each may be known by itself.
        let has_asserted = report.assertions.failed().next().is_some();
        let violated = checks(Verdict::is_violated)
            .filter(move |check| *check != Check::ASSERTIONS || !has_asserted);

        asserted
            .chain(violated.map(|check| Self::violation(check, report)))
            .chain(report.failures.iter().cloned().map(Self::Failed))
            .chain(checks(Verdict::is_unknown).map(Self::Unknown))
    }

    /// The symptom of a run that has this [name](Self::name).
    #[must_use]
    pub fn named(name: &str, report: &SeedReport) -> Option<Self> {
        Self::all(report).find(|symptom| symptom.has_name(name))
    }

    /// The violation of a check, of the kind that a run has.
    #[must_use]
    pub fn violation(check: Check, report: &SeedReport) -> Self {
        match report.verdict(check) {
            Some(Verdict::Violated(evidence)) => Self::Violated(check, evidence.kind.clone()),
            _ => Self::Violated(check, None),
        }
    }

    /// Whether a finding has recorded it under this name. Those of version 0.4 name no kind.
    #[must_use]
    pub fn has_name(&self, recorded: &str) -> bool {
        self.name()
            .strip_prefix(recorded)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(": "))
    }

    /// Whether it is listed under `known_failures`, in a file that may speak for it.
    #[must_use]
    pub fn is_known(&self, scenario: &Scenario) -> bool {
        self.listed_by(scenario).is_some()
    }

    /// Whether the scenario or the system under test lists it. They speak for the whole cluster.
    pub(crate) fn is_known_to_system(&self, scenario: &Scenario) -> bool {
        let mut listed = scenario.known_failures.iter().chain(&scenario.variant().known_failures);
        listed.any(|known| self.is_named_by(known))
    }

    /// Names the file that lists it. That of a service speaks only for the machines of the service.
    pub(crate) fn listed_by(&self, scenario: &Scenario) -> Option<String> {
        if self.is_known_to_system(scenario) {
            let is_of_scenario = scenario.known_failures.iter().any(|one| self.is_named_by(one));
            return Some(if is_of_scenario { "the scenario" } else { "the system" }.to_owned());
        }

        let lists_it = |scope: &Scope<'_>| {
            scope.variant.known_failures.iter().any(|known| self.is_named_by(known))
                && self.is_within(*scope)
        };
        let service = scenario.topology().scopes().into_iter().find(lists_it)?.service?;
        Some(format!("the service {service}"))
    }

    /// Whether it belongs to the machines of a file, and to no others.
    fn is_within(&self, scope: Scope<'_>) -> bool {
        let of_services = scope.all_services().into_iter().flat_map(|service| service.hosts);
        let mut own = scope.nodes();
        own.extend(of_services);

        match self {
            Self::Asserted(_, culprits) => {
                let is_own = |name: &String| own.iter().any(|host| host.to_string() == *name);
                !culprits.is_empty() && culprits.iter().all(is_own)
            }
            _ => self.host().is_some_and(|host| own.contains(&host)),
        }
    }

    fn is_named_by(&self, KnownFailure(known): &KnownFailure) -> bool {
        let name = self.name();
        let is_variant = match self {
            // Each workload reports a loss once more, in its own terms.
            Self::Violated(check, _) if check.is_of_losses() => {
                name.replacen(check.name(), Guarantee::NoLostWrite.name(), 1) == *known
            }
            Self::Failed(failure) => failure.crash().is_some_and(|crash| crash.mentions(known)),
            _ => false,
        };
        name == *known || is_variant
    }

    /// The name of its check, or its kind of failure, such as `node_stopped`.
    #[must_use]
    pub fn kind(&self) -> &str {
        match self {
            Self::Violated(check, _) | Self::Unknown(check) => check.name(),
            Self::Asserted(..) => "assertions",
            Self::Failed(failure) if failure.is_of_command() => "exit_code",
            Self::Failed(failure) if failure.crash().is_some() => Kind::NodeStopped.into(),
            Self::Failed(failure) => failure.kind.into(),
        }
    }

    /// Whether it is a failure of this kind.
    #[must_use]
    pub fn is_of_kind(&self, kind: Kind) -> bool {
        matches!(self, Self::Failed(failure) if failure.kind == kind)
    }

    /// The narrowest excuse that covers it within a span.
    #[must_use]
    pub fn excuse(&self, span: Span, reason: &str) -> Excuse {
        // Each test of a command fails on its own.
        let symptom = match self {
            Self::Failed(failure) if failure.is_of_command() => failure.name(),
            _ => self.kind().to_owned(),
        };
        Excuse { symptom, host: self.host(), span, reason: reason.to_owned() }
    }

    /// Whether an excuse applies to it.
    #[must_use]
    pub fn is_covered_by(&self, excuse: &Excuse) -> bool {
        let time = if let Self::Failed(failure) = self { failure.time } else { None };
        let own = self.excuse(Span::ALL, "");
        excuse.covers(&own.symptom, own.host, time)
    }

    fn host(&self) -> Option<Endpoint> {
        if let Self::Failed(failure) = self { failure.host } else { None }
    }

    /// Whether it only says that the run has tested nothing. Shrinking such a run is pointless.
    #[must_use]
    pub fn is_vacuous(&self) -> bool {
        matches!(self, Self::Failed(failure) if failure.is_vacuous())
    }

    /// Reason why a run shows the symptom, in one sentence. `None` if it does not show it.
    #[must_use]
    pub fn why(&self, report: &SeedReport) -> Option<String> {
        match self {
            Self::Violated(guarantee, kind) => match report.verdict(*guarantee)? {
                Verdict::Violated(evidence) if evidence.kind == *kind => Some(evidence.why.clone()),
                _ => None,
            },
            Self::Asserted(message, _) => {
                let failed = report.assertions.failed().find(|(other, _)| other == message);
                failed.map(|(_, why)| why.to_owned())
            }
            Self::Unknown(guarantee) => match report.verdict(*guarantee)? {
                Verdict::Unknown(reason) => Some(reason.to_string()),
                Verdict::Violated(_) | Verdict::Holds => None,
            },
            Self::Failed(failure) => {
                let same = report.failures.iter().find(|other| other.name() == failure.name());
                same.map(ToString::to_string)
            }
        }
    }

    /// The invocations of the operations that prove the symptom, in the order of their times.
    pub fn invocations(&self, report: &SeedReport) -> Vec<Event> {
        let Self::Violated(check, _) = self else { return Vec::new() };
        let Some(Verdict::Violated(evidence)) = report.verdict(*check) else { return Vec::new() };

        let mut invocations = Vec::new();
        for witness in &evidence.events {
            if let Witness::Operation { invoke, .. } = witness {
                invocations.push(Event::clone(invoke));
            }
        }
        invocations.sort_by_key(|event| event.time);
        invocations
    }

    /// Name under which failures are counted.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Violated(guarantee, None) => guarantee.name().to_owned(),
            Self::Violated(guarantee, Some(kind)) => format!("{guarantee}: {kind}"),
            Self::Asserted(message, _) => format!("assertion \"{message}\""),
            Self::Unknown(guarantee) => format!("{guarantee} unknown"),
            Self::Failed(failure) => failure.name(),
        }
    }
}

/// Formats the symptom as the end of "it still …".
impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violated(guarantee, _) => write!(f, "violates {guarantee}"),
            Self::Asserted(..) => write!(f, "violates the {}", self.name()),
            Self::Unknown(guarantee) => write!(f, "leaves {guarantee} unknown"),
            Self::Failed(_) => f.write_str("fails by itself"),
        }
    }
}
