//! Chooses the symptom that must stay while a run is shrunk.

use std::cmp::Reverse;

use checker::{Guarantee, Verdict};
use testbed::judge::{Judge, Outcome};
use testbed::name::Name;
use testbed::run::result::{Failure, Kind, SeedReport, Symptom};
use testbed::spec::scenario::{Expectation, Expectations, Scenario};
use testbed::workload::Check;

/// The most informative symptom of a run: a violated guarantee, or else a failure of the system, or
/// else a guarantee that cannot be checked.
#[must_use]
pub fn main_symptom(scenario: &Scenario, report: &SeedReport) -> Option<Symptom> {
    let judge = Judge::of(scenario);
    let is_worth_shrinking = |symptom: &Symptom| match symptom {
        Symptom::Failed(failure) => {
            judge.failure(failure) == Outcome::Fail && !failure.is_vacuous()
        }
        Symptom::Unknown(_) => true,
        Symptom::Violated(..) | Symptom::Asserted(..) => false,
    };

    let violation = main_violation(scenario, report).map(|check| Symptom::violation(check, report));
    violation.or_else(|| Symptom::all(report).find(is_worth_shrinking))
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
            !Judge::of(scenario).is_known(&Symptom::violation(check, report)),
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

/// Expectations of a scenario that must show the symptom.
pub(super) fn expectations(symptom: &Symptom, variant: Name) -> Expectations {
    let (check, expected) = match symptom {
        Symptom::Violated(guarantee, _) => (*guarantee, Expectation::Violated),
        Symptom::Unknown(guarantee) => (*guarantee, Expectation::Holds),
        // A run without recovery fails only if its scenario expects recovery.
        Symptom::Failed(Failure { kind: Kind::NotRecovered, label: Some(_), .. }) => {
            (Guarantee::Recovery.into(), Expectation::Holds)
        }
        Symptom::Asserted(..) | Symptom::Failed(_) => return Expectations::new(),
    };

    let mut expectations = Expectations::new();
    expectations.entry(variant).or_default().insert(check, expected);
    expectations
}
