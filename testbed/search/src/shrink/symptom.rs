//! Symptom of a failing run, which must stay while the run is shrunk.

use std::cmp::Reverse;
use std::fmt;

use checker::{Event, Guarantee, Verdict, Witness};

use testbed::name::Name;
use testbed::run::result::{Failure, SeedReport};
use testbed::spec::scenario::{Expectation, Expectations, Scenario};
use testbed::workload::Check;

/// Symptom of a failing run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// A guarantee is violated.
    Violated(Check),
    /// The assertion of a program with this message fails.
    Asserted(String),
    /// A guarantee cannot be checked.
    Unknown(Check),
    /// The run itself fails. A smaller run must have a failure of the same name.
    Failed(Failure),
}

impl Symptom {
    /// The most informative symptom of a run: a violated guarantee, preferably one that the
    /// scenario expects to be violated. If there is none, a failure of the run. If there is none
    /// either, a guarantee that cannot be checked.
    pub fn of(scenario: &Scenario, report: &SeedReport) -> Option<Self> {
        if let Some(check) = main_violation(scenario, report) {
            return Some(Self::Violated(check));
        }
        if let Some(failure) = report.failures.iter().find(|failure| !failure.is_vacuous()) {
            return Some(Self::Failed(failure.clone()));
        }

        let is_unknown = |check: &Check| report.verdict(*check).is_some_and(Verdict::is_unknown);
        scenario.checks().all().into_iter().find(is_unknown).map(Self::Unknown)
    }

    /// The violation or the failure of a run that has this [name](Self::name).
    #[must_use]
    pub fn named(name: &str, report: &SeedReport) -> Option<Self> {
        let violated = report.verdicts.iter().filter(|(_, verdict)| verdict.is_violated());
        let asserted =
            report.assertions.failed().map(|(message, _)| Self::Asserted(message.into()));
        violated
            .map(|(check, _)| Self::Violated(*check))
            .chain(asserted)
            .chain(report.failures.iter().cloned().map(Self::Failed))
            .find(|symptom| symptom.name() == name)
    }

    /// Whether a smaller run with this symptom can be useful.
    #[must_use]
    pub fn can_shrink(&self) -> bool {
        match self {
            Self::Violated(_) | Self::Asserted(_) | Self::Unknown(_) => true,
            Self::Failed(failure) => !failure.is_vacuous(),
        }
    }

    /// Reason why a run shows the symptom, in one sentence. `None` if it does not show it.
    #[must_use]
    pub fn why(&self, report: &SeedReport) -> Option<String> {
        match self {
            Self::Violated(guarantee) => match report.verdict(*guarantee)? {
                Verdict::Violated(evidence) => Some(evidence.why.clone()),
                Verdict::Unknown(_) | Verdict::Holds => None,
            },
            Self::Asserted(message) => {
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
    pub(super) fn invocations(&self, report: &SeedReport) -> Vec<Event> {
        let Self::Violated(check) = self else { return Vec::new() };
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
            Self::Violated(guarantee) => guarantee.name().to_owned(),
            Self::Asserted(message) => format!("assertion \"{message}\""),
            Self::Unknown(guarantee) => format!("{guarantee} unknown"),
            Self::Failed(failure) => failure.name(),
        }
    }

    /// Expectations of a scenario that must show the symptom.
    pub(super) fn expected(&self, variant: Name) -> Expectations {
        let (check, expected) = match self {
            Self::Violated(guarantee) => (*guarantee, Expectation::Violated),
            Self::Unknown(guarantee) => (*guarantee, Expectation::Holds),
            // A run without recovery fails only if its scenario expects recovery.
            Self::Failed(Failure::NotRecovered { shard: Some(_), .. }) => {
                (Guarantee::Recovery.into(), Expectation::Holds)
            }
            Self::Asserted(_) | Self::Failed(_) => return Expectations::new(),
        };

        let mut expectations = Expectations::new();
        expectations.entry(variant).or_default().insert(check, expected);
        expectations
    }
}

/// The violated check that says most about a run.
fn main_violation(scenario: &Scenario, report: &SeedReport) -> Option<Check> {
    let mut violated = scenario.checks().all();
    violated.retain(|check| report.verdict(*check).is_some_and(Verdict::is_violated));

    // Without a file of promises, only the scenario says what the user looks for.
    let profile = scenario.profile();
    if !profile.has_system_file {
        violated.retain(|check| scenario.promises().expected(*check) != Expectation::Any);
    }

    let has_events = scenario.variant().events.is_some();
    violated.into_iter().min_by_key(|&check| {
        let expected = scenario.promises().expected(check);
        let preferences = [
            // To a user, a broken promise matters most.
            !profile.is_built_in && expected == Expectation::Holds,
            // Without the logs as evidence, a lost write is one that clients have seen, and
            // explains the other violations.
            profile.has_system_file && !has_events && check == Guarantee::NoLostWrite,
            expected == Expectation::Violated,
            // Clients see this violation. Others may show only in logs.
            check == Guarantee::Linearizable,
        ];
        Reverse(preferences)
    })
}

/// Formats the symptom as the end of "it still …".
impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violated(guarantee) => write!(f, "violates {guarantee}"),
            Self::Asserted(_) => write!(f, "violates the {}", self.name()),
            Self::Unknown(guarantee) => write!(f, "leaves {guarantee} unknown"),
            Self::Failed(_) => f.write_str("fails by itself"),
        }
    }
}
